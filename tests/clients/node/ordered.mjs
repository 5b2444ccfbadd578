// Order per key with ioredis. Against `weir dev`: node ordered.mjs 127.0.0.1:7000
import { Redis } from "ioredis";

const r = new Redis(`redis://${process.argv[2]}`);
const key = "example-events";
await r.del(key);
await r.xgroup("CREATE", key, "workers", "0", "MKSTREAM");
await r.xgroup("POLICY", key, "workers", "ACKWAIT", "30s", "KEYFIELD", "customer");
for (const [customer, step] of [["ann", "created"], ["ann", "paid"], ["bob", "created"]]) {
  await r.xadd(key, "*", "customer", customer, "step", step);
}

for (let left = 3, failed = false; left > 0; ) { // A real worker loops forever.
  const reply = await r.xreadgroup("GROUP", "workers", "worker-1", "COUNT", 10, "BLOCK", 1000, "STREAMS", key, ">");
  for (const [id, [, customer, , step]] of reply?.[0][1] ?? []) {
    if (!failed) {
      failed = true;
      console.log(customer, step, "failed");
      await r.call("XNACK", key, "workers", "FAIL", "IDS", 1, id);
      continue;
    }
    console.log(customer, step);
    left -= await r.xack(key, "workers", id);
  }
}
r.disconnect();
