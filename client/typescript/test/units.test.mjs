import assert from "node:assert/strict";
import { test } from "node:test";
import { checkNames, duration, integer, label, milliseconds, rate } from "../dist/units.js";

test("durations need a unit and have bounds", () => {
  const expected = { "0s": 0, "250ms": 250, " 30 s ": 30_000, "5min": 300_000, "1.5h": 5_400_000, "365d": 31_536e6 };
  for (const [text, ms] of Object.entries(expected)) assert.equal(milliseconds("delay", text), ms);
  for (const value of [30, "30", "-1s", "1w", "1h30m", "1constructor", null]) {
    assert.throws(() => milliseconds("delay", value), /delay needs a number and a unit/);
  }
  for (const text of ["999ms", "366d"]) assert.throws(() => milliseconds("lease", text, 1000), /from 1000ms to 365d/);
});

test("rates are a count and a window", () => {
  assert.deepEqual(rate("rate", "10/2s"), [10, 2000]);
  assert.deepEqual(rate("rate", "5/m"), [5, 60_000]);
  assert.deepEqual(rate("rate", "off"), [0, 0]);
  for (const text of ["10", "0/1s", "1/0s", "1.5/s"]) assert.throws(() => rate("rate", text), RangeError);
});

test("integers start at 1", () => {
  assert.equal(integer("priority", 5, 5), 5);
  for (const value of [0, 6, 1.5, "1", NaN]) assert.throws(() => integer("priority", value, 5), /from 1 to 5/);
});

test("labels are measured in bytes", () => {
  assert.equal(label("key", 0), "0");
  assert.equal(label("key", "é".repeat(500)).length, 500);
  for (const value of ["", "é".repeat(501)]) assert.throws(() => label("key", value), /1 to 1000 bytes/);
  for (const value of [2 ** 53, true, {}]) assert.throws(() => label("key", value), TypeError);
});

test("an unknown option lists the known ones", () => {
  assert.throws(() => checkNames({ jobId: 1 }, ["id", "key"]), /'jobId'; the options are id, key/);
});

test("a duration is shown in its largest whole unit", () => {
  for (const text of ["1ms", "1500ms", "90s", "90m", "1h", "36h", "7d"]) {
    assert.equal(duration(milliseconds("every", text)), text);
  }
});
