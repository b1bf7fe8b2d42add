package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;

import java.util.Comparator;
import java.util.TreeSet;
import java.util.concurrent.CountDownLatch;

/**
 * Limits the calls in flight, by rule 11 of docs/reference/client-contract.md. Otherwise each call of a burst would
 * open a connection, and the node would spend its time on handshakes.
 */
final class CallQueue {
  /** The queue stands if its oldest call is this much older than its newest. A younger call is fresh. */
  private static final long STANDING_MS = 100;
  /** In a standing queue, one of this many turns still goes to the oldest call, so that none starves. */
  private static final int OLDEST_EVERY = 4;
  /** How long the queue remembers that a call has given up. */
  private static final long PATIENCE_MEMORY_MS = 1_000;

  /**
   * @param turn opens when the call may begin
   * @param turns how many the queue had given when the call arrived. Calls that were queued at once share it.
   */
  record Ticket(CountDownLatch turn, long number, long sinceMs, long turns) {}

  private final int limit;
  private final long timeoutMs;
  private final TreeSet<Ticket> waiting = new TreeSet<>(Comparator.comparingLong(Ticket::number));
  private int running;
  private long tickets;
  private long turns;
  /** How long the last call that gave up in the queue had waited, and until when that counts. */
  private long patienceMs;
  private long patienceUntilMs = Long.MIN_VALUE;

  /** The timeout is how long a call may stay queued. */
  CallQueue(int limit, long timeoutMs) {
    this.limit = limit;
    this.timeoutMs = timeoutMs;
  }

  /** Pass the ticket to {@link #leave}, whether its turn has come or not. */
  synchronized Ticket enter() {
    var ticket = new Ticket(new CountDownLatch(1), tickets++, monotonicMs(), turns);
    waiting.add(ticket);
    admit();
    return ticket;
  }

  synchronized void leave(Ticket ticket) {
    if (waiting.remove(ticket)) {
      patienceMs = monotonicMs() - ticket.sinceMs;
      patienceUntilMs = monotonicMs() + PATIENCE_MEMORY_MS;
    } else {
      running--;
      admit();
    }
  }

  private void admit() {
    while (running < limit && !waiting.isEmpty()) {
      Ticket next = next();
      if (next == null) return;
      waiting.remove(next);
      running++;
      turns++;
      next.turn.countDown();
    }
  }

  /** Returns null if the slot should stay free until another call arrives or ends. */
  private Ticket next() {
    Ticket oldest = waiting.first();
    Ticket newest = waiting.last();
    // In a single burst, no call has more time left than the oldest.
    if (limit == 1 || newest.sinceMs - oldest.sinceMs < STANDING_MS) return oldest;
    long nowMs = monotonicMs();
    boolean overtakes = nowMs - oldest.sinceMs < timeoutMs / 2 && nowMs - newest.sinceMs < STANDING_MS
        && newest.turns > oldest.turns && turns % OLDEST_EVERY != 0;
    if (overtakes && !isLate(newest, nowMs)) return newest;
    if (!isLate(oldest, nowMs)) return oldest;
    return !isLate(newest, nowMs) || running == 0 ? newest : null;
  }

  /** Whether the call will probably be canceled soon. If it were in flight then, it would take its connection along. */
  private boolean isLate(Ticket ticket, long nowMs) {
    long waitedMs = nowMs - ticket.sinceMs;
    return nowMs < patienceUntilMs && waitedMs > patienceMs / 2 && waitedMs < patienceMs * 2;
  }

  @Override
  public synchronized String toString() {
    return running + " calls in flight, " + waiting.size() + " queued";
  }
}
