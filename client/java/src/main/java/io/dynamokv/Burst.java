package io.dynamokv;

import java.util.concurrent.atomic.AtomicInteger;

/**
 * Counts the callers that have their response, but have yet to run. Most of them are about to call again, so a stream
 * holds its next message for them (rule 26 of docs/clients.md). A lone call never waits.
 */
final class Burst {
  /** A virtual thread does not run while others keep its carriers busy, and must not hold up the other calls. */
  private static final long MAX_WAIT_MS = 5;

  private final AtomicInteger waking = new AtomicInteger();

  void add() {
    waking.incrementAndGet();
  }

  void remove() {
    if (waking.decrementAndGet() > 0) return;
    synchronized (this) {
      notifyAll();
    }
  }

  boolean isOver() {
    return waking.get() == 0;
  }

  /** It may return early, which only makes a message smaller. */
  synchronized void awaitEnd() {
    try {
      if (!isOver()) wait(MAX_WAIT_MS);
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }
}
