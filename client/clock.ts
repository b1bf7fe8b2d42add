/** Two clocks drift apart by at most 3 ms in this time. */
const MAX_AGE_MS = 60_000;
/** A response that took longer is not trusted on its own. */
const MAX_ERROR_MS = 50;

/**
 * Estimates cluster time as an offset from the monotonic clock. A node reads its time between the sending of a request
 * and the arrival of the response, which bounds the offset from both sides. The estimate moves only as far as those
 * bounds require, so a slow response does not spoil it.
 */
export class ClusterClock {
  /** Cluster time minus `performance.now()`. */
  #offsetMs = -Infinity;
  #sampledMs = -Infinity;
  #sampledWallMs = 0;
  #isConfirmed = false;

  /** Integer Unix milliseconds, or undefined before the first sample. */
  nowMs(): number | undefined {
    return this.#offsetMs === -Infinity ? undefined : Math.floor(performance.now() + this.#offsetMs);
  }

  /** Converts a time from this machine's wall clock to cluster time. Returns it unchanged before the first sample. */
  fromWallMs(wallMs: number): number {
    const nowMs = this.nowMs();
    return nowMs === undefined ? wallMs : wallMs + nowMs - Date.now();
  }

  get needsSample(): boolean {
    return !this.#isConfirmed || !this.#isFresh;
  }

  /** Call this when a response with the time arrives. `sentMs` is the `performance.now()` of its request. */
  record(clusterMs: number, sentMs: number): void {
    const monotonicMs = performance.now();
    this.#offsetMs = Math.min(Math.max(this.#offsetMs, clusterMs - monotonicMs), clusterMs + 1 - sentMs);
    this.#isConfirmed = this.#isFresh || monotonicMs - sentMs <= MAX_ERROR_MS;
    [this.#sampledMs, this.#sampledWallMs] = [monotonicMs, Date.now()];
  }

  /** The monotonic clock stands still while the machine is suspended, which only the wall clock reveals. */
  get #isFresh(): boolean {
    const ageMs = performance.now() - this.#sampledMs;
    return ageMs < MAX_AGE_MS && Date.now() - this.#sampledWallMs < ageMs + MAX_ERROR_MS;
  }
}
