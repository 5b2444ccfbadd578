import assert from "node:assert/strict";
import { test } from "node:test";
import { ALONE_MS, Suspects } from "../dist/suspects.js";

const [one, other] = [{}, {}];

function running(suspect) {
  const suspects = new Suspects();
  assert.ok(suspects.admit(one, suspect, 0) && suspects.tryStart(suspect, 0));
  return suspects;
}

test("a suspect starts only when that of another queue is back on the server", () => {
  const [suspects, first, second] = [new Suspects(), {}, {}];
  assert.ok(suspects.ask(one, 0) && suspects.ask(other, 0) && suspects.admit(one, first, 0));
  suspects.release(one, 0);
  assert.ok(!suspects.tryStart(first, 0) && !suspects.ask(one, 0) && !suspects.admit(other, second, 0));
  suspects.refuse(second);
  suspects.release(other, 0);
  assert.ok(!suspects.tryStart(first, 0));
  suspects.release(second, 0);
  assert.ok(suspects.tryStart(first, 0));
});

test("an unreachable queue does not hold a suspect up for ever", () => {
  const [suspects, suspect] = [new Suspects(), {}];
  assert.ok(suspects.ask(other, 0) && suspects.admit(one, suspect, 0) && suspects.tryStart(suspect, 60_000));
});

test("the next suspect starts beside a long one, unless either is on its last attempt", () => {
  assert.ok(!running({}).admit(one, {}, ALONE_MS - 1));
  assert.ok(running({}).admit(one, {}, ALONE_MS));
  assert.ok(!running({}).admit(one, { isLast: true }, ALONE_MS));
  assert.ok(!running({ isLast: true }).ask(one, ALONE_MS));
});

test("a worker keeps its turn between suspects, and then gives it up", () => {
  const suspect = {};
  const suspects = running(suspect);
  assert.ok(suspects.isNext(one, 1) && !suspects.isNext(other, 1) && !suspects.isNext(one, ALONE_MS));
  suspects.release(suspect, 1);
  assert.ok(suspects.ask(one, 2) && !suspects.ask(other, 2) && suspects.ask(other, 1000));
});

test("last attempts wait longer as the running suspect ages", () => {
  const suspects = running({});
  assert.deepEqual(
    [0, 20_000, 3_600_000].map((now) => suspects.delayMs(now)),
    [ALONE_MS, 20_000, 60_000],
  );
  assert.ok(suspects.ask(one, ALONE_MS));
});

test("joint retries run within the lowest limit, and then give way to a refused suspect", () => {
  const [wide, narrow] = [{ together: 100, isLast: true }, { together: 3 }];
  const suspects = running(wide);
  assert.equal(suspects.ask(one, 0), 99);
  suspects.release(one, 0);
  assert.ok(suspects.admit(one, narrow, 0) && !suspects.ask(other, 0) && suspects.tryStart(narrow, 0));
  assert.equal(suspects.ask(one, 0), 1);
  assert.ok(!suspects.admit(one, {}, 0) && !suspects.ask(one, 0));
  for (const each of [wide, narrow]) suspects.release(each, 0);
  assert.equal(suspects.ask(one, 0), 1);
});
