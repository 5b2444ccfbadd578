// The application of `just drill standby`: keyed queues, timers and BullMQ, all through the sentinels of two clusters.
//
// Usage: standby_app.mjs JOBS_PER_SECOND SENTINEL_PORTS STREAMS, with commas in the lists.
// It reads commands from standard input, one per line, and replies to each with a line of JSON:
//   count    the jobs finished so far, and the longest time since the last `count` in which a producer had no reply
//   finish   stops producing, works off the backlog, compares the server's data with what it acknowledged, and exits
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const TICK_MS = 20;
const GROUP = "workers";
const TIMERS = "timers";
const KEYS = 10_000;
const PAYLOAD = "x".repeat(100);
// Timers and BullMQ jobs each come on top of the rate, at this fraction of it.
const SIDE_SHARE = 0.025;
// A producer waits once this many ticks have no reply.
const TICKS_IN_FLIGHT_MAX = 50;
const FINISH_MS = 120_000;

const [rate, streams] = [Number(process.argv[2]), process.argv[4].split(",")];
const connection = {
  sentinels: process.argv[3].split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) })),
  name: "mymaster",
};
const ignore = () => {};
const connect = () => new Redis(connection).on("error", ignore);
const admin = connect();
const state = { producing: true, consuming: true, finished: 0, repeated: 0, pauseMs: 0 };

/** Sends numbered items on a fixed schedule. `acknowledged` maps each result to the time at which it arrived. */
function produce(perSecond, send) {
  const acknowledged = new Map();
  const done = (async () => {
    const inFlight = new Set();
    const began = Date.now();
    let [n, last] = [0, began];
    for (; state.producing; await sleep(TICK_MS)) {
      const due = Math.floor(((Date.now() - began) * perSecond) / 1000);
      if (inFlight.size >= TICKS_IN_FLIGHT_MAX) n = due;
      const record = (result) => {
        const now = Date.now();
        state.pauseMs = Math.max(state.pauseMs, now - last);
        acknowledged.set(result, (last = now));
      };
      const tick = Promise.all(Array.from({ length: due - n }, () => send(n++).then(record, ignore)));
      inFlight.add(tick);
      tick.then(() => inFlight.delete(tick));
    }
    await Promise.all(inFlight);
  })();
  return { acknowledged, done };
}

async function consume(stream) {
  const [client, acked] = [connect(), new Set()];
  while (state.consuming) {
    try {
      const read = await client.xreadgroup("GROUP", GROUP, "w", "COUNT", 100, "BLOCK", 500, "STREAMS", stream, ">");
      const ids = (read?.[0][1] ?? []).map(([id]) => id);
      state.repeated += ids.filter((id) => acked.has(id)).length;
      if (ids.length === 0) continue;
      await client.xack(stream, GROUP, ...ids);
      for (const id of ids) acked.add(id);
      state.finished += ids.length;
    } catch {
      await sleep(TICK_MS);
    }
  }
}

async function* entries(stream, from) {
  for (let start = from; ; ) {
    const page = await admin.xrange(stream, start, "+", "COUNT", 10_000);
    if (page.length === 0) return;
    yield* page;
    start = `(${page.at(-1)[0]}`;
  }
}

const queues = [];
for (const stream of streams) {
  await admin.xgroup("CREATE", stream, GROUP, "$", "MKSTREAM");
  await admin.call("XGROUP", "POLICY", stream, GROUP, "ACKWAIT", 3000, "KEYFIELD", "key");
}
for (const stream of streams) {
  const client = connect();
  const add = (n) => client.xadd(stream, "*", "key", n % KEYS, "payload", PAYLOAD);
  queues.push({ stream, ...produce(rate / streams.length, add), worker: consume(stream) });
}
const scheduler = connect();
const schedule = (n) => scheduler.call("XSCHEDULE", "ADD", TIMERS, n, "IN", 2000, "n", n).then(() => String(n));
const timers = produce(rate * SIDE_SHARE, schedule);

const bull = { connection, prefix: "{bull}" };
const [queue, handled] = [new Queue("mail", bull).on("error", ignore), new Set()];
const worker = new Worker("mail", async (job) => handled.add(job.data.n) && null, { ...bull, concurrency: 16 });
worker.on("error", ignore);
const jobs = produce(rate * SIDE_SHARE, (n) => queue.add("send", { n }, { removeOnComplete: 1000 }).then(() => n));

async function isDrained() {
  const groups = await Promise.all(streams.map((stream) => admin.xinfo("GROUPS", stream)));
  const backlog = ([group]) => ["pending", "lag"].some((field) => group[group.indexOf(field) + 1] > 0);
  const waiting = await admin.call("XSCHEDULE", "LIST", TIMERS, "COUNT", 1);
  const bullJobs = await queue.getJobCountByTypes("waiting", "active", "delayed");
  return !groups.some(backlog) && waiting.length === 0 && bullJobs === 0;
}

async function finish() {
  state.producing = false;
  const producers = [...queues, timers, jobs];
  await Promise.all(producers.map(({ done }) => done));
  const acknowledged = producers.reduce((sum, producer) => sum + producer.acknowledged.size, 0);
  const deadline = Date.now() + FINISH_MS;
  while (!(await isDrained()) && Date.now() < deadline) await sleep(200);
  state.consuming = false;
  await Promise.all([worker.close(), ...queues.map((one) => one.worker)]);

  for (const { stream, acknowledged: missing } of queues) {
    for await (const [id] of entries(stream, missing.keys().next().value)) missing.delete(id);
  }
  const fired = new Set();
  let firedTwice = 0;
  for await (const [, [, n]] of entries(TIMERS, "-")) {
    firedTwice += fired.has(n) ? 1 : 0;
    fired.add(n);
    timers.acknowledged.delete(n);
  }
  for (const n of handled) jobs.acknowledged.delete(n);
  const lostAtMs = producers.flatMap((producer) => [...producer.acknowledged.values()]);
  return { acknowledged, lostAtMs, firedTwice, repeated: state.repeated, drained: await isDrained() };
}

for await (const command of createInterface({ input: process.stdin })) {
  const reply = command === "finish" ? await finish() : { finished: state.finished, pauseMs: state.pauseMs };
  state.pauseMs = 0;
  await new Promise((resolve) => process.stdout.write(`${JSON.stringify(reply)}\n`, resolve));
  if (command === "finish") break;
}
process.exit(0);
