/**
 * Keeps suspects apart in one process. A suspect is a job whose previous attempt ended without a result, as in a crash.
 *
 * While there is room for suspects, every worker asks for them. The first to arrive are admitted. They start once the
 * other requests have ended and their suspects are back in the queue, so that a crash costs those no attempt.
 * The server says how many suspects each may run together with.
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
  /** If it is a joint retry, the most suspects that may run together. */
  readonly together?: number | undefined;
}

/** Whether a crash would end the job. A joint retry without a result spends no attempt. */
export const isFinal = (suspect: Suspect): boolean => suspect.isLast && !suspect.together;

/** A worker whose request is in flight, or a suspect. */
interface Unsettled {
  readonly isLast?: boolean;
  readonly interrupt?: (() => void) | undefined;
}

export class Suspects {
  readonly #admitted = new Map<Suspect, { admittedAt: number; startedAt: number }>();
  /** The workers whose request may deliver a suspect, and the suspects that are being returned. */
  readonly #unsettled = new Set<Unsettled>();
  /** The admitted suspects that count toward the limits, because they are recent or final. */
  readonly #counted = new Set<Suspect>();
  readonly #unstarted = new Set<Suspect>();
  /** How many of the counted suspects have each limit. */
  readonly #limits = new Map<number, number>();
  /** After a refusal, no suspects are requested until that one could run. */
  #hasRefused = false;
  #owner: object | undefined;
  #turnEndsAt = 0;

  /** Returns how many suspects the worker's next request may ask for. `release(worker)` ends the request. */
  ask(worker: object, now = performance.now()): number {
    const hasTurn = worker === this.#owner || now >= this.#turnEndsAt;
    const room = this.#room(now);
    if (!hasTurn || room === 0 || this.#hasRefused || this.#unstarted.size > 0) return 0;
    this.#unsettled.add(worker);
    return room;
  }

  /** Whether the worker can probably ask again soon, and should therefore not send a blocking request. */
  isNext(worker: object, now = performance.now()): boolean {
    return worker === this.#owner && [...this.#admitted.values()].some((each) => now < each.startedAt + ALONE_MS);
  }

  admit(worker: object, suspect: Suspect, now = performance.now()): boolean {
    const fits = this.#room(now) > 0 && this.#counted.size < (suspect.together ?? 1);
    if (!fits || (isFinal(suspect) && this.#admitted.size > 0)) {
      this.#hasRefused = true;
      return false;
    }
    this.#counted.add(suspect);
    this.#unstarted.add(suspect);
    this.#countLimit(suspect, 1);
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
    this.#unstarted.delete(suspect);
    return true;
  }

  /** Takes a worker whose request has ended, or a suspect whose result has reached the server. */
  release(subject: object, now = performance.now()): void {
    this.#unsettled.delete(subject);
    this.#unstarted.delete(subject as Suspect);
    this.#uncount(subject as Suspect);
    if (this.#admitted.delete(subject as Suspect)) this.#turnEndsAt = now + TURN_MS;
  }

  /** Returns how many more suspects may be admitted now. */
  #room(now: number): number {
    for (const oldest of this.#counted) {
      if (isFinal(oldest) || now < (this.#admitted.get(oldest)?.startedAt ?? 0) + ALONE_MS) break;
      this.#uncount(oldest);
    }
    if (this.#counted.size > 0) return Math.max(Math.min(...this.#limits.keys()) - this.#counted.size, 0);
    this.#hasRefused = false;
    return 1;
  }

  #uncount(suspect: Suspect): void {
    if (this.#counted.delete(suspect)) this.#countLimit(suspect, -1);
  }

  #countLimit({ together = 1 }: Suspect, change: number): void {
    const count = (this.#limits.get(together) ?? 0) + change;
    if (count > 0) this.#limits.set(together, count);
    else this.#limits.delete(together);
  }
}
