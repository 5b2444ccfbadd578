// With `node --import`, this makes `import "ioredis"` load the version that the library's package.json calls ioredis-oldest.
import { registerHooks } from "node:module";

const parentURL = new URL("../../client/typescript/package.json", import.meta.url).href;

registerHooks({
  resolve(specifier, context, next) {
    const isImport = specifier === "ioredis" && context.conditions.includes("import");
    return isImport ? next("ioredis-oldest", { ...context, parentURL }) : next(specifier, context);
  },
});
