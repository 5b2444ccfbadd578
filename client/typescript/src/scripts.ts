/** The Lua scripts, which the Python library ships too. Each file describes its arguments. */

import * as lua from "./setup.js";

export { CANCEL } from "./setup.js";

const asFunction = (name: string, script: string): string => `local function ${name}(KEYS, ARGV)\n${script}\nend\n`;

export const SETUP = lua.COMMON + lua.SETUP;
export const SETUP_WHEN_FULL = `#!lua flags=allow-oom\n${SETUP}`;
export const MANAGE = lua.COMMON + lua.MANAGE;
export const MANAGE_WITH_REPLAY = lua.COMMON + asFunction("replay", lua.RETENTION + lua.REPLAY) + lua.MANAGE;

export const once = (script: string): string => asFunction("change", script) + lua.ONCE;
