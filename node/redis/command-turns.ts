/** In one turn of the event loop, commands and their answers take little more time. */
const TURN_MS_MAX = 10;

/**
 * Shares the time of the event loop among the connections of the port.
 * Intuition: many commands are answered without any waiting, such as PING. The next ones of a pipeline then
 * follow in the same turn, and nobody else would be heard for seconds. So connections wait when the turn is
 * over, and go on in their order.
 */
export class CommandTurns {
  readonly #waiting = new Set<() => void>();
  /** Undefined until a connection asks in this turn. */
  #endMs: number | undefined;

  /** Whether a connection may take commands now. If not, `goOn` is called once, in a later turn. */
  mayTake(goOn: () => void): boolean {
    if (this.#waiting.has(goOn)) return false;
    if (!this.#isOver()) return true;
    this.#waiting.add(goOn);
    return false;
  }

  #isOver(): boolean {
    if (this.#endMs !== undefined) return performance.now() >= this.#endMs;
    this.#endMs = performance.now() + TURN_MS_MAX;
    setImmediate(this.#begin);
    return false;
  }

  readonly #begin = (): void => {
    this.#endMs = undefined;
    for (const goOn of this.#waiting) {
      if (this.#isOver()) return;
      this.#waiting.delete(goOn);
      goOn();
    }
  };
}
