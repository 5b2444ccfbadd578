import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { callAsHandler, isAwaitedByHandler } from "../dist/call-stack.js";
import { JobNotFound, Queue } from "../dist/index.js";
import { decodeStatus } from "../dist/status.js";
import { encodeSubmission } from "../dist/submission.js";
import { makeInput, makeJob } from "../dist/testing.js";

// Nothing here connects.
const queue = (name = "q") => new Queue("redis://127.0.0.1:1", name);

test("a submission has the format that the other libraries use", () => {
  const encode = (options) => encodeSubmission("q", 0, { id: 7, ...options }).command.join(" ");
  assert.equal(
    encode({ name: "n", after: [queue().job("a"), 0], allowFailures: true, group: "g" }),
    "XSUBMIT q g 7 AFTER 2 a 0 NOTE name n FIELDS 5 data 0 name n priority 2 after 2 allow-failures 1",
  );
  assert.equal(
    encode({ debounce: 0, delay: "5s", expires: "1m" }),
    "XSUBMIT q workers 7 IN 5000 EXPIRE 60000 DEBOUNCE 0 50000 FIELDS 1 data 0",
  );
});

test("bad options are explained", () => {
  for (const [options, message] of [
    [{ after: [Promise.resolve()] }, /await each call/],
    [{ after: [queue("other").job("a")] }, /belongs to other/],
    [{ after: new Array(1) }, /an id in after/],
    [{ after: [], allowFailures: "false" }, /true or false/],
    [{ maxDelay: "1s" }, /needs debounce/],
    [{ unique: true }, /must be a string/],
    [{ every: "1s" }, /call schedule/],
  ]) {
    assert.throws(() => encodeSubmission("q", {}, options), message);
  }
});

test("a status whose result is unreadable can still be logged", () => {
  for (const [record, error] of [
    [{ shrunk: 1 }, JobNotFound],
    [{ notes: ["result", "{"] }, /result of job a is not JSON/],
  ]) {
    const status = decodeStatus({ id: "a", state: "done", ...record });
    assert.throws(() => status.result, error);
    assert.doesNotMatch(JSON.stringify(status), /result/);
  }
});

test("a call knows whether a handler waits for it", async () => {
  const nested = async (depth) => await (depth ? nested(depth - 1) : isAwaitedByHandler());
  for (const handler of [
    isAwaitedByHandler,
    async () => isAwaitedByHandler(),
    () => nested(50),
    () => nextTurn().then(isAwaitedByHandler),
    () => Promise.race([isAwaitedByHandler()]),
    async () => (await Promise.all([isAwaitedByHandler()]))[0],
    async () => (await Promise.allSettled([isAwaitedByHandler()]))[0].value,
  ]) {
    assert.deepEqual(await Promise.all([callAsHandler(handler), handler()]), [true, false], String(handler));
  }
});

test("makeJob has inputs, and checks and records progress and submissions", () => {
  const job = makeJob({}, { inputs: [makeInput(new Date(0)), makeInput(1, { state: "dead" })] });
  assert.deepEqual(
    job.inputs.map(({ result }) => result),
    ["1970-01-01T00:00:00.000Z", null],
  );
  job.progress(0);
  assert.throws(() => job.progress({ share: NaN }), /no NaN, at progress\.share/);
  assert.throws(() => job.progress("é".repeat(40_000)), /64 KiB/);
  assert.equal(job.submit(queue().tasks().page, { n: 1 }, { id: "a" }).id, "a");
  assert.deepEqual(job.reported, [0]);
  assert.deepEqual(job.submitted, [{ queue: "q", data: { n: 1 }, options: { id: "a", name: "page" } }]);
});

test("a debounced job with a date can be moved to any later date, unless it has a maxDelay", () => {
  const maxDelayOf = (options) => {
    const { command } = encodeSubmission("q", 0, { debounce: "a", ...options });
    return command[command.indexOf("DEBOUNCE") + 2];
  };
  const year = 365 * 86_400_000;
  assert.equal(maxDelayOf({ delay: new Date(Date.now() + 2000) }), year);
  assert.equal(maxDelayOf({ delay: new Date(0) }), year);
  assert.equal(maxDelayOf({ delay: new Date(0), maxDelay: "1m" }), 60_000);
  assert.equal(maxDelayOf({ delay: "2s" }), 20_000);
  assert.throws(() => maxDelayOf({ delay: new Date(Date.now() + 2 * year) }), /at most 365 days/);
});
