package io.dynamokv;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import java.net.URLDecoder;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.util.ArrayDeque;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.function.Consumer;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import okhttp3.Headers;

/** Fetches the keys of a bucket, page by page. {@link DynamoClient#keys} describes the behavior. */
final class Listing extends Spliterators.AbstractSpliterator<String> {
  /**
   * @param keys percent-encoded
   * @param next null on the last page
   */
  private record Page(List<String> keys, String next, boolean hasLostKeys) {}

  private final Caller caller;
  private final String path;
  private final Map<String, String> query;
  private final long timeoutMs;
  /** Percent-encoded. */
  private final Queue<String> fetched = new ArrayDeque<>();
  private boolean hasMorePages = true;
  /** Why a key has been left out, or null. */
  private DynamoException gap;
  private volatile boolean isClosed;

  Listing(Caller caller, long defaultTimeoutMs, String bucket, Map<String, String> options) {
    super(Long.MAX_VALUE, NONNULL);
    this.caller = caller;
    path = "/v1/kv/" + Key.segment(bucket, "bucket");
    query = new LinkedHashMap<>(options);
    query.remove("prefix", "");
    String timeout = query.remove("timeout");
    timeoutMs = timeout == null ? defaultTimeoutMs : Long.parseLong(timeout);
  }

  Stream<String> stream() {
    return StreamSupport.stream(this, false).onClose(() -> isClosed = true);
  }

  /** A split would collect keys ahead of their consumer, and drop them if the listing then ends with an error. */
  @Override
  public Spliterator<String> trySplit() {
    return null;
  }

  @Override
  public boolean tryAdvance(Consumer<? super String> action) {
    while (!fetched.isEmpty() || hasMorePages) {
      if (fetched.isEmpty()) {
        fetch();
        continue;
      }
      if (caller.isAborted(() -> isClosed)) throw new DynamoException("aborted", caller.whyAborted(), null);
      String encoded = fetched.remove();
      try {
        action.accept(decode(encoded));
        return true;
      } catch (CharacterCodingException cause) {
        // With replacement characters, the name would be that of another key.
        String message = "keys that are not UTF-8 were left out, such as " + encoded + "; list them over HTTP";
        if (gap == null) gap = new DynamoException("unreadable_value", message, cause);
      }
    }
    if (gap != null) throw gap;
    return false;
  }

  private void fetch() {
    var call = new Call<>("GET", path, query, Headers.of(), null, Listing::parse);
    call.timeoutMs = timeoutMs;
    call.isCanceled = () -> isClosed;
    Page page = caller.execute(call);
    fetched.addAll(page.keys);
    hasMorePages = page.next != null;
    if (hasMorePages) query.put("after", Value.percentEncode(page.next));
    if (page.hasLostKeys)
      gap = new DynamoException("key_lost", "keys may have been left out, because the cluster has some without an"
          + " intact copy: run `dynamokv doctor`", null);
  }

  private static Page parse(Reply reply) {
    JsonObject page = reply.json();
    var keys = page.getAsJsonArray("keys").asList().stream().map(key -> key.getAsString()).toList();
    String next = page.has("next") ? page.get("next").getAsString() : null;
    // This throws if an escape is malformed.
    keys.forEach(key -> URLDecoder.decode(key, ISO_8859_1));
    return reply.status() != 200 || "".equals(next) ? null : new Page(keys, next, page.has("unreadable"));
  }

  private static String decode(String encoded) throws CharacterCodingException {
    byte[] bytes = URLDecoder.decode(encoded.replace("+", "%2B"), ISO_8859_1).getBytes(ISO_8859_1);
    return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
  }
}
