// BullMQ with default settings. ops/drills/frameworks describes the protocol.
import { appendFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const RETRY_MS = 100;
const sentinels = (process.env.SENTINELS ?? "").split(",").filter(Boolean).map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const options = { connection: sentinels.length ? { sentinels, name: "mymaster" } : { url: process.env.REDIS_URL } };

/**
 * @param {string} event
 * @param {unknown} detail
 */
function record(event, detail) {
  appendFileSync(process.env.LEDGER, `${event} ${String(detail).replace(/\s+/g, " ")}\n`);
}

/** @param {Queue} queue */
async function produce(queue) {
  for await (const line of createInterface({ input: process.stdin })) {
    for (;;) {
      try {
        await queue.add("work", { job: Number(line) });
        break;
      } catch (error) {
        record("error", error);
        await sleep(RETRY_MS);
      }
    }
    record("acknowledged", line);
  }
}

/** @param {Queue} queue */
async function inspect(queue) {
  for (const job of await queue.getJobs(["waiting", "active", "failed"])) record("stored", job.data.job);
}

if (process.argv[2] === "work") {
  const worker = new Worker("jobs", async (job) => record("completed", job.data.job), options);
  worker.on("error", (error) => record("error", error));
} else {
  const queue = new Queue("jobs", options);
  queue.on("error", (error) => record("error", error));
  await { produce, inspect }[process.argv[2]](queue);
  await queue.close();
}
