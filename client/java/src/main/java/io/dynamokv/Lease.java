package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;

/** A lock that {@link DynamoClient#withLease} holds, and extends in the background. */
public final class Lease {
  /** What runs while the lease is held. It should end soon after its thread is interrupted. */
  @FunctionalInterface
  public interface Work<E extends Exception> {
    void run(Lease lease) throws E;
  }

  /** The key's value, the claim, has the same form in the clients of all languages. */
  static final String CONTENT_TYPE = "application/vnd.dynamokv.lease+json";

  private static final String HOLDER =
      System.getenv().getOrDefault("HOSTNAME", "java") + ":" + ProcessHandle.current().pid();
  private static final long RETRY_MS = 50;
  /** A frozen node delays a waiter by this much more than any other call. */
  private static final long MAX_WATCH_MS = 2_000;
  /** With a long TTL, several short calls are more likely to get through than one long one. */
  private static final long MAX_EXTENSION_MS = 5_000;
  /** The caller of a failed acquisition may have been interrupted, and should not wait for long. */
  private static final long WITHDRAWAL_MS = 1_000;
  private static final int MAX_RELEASE_ROUNDS = 3;
  /**
   * A waiter delays its claim of a free key by up to this many steps, and by one step less for each holder that it has
   * waited for. Those that have waited longest thus tend to win. The clients of all languages use the same figures.
   */
  private static final int YIELD_STEPS = 4;
  private static final long YIELD_STEP_MS = 30;
  /**
   * Until when this process delays its claim of each lease that it has just released. Otherwise a loop that releases
   * and acquires a lease would starve all waiters.
   */
  private static final Map<String, Long> JUST_RELEASED = new ConcurrentHashMap<>();

  /** For the calls that acquire the lease, of which there may be a burst. */
  private final Key queued;
  /** For all other calls. They wait in no queue, because the claim expires meanwhile. */
  private final Key key;
  private final long ttlSeconds;
  private final long maxWaitMs;
  private final Thread worker = Thread.currentThread();
  private Value claim;
  private String etag;
  private long token;
  private long claimedMs;
  /** When the last successful write began. Its TTL cannot have begun earlier. */
  private volatile Stopwatch extended;
  private volatile DynamoException loss;
  private volatile boolean hasEnded;
  /** Whether the loss has set the worker's interrupt flag, which was clear until then. */
  private volatile boolean hasInterrupted;

  Lease(Key key, Map<String, String> options) {
    queued = key.with(call -> call.kind = Call.Kind.LEASE);
    this.key = key.with(call -> {
      call.kind = Call.Kind.LEASE;
      call.skipsQueue = true;
    });
    ttlSeconds = Long.parseLong(options.getOrDefault("ttl_s", "10"));
    maxWaitMs = options.containsKey("maxWait") ? Long.parseLong(options.get("maxWait")) : 2_000 * ttlSeconds;
  }

  /** Higher than that of every earlier holder. The protected resource should reject writes with a lower one. */
  public long token() {
    return token;
  }

  /** False once the lease is lost or released. It consults the clock, so it is right even directly after a stall. */
  public boolean isHeld() {
    return !hasEnded && remainingMs() > 0;
  }

  <E extends Exception> void hold(Work<E> work) throws E {
    acquire();
    var keeper = new Thread(this::keepAlive, "dynamokv-lease " + key);
    keeper.setDaemon(true);
    keeper.start();
    try {
      work.run(this);
    } catch (Throwable failure) {
      release(keeper, failure instanceof InterruptedException);
      if (loss == null || failure instanceof Error) throw failure;
      // The failure is probably the result of the interrupt.
      loss.addSuppressed(failure);
      throw loss;
    }
    release(keeper, false);
    if (loss != null) throw loss;
  }

