/**
 * An ordered set for short-lived members, as a linked list.
 *
 * A long-lived `Set` leaves its members in outgrown tables, which only a full garbage collection frees.
 */

export interface Place<T> {
  member: T | undefined;
  previous: Place<T> | undefined;
  next: Place<T> | undefined;
}

export class Roster<T extends { readonly places: (Place<T> | undefined)[] }> {
  size = 0;
  #first: Place<T> | undefined;
  #last: Place<T> | undefined;

  /** The rosters of one member use different indexes of its `places`. */
  constructor(readonly index: number) {}

  get first(): T | undefined {
    return this.#first?.member;
  }

  has(member: T): boolean {
    return member.places[this.index] !== undefined;
  }

  add(member: T): void {
    if (this.has(member)) return;
    const place: Place<T> = { member, previous: this.#last, next: undefined };
    if (this.#last) this.#last.next = place;
    else this.#first = place;
    this.#last = member.places[this.index] = place;
    this.size++;
  }

  delete(member: T): boolean {
    const place = member.places[this.index];
    if (!place) return false;
    const { previous, next } = place;
    if (previous) previous.next = next;
    else this.#first = next;
    if (next) next.previous = previous;
    else this.#last = previous;
    member.places[this.index] = place.member = place.previous = place.next = undefined;
    this.size--;
    return true;
  }

  /** Iterates over a snapshot. */
  [Symbol.iterator](): Iterator<T> {
    const members: T[] = [];
    for (let place = this.#first; place; place = place.next) members.push(place.member!);
    return members.values();
  }
}
