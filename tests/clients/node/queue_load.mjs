// A producer or worker of ops/bench/worker-bench: queue_load.mjs LIBRARY URL CONCURRENCY ROLE TALLY
import { openSync, writeSync } from "node:fs";
import * as bullmq from "bullmq";
import { Queue } from "../../../client/typescript/dist/index.js";

const [library, url, slots, role, tally] = process.argv.slice(2);
const concurrency = Number(slots);
const file = openSync(tally, "a");
const count = async () => void writeSync(file, ".");
const data = { body: "x".repeat(89) };

function produce(add) {
  return Promise.all(Array.from({ length: concurrency }, async () => {
    for (;;) await add().then(count);
  }));
}

if (library === "weir-queue") {
  const queue = new Queue(url, "load");
  queue.worker({ concurrency }, count);
  await (role === "worker" ? queue.run() : produce(() => queue.add(data)));
} else if (role === "worker") {
  new bullmq.Worker("load", count, { connection: { url }, concurrency, removeOnComplete: { count: 0 } });
} else {
  const queue = new bullmq.Queue("load", { connection: { url } });
  await produce(() => queue.add("job", data));
}
