// Order per key with ioredis. Against `weir dev`: node ordered.mjs 127.0.0.1:7000
import { Redis } from "ioredis";

const object = (pairs) => Object.fromEntries(pairs.flatMap((name, i) => (i % 2 ? [] : [[name, pairs[i + 1]]])));

const r = new Redis(`redis://${process.argv[2]}`);
const key = "example-events";
await r.del(key);
await r.xgroup("CREATE", key, "workers", "0", "MKSTREAM");
await r.xgroup("POLICY", key, "workers", "ACKWAIT", "30s", "KEYFIELD", "customer");
for (const [customer, step] of [["ann", "created"], ["ann", "paid"], ["bob", "created"]]) {
  await r.xadd(key, "*", "customer", customer, "step", step);
}

for (let left = 3, failed = false; left > 0; ) { // A real worker loops forever.
  const jobs = await r.call("XTAKE", key, "workers", "worker-1", "COUNT", 10, "BLOCK", 1000);
  for (const { receipt, fields } of jobs?.map(object) ?? []) {
    const { customer, step } = object(fields);
    if (!failed) {
      failed = true;
      console.log(customer, step, "failed");
      await r.call("XSETTLE", key, "workers", "FAIL", "RECEIPTS", 1, receipt);
      continue;
    }
    console.log(customer, step);
    await r.call("XSETTLE", key, "workers", "DONE", "RECEIPTS", 1, receipt);
    left--;
  }
}
r.disconnect();
