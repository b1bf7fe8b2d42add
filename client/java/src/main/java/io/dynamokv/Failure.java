package io.dynamokv;

import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.util.Set;

/** Why one attempt has failed. */
@SuppressWarnings("serial")
final class Failure extends Exception {
  final String code;
  final boolean maybeApplied;
  /** Null if there was no response. */
  final Reply reply;

  Failure(String code, String message, Throwable cause, boolean maybeApplied, Reply reply) {
    super(message, cause, false, false);
    this.code = code;
    this.maybeApplied = maybeApplied;
    this.reply = reply;
  }

  static Failure of(Reply reply, String endpoint, boolean isWrite, Throwable cause) {
    int status = reply.status();
    JsonObject error = reply.json().get("error") instanceof JsonObject fields ? fields : new JsonObject();
    // A success that is malformed may be a node's, which a proxy has altered.
    boolean maybeApplied = error.get("maybeApplied") instanceof JsonPrimitive flag && flag.isBoolean()
        ? flag.getAsBoolean()
        : status >= 500 || status < 300;
    if (error.get("code") instanceof JsonPrimitive code && error.get("message") instanceof JsonPrimitive message)
      return new Failure(code.getAsString(), message.getAsString(), cause, isWrite && maybeApplied, reply);
    String message = endpoint + " returned an unexpected response with status " + status + "; is it a DynamoKV node?";
    String code = status >= 500 ? "server_error" : "invalid_response";
    return new Failure(code, message, cause, isWrite && maybeApplied, reply);
  }

  boolean isRetriable() {
    return DynamoException.isRetriable(code, reply);
  }

  /** Whether the error may be that of one node, such as one without peers. It may also be that of the cluster. */
  boolean isNodeError() {
    return reply != null && reply.status() >= 500 && !code.equals("overloaded");
  }

  /** Whether nothing listens, or the node is not in a ring. Either way, the attempt put no load on the cluster. */
  boolean isUnavailable() {
    return code.equals("unreachable") || (code.equals("no_ring") && !maybeApplied);
  }

  /** Whether the client itself has ended the attempt, by resetting its stream. */
  boolean isCutOff() {
    return getCause() instanceof Exchange.CutOff;
  }

  /** Every attempt has the same size, and a false condition with an ETag is final even for those still in flight. */
  boolean rejectsAllAttempts() {
    if (code.equals("precondition_failed")) return !reply.header("ETag").isEmpty();
    return Set.of("value_too_large", "batch_too_large").contains(code);
  }

  long retryAfterMs() {
    return reply == null ? 0 : reply.retryAfterMs();
  }
}