  private void acquire() {
    long deadlineMs = monotonicMs() + maxWaitMs;
    long yieldMs = JUST_RELEASED.getOrDefault(key.toString(), 0L) - monotonicMs();
    int steps = YIELD_STEPS;
    byte[] otherClaim = null;
    Entry entry = queued.get(Map.of());
    for (boolean isFirst = true; ; isFirst = false) {
      long delayMs = Math.min(yieldMs, deadlineMs - monotonicMs());
      if (entry.siblings().isEmpty() && delayMs > 0) entry = key.awaitChange(entry, delayMs, Map.of());
      if (entry.siblings().stream().anyMatch(sibling -> sibling.expires().isEmpty()))
        throw new IllegalArgumentException(key + " has a value that is no lease; a lease needs a key of its own");
      // The first read may be outdated, and a caller that does not wait gets no second one.
      boolean mayBeFree = entry.siblings().isEmpty() || (isFirst && maxWaitMs == 0);
      if (mayBeFree && tryClaim()) return;
      long leftMs = deadlineMs - monotonicMs();
      if (leftMs <= 0)
        throw new DynamoException(
            "lease_held", key + " was not released within " + maxWaitMs + " ms; see Option.maxWait", null);
      if (!mayBeFree && !Arrays.equals(entry.siblings().get(0).bytes, otherClaim)) {
        otherClaim = entry.siblings().get(0).bytes;
        steps = Math.max(1, steps - 1);
      }
      yieldMs = steps * YIELD_STEP_MS - ThreadLocalRandom.current().nextLong(YIELD_STEP_MS);
      entry = key.awaitChange(entry, Math.min(leftMs, mayBeFree ? 1 : MAX_WATCH_MS), Map.of());
    }
  }

  private boolean tryClaim() {
    var fields = Map.of("holder", HOLDER, "id", UUID.randomUUID().toString());
    claim = Value.ofBytes(Value.ofJson(fields).bytes, CONTENT_TYPE);
    claimedMs = monotonicMs();
    try {
      String header = write(queued, Option.IF_ABSENT, "*", MAX_EXTENSION_MS).header("X-Dynamo-Fencing-Token");
      token = header.matches("\\d{1,18}") ? Long.parseLong(header) : 0;
    } catch (DynamoException error) {
      if (error.maybeApplied()) withdraw(error.call);
      if (isFalseCondition(error)) return false;
      throw error;
    }
    // After a late response, the lease may have expired and have another holder.
    if (token > 0 && remainingMs() > 0) return true;
    delete(WITHDRAWAL_MS);
    if (token > 0) return false;
    throw new DynamoException("invalid_response", "no X-Dynamo-Fencing-Token; does a proxy remove it?", null);
  }

  /** Removes a claim whose put has an unknown outcome. That put may still be in flight, so a retry first settles it. */
  private void withdraw(Call<?> put) {
    put.timeoutMs = WITHDRAWAL_MS;
    put.skipsQueue = true;
    cleanUp(() -> key.caller.execute(put));
    cleanUp(() -> {
      if (isStillOurs(WITHDRAWAL_MS)) delete(WITHDRAWAL_MS);
    });
  }

  /** No call outlasts the lease, so this thread also notices its end in time. */
  private void keepAlive() {
    DynamoException lastError = null;
    while (key.caller.pause(Math.max(RETRY_MS, 1_000 * ttlSeconds / 3 - extended.elapsedMs()))) {
      if (remainingMs() <= 0) {
        lose("it could not be extended in time", lastError);
        return;
      }
      try {
        if (!extend()) {
          lose("it was deleted or taken over", null);
          return;
        }
        lastError = null;
      } catch (DynamoException error) {
        lastError = error;
      }
    }
    lose("the client was closed", null);
  }

  /** Returns false if the claim is gone. */
  private boolean extend() {
    try {
      write(key, Option.IF_MATCH, etag, Math.min(remainingMs(), MAX_EXTENSION_MS));
      return true;
    } catch (DynamoException error) {
      if (!isFalseCondition(error)) throw error;
      return isStillOurs(Math.min(remainingMs(), MAX_EXTENSION_MS));
    }
  }

  private synchronized void lose(String reason, DynamoException cause) {
    if (hasEnded) return;
    hasEnded = true;
    loss = lost(reason, cause);
    hasInterrupted = !worker.isInterrupted();
    worker.interrupt();
  }

  /** @param hasThrownInterrupt whether the work has ended with an InterruptedException, which has cleared the flag */
  private void release(Thread keeper, boolean hasThrownInterrupt) {
    synchronized (this) {
      if (loss == null && remainingMs() <= 0) loss = lost("it could not be extended in time", null);
      hasEnded = true;
    }
    keeper.interrupt();
    if (loss == null) cleanUp(() -> deleteAfter(keeper));
    if (loss != null) restoreInterrupt(hasThrownInterrupt);
  }

