// With `node --import`, this makes `import "ioredis"` load the version that the library's package.json calls ioredis-oldest.
import { register } from "node:module";
import { isMainThread } from "node:worker_threads";

const parentURL = new URL("../../client/typescript/package.json", import.meta.url).href;

export function resolve(specifier, context, next) {
  return specifier === "ioredis" ? next("ioredis-oldest", { ...context, parentURL }) : next(specifier, context);
}

// Node loads this file again in the thread that runs the hooks.
if (isMainThread) register(import.meta.url);
