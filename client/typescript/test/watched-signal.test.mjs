import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { WatchedController } from "../dist/watched-signal.js";

async function isSeenAfter(use) {
  const controller = Object.assign(new WatchedController(), { recordsUse: true });
  const waiting = use(controller.give());
  controller.abort();
  await Promise.allSettled([waiting]);
  return controller.mayHaveBeenSeen;
}

test("a signal that was only copied is not seen", async () => {
  assert.equal(await isSeenAfter((signal) => JSON.stringify({ ...{ signal } })), false);
});

test("each way to watch a signal counts, and still works", async () => {
  const uses = [
    (signal) => signal.aborted,
    (signal) => signal.throwIfAborted(),
    (signal) => new Promise((resolve) => (signal.onabort = resolve)),
    (signal) => once(signal, "abort"),
    (signal) => once(AbortSignal.any([signal]), "abort"),
    (signal) => once(new Request("http://localhost", { signal }).signal, "abort"),
    (signal) => sleep(3_600_000, null, { signal }),
  ];
  for (const use of uses) assert.ok(await isSeenAfter(use), String(use));
});

test("a signal that is combined after its abort is seen", () => {
  const controller = Object.assign(new WatchedController(), { recordsUse: true });
  const signal = controller.give();
  controller.abort("cancelled");
  assert.equal(controller.mayHaveBeenSeen, false);
  assert.equal(AbortSignal.any([signal]).reason, "cancelled");
  assert.ok(controller.mayHaveBeenSeen);
});
