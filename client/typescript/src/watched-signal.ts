/** Finds out whether a handler has used its signal. To copy it, as `{ ...job }` does, is no use. */

const used = new WeakSet<AbortSignal>();

/** Whatever waits for a signal or passes it on, apart from `AbortSignal.any`, reads or sets one of these. */
const MEMBERS = ["aborted", "reason", "onabort", "throwIfAborted", "addEventListener"];

function recording(name: string): PropertyDescriptor {
  return {
    get(this: AbortSignal): unknown {
      used.add(this);
      return Reflect.get(AbortSignal.prototype, name, this);
    },
    set(this: AbortSignal, value: unknown): void {
      used.add(this);
      Reflect.set(AbortSignal.prototype, name, value, this);
    },
  };
}

const RECORDING = Object.create(
  AbortSignal.prototype,
  Object.fromEntries(MEMBERS.map((name) => [name, recording(name)])),
) as object;

/** `AbortSignal.any` reads only Node's internal state of a signal, which is kept under symbols. */
function recordInternalReads(signal: AbortSignal): void {
  for (const symbol of Object.getOwnPropertySymbols(signal)) {
    let value: unknown = Reflect.get(signal, symbol);
    Object.defineProperty(signal, symbol, {
      get: () => {
        used.add(signal);
        return value;
      },
      set: (next: unknown) => {
        value = next;
      },
    });
  }
}

export class WatchedController extends AbortController {
  /** Whether to record the uses of the signal. */
  recordsUse = false;
  #given: AbortSignal | undefined;
  #isAborted = false;

  /** Unlike `signal.aborted`, this is not recorded as a use. */
  get isAborted(): boolean {
    return this.#isAborted;
  }

  override abort(reason?: unknown): void {
    this.#isAborted = true;
    // Aborting reads the signal's internal state too.
    const wasUnused = this.#given !== undefined && !used.has(this.#given);
    super.abort(reason);
    if (wasUnused) used.delete(this.signal);
  }

  /** The signal for the handler. */
  give(): AbortSignal {
    if (!this.recordsUse) return this.signal;
    if (this.#given === undefined) {
      this.#given = Object.setPrototypeOf(this.signal, RECORDING) as AbortSignal;
      recordInternalReads(this.#given);
    }
    return this.#given;
  }

  /** Whether the handler has used the signal, and that is aborted. */
  get mayHaveBeenSeen(): boolean {
    return this.#given !== undefined && used.has(this.#given) && this.#isAborted;
  }
}
