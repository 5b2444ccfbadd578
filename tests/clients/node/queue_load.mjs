// A load program of ops/bench/workers/programs.py: queue_load.mjs LIBRARY URL CONCURRENCY ROLE [OPTION...]
// LIBRARY is "BullMQ", or the path of weir-queue's index.js.
import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { BULK_JOBS, count, DATA, repeat } from "./tally.mjs";

const IDLE_QUEUES = 100;
const SHORT_JOB_MS = 5;
const SLOW_JOB_MS = 1000;

const [library, url, slots, role, ...options] = process.argv.slice(2);
const concurrency = Number(slots);
const [sleeps, writes, takeAhead, runs] = ["sleep", "write", "take_ahead", "runs"].map((name) => options.includes(name));

async function handle(job) {
  if (job.name) writeSync(1, "!");
  if (job.name === "slow") await sleep(SLOW_JOB_MS);
  else if (sleeps) await sleep(SHORT_JOB_MS);
  if (writes) job.write("SET", "last", "done");
  count(1);
}

async function runWeir() {
  const { Queue, run } = await import(library);
  const queue = new Queue(url, "load");
  if (role === "producer") return repeat(concurrency, 1, () => queue.add(DATA));
  if (role === "bulk") return repeat(concurrency, BULK_JOBS, () => queue.addMany(Array(BULK_JOBS).fill({ data: DATA })));
  const queues = role === "idle" ? Array.from({ length: IDLE_QUEUES }, (_, n) => new Queue(url, `idle-${n}`)) : [queue];
  for (const each of queues) each.worker({ concurrency, ...(takeAhead && { takeAhead }), ...(runs && { runs }) }, handle);
  return run();
}

async function runBullMQ() {
  const { Queue, Worker } = await import("bullmq");
  const connection = { url };
  if (role === "worker") return new Worker("load", async () => count(1), { connection, concurrency, removeOnComplete: { count: 0 } });
  const queue = new Queue("load", { connection });
  return repeat(concurrency, 1, () => queue.add("job", DATA));
}

if (role === "handlers") await repeat(concurrency, 1, () => sleep(SHORT_JOB_MS));
else await (library === "BullMQ" ? runBullMQ() : runWeir());
