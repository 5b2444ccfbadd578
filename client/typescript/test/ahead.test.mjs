import assert from "node:assert/strict";
import { test } from "node:test";
import { Queue } from "../dist/index.js";
import { Pace } from "../dist/pace.js";
import { withStrings } from "../dist/text.js";

/** Returns the sizes of six takes by a busy worker. */
function targets({ handlerMs, commitMs = 4, slots = 1, bytes = 100 }, pace = new Pace(2)) {
  let now = 0;
  return Array.from({ length: 6 }, () => {
    pace.update(commitMs);
    pace.recordTake(bytes);
    for (let slot = 0; slot < slots; slot++) pace.recordJob(now, now, now + handlerMs);
    now += handlerMs;
    return pace.target;
  });
}

test("a buffer grows from nothing to two commits of work, within its bounds", () => {
  assert.deepEqual(targets({ handlerMs: 0.001 }), [0, 4, 16, 64, 256, 350]);
  assert.equal(targets({ handlerMs: 5, slots: 16 }).at(-1), 26);
  assert.equal(targets({ handlerMs: 3, commitMs: 50 }).at(-1), 5);
  assert.equal(targets({ handlerMs: 0.001, bytes: 2 << 20 }).at(-1), 2);
  assert.equal(targets({ handlerMs: 100, slots: 1000 }).at(-1), 0);
});

test("a run has the length for one slot, and a return discards the measurements", () => {
  const pace = new Pace(2);
  targets({ handlerMs: 5, slots: 16 }, pace);
  assert.equal(pace.runLength, 3);
  pace.reset();
  pace.update(4);
  assert.equal(pace.target, 0);
});

test("one short outlier does not contradict the measurements, but two or a slow handler do", () => {
  const outdated = [[8], [8, 8], [30]].map((times) => {
    const pace = new Pace(2);
    targets({ handlerMs: 0.01, slots: 100 }, pace);
    for (const ms of times) pace.recordJob(1, 1, 1 + ms);
    return pace.isOutdated(0);
  });
  assert.deepEqual(outdated, [false, true, true]);
});

test("unsupported combinations are refused before any request", () => {
  const queue = new Queue("redis://weir.invalid", "q");
  const handler = () => {};
  assert.throws(() => queue.worker({ takeAhead: 500 }, handler), /true or false/);
  assert.throws(() => queue.worker({ takeAhead: false, runs: true }, handler), /implies/);
  assert.throws(() => queue.batchWorker(handler, { takeAhead: true }), /raise concurrency/);
  assert.throws(() => queue.batchWorker({ processes: 2 }, handler), /child processes/);
  assert.throws(() => queue.batchWorker({}), /must be a function/);
  queue.middleware(handler);
  assert.throws(() => queue.batchWorker(handler), /middleware/);
});

test("short strings with the same hash stay apart", () => {
  const words = Array.from({ length: 5000 }, (_, number) => [String(number), String.fromCodePoint(number)]).flat();
  assert.deepEqual(withStrings([words.map((word) => Buffer.from(word)), null, 1]), [words, null, 1]);
});
