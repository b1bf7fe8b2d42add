/** A request with more than this is large. */
const MAX_SMALL_BYTES = 64 * 1024;
/** Large requests leave this share of the budget to small ones, so that a few do not shut out the others. */
const KEPT_FOR_SMALL = 1 / 8;

/**
 * One budget for all bytes that clients make a node hold: request bodies, records that are read to answer
 * them, and answers until they have left. Bytes that are already here always count, even if there was no room
 * for them. The next request then sees that the budget is used up.
 */
export class MemoryBudget {
  readonly maxBytes: number;
  #held = 0;

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes;
  }

  get heldBytes(): number {
    return this.#held;
  }

  hasRoomFor(bytes: number): boolean {
    return this.#fits(bytes, this.#held);
  }

  /**
   * Opens the reservation of one request. If the other requests leave half of the budget free, this one always
   * fits, however long its record is. Otherwise the siblings of a key could exceed the budget. Then no client
   * could read them to reconcile them.
   */
  open(): Reservation {
    return new Reservation((bytes, own) => {
      this.#held += bytes;
      return this.#fits(own, this.#held - own);
    });
  }

  /** `own`: the bytes of one request. `others`: those of all others. */
  #fits(own: number, others: number): boolean {
    const share = own <= MAX_SMALL_BYTES ? 1 : 1 - KEPT_FOR_SMALL;
    return own + others <= share * this.maxBytes || others <= this.maxBytes / 2;
  }
}

/**
 * The bytes that one request takes up on this node. Invariant: they are released once, when the request no
 * longer needs them. Bytes that come later are dropped at once and never count. An example is a record that
 * arrives after its get was refused.
 */
export class Reservation {
  /** `own`: the bytes of this request, these included. Returns true if they fit. */
  readonly #add: (bytes: number, own: number) => boolean;
  #bytes = 0;
  #isOver = false;
  #isReleased = false;

  constructor(add: (bytes: number, own: number) => boolean) {
    this.#add = add;
  }

  /** True if the request exceeds the budget. Then drop what was read, and refuse the request. */
  get isOver(): boolean {
    return this.#isOver;
  }

  grow(bytes: number): void {
    if (this.#isReleased) return;
    this.#bytes += bytes;
    if (!this.#add(bytes, this.#bytes)) this.#isOver = true;
  }

  release(): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    this.#add(-this.#bytes, 0);
  }
}
