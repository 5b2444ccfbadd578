/** Tells a program's cleanup from the rest of its activity, such as a server's requests and periodic timers. */

import { createHook, executionAsyncId } from "node:async_hooks";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** The work that the current series of promise callbacks starts, and all that follows from it. */
export class Cleanup {
  /** For each unfinished operation, whether the program is waiting for it. */
  readonly #pending = new Map<number, () => boolean | undefined>();
  #isStarting = true;
  readonly #hook = createHook({
    init: (id, type, _trigger, resource: { hasRef?(): boolean }) => {
      if (!this.#isStarting && !this.#pending.has(executionAsyncId())) return;
      // Without a reference from here, a promise that nothing can resolve is collected.
      this.#pending.set(id, /^(PROMISE|FSREQ)/.test(type) ? always : (resource.hasRef?.bind(resource) ?? never));
    },
    promiseResolve: (id) => this.#pending.delete(id),
    destroy: (id) => this.#pending.delete(id),
  });

  constructor() {
    // Node opens these on first use and never closes them, so they would look like unfinished work.
    void [process.stdout, process.stderr];
    process.nextTick(() => (this.#isStarting = false));
    this.#hook.enable();
  }

  get isRunning(): boolean {
    return [...this.#pending.values()].some((isAwaited) => isAwaited());
  }

  /** Only a collection reveals a promise that nothing can resolve, and an idle process may never start one. */
  forgetAbandoned(): void {
    setFlagsFromString("--expose-gc");
    runInNewContext("globalThis.gc?.()");
  }

  close(): void {
    this.#hook.disable();
  }
}

const always = (): boolean => true;
const never = (): boolean => false;
