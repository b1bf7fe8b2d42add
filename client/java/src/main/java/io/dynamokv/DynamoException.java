package io.dynamokv;

import java.time.Instant;
import java.util.Optional;
import java.util.Set;

/**
 * A call has failed. After a write, {@link #maybeApplied} tells whether it may have been stored anyway.
 *
 * <p>An argument that is wrong in itself causes an {@link IllegalArgumentException} or a {@link
 * NullPointerException} instead, and nothing is written.
 */
public final class DynamoException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String code;
  private final boolean maybeApplied;
  private final String requestId;
  private final Long firstSentMs;
  /** Null if the failure is not that of a request. */
  final transient Call<?> call;
  /** The response that the code is from, or null. */
  final transient Reply reply;

  DynamoException(String code, String message, Throwable cause) {
    this(code, message, cause, false, null, null);
  }

  DynamoException(String code, String message, Throwable cause, boolean maybeApplied, Call<?> call, Reply reply) {
    super(code + ": " + message, cause);
    this.code = code;
    this.maybeApplied = maybeApplied;
    this.requestId = call == null ? "" : call.id;
    this.firstSentMs = call == null ? null : call.firstSentMs;
    this.call = call;
    this.reply = reply;
  }

  /** Whether another attempt may succeed. The reply is null if there was none. */
  static boolean isRetriable(String code, Reply reply) {
    if (reply == null) return Set.of("unreachable", "connection_lost", "timeout").contains(code);
    return reply.status() >= 500 || reply.status() == 429;
  }

  /**
   * A node's error code (docs/http.md), or one of these:
   *
   * <ul>
   *   <li>{@code unreachable}: no connection could be established
   *   <li>{@code connection_lost}: the connection ended before the response
   *   <li>{@code timeout}: the deadline has passed
   *   <li>{@code client_busy}: the call has waited too long in the client's queue, and was not sent
   *   <li>{@code aborted}: the thread was interrupted, and still is, or the client was closed
   *   <li>{@code server_error}: a 5xx status that is not from a node
   *   <li>{@code invalid_response}: any other response that is not from a node, such as one of more than 64 MiB
   *   <li>{@code unreadable_value}: the value is not the text or JSON that was asked for, or a listed key is not UTF-8
   *   <li>{@code siblings_unresolved}: the key has several values, which need merging
   *   <li>{@code lease_held}: another holder has not released the lease in time
   *   <li>{@code lease_lost}: the lease has ended before the work
   * </ul>
   */
  public String code() {
    return code;
  }

  /**
   * Whether any attempt of a write may have been applied. If so, do not make the call again, which would be a second
   * write, but use {@link DynamoClient#repeat} or read the key.
   */
  public boolean maybeApplied() {
    return maybeApplied;
  }

  /** The ID to search for in the nodes' logs. It is empty if the failure is not that of a request. */
  public String requestId() {
    return requestId;
  }

  /** When a write was first sent, in cluster time. */
  public Optional<Instant> firstSent() {
    return Optional.ofNullable(firstSentMs).map(Instant::ofEpochMilli);
  }
}
