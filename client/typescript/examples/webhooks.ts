// A webhook sender. Compile it, and run its workers with `weir-queue webhooks.js`. SIGTERM lets requests finish.
import { Fatal, Queue, RetryAfter } from "weir-queue";

type Hook = { url: string; body: unknown };
const hooks = new Queue<Hook>(process.env.WEIR_URL ?? "redis://127.0.0.1:7000/1", "webhooks");

export const notify = (customer: string, event: string, kind: string, hook: Hook, urgent = false) =>
  hooks.add(hook, { key: customer, id: event, name: kind, priority: urgent ? 1 : 3 });

export const subscribeToDigest = (customer: string, hook: Hook) =>
  hooks.schedule(`digest-${customer}`, hook, { key: customer, cron: "@daily", timezone: "Europe/Berlin" });

// A request may take ten minutes: its lease is renewed meanwhile.
hooks.worker({ concurrency: 16, keyRate: "10/1s", timeout: "10m" }, async ({ data, signal }) => {
  const headers = { "content-type": "application/json" };
  const reply = await fetch(data.url, { method: "POST", headers, body: JSON.stringify(data.body), signal });
  await reply.body?.cancel();
  if (reply.status === 429) throw RetryAfter.fromHeader(reply.headers.get("retry-after"));
  if (!reply.ok) throw new (reply.status < 500 ? Fatal : Error)(`HTTP ${reply.status}`);
});

hooks.worker({ group: "refunds", names: ["refund*"] }, (job) => console.log("refund for", job.key));
