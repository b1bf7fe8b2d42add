package io.dynamokv;

import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CountDownLatch;

/**
 * Limits the calls in flight, and lets the others wait in order. Otherwise each call of a burst would open a
 * connection, and the node would spend its time on handshakes.
 *
 * <p>A Semaphore would not do, because a waiter that wakes up to check for its cancellation would lose its place.
 */
final class CallQueue {
  private final int limit;
  private final Set<CountDownLatch> waiting = new LinkedHashSet<>();
  private int running;

  CallQueue(int limit) {
    this.limit = limit;
  }

  /** The latch opens when the call may begin. Pass it to {@link #leave}, whether it has opened or not. */
  synchronized CountDownLatch enter() {
    var turn = new CountDownLatch(1);
    waiting.add(turn);
    admitNext();
    return turn;
  }

  synchronized void leave(CountDownLatch turn) {
    if (waiting.remove(turn)) return;
    running--;
    admitNext();
  }

  private void admitNext() {
    if (running == limit || waiting.isEmpty()) return;
    CountDownLatch next = waiting.iterator().next();
    waiting.remove(next);
    running++;
    next.countDown();
  }

  @Override
  public synchronized String toString() {
    return running + " calls in flight, " + waiting.size() + " queued";
  }
}
