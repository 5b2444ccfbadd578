// The TypeScript library's side of the shared scenarios. app.py describes the protocol.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Fatal, Queue, RetryAfter } from "../../../client/typescript/dist/index.js";

const config = JSON.parse(process.env.SCENARIO);
const queue = new Queue(config.url, config.name, config.queue);
const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

const require = createRequire(new URL("../../../client/typescript/", import.meta.url));
const trace = config.tracing ? require("@opentelemetry/api").trace : undefined;
if (trace) new (require("@opentelemetry/sdk-trace-node").NodeTracerProvider)().register();

const emit = (event) => console.log(JSON.stringify({ ...event, trace: trace?.getActiveSpan()?.spanContext().traceId }));

function conclude({ attempt, data, lastError }) {
  if (attempt <= data.failures) throw new RangeError(`failure ${attempt}${data.padding ?? ""}`);
  if (data.fatal) throw new Fatal(data.fatal);
  if (data.retry_after && !lastError) throw new RetryAfter(data.retry_after);
}

async function handle(job) {
  const { data, attempt, lastError: error = null, key = null, name = null } = job;
  emit({ event: "start", data, attempt, error, key, name });
  for (const words of data.writes ?? []) job.write(...words);
  if (data.next) job.add(queue, data.next);
  if (data.sleep && attempt === 1 && !error) {
    await sleep(data.sleep * 1000, null, data.deaf ? {} : { signal: job.signal }).catch(() => emit({ event: "cancelled" }));
  }
  if (data.deaf) emit({ event: "end" });
  if (await data.block) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, data.block * 1000);
    await sleep(10);
  }
  conclude(job);
}

async function serve() {
  for await (const line of createInterface(process.stdin)) {
    const [method, words, options] = JSON.parse(line);
    try {
      emit({ event: "reply", result: (await queue[camel(method)](...words, options)) ?? null });
    } catch (error) {
      emit({ event: "reply", error: String(error) });
    }
  }
}

for (const id of config.schedules ?? []) await new Queue(config.url, config.name).schedule(id, {}, { every: "1d" });
if (config.removes_dead_jobs) queue.onDeadJob({ attempts: 1 }, (dead) => sleep(1).then(() => queue.remove(dead.id)));
if (config.worker) queue.worker(Object.fromEntries(Object.entries(config.worker).map(([name, value]) => [camel(name), value])), handle);
else await (trace ? trace.getTracer("app").startActiveSpan("add", serve) : serve());
