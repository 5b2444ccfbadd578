/**
 * Finds out whether a handler is waiting for the current call.
 *
 * This reads V8's async stack trace, which costs nothing until then.
 */

import { setImmediate as nextTurn } from "node:timers/promises";

const FRAME = "weirQueueHandler";

export async function callAsHandler(body: () => unknown): Promise<unknown> {
  return await body();
}
// A bundler may rename the function, and other copies of this library must find it too.
Object.defineProperty(callAsHandler, "name", { value: FRAME });

export async function isAwaitedByHandler(): Promise<boolean> {
  // By then, all callers have reached their `await`.
  await nextTurn();
  const { stackTraceLimit } = Error;
  // Unlike an assignment, this does not throw under --frozen-intrinsics.
  Reflect.set(Error, "stackTraceLimit", Infinity);
  const probe = new Error();
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  return String(probe.stack).includes(FRAME);
}
