// BullMQ's drain() handles every waiting job in one Lua script. Run with `just drill bullmq-drain`.
import assert from "node:assert/strict";
import { Queue } from "bullmq";

const connection = { host: "127.0.0.1", port: Number(process.env.WEIR_PLAIN_PORT) };
const batch = Array.from({ length: 500 }, (_, n) => ({ name: "job", data: { n } }));

for (const jobs of [8_500, 85_000]) {
  const queue = new Queue(`drain-${jobs}`, { connection, prefix: "{drain}" });
  for (let added = 0; added < jobs; added += batch.length) await queue.addBulk(batch);
  assert.equal(await queue.count(), jobs);
  await queue.drain();
  assert.equal(await queue.count(), 0);
  await queue.close();
  console.log(`drained ${jobs} jobs`);
}
