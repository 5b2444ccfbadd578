// The ioredis worker of ops/drills/retry-drill: plain_worker.mjs PORT CONSUMER
// An ordinary XREADGROUP and XACK loop that knows nothing about retries. It logs each step, and exits on any error.
// Standard output must be a file, to which Node writes synchronously.
import { Cluster } from "ioredis";

const [port, consumer] = process.argv.slice(2);
const client = new Cluster([{ host: "127.0.0.1", port: Number(port) }]);
for (;;) {
  const reply = await client.xreadgroup("GROUP", "workers", consumer, "COUNT", 20, "BLOCK", 1000, "STREAMS", "jobs", ">");
  for (const [, entries] of reply ?? []) {
    console.log("delivered", ...entries.map(([id]) => id));
    for (const [id, [, kind]] of entries) {
      if (kind === "poison") continue;
      console.log(`xack ${id}`);
      console.log(`reply ${id} ${await client.xack("jobs", "workers", id)}`);
    }
  }
}
