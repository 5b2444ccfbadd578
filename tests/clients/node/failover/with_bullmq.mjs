// BullMQ, a job queue made of Lua scripts over lists, sorted sets, hashes and a stream: jobs that are late, fail once or
// have children are all done although a leader is killed.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { FlowProducer, Queue, Worker } from "bullmq";
import { Cluster } from "ioredis";
import { insist, killTheLeaderOf, say } from "./life.mjs";

const JOBS = 150;
const port = Number(process.argv[2]);
const tag = process.env.WEIR_LIFE_TAG || randomBytes(4).toString("hex");
// All keys of a queue have to be of one slot.
const prefix = `{${tag}}`;
const options = { maxRetriesPerRequest: null };

function connection() {
  const redis = new Cluster([{ host: "127.0.0.1", port }], { redisOptions: options });
  redis.on("error", () => {});
  return redis;
}

const queue = new Queue("mail", { connection: connection(), prefix });
queue.on("error", () => {});
const done = new Set();
const failedOnce = new Set();

async function work(job) {
  if (job.data.fails && !failedOnce.has(job.id)) {
    failedOnce.add(job.id);
    throw new Error("once");
  }
  done.add(job.id);
  return job.data.n;
}

const workers = [1, 2].map(() => {
  const worker = new Worker("mail", work, { connection: connection(), prefix, concurrency: 4, lockDuration: 3000, stalledInterval: 1000 });
  worker.on("error", () => {});
  return worker;
});

async function add(n) {
  const how = { jobId: `job-${n}`, attempts: 10, backoff: { type: "fixed", delay: 50 }, delay: n % 5 === 0 ? 100 : 0 };
  await insist(() => queue.add("mail", { n, fails: n % 7 === 0 }, how));
}

async function allDone(count) {
  const deadline = Date.now() + 30_000;
  while (done.size < count) {
    assert.ok(Date.now() < deadline, `${done.size} of ${count} jobs were done`);
    await sleep(50);
  }
}

for (let n = 0; n < JOBS; n++) await add(n);
await allDone(JOBS);
say("ok jobs");

const killing = killTheLeaderOf(`${prefix}:x`);
for (let n = JOBS; n < 2 * JOBS; n++) await add(n);
await killing;
await allDone(2 * JOBS);
say("ok failover: no job lost");

const flows = new FlowProducer({ connection: connection(), prefix });
flows.on("error", () => {});
const child = (n) => ({ name: "child", queueName: "mail", data: { n }, opts: { jobId: `child-${n}` } });
const family = { name: "parent", queueName: "mail", data: { n: 0 }, opts: { jobId: "parent" }, children: [child(1), child(2)] };
await insist(() => flows.add(family));
await allDone(2 * JOBS + 3);
const order = [...done].slice(-3);
assert.equal(order[2], "parent", order);
say("ok parent after its children");
process.exit(0);
