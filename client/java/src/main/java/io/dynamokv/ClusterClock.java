package io.dynamokv;

/**
 * Estimates cluster time as an offset from the monotonic clock. A node reads its time between the sending of a request
 * and the arrival of the response, which bounds the offset from both sides. The estimate moves only as far as those
 * bounds require, so a slow response does not spoil it.
 */
final class ClusterClock {
  private static final long ORIGIN_NANOS = System.nanoTime();
  /** Two clocks drift apart by at most 3 ms in this time. */
  private static final long MAX_AGE_MS = 60_000;
  /** A response that took longer is not trusted on its own. */
  private static final long MAX_ERROR_MS = 50;

  /** Null before the first sample. */
  private Long offsetMs;
  private long sampledMs;
  private long sampledWallMs;
  private boolean isConfirmed;

  /** Never negative. */
  static long monotonicMs() {
    return (System.nanoTime() - ORIGIN_NANOS) / 1_000_000;
  }

  /** Unix milliseconds, or null before the first sample. */
  synchronized Long nowMs() {
    return offsetMs == null ? null : monotonicMs() + offsetMs;
  }

  synchronized boolean needsSample() {
    return !isConfirmed || !isFresh();
  }

  /** Takes the time of a response that has just arrived, and the monotonic time at which its request was sent. */
  synchronized void record(long clusterMs, long sentMs) {
    long nowMs = monotonicMs();
    long lowest = clusterMs - nowMs;
    isConfirmed = isFresh() || nowMs - sentMs <= MAX_ERROR_MS;
    offsetMs = offsetMs == null ? lowest : Math.min(Math.max(offsetMs, lowest), clusterMs + 1 - sentMs);
    sampledMs = nowMs;
    sampledWallMs = System.currentTimeMillis();
  }

  /** The monotonic clock stands still while the machine is suspended, which only the wall clock reveals. */
  private boolean isFresh() {
    long ageMs = monotonicMs() - sampledMs;
    return offsetMs != null && ageMs < MAX_AGE_MS && System.currentTimeMillis() - sampledWallMs < ageMs + MAX_ERROR_MS;
  }
}