  private void deleteAfter(Thread keeper) {
    try {
      keeper.join();
    } catch (InterruptedException interrupt) {
      worker.interrupt();
    }
    if (!delete(MAX_EXTENSION_MS)) loss = lost("it was deleted or taken over", null);
    long nowMs = monotonicMs();
    JUST_RELEASED.values().removeIf(untilMs -> untilMs <= nowMs);
    JUST_RELEASED.put(key.toString(), nowMs + Math.min(nowMs - claimedMs, YIELD_STEPS * YIELD_STEP_MS));
  }

  /**
   * The interrupt that has announced the loss must not reach the caller's later work, but any other must, also if
   * lease_lost takes the place of its InterruptedException.
   *
   * <p>An interrupt leaves no trace while another is pending. So that of a closed client always stays, because the
   * application is stopping, and may have interrupted its threads just after it has closed the client.
   */
  private void restoreInterrupt(boolean hasThrownInterrupt) {
    int own = hasInterrupted && !key.caller.isClosed() ? 1 : 0;
    int all = (Thread.interrupted() ? 1 : 0) + (hasThrownInterrupt ? 1 : 0);
    if (all > own) worker.interrupt();
  }

  /** Runs even if the thread has been interrupted. A failure is only logged, because the claim expires by itself. */
  private void cleanUp(Runnable step) {
    boolean wasInterrupted = Thread.interrupted();
    try {
      step.run();
    } catch (DynamoException error) {
      if (!isFalseCondition(error))
        System.getLogger(Lease.class.getName())
            .log(Level.WARNING, "the lease {0} may stay until it expires: {1}", key, error);
    } finally {
      if (wasInterrupted) worker.interrupt();
    }
  }

  private Reply write(Key via, String condition, String expected, long timeoutMs) {
    var started = new Stopwatch();
    String ttl = Long.toString(ttlSeconds);
    var options = Map.of(condition, expected, "ttl_s", ttl, "max_age_s", ttl, "timeout", Long.toString(timeoutMs));
    Reply written = key.caller.execute(via.call("PUT", options, claim, reply -> reply.status() == 204 ? reply : null));
    etag = written.header("ETag");
    extended = started;
    return written;
  }

  /** Returns false if the claim was gone. */
  private boolean delete(long timeoutMs) {
    for (int round = 0; round < MAX_RELEASE_ROUNDS; round++) {
      try {
        key.delete(Map.of(Option.IF_MATCH, etag, "timeout", Long.toString(timeoutMs)));
        break;
      } catch (DynamoException error) {
        if (!isFalseCondition(error)) throw error;
        if (!isStillOurs(timeoutMs)) return false;
      }
    }
    return true;
  }

  /**
   * Checks whether the key still has this claim, and if so adopts its ETag. A false condition does not prove that the
   * lease is lost, because an extension that failed or was canceled may have changed the ETag.
   */
  private boolean isStillOurs(long timeoutMs) {
    Entry entry = key.get(Map.of("consistent", "true", "timeout", Long.toString(timeoutMs)));
    if (entry.siblings().size() != 1 || !Arrays.equals(entry.siblings().get(0).bytes, claim.bytes)) return false;
    etag = entry.etag();
    return true;
  }

  /** A tenth of the TTL allows for differences between the nodes' clocks. */
  private long remainingMs() {
    return 900 * ttlSeconds - extended.elapsedMs();
  }

  private DynamoException lost(String reason, DynamoException cause) {
    return new DynamoException("lease_lost", "the lease " + key + " is lost, because " + reason, cause);
  }

  private static boolean isFalseCondition(DynamoException error) {
    return error.code().equals("precondition_failed");
  }

  /** It uses both clocks: the monotonic one stops while the machine is suspended, and the other can be set back. */
  private record Stopwatch(long startMs, long wallStartMs) {
    Stopwatch() {
      this(monotonicMs(), System.currentTimeMillis());
    }

    long elapsedMs() {
      return Math.max(monotonicMs() - startMs, System.currentTimeMillis() - wallStartMs);
    }
  }
}
