import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createRequire } from "node:module";
import { test } from "node:test";
import * as esm from "weir-queue";
import * as testing from "weir-queue/testing";

const require = createRequire(import.meta.url);
const cjs = require("../dist/cjs/index.js");

test("Node loads one copy for import and require", () => {
  assert.equal(require("weir-queue").Queue, esm.Queue);
});

test("a loader without ES modules gets the same exports", () => {
  const script = '["weir-queue", "weir-queue/testing"].map((name) => Object.keys(require(name)).sort()).join()';
  const options = { cwd: import.meta.dirname, encoding: "utf8" };
  const names = execFileSync(process.execPath, ["--no-experimental-require-module", "--print", script], options);
  assert.equal(names.trim(), [esm, testing].map(Object.keys).join());
});

test("errors are recognized across both forms", () => {
  const names = Object.keys(esm).filter((name) => esm[name].prototype instanceof Error);
  for (const [one, other] of [
    [esm, cjs],
    [cjs, esm],
  ]) {
    for (const name of names) {
      class Derived extends one[name] {}
      for (const kind of names) {
        const expected = name === kind || Object.getPrototypeOf(one[name]) === one[kind];
        assert.equal(new Derived("1s") instanceof other[kind], expected, `${name} instanceof ${kind}`);
      }
      assert.ok(new Derived("1s") instanceof Derived);
      assert.ok(!(new one[name]("1s") instanceof Derived));
      for (const value of [null, name, { name }, new Error()]) assert.ok(!(value instanceof one[name]));
    }
  }
});

test("the thread for takeAhead starts from the CommonJS form", async () => {
  const rescuer = new (require("../dist/cjs/rescue.js").Rescuer)();
  await rescuer.start({ warn: assert.fail });
  assert.ok(rescuer.isReady);
  await rescuer.close();
});
