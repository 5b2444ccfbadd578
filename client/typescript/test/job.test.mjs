import assert from "node:assert/strict";
import { test } from "node:test";
import { Queue, RetryAfter } from "../dist/index.js";
import { makeJob } from "../dist/testing.js";

test("a Retry-After date does not depend on the local time zone", (t) => {
  t.mock.method(Date, "now", () => Date.UTC(1994, 10, 6, 8, 47, 37));
  for (process.env.TZ of ["America/New_York", "Asia/Tokyo"]) {
    for (const header of [
      "Sun, 06 Nov 1994 08:49:37 GMT",
      "Sunday, 06-Nov-94 08:49:37 GMT",
      "Sun Nov  6 08:49:37 1994",
      "Sun, 06 Nov 1994 08:49:37",
      "Sun, 06 Nov 1994 09:49:37 +0100",
      "1994-11-06T08:49:37",
      "1994-11-06T08:49:37Z",
      "120",
    ]) {
      assert.equal(RetryAfter.fromHeader(header).delayMs, 120_000, header);
    }
  }
  assert.equal(RetryAfter.fromHeader("soon: maybe").delayMs, 30_000);
});

test("makeJob passes its data through JSON, and checks and records the commit", () => {
  const job = makeJob({ at: new Date(0) }, { key: 7, isLastAttempt: true });
  assert.deepEqual([job.data.at, job.key, job.attempt, job.isLastAttempt], ["1970-01-01T00:00:00.000Z", "7", 1, true]);
  job.write("INCRBY", "count", 2);
  job.add(new Queue("redis://weir.invalid", "q").tasks().mail, { to: "ann" });
  assert.throws(() => job.write("EXEC"), /cannot be part/);
  assert.deepEqual(job.writes, [["INCRBY", "count", 2]]);
  assert.deepEqual(job.added, [{ queue: "q", data: { to: "ann" }, options: { name: "mail" } }]);
});
