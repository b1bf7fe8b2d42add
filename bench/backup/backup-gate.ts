const [OPEN, CLOSING, CLOSED] = [0, 1, 2];

/** Lets a backup in another thread stand still between two pages. It is open at first. */
export class BackupGate {
  readonly memory: SharedArrayBuffer;
  readonly #state: Int32Array;

  constructor(memory = new SharedArrayBuffer(4)) {
    this.memory = memory;
    this.#state = new Int32Array(memory);
  }

  /** True when the backup has arrived. Until then, it works on its last page. */
  get isClosed(): boolean {
    return Atomics.load(this.#state, 0) === CLOSED;
  }

  open(): void {
    Atomics.store(this.#state, 0, OPEN);
    Atomics.notify(this.#state, 0);
  }

  close(): void {
    Atomics.compareExchange(this.#state, 0, OPEN, CLOSING);
  }

  /** For the backup: blocks its thread until the gate is open. */
  pass(): void {
    Atomics.compareExchange(this.#state, 0, CLOSING, CLOSED);
    Atomics.wait(this.#state, 0, CLOSED);
  }
}
