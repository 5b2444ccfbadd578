// A BullMQ producer or worker for the benchmark. Arguments: produce|work URL
// For each number on stdin, adds or completes that many more jobs and then prints a line. Any error ends the process.
import { createInterface } from "node:readline";
import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";

// Concurrent calls of Queue.add, and the concurrency of the worker.
const CONCURRENCY = 16;
const BATCH_TIMEOUT_MS = 120_000;
const PAYLOAD = "x".repeat(100);

const [role, url] = process.argv.slice(1);
const options = { connection: new Redis(url, { maxRetriesPerRequest: null }) };

/** @param {unknown} error */
function fail(error) {
  console.error(error);
  process.exit(1);
}

/** @returns {(total: number) => Promise<unknown>} a function that adds jobs until there have been `total` */
function producer() {
  const queue = new Queue("jobs", options).on("error", fail);
  let added = 0;
  /** @param {number} total */
  async function addUntil(total) {
    while (added < total) {
      added += 1;
      await queue.add("job", { payload: PAYLOAD }, { removeOnComplete: 1000 });
    }
  }
  return (total) => Promise.all(Array.from({ length: CONCURRENCY }, () => addUntil(total)));
}

/** @returns {(total: number) => Promise<unknown>} a function that waits until `total` jobs have completed */
function worker() {
  let completed = 0;
  let check = () => {};
  /** @param {import("bullmq").Job} job */
  async function verify(job) {
    if (job.data.payload !== PAYLOAD) throw new Error(`job ${job.id} has the wrong payload`);
  }
  new Worker("jobs", verify, { ...options, concurrency: CONCURRENCY })
    .on("error", fail)
    .on("failed", (_job, error) => fail(error))
    .on("completed", () => {
      completed += 1;
      check();
    });
  return (total) =>
    new Promise((resolve) => {
      check = () => completed >= total && resolve();
      check();
    });
}

const reach = role === "produce" ? producer() : worker();
let total = 0;
for await (const line of createInterface({ input: process.stdin })) {
  total += Number(line);
  const timer = setTimeout(fail, BATCH_TIMEOUT_MS, `${role}: ${line} jobs took more than ${BATCH_TIMEOUT_MS} ms`);
  await reach(total);
  clearTimeout(timer);
  console.log("done");
}
process.exit(0);
