// The ioredis worker of ops/drills/queue_drill.py: plain_worker.mjs PORT CONSUMER
// An ordinary XREADGROUP and XACK loop that knows nothing about retries or keys. It logs each step, and exits on any error.
import { writeSync } from "node:fs";
import { Cluster } from "ioredis";

const [port, consumer] = process.argv.slice(2);
const log = (...words) => writeSync(process.stdout.fd, `\n${consumer} ${words.join(" ")};`);
const client = new Cluster([{ host: "127.0.0.1", port: Number(port) }]);
for (;;) {
  log("read");
  const reply = await client.xreadgroup("GROUP", "workers", consumer, "COUNT", 20, "BLOCK", 1000, "STREAMS", "jobs", ">");
  for (const [, entries] of reply ?? []) {
    log("delivered", ...entries.map(([id]) => id));
    for (const [id, [, kind]] of entries) {
      if (kind === "poison") continue;
      log("xack", id);
      log("reply", id, await client.xack("jobs", "workers", id));
    }
  }
}
