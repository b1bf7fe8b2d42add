package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;

/**
 * Limits the calls in flight, by rule 11 of docs/clients.md. Otherwise each call of a burst would
 * open a connection, and the node would spend its time on handshakes. Each endpoint has another for its window (rule 24).
 */
final class CallQueue {
  /** The queue stands if its oldest call is this much older than its newest. A younger call is fresh. */
  private static final long STANDING_MS = 100;
  /** In a standing queue, one of this many turns still goes to the oldest call, so that none starves. */
  private static final int OLDEST_EVERY = 4;
  /** How long the queue remembers that a call has given up. */
  private static final long PATIENCE_MEMORY_MS = 1_000;
  /** How often the queue looks again while it keeps a slot free, because time alone ends a call's lateness. */
  private static final long RECHECK_MS = 100;

  /**
   * @param turn opens when the call may begin
   * @param key that of the call, or null
   * @param isWrite also true for a renewal
   * @param turns how many the queue had given when the call arrived. Calls that were queued at once share it.
   */
  record Ticket(CountDownLatch turn, long number, String key, boolean isWrite, long sinceMs, long turns) {}

  private final long timeoutMs;
  private final TreeSet<Ticket> waiting = new TreeSet<>(Comparator.comparingLong(Ticket::number));
  /** The waiting calls that may overtake, because no write to their key was waiting when they arrived. */
  private final TreeSet<Ticket> independent = new TreeSet<>(waiting.comparator());
  /** How many of the waiting calls write each key. */
  private final Map<String, Integer> writes = new HashMap<>();
  private int limit;
  private boolean isRecheckPending;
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
  synchronized Ticket enter(Call<?> call) {
    return add(call, tickets++, monotonicMs());
  }

  /**
   * The same for a call that has come through another queue, like all others here. It keeps its age and its place in
   * the order, because the threads that leave that queue together race to this one.
   */
  synchronized Ticket enter(Call<?> call, Ticket earlier) {
    return add(call, earlier.number, earlier.sinceMs);
  }

  private Ticket add(Call<?> call, long number, long sinceMs) {
    String key = call.key;
    var ticket = new Ticket(new CountDownLatch(1), number, key, call.isStamped(), sinceMs, turns);
    waiting.add(ticket);
    // A call without a key, such as a listing, can read any key, so it never overtakes.
    if (key != null && !writes.containsKey(key)) independent.add(ticket);
    if (key != null && ticket.isWrite) {
      writes.merge(key, 1, Integer::sum);
      independent.tailSet(ticket, false).removeIf(later -> later.key.equals(key));
    }
    admit();
    return ticket;
  }

  synchronized void leave(Ticket ticket) {
    if (remove(ticket)) {
      patienceMs = monotonicMs() - ticket.sinceMs;
      patienceUntilMs = monotonicMs() + PATIENCE_MEMORY_MS;
    } else {
      running--;
      admit();
    }
  }

  synchronized int limit() {
    return limit;
  }

  /** The calls that are in flight beyond a lower limit go on. */
  synchronized void setLimit(int calls) {
    limit = calls;
    admit();
  }

  /** How many calls are in flight or waiting. */
  synchronized int size() {
    return running + waiting.size();
  }

  /** Returns whether the call was waiting. */
  private boolean remove(Ticket ticket) {
    if (!waiting.remove(ticket)) return false;
    independent.remove(ticket);
    if (ticket.isWrite) writes.computeIfPresent(ticket.key, (_, count) -> count == 1 ? null : count - 1);
    return true;
  }

  private synchronized void admitAgain() {
    isRecheckPending = false;
    admit();
  }

  private void admit() {
    while (running < limit && !waiting.isEmpty()) {
      Ticket next = next();
      if (next == null) {
        // It runs on the timer's own thread, because the application may keep the common pool busy.
        if (!isRecheckPending)
          CompletableFuture.delayedExecutor(RECHECK_MS, MILLISECONDS, Runnable::run).execute(this::admitAgain);
        isRecheckPending = true;
        return;
      }
      remove(next);
      running++;
      turns++;
      next.turn.countDown();
    }
  }

  /** Returns null if the slot should stay free for now. */
  private Ticket next() {
    Ticket oldest = waiting.first();
    Ticket newest = independent.isEmpty() ? oldest : independent.last();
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
