/** Requests up to this size count as small. */
const MAX_SMALL_BYTES = 64 * 1024;
/** The share of the budget that only small requests may use, so that a few large ones cannot starve them. */
const SMALL_REQUEST_SHARE = 1 / 8;
/** The share of the budget that the other users together can always use, whatever the largest user holds. */
const OTHER_USERS_SHARE = 1 / 4;

/**
 * Limits the memory that a node uses for in-flight client requests: request bodies, the records read to serve
 * them, and responses that have not been sent yet. Bytes that are already in memory are always counted, even
 * if they exceed the budget, so that the next request finds it exhausted.
 *
 * One user cannot exhaust the budget for the others: together they can always use a quarter of it, even if the total
 * then exceeds the budget. Requests from peers count as one user, `undefined`.
 */
export class MemoryBudget {
  readonly maxBytes: number;
  #usedBytes = 0;
  readonly #bytesByUser = new Map<string | undefined, number>();

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes;
  }

  get inflightBytes(): number {
    return this.#usedBytes;
  }

  bytesOf(user: string): number {
    return this.#bytesByUser.get(user) ?? 0;
  }

  hasCapacityFor(bytes: number, user?: string): boolean {
    return this.#fits(bytes, this.#usedBytes, user);
  }

  /**
   * Creates the reservation for one request. A request of any size fits as long as all others together use at
   * most half of the budget. Otherwise a key's siblings could outgrow the budget, and no client could read
   * them to reconcile them.
   */
  createReservation(user?: string): Reservation {
    return new Reservation((bytes, own) => {
      this.#usedBytes += bytes;
      this.#bytesByUser.set(user, (this.#bytesByUser.get(user) ?? 0) + bytes);
      return bytes < 0 || this.#fits(own, this.#usedBytes - own, user);
    });
  }

  /** Whether a request of `own` bytes fits while all other requests use `others` bytes. */
  #fits(own: number, others: number, user: string | undefined): boolean {
    const share = own <= MAX_SMALL_BYTES ? 1 : 1 - SMALL_REQUEST_SHARE;
    if (own + others <= share * this.maxBytes || others <= this.maxBytes / 2) return true;
    let largest = 0;
    for (const [each, bytes] of this.#bytesByUser) {
      if (bytes === 0) this.#bytesByUser.delete(each);
      else if (each !== user) largest = Math.max(largest, bytes);
    }
    return own + others - largest <= OTHER_USERS_SHARE * this.maxBytes;
  }
}

/**
 * The memory that one request uses on this node. It is released exactly once, when the request has finished.
 * Bytes that arrive afterwards, such as a late record for a get that was already rejected, are not counted
 * because they are discarded immediately.
 */
export class Reservation {
  /** Charges `bytes` to the budget and returns whether the request still fits. `own` is its new total. */
  readonly #add: (bytes: number, own: number) => boolean;
  #bytes = 0;
  #isExceeded = false;
  #isReleased = false;

  constructor(add: (bytes: number, own: number) => boolean) {
    this.#add = add;
  }

  /**
   * Whether the request has exceeded the budget. If so, the caller must discard what it read and reject it.
   */
  get isExceeded(): boolean {
    return this.#isExceeded;
  }

  get bytes(): number {
    return this.#bytes;
  }

  grow(bytes: number): void {
    if (this.#isReleased) return;
    this.#bytes += bytes;
    if (!this.#add(bytes, this.#bytes)) this.#isExceeded = true;
  }

  /** Grows the reservation to at least `bytes`. */
  growTo(bytes: number): void {
    if (bytes > this.#bytes) this.grow(bytes - this.#bytes);
  }

  release(): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    this.#add(-this.#bytes, 0);
  }
}
