import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Attempt } from "../dist/attempt.js";
import { Queue } from "../dist/index.js";
import { Rescuer } from "../dist/rescue.js";
import { shared } from "../dist/shared.js";
import { Watchdog } from "../dist/watchdog.js";
import { Worker } from "../dist/worker.js";

/** Returns a worker with one slot that has finished one job. The test plays its loops for takes and results. */
async function fastWorker(t) {
  // With the clock stopped, no job becomes overdue.
  t.mock.method(performance, "now", () => 1);
  const started = [];
  new Queue("redis://weir.invalid", "q").worker({ takeAhead: true }, (job) => void started.push(job.fence));
  const definition = [...shared.definitions].at(-1);
  const rescuer = Object.assign(new Rescuer(), { isReady: true });
  t.after(() => rescuer.close());
  const { jobs, taker } = new Worker(definition, { ackwait: 30_000, maxdeliver: 10 }, {}, new Watchdog(), rescuer);
  let fence = 0;
  function deliver(count, priorities, suspect = 0) {
    const attempts = priorities.map((priority) => {
      const taken = { receipt: `1-0:${fence++}`, attempt: 1, lease: 30_000, fields: ["priority", String(priority)] };
      return new Attempt(definition, { ...taken, suspect }, 1);
    });
    taker.intake.demand();
    taker.intake.admit(attempts, { count, ahead: attempts.length - count });
    return taker.intake.start(attempts);
  }

  jobs.commitMs = 5;
  await deliver(1, [3]);
  for (let turn = 0; turn < 3; turn++) await nextTurn();
  return { jobs, intake: taker.intake, deliver, started };
}

test("urgent jobs at the start of a reply overtake the buffer, which waits for the next take", async (t) => {
  const { jobs, deliver, started } = await fastWorker(t);
  await deliver(0, [3, 3]);
  await deliver(0, [1, 2, 3, 1]);
  await nextTurn();
  assert.equal(started.join(" "), "0 3 4");
  while (jobs.buffered.size > 0) await nextTurn();
  assert.equal(started.join(" "), "0 3 4 1 2 5 6");
});

test("after a suspect, the next takes wait for a free slot, so that they can get another", async (t) => {
  for (const suspect of [0, 1]) {
    const { jobs, intake, deliver } = await fastWorker(t);
    await deliver(1, [3], suspect);
    for (const attempt of jobs.held) jobs.release(attempt);
    await deliver(1, [3]);
    await deliver(0, [3, 3]);
    assert.equal(intake.demand()?.count, suspect ? undefined : 0);
  }
});
