// The BullMQ workload of `just drill soak`. Usage: node soak_bullmq.mjs HOST:PORT...
// Adds and processes jobs until stdin closes, then prints their number. Fails if an acknowledged job is not processed.
import process from "node:process";
import { setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import { Cluster } from "ioredis";

const ADD_INTERVAL_MS = 20;
const JOB_TIMEOUT_MS = 60_000;
const PAYLOAD = "x".repeat(1000);

// Connection errors are expected while a node restarts. The last one is reported if a job times out.
let lastError = "none";
function recordError(error) {
  lastError = error.message;
}

function options() {
  const seeds = process.argv.slice(2).map((address) => `redis://${address}`);
  const connection = new Cluster(seeds, { redisOptions: { maxRetriesPerRequest: null } });
  return { connection: connection.on("error", recordError), prefix: "{soak}" };
}

// Job id to the time of the first attempt to add it, oldest first.
const outstanding = new Map();
setInterval(() => {
  const [oldest] = outstanding;
  if (oldest && Date.now() - oldest[1] > JOB_TIMEOUT_MS) {
    throw new Error(`${oldest[0]} was not processed within ${JOB_TIMEOUT_MS} ms; last error: ${lastError}`);
  }
}, 1000);

async function processJob(job) {
  if (job.data.failsOnce && job.attemptsMade === 0) throw new Error("planned failure");
  if (job.data.payload === PAYLOAD) outstanding.delete(job.id);
}

const queue = new Queue("jobs", options()).on("error", recordError);
const recovery = { lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 10 };
new Worker("jobs", processJob, { ...options(), ...recovery, concurrency: 8 }).on("error", recordError);

// The fixed job id makes a retry after an unknown outcome safe.
async function add(number) {
  const jobId = `job-${number}`;
  const delay = number % 5 === 0 ? 200 : 0;
  const jobOptions = { jobId, delay, attempts: 5, backoff: 50, removeOnComplete: 1000, removeOnFail: 1000 };
  outstanding.set(jobId, Date.now());
  for (;;) {
    try {
      return await queue.add("job", { payload: PAYLOAD, failsOnce: number % 7 === 0 }, jobOptions);
    } catch (error) {
      recordError(error);
      await sleep(100);
    }
  }
}

process.stdin.resume();
let added = 0;
while (!process.stdin.readableEnded) await Promise.all([add(++added), sleep(ADD_INTERVAL_MS)]);
while (outstanding.size > 0) await sleep(100);
process.stdout.write(`${added}\n`, () => process.exit(0));
