import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeJob, encodeSchedule } from "../dist/entry.js";

const encoded = (...words) => encodeJob("q", ...words).command.join(" ");

test("an id has the same digest in every release and language", () => {
  assert.equal(
    encoded({ a: "é" }, { id: "abc", name: "n", key: 7, priority: 1 }),
    'XADD q NOMKSTREAM IDMP id-b a7816bf8f01cfea414140de5 * data {"a":"é"} name n key 7 priority 1',
  );
});

test("only a job outside a commit needs a generated id", () => {
  assert.notEqual(encoded(1, {}), encoded(1, {}));
  assert.equal(encoded(1, {}, true), "XADD q * data 1");
});

test("delayed and recurring jobs are timers", () => {
  assert.equal(encoded(1, { id: 0, delay: "0s" }), "XSCHEDULE ADD q job:0 IN 0 data 1");
  const schedule = (options) => encodeSchedule("q", "s", 1, options).join(" ");
  assert.equal(schedule({ cron: "@daily" }), "XSCHEDULE ADD q schedule:s REPLACE CRON @daily TZ UTC data 1");
  assert.throws(() => schedule({ cron: "@daily", every: "1s" }), /either every/);
});
