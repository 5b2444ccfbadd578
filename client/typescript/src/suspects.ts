/**
 * Keeps suspects apart in one process. A suspect is a job whose previous attempt ended without a result, as in a crash.
 *
 * While there is room for a suspect, every worker asks for one. The first to arrive is admitted. It starts once the
 * other requests have ended and their suspects are back in the queue, so that its crash costs them no attempt.
 */

/** A suspect that has run for this long is probably a long job, so the next may start beside it. */
export const ALONE_MS = 5000;
/** A worker keeps its turn for this long, so that a series of suspects waits only once for the other requests. */
const TURN_MS = 250;
/** An unreachable server of another queue delays a suspect by at most this. */
const WAIT_MS_MAX = 10_000;
const DELAY_MS_MAX = 60_000;

interface Suspect {
  readonly isLast: boolean;
}

/** A worker whose request is in flight, or a suspect. */
interface Unsettled {
  readonly isLast?: boolean;
  readonly interrupt?: (() => void) | undefined;
}

export class Suspects {
  readonly #admitted = new Map<Suspect, { admittedAt: number; startedAt: number }>();
  /** The workers whose request may deliver a suspect, and the suspects that are being returned. */
  readonly #unsettled = new Set<Unsettled>();
  #owner: object | undefined;
  #turnEndsAt = 0;

  /** Returns whether the worker's next request may ask for a suspect. `release(worker)` ends the request. */
  ask(worker: object, now = performance.now()): boolean {
    const hasTurn = worker === this.#owner || now >= this.#turnEndsAt;
    if (!hasTurn || !this.#hasRoom(now)) return false;
    this.#unsettled.add(worker);
    return true;
  }

  /** Whether the worker can probably ask again soon, and should therefore not send a blocking request. */
  isNext(worker: object, now = performance.now()): boolean {
    return worker === this.#owner && [...this.#admitted.values()].some((each) => now < each.startedAt + ALONE_MS);
  }

  admit(worker: object, suspect: Suspect, now = performance.now()): boolean {
    if (!this.#hasRoom(now) || (suspect.isLast && this.#admitted.size > 0)) return false;
    this.#admitted.set(suspect, { admittedAt: now, startedAt: Infinity });
    this.#owner = worker;
    for (const other of this.#unsettled) other.interrupt?.();
    return true;
  }

  /**
   * Returns the delay for a last attempt that was not admitted. The server delivers the oldest first, so the delay grows
   * until the worker can pass them all.
   */
  delayMs(now = performance.now()): number {
    const [oldest] = this.#admitted.values();
    return Math.ceil(Math.min(Math.max(now - (oldest?.admittedAt ?? now), ALONE_MS), DELAY_MS_MAX));
  }

  /** Records a suspect that was delivered but will not run. */
  refuse(suspect: Suspect): void {
    this.#unsettled.add(suspect);
  }

  tryStart(suspect: Suspect, now = performance.now()): boolean {
    const times = this.#admitted.get(suspect);
    if (!times || (this.#unsettled.size > 0 && now < times.admittedAt + WAIT_MS_MAX)) return false;
    times.startedAt = now;
    return true;
  }

  /** Takes a worker whose request has ended, or a suspect whose result has reached the server. */
  release(subject: object, now = performance.now()): void {
    this.#unsettled.delete(subject);
    if (this.#admitted.delete(subject as Suspect)) this.#turnEndsAt = now + TURN_MS;
  }

  #hasRoom(now: number): boolean {
    return [...this.#admitted].every(([suspect, { startedAt }]) => !suspect.isLast && now >= startedAt + ALONE_MS);
  }
}
