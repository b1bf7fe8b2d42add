const REQUESTS_PER_HEDGE = 10;
const MAX_BURST_HEDGES = 20;

/**
 * A token bucket that lets hedges and failovers from busy nodes add at most 10% to a node's requests. When all
 * nodes are busy, more would only deepen the overload (hedging.ts).
 */
export class HedgeBudget {
  /** In requests. */
  #credit = MAX_BURST_HEDGES * REQUESTS_PER_HEDGE;

  recordRequest(): void {
    this.#credit = Math.min(MAX_BURST_HEDGES * REQUESTS_PER_HEDGE, this.#credit + 1);
  }

  trySpend(): boolean {
    if (this.#credit < REQUESTS_PER_HEDGE) return false;
    this.#credit -= REQUESTS_PER_HEDGE;
    return true;
  }
}
