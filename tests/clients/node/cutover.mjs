// The application of `just drill cutover`: a BullMQ queue and a consumer group, each with a producer and a worker.
//
// It reads commands from standard input, one per line, and replies to each with a line of JSON:
//   start PORT   connects and works
//   stop         finishes the jobs in progress and disconnects
//   finish       stops producing, works off the backlog, and reports
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const PREFIX = "{jobs}";
const STREAM = "events";
const GROUP = "workers";
const TICK_MS = 20;
// Every tenth job is delayed, and every tenth entry stays pending until the end, so that both cross the cut-over.
const EVERY = 10;
const DELAY_MS = 2000;
const FINISH_MS = 120_000;
const perTick = Math.max(1, Math.round((Number(process.argv[2]) * TICK_MS) / 1000));

/** The numbered items of one workload. */
class Ledger {
  produced = 0;
  done = new Set();
  duplicates = 0;

  next() {
    return Array.from({ length: perTick }, () => this.produced++);
  }

  complete(n) {
    if (this.done.has(n)) this.duplicates++;
    this.done.add(n);
  }

  report() {
    return { produced: this.produced, done: this.done.size, duplicates: this.duplicates };
  }
}

const jobs = new Ledger();
const entries = new Ledger();
let producing = true;

/** Returns once every workload has written to the server, with a function that stops them. */
async function start(port) {
  const connection = { host: "127.0.0.1", port };
  const queue = new Queue("mail", { connection, prefix: PREFIX });
  const [producer, consumer] = [new Redis(connection), new Redis(connection)];
  const worker = new Worker("mail", async () => {}, { connection, prefix: PREFIX, concurrency: 16 });
  worker.on("completed", (job) => jobs.complete(job.data.n));
  if (entries.produced === 0) await consumer.xgroup("CREATE", STREAM, GROUP, "0", "MKSTREAM");

  let running = true;
  const repeat = (step) => {
    const first = step();
    const rest = first.then(async () => {
      while (running) await Promise.all([step(), sleep(TICK_MS)]);
    });
    return { first, rest };
  };
  const addJobs = async () => {
    const options = (n) => ({ delay: n % EVERY === 0 ? DELAY_MS : 0, removeOnComplete: 1000 });
    if (producing) await queue.addBulk(jobs.next().map((n) => ({ name: "send", data: { n }, opts: options(n) })));
  };
  const addEntries = async () => {
    if (producing) await Promise.all(entries.next().map((n) => producer.xadd(STREAM, "*", "n", n)));
  };
  const consume = async () => {
    const read = await consumer.xreadgroup("GROUP", GROUP, "one", "COUNT", 4 * perTick, "STREAMS", STREAM, ">");
    const batch = (read?.[0][1] ?? []).filter(([, [, n]]) => n % EVERY !== 0);
    if (!producing) batch.push(...(await consumer.xautoclaim(STREAM, GROUP, "two", 0, "0", "COUNT", 1000))[1]);
    const unique = new Map(batch);
    if (unique.size > 0) await consumer.xack(STREAM, GROUP, ...unique.keys());
    for (const [, n] of unique.values()) entries.complete(Number(n));
  };
  const loops = [addJobs, addEntries, consume].map(repeat);
  const completed = new Promise((resolve) => worker.once("completed", resolve));
  await Promise.all([completed, ...loops.map((loop) => loop.first)]);

  return async () => {
    running = false;
    await Promise.all([worker.close(), ...loops.map((loop) => loop.rest)]);
    await Promise.all([queue.close(), producer.quit(), consumer.quit()]);
  };
}

let stop;
for await (const line of createInterface({ input: process.stdin })) {
  const [command, port] = line.split(" ");
  if (command === "start") stop = await start(Number(port));
  if (command === "finish") {
    producing = false;
    const deadline = Date.now() + FINISH_MS;
    while ([jobs, entries].some((ledger) => ledger.done.size < ledger.produced) && Date.now() < deadline) await sleep(50);
  }
  if (command !== "start") await stop();
  console.log(JSON.stringify({ jobs: jobs.report(), entries: entries.report() }));
}
