/** The Lua scripts, which the Python library ships too. Each file describes its arguments. */

import { MANAGE, ONCE, REPLAY, SETUP } from "./setup.js";

export { CANCEL, MANAGE, SETUP } from "./setup.js";

const asFunction = (name: string, script: string): string => `local function ${name}(KEYS, ARGV)\n${script}\nend\n`;

export const SETUP_WHEN_FULL = `#!lua flags=allow-oom\n${SETUP}`;
export const MANAGE_WITH_REPLAY = asFunction("replay", REPLAY) + MANAGE;

export const once = (script: string): string => asFunction("change", script) + ONCE;
