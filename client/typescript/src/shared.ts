/** The state of the process. It can have several copies of this library, such as the command's and one in a bundle. */

import type { Definition } from "./options.js";
import { Suspects } from "./suspects.js";

interface Shared {
  /** The workers of all open queues. */
  readonly definitions: Set<Definition>;
  readonly suspects: Suspects;
  /** The number of runs that listen for signals. */
  signalListeners: number;
  /** The number of runs that a signal has stopped, and after which the program may still be cleaning up. */
  cleanups: number;
  /** The number of handlers in this process that have not returned. */
  handlers: number;
  /** In a child process, this identifies the worker that it serves. */
  assignment?: string;
  /** In a child process, this resolves once a thread watches for the parent's end. */
  watchesParent?: Promise<void>;
  isServing?: boolean;
}

/** One copy runs the workers of another, so an incompatible change to these objects needs a new number. */
const KEY = Symbol.for("weir-queue.shared.1");

export const shared: Shared = ((globalThis as { [KEY]?: Shared })[KEY] ??= {
  definitions: new Set(),
  suspects: new Suspects(),
  signalListeners: 0,
  cleanups: 0,
  handlers: 0,
});
