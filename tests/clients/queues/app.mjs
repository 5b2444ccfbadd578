// The TypeScript library's side of the shared scenarios. app.py describes the protocol.
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Fatal, Queue, RetryAfter } from "../../../client/typescript/dist/index.js";

const config = JSON.parse(process.env.SCENARIO);
const queue = new Queue(config.url, config.name, config.queue);
const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const camelKeys = (options) => Object.fromEntries(Object.entries(options).map(([name, value]) => [camel(name), value]));

const require = createRequire(new URL("../../../client/typescript/", import.meta.url));
const trace = config.tracing ? require("@opentelemetry/api").trace : undefined;
if (trace) new (require("@opentelemetry/sdk-trace-node").NodeTracerProvider)().register();

const emit = (event) => console.log(JSON.stringify({ ...event, trace: trace?.getActiveSpan()?.spanContext().traceId }));

function begin(job) {
  const { data, attempt, lastError: error = null, key = null, name = null } = job;
  if (data.amendment && existsSync(data.amendment)) Object.assign(data, JSON.parse(readFileSync(data.amendment)));
  emit({ event: "start", data, attempt, error, key, name });
  if (data.kill) process.kill(process.pid, data.kill);
  for (const words of data.writes ?? []) job.write(...words);
  if (data.next) job.add(queue, data.next);
  for (const value of data.progress ?? []) job.progress(value);
  if (data.fan_out) {
    const parts = Array.from({ length: data.fan_out }, (_, result) => job.submit(queue, { result }));
    job.submit(queue, { gather: true }, { id: `${job.recordId}:all`, after: parts });
  }
}

function conclude(job) {
  const { attempt, data, lastError } = job;
  if (attempt <= data.failures) throw new RangeError(`failure ${attempt}${data.padding ?? ""}`);
  if (data.fatal) throw new Fatal(data.fatal);
  if (data.retry_after && !lastError) throw new RetryAfter(data.retry_after);
  if (data.fails_until && !existsSync(data.fails_until)) throw new Error("outage");
  if (data.needs_file && !existsSync(data.needs_file)) throw new Fatal("no file");
  if (data.gather) return job.inputs.map((each) => (each.state === "done" ? each.result : each.state));
  if (data.result_bytes) return "x".repeat(data.result_bytes);
  return data.bad_result ? new Set([1]) : data.result;
}

async function handle(job) {
  const { data, attempt, lastError } = job;
  begin(job);
  const file = data.wait_for_file ?? data.until_file;
  while (file && !existsSync(file)) await sleep(10);
  if (data.sleep && attempt === 1 && !lastError) {
    await sleep(data.sleep * 1000, null, data.deaf ? {} : { signal: job.signal }).catch(() => emit({ event: "cancelled" }));
  }
  if (data.postpone) {
    await sleep(data.busy * 1000);
    throw new RetryAfter(data.postpone);
  }
  if (data.deaf) emit({ event: "end" });
  if (await data.block) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, data.block * 1000);
    await sleep(10);
  }
  return conclude(job);
}

async function endAtSignal({ data, signal }, jobs) {
  if (!signal.aborted) await once(signal, "abort");
  if (data.at_signal === "raise") signal.throwIfAborted();
  return { "too few": [null], outcomes: jobs.map(() => null) }[data.at_signal];
}

async function handleBatch(jobs) {
  emit({ event: "batch", numbers: jobs.map(({ data }) => data.n) });
  const stopper = jobs.find(({ data, attempt }) => data.at_signal && attempt === 1);
  if (stopper) return endAtSignal(stopper, jobs);
  if (jobs.some(({ data }) => data.ignores_signal)) {
    for (const job of jobs) await handle({ ...job });
    return undefined;
  }
  const outcomes = [];
  for (const job of jobs) {
    const asOutcome = (error) => (job.data.fails_batch ? Promise.reject(error) : error);
    outcomes.push(await handle(job).catch(asOutcome));
  }
  return jobs.some(({ data }) => data.omits_outcome) ? outcomes.slice(1) : outcomes;
}

function call(method, words, options) {
  const target = method.startsWith("job.") ? queue.job(words.shift()) : queue;
  if (method === "submit_many") return queue.submitMany(words[0].map(camelKeys));
  return target[camel(method.replace("job.", ""))](...words, camelKeys(options));
}

async function serve() {
  for await (const line of createInterface(process.stdin)) {
    const [method, words, options] = JSON.parse(line);
    try {
      emit({ event: "reply", result: (await call(method, words, options)) ?? null });
    } catch (error) {
      emit({ event: "reply", error: String(error) });
    }
  }
}

for (const id of config.schedules ?? []) await new Queue(config.url, config.name).schedule(id, {}, { every: "1d" });
if (config.removes_dead_jobs) queue.onDeadJob({ attempts: 1 }, (dead) => sleep(1).then(() => queue.remove(dead.id)));
if (config.worker?.size !== undefined) queue.batchWorker(handleBatch, camelKeys(config.worker));
else if (config.worker) queue.worker(camelKeys(config.worker), handle);
else await (trace ? trace.getTracer("app").startActiveSpan("add", serve) : serve());
