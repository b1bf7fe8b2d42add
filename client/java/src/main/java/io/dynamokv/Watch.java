package io.dynamokv;

import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.stream.Stream;

/**
 * The entry of a key, and then the latest one after each change. It can be iterated once, and each step blocks until
 * there is a change.
 *
 * <pre>{@code
 * try (Watch watch = db.watch("config.lww", "flags")) {
 *   for (Entry entry : watch) apply(entry);
 * }
 * }</pre>
 *
 * <p>The iteration ends when the watch or the client is closed, or when its thread is interrupted, which it then still
 * is. It throws {@link DynamoException} if the first read fails, or after an error that a retry cannot fix, such as a
 * revoked permission. After any other error it keeps trying, so it outlives the restart of a node or of the cluster.
 */
public final class Watch implements Iterable<Entry>, AutoCloseable {
  /** It bounds the time to notice a node that has vanished, and is below the default timeouts of common proxies. */
  private static final long WAIT_MS = 10_000;

  private final Key key;
  private final Consumer<DynamoException> onError;
  private final Map<String, String> options;
  private final AtomicBoolean hasBegun = new AtomicBoolean();
  private volatile boolean isClosed;
  /** Null before the first. */
  private Call<?> lastCall;
  private Entry seen;

  Watch(Key key, Consumer<DynamoException> onError, Map<String, String> options) {
    this.key = key.with(this::prepare);
    this.onError = onError;
    this.options = options;
  }

  @Override
  public Iterator<Entry> iterator() {
    if (hasBegun.getAndSet(true)) throw new IllegalStateException("a watch can be iterated only once");
    return Stream.generate(this::next).takeWhile(Objects::nonNull).iterator();
  }

  /** Ends the iteration. Any thread may call this. */
  @Override
  public void close() {
    isClosed = true;
  }

  private void prepare(Call<?> call) {
    call.kind = Call.Kind.WATCH;
    call.isCanceled = () -> isClosed;
    // Stay with one node, which keeps reading the same replicas. Another could miss a write that is still in flight,
    // and the watch would go back to the previous value for a moment.
    if (lastCall != null && lastCall.servedBy != null) call.preferred = List.of(lastCall.servedBy);
    lastCall = call;
  }

  /** Returns null at the end. */
  private Entry next() {
    for (int failures = 0; ; ) {
      Entry entry;
      try {
        entry = seen == null ? key.get(options) : key.awaitChange(seen, WAIT_MS, options);
      } catch (DynamoException error) {
        if (error.code().equals("aborted")) return null;
        if (seen == null || !DynamoException.isRetriable(error.code(), error.reply)) throw error;
        onError.accept(error);
        long retryAfterMs = error.reply == null ? 0 : error.reply.retryAfterMs();
        key.caller.pause(Math.max(retryAfterMs, Caller.backoffMs(failures++)), () -> isClosed);
        continue;
      }
      failures = 0;
      if (entry == seen) continue;
      // To go on would poll without ever waiting.
      if (entry.etag().isEmpty() || (seen != null && entry.etag().equals(seen.etag()))) {
        String message = lastCall.servedBy + " returned no usable ETag; does a proxy alter the header?";
        throw new DynamoException("invalid_response", message, null);
      }
      seen = entry;
      return entry;
    }
  }
}
