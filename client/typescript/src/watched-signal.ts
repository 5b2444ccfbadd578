/** Finds out whether a handler has used its signal. To copy it, as `{ ...job }` does, is no use. */

const used = new WeakSet<AbortSignal>();

/** Whatever waits for a signal or passes it on, including `AbortSignal.any`, reads or sets one of these. */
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
    super.abort(reason);
  }

  /** The signal for the handler. */
  give(): AbortSignal {
    if (!this.recordsUse) return this.signal;
    return (this.#given ??= Object.setPrototypeOf(this.signal, RECORDING) as AbortSignal);
  }

  /** Whether the handler has used the signal, and that is aborted. */
  get mayHaveBeenSeen(): boolean {
    return this.#given !== undefined && used.has(this.#given) && this.#isAborted;
  }
}
