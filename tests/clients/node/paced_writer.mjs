// The ioredis writer of ops/drills/membership-load: paced_writer.mjs PORT INTERVAL_MS KEY...
// Prints `KEY NUMBER ID UNIX_SECONDS WAIT_MS` for each acknowledgement, until standard input closes.
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "ioredis";

const RETRY_MS = 30_000;
const [port, intervalMs, ...keys] = process.argv.slice(2);
const client = new Cluster([{ host: "127.0.0.1", port: Number(port) }]);
client.on("error", (error) => console.error(Date.now() / 1000, error.message));

async function append(key, number) {
  const deadline = performance.now() + RETRY_MS;
  for (;;) {
    try {
      return await client.xadd(key, "IDMP", "writer", number, "*", "n", number);
    } catch (error) {
      if (performance.now() > deadline) throw error;
      console.error(Date.now() / 1000, key, error.message);
      await sleep(10);
    }
  }
}

async function write(key) {
  for (let number = 0; !process.stdin.readableEnded; number++) {
    const started = performance.now();
    const id = await append(key, number);
    const waitMs = performance.now() - started;
    console.log(`${key} ${number} ${id} ${Date.now() / 1000} ${waitMs}`);
    await sleep(Math.max(0, Number(intervalMs) - waitMs));
  }
}

process.stdin.resume();
await Promise.all(keys.map(write));
client.disconnect();
