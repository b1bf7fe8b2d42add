package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;

import java.util.Objects;
import java.util.concurrent.atomic.AtomicLong;
import okhttp3.OkHttpClient;

/** The successive streams to one endpoint, and their window. See "Rules for streams" in docs/clients.md. */
final class Streams {
  /** A node that grants less is crowded. */
  private static final int CROWDED_WINDOW = 8;

  /** It counts as crowded, so that a fleet that is starting opens one stream each, and not one to every node. */
  private static final int FIRST_WINDOW = 4;

  final String endpoint;
  final OkHttpClient client;
  final Burst burst;
  /** When the endpoint last sent anything, in monotonic time. */
  final AtomicLong answeredMs;
  /** The attempts that may use the stream take their turns here. The window applies to each, so writes delay no read. */
  private final CallQueue reads;
  private final CallQueue writes;
  /** Null before the first. */
  private CallStream current;
  private boolean isClosed;

  Streams(String endpoint, OkHttpClient client, Burst burst, AtomicLong answeredMs, long queueTimeoutMs) {
    this.endpoint = endpoint;
    this.client = client;
    this.burst = burst;
    this.answeredMs = answeredMs;
    reads = new CallQueue(FIRST_WINDOW, queueTimeoutMs);
    writes = new CallQueue(FIRST_WINDOW, queueTimeoutMs);
  }

  CallQueue queueFor(Call<?> call) {
    return call.isStamped() ? writes : reads;
  }

  void setWindow(int calls) {
    reads.setLimit(calls);
    writes.setLimit(calls);
  }

  boolean isCrowded() {
    return reads.limit() < CROWDED_WINDOW;
  }

  /** Whether the stream is silent or its upgrade is overdue, and no plain requests have taken its place. */
  synchronized boolean isUnresponsive() {
    return current != null && current.isOverdue() && reads.limit() != Integer.MAX_VALUE;
  }

  /** Sends the attempt on a stream, which it opens if necessary. Returns null if it must be a plain request. */
  synchronized Exchange start(Exchange.Attempt attempt) {
    if (isClosed) return null;
    boolean isInBackground = false;
    if (current != null && Objects.equals(attempt.login(), current.login)) {
      Exchange exchange = current.start(attempt);
      if (exchange != null || !current.isRetired() || monotonicMs() < current.refusedUntilMs()) return exchange;
      isInBackground = current.isBypassed();
    } else if (current != null) {
      current.retire();
      if (current.isBypassed()) setWindow(FIRST_WINDOW);
    }
    current = new CallStream(this, attempt.login(), isInBackground);
    return current.open(attempt);
  }

  /** Call this when an attempt that could not use the stream has had a response. */
  synchronized void onPlainResponse() {
    if (current != null) current.onPlainResponse();
  }

  /** Whether the next call should go to this endpoint too, by rule 26. */
  synchronized boolean keepsTurn() {
    if (current != null && (current.isRetired() || current.isBypassed())) return false;
    return isCrowded() || reads.size() + writes.size() < Math.min(reads.limit(), CallStream.MAX_TOGETHER);
  }

  /** The stream ends with its last call. */
  synchronized void close() {
    isClosed = true;
    if (current != null) current.retire();
  }
}
