import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Hooks } from "../dist/hooks.js";

function failInside(middleware) {
  const hooks = new Hooks();
  hooks.middleware.push(middleware);
  return hooks.around({}, () => assert.fail("the handler failed"));
}

test("middleware can handle an error", async () => {
  await failInside((_, next) => next().catch(() => {}));
  await failInside((_, next) => assert.rejects(async () => await next()));
});

test("a mistake in middleware does not finish a job", async () => {
  await assert.rejects(
    failInside(() => {}),
    /without calling next/,
  );
  await assert.rejects(
    failInside((_, next) => next().catch(next)),
    /twice/,
  );
  await assert.rejects(
    failInside((_, next) => void next()),
    /the handler failed/,
  );
  await assert.rejects(
    failInside((_, next) => next() && nextTurn()),
    /the handler failed/,
  );
});

test("stop hooks run in reverse order, even after one has failed", async () => {
  const seen = [];
  const hooks = new Hooks({ warn: (text) => seen.push(text.split(":")[0]) });
  hooks.onStop.push(
    () => seen.push(1),
    assert.fail,
    () => seen.push(3),
  );
  await hooks.stop();
  assert.deepEqual(seen, [3, "an onStop hook failed", 1]);
});
