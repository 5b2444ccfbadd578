import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { unknownDelayMs } from "../dist/admission.js";
import { Queue } from "../dist/index.js";

// Nothing here connects.
const queue = () => new Queue("redis://weir.invalid", "q");
const handler = () => {};

test("bad definitions are refused", () => {
  for (const [options, tasks, message] of [
    [{}, {}, /must map names/],
    [{}, { concurrency: 8 }, /handler of the task concurrency/],
    [{}, { a: { handler, retries: 1 } }, /unknown option/],
    [{}, { a: { handler, schema: {} } }, /Standard Schema/],
    [{ attempts: 2 }, { a: { handler, attempts: 3 } }, /its group has 2/],
    [{ processes: 0 }, { handler }, /from 1 to 256/],
    [{ maxMemoryPerChild: 500 }, { handler }, /"500mb"/],
    [{ dropNames: ["a"] }, { handler }, /needs names/],
  ]) {
    assert.throws(() => queue().tasks(options, tasks), message);
  }
});

test("a task refuses data that its worker could not read", async () => {
  const { dated } = queue().tasks({ dated: { handler, schema: z.object({ at: z.date() }) } });
  await assert.rejects(dated.add({ at: new Date() }), /task dated: data\.at: .*string/);
  await assert.rejects(dated.addMany([{ data: 7 }]), /object of named values/);
  await assert.rejects(dated.add({}, { name: "other" }), /without a name/);
});

test("the delay of an unknown task grows with its age", () => {
  assert.deepEqual(
    [0, 50_000, 90_000, 1e9].map((now) => unknownDelayMs("50000-7", now)),
    [1000, 1000, 10_000, 60_000],
  );
});

test("an option of the other method names that method", async () => {
  const { sync } = queue().tasks({ sync: handler });
  await assert.rejects(sync.add({}, { every: "1m" }), /every is .* call schedule\(id/);
  await assert.rejects(sync.schedule("sync", {}, { every: "1m", delay: "1m" }), /delay is .* call add/);
});
