package io.dynamokv;

import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.stream.Collectors;
import okhttp3.Headers;

/** What the application has asked for, and the state that all its attempts share. One thread uses it at a time. */
final class Call<T> {
  /** Each kind has its own queue, connections and retry budget, so that it cannot starve the others. */
  enum Kind { ORDINARY, LEASE, WATCH }

  final String id = UUID.randomUUID().toString();
  final String method;
  /** The path and the query, to which an attempt appends {@code timeout_ms}. */
  final String target;
  /** The bucket and the key, also of an item. Null for any other path. */
  final String key;
  final Headers headers;
  /** Null if there is none. */
  final byte[] body;
  /** Gets a response with a status below 400, and returns null or throws unless a node would have sent it. */
  final Function<Reply, T> parser;

  Kind kind = Kind.ORDINARY;
  /** Whether it is sent at once, however many calls are in flight. A watch always is. */
  boolean skipsQueue;
  /** Whether it comes from generated code, whose headers may have no place on a stream. */
  boolean isGenerated;
  /** The endpoints to try first, unless they are being avoided. */
  List<String> preferred = List.of();
  /** The endpoint that has returned the result. Null until then. */
  String servedBy;
  /** For all attempts together, from when the call leaves the queue. */
  long timeoutMs;
  /** How long a node may wait for a change before it responds. That time does not count toward the timeout. */
  long waitMs;
  BooleanSupplier isCanceled = () -> false;
  /** Whether the application may pass the call to {@link DynamoClient#repeat}. Its result is then an Entry. */
  boolean isRepeatable;
  /** The number of the next attempt of a write. */
  int attempt = 1;
  /** In cluster time. Null until that is known. */
  Long firstSentMs;

  /** The names and values of the query must already be encoded. */
  Call(String method, String path, Map<String, String> query, Headers headers, byte[] body, Function<Reply, T> parser) {
    this.method = method;
    this.target = query.entrySet().stream()
        .map(parameter -> parameter.getKey() + "=" + parameter.getValue() + "&")
        .collect(Collectors.joining("", path + "?", ""));
    Matcher names = Router.KEY_PATH.matcher(path);
    key = names.lookingAt() ? names.group(1) + "/" + names.group(2) : null;
    this.headers = headers;
    this.body = body;
    this.parser = parser;
  }

  /** Rule 22. */
  boolean fitsStream() {
    return kind == Kind.ORDINARY && key != null && !isGenerated && (body == null || body.length <= Frame.MAX_BODY_BYTES)
        && target.length() + headers.byteCount() <= Frame.MAX_HEAD_BYTES;
  }

  /** A renewal does not count, because it can be repeated freely. */
  boolean isWrite() {
    return method.equals("PUT") || method.equals("POST") || method.equals("DELETE");
  }

  /** Includes a renewal, whose attempts are all first ones, because no key remembers it (rule 3). */
  boolean isStamped() {
    return isWrite() || method.equals("PATCH");
  }
}
