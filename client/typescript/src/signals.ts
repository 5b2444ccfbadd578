/** Stops a run on SIGINT and SIGTERM, without keeping those signals from ending the program. */

import { Server } from "node:net";
import { constants } from "node:os";
import { Cleanup } from "./cleanup.js";
import type { Logger } from "./log.js";
import { hasClusterServer, releasePrimary } from "./node-cluster.js";
import { shared } from "./shared.js";

export const SIGNALS = ["SIGINT", "SIGTERM"] as const;
const REPEATED_SIGNAL_MS = 250;
/** The time between checks whether the code after `run` has finished. */
const CLOSE_MS = 3000;

type Signal = (typeof SIGNALS)[number];

export class Signals {
  #firstAt: number | undefined;
  /** A signal that would have ended the process, because the program does not listen for it. */
  #intercepted: Signal | undefined;

  constructor(
    readonly log: Logger,
    readonly stop: (isRepeat: boolean) => void,
  ) {
    shared.signalListeners++;
    // A listener that the program has added with `once` can be counted only before it runs.
    for (const signal of SIGNALS) process.prependListener(signal, this.#listener);
  }

  /** The run must resolve without further waiting, so that the code after it counts as cleanup. */
  close(): void {
    shared.signalListeners--;
    for (const signal of SIGNALS) process.off(signal, this.#listener);
    if (this.#intercepted) this.#awaitCleanup(this.#intercepted);
  }

  readonly #listener = (signal: NodeJS.Signals): void => {
    // npm forwards a signal that the terminal has already sent to the whole process group.
    const now = performance.now();
    if (this.#firstAt === undefined && process.listenerCount(signal) === shared.signalListeners + observers()) {
      this.#intercepted = signal as Signal;
    }
    this.#firstAt ??= now;
    this.stop(now - this.#firstAt > REPEATED_SIGNAL_MS);
  };

  #awaitCleanup(signal: Signal): void {
    let checks = 0;
    const timer = setInterval(() => {
      if (cleanup.isRunning) {
        if (++checks === 1) this.log.info(`${signal} has stopped the workers; waiting for the code after run()`);
        return cleanup.forgetAbandoned();
      }
      clearInterval(timer);
      cleanup.close();
      if (--shared.cleanups === 0) this.#passOn(signal);
    }, CLOSE_MS).unref();
    const cleanup = new Cleanup();
    shared.cleanups++;
  }

  /** Ends a process that would never exit by itself. Any other may be in the middle of its cleanup. */
  #passOn(signal: Signal): void {
    if (shared.signalListeners > 0) return;
    const isListening = hasServer();
    if (!isListening && shared.handlers === 0) {
      const warn = (): void =>
        this.log.warn(`${signal} has stopped the workers, but the process still runs; end it when run() resolves`);
      return releasePrimary() ? void setTimeout(warn, CLOSE_MS).unref() : warn();
    }
    const cause = isListening ? "a server is still listening" : "a cancelled handler has not returned";
    this.log.warn(`ending the process after ${signal}, although ${cause}; listen for ${signal} to end it yourself`);
    process.kill(process.pid, signal);
    // The first process of a container ignores the signals that it does not handle.
    process.exit(128 + constants.signals[signal]);
  }
}

function hasServer(): boolean {
  if (hasClusterServer() || process.getActiveResourcesInfo().includes("TCPServerWrap")) return true;
  // That list does not tell a server on a Unix socket from a pipe.
  const handles = (process as { _getActiveHandles?(): unknown[] })._getActiveHandles?.() ?? [];
  return handles.some((handle) => handle instanceof Server && handle.listening);
}

/** Many packages load signal-exit, whose listeners end the process only if there are no others. It counts them here. */
function observers(): number {
  const countOf = (holder: object, key: PropertyKey) =>
    (Reflect.get(holder, key) as { count?: number } | undefined)?.count ?? 0;
  return countOf(globalThis, Symbol.for("signal-exit emitter")) + countOf(process, "__signal_exit_emitter__");
}
