/** That of `Admission.peakRequests`, from which the accept gate subtracts `peakCalls`. */
const PEAK_HALF_LIFE_MS = 200;

/** A count and its recent peak. Calls finish in batches, so the count alone is often near 0 on a busy node. */
class Gauge {
  value = 0;
  #peak = 0;
  #peakMs = 0;

  add(change: number, nowMs: number): void {
    if (change === 0) return;
    this.#peak = this.peak(nowMs);
    this.#peakMs = nowMs;
    this.value += change;
  }

  peak(nowMs: number): number {
    return Math.max(this.value, this.#peak * 2 ** ((this.#peakMs - nowMs) / PEAK_HALF_LIFE_MS));
  }
}

/** One stream's part in `Windows`. */
export interface Share {
  /** Reports the number of the stream's open calls. Report 0 when it has closed. */
  count(calls: number): void;
  /** How many calls the stream should keep open: an integer of at least 1. */
  window(): number;
}

/**
 * Shares the node's concurrency limit among the streams that have open calls. A client keeps the calls beyond its window
 * in its own queue, where waiting and giving up cost the node nothing.
 *
 * Invariant: a user's streams together get an equal share of the limit, however many streams other users open.
 */
export class Windows {
  readonly #limit: () => number;
  readonly #calls = new Gauge();
  readonly #busyStreams = new Gauge();
  readonly #busyUsers = new Gauge();
  /** Only authenticated users have streams, so the access rules bound the size. */
  readonly #busyStreamsByUser = new Map<string, Gauge>();

  /** @param limit Returns the number of requests that may run at once. */
  constructor(limit: () => number) {
    this.#limit = limit;
  }

  /** The recent peak of the open calls on all streams. */
  get peakCalls(): number {
    return this.#calls.peak(performance.now());
  }

  join(user: string): Share {
    const usersStreams = this.#busyStreamsByUser.getOrInsert(user, new Gauge());
    const own = new Gauge();
    return {
      count: (calls) => {
        const nowMs = performance.now();
        const streams = Math.sign(calls) - Math.sign(own.value);
        this.#busyUsers.add(Math.sign(usersStreams.value + streams) - Math.sign(usersStreams.value), nowMs);
        usersStreams.add(streams, nowMs);
        this.#busyStreams.add(streams, nowMs);
        this.#calls.add(calls - own.value, nowMs);
        own.add(calls - own.value, nowMs);
      },
      window: () => {
        const [nowMs, limit] = [performance.now(), this.#limit()];
        const atLeastOne = (gauge: Gauge): number => Math.max(1, gauge.peak(nowMs));
        const equalShare = limit / atLeastOne(this.#busyUsers) / atLeastOne(usersStreams);
        // A bulk client grows into the room that light ones leave, and shrinks when they need it.
        const withSpare = own.peak(nowMs) + (limit - this.#calls.peak(nowMs)) / atLeastOne(this.#busyStreams);
        return Math.max(1, Math.round(equalShare), Math.min(limit, Math.floor(withSpare)));
      },
    };
  }
}
