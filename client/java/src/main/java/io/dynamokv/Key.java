package io.dynamokv;

import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Function;
import okhttp3.Headers;

/** The requests for one key. Their options are those of {@link Option#collect}. */
final class Key {
  /** A node that lacks the binary form answers with JSON. */
  private static final String ACCEPT = BinarySiblings.CONTENT_TYPE + ", application/vnd.dynamokv.siblings+json";

  final Caller caller;
  final String bucket;
  private final String name;
  private final String path;
  private final long defaultTimeoutMs;
  private final Consumer<Call<?>> prepare;

  Key(Caller caller, long defaultTimeoutMs, String bucket, String name) {
    this(caller, defaultTimeoutMs, bucket, name, call -> {});
  }

  private Key(Caller caller, long defaultTimeoutMs, String bucket, String name, Consumer<Call<?>> prepare) {
    this.prepare = prepare;
    this.caller = caller;
    this.defaultTimeoutMs = defaultTimeoutMs;
    this.bucket = bucket;
    this.name = name;
    path = "/v1/kv/" + segment(bucket, "bucket") + "/" + segment(name, "key");
  }

  /** The same key, which passes each of its calls to the function before it makes it. */
  Key with(Consumer<Call<?>> prepare) {
    return new Key(caller, defaultTimeoutMs, bucket, name, prepare);
  }

  static Map<String, String> select(Map<String, String> options, String... names) {
    var selected = new LinkedHashMap<>(options);
    selected.keySet().retainAll(List.of(names));
    return selected;
  }

  Entry get(Map<String, String> options) {
    return caller.execute(call("GET", options, null, this::parseSiblings));
  }

  /** Waits until the key differs from the entry, but returns that entry after {@code waitMs}. */
  Entry awaitChange(Entry seen, long waitMs, Map<String, String> options) {
    var all = new LinkedHashMap<>(options);
    all.put("If-None-Match", seen.etag());
    all.put("wait_ms", Long.toString(waitMs));
    Call<Entry> call = call("GET", all, null, reply -> reply.status() == 304 ? seen : parseSiblings(reply));
    call.kind = Call.Kind.WATCH;
    call.waitMs = waitMs;
    return caller.execute(call);
  }

  Entry put(Value value, Map<String, String> options) {
    return write("PUT", options, value, reply -> {
      var stored = new Value(value.bytes, value.contentType(), expires(reply).orElse(null), null);
      return parseWritten(reply, List.of(stored));
    });
  }

  Entry delete(Map<String, String> options) {
    return write("DELETE", options, null, reply -> parseWritten(reply, List.of()));
  }

  Entry post(Value operations, Map<String, String> options) {
    return write("POST", options, operations,
        reply -> reply.status() == 204 ? parseWritten(reply, List.of()) : parseSiblings(reply));
  }

  Optional<Instant> renew(Map<String, String> options) {
    return caller.execute(call("PATCH", options, null, reply -> reply.status() == 204 ? expires(reply) : null));
  }

  private Entry write(String method, Map<String, String> options, Value value, Function<Reply, Entry> parser) {
    Call<Entry> call = call(method, options, value, parser);
    call.isRepeatable = true;
    return caller.execute(call);
  }

  <T> Call<T> call(String method, Map<String, String> options, Value value, Function<Reply, T> parser) {
    var query = new LinkedHashMap<>(options);
    var headers = new Headers.Builder().add("Accept", ACCEPT);
    for (String header : List.of(Option.CONTEXT, Option.IF_MATCH, Option.IF_ABSENT))
      if (query.containsKey(header)) headers.add(header, query.remove(header));
    if (value != null) headers.add("Content-Type", value.contentType());
    String timeoutMs = query.remove("timeout");
    // OkHttp requires a body for a PATCH.
    byte[] body = value != null ? value.bytes : method.equals("PATCH") ? new byte[0] : null;
    var call = new Call<>(method, path, query, headers.build(), body, parser);
    call.timeoutMs = timeoutMs == null ? defaultTimeoutMs : Long.parseLong(timeoutMs);
    prepare.accept(call);
    return call;
  }

  boolean isDocument() {
    return bucket.endsWith(".doc");
  }

  void refuseDocument() {
    if (isDocument())
      throw new IllegalArgumentException(
          this + " is a document, so writing it back would undo the updates of others; use document().update()");
  }

  @Override
  public String toString() {
    return bucket + "/" + name;
  }

  private Entry parseSiblings(Reply reply) {
    if (reply.status() != 200) return null;
    if (reply.header("Content-Type").equals(BinarySiblings.CONTENT_TYPE))
      return BinarySiblings.parse(bucket, name, reply.body());
    var siblings = new ArrayList<Value>();
    for (var sibling : reply.json().getAsJsonArray("siblings")) siblings.add(Value.parse(sibling.getAsJsonObject()));
    return new Entry(bucket, name, siblings, reply.header(Option.CONTEXT), reply.header("ETag"));
  }

  private Entry parseWritten(Reply reply, List<Value> siblings) {
    if (reply.status() != 204) return null;
    return new Entry(bucket, name, siblings, reply.header(Option.CONTEXT), reply.header("ETag"));
  }

  private static Optional<Instant> expires(Reply reply) {
    return Optional.ofNullable(reply.headers().get("X-Dynamo-Expires")).map(Instant::parse);
  }

  static String segment(String text, String what) {
    // Each of these would address another resource.
    if (text == null || List.of("", ".", "..").contains(text))
      throw new IllegalArgumentException("a " + what + " cannot be null, empty, \".\" or \"..\"");
    return Value.percentEncode(text);
  }
}
