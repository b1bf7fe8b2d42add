package io.dynamokv;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;

/** Read-modify-write of a value. {@link DynamoClient#update} describes the behavior. */
final class Update {
  private static final int MAX_PLAIN_ROUNDS = 10;
  /** Of the atomic updates that compete for a key, only one succeeds at a time. */
  private static final int MAX_ATOMIC_ROUNDS = 30;
  /** As an expiry or a maximum age, this means that there is none. */
  private static final long NEVER_MS = 253_402_300_799_999L;

  private Update() {}

  static Entry run(Key key, Function<Entry, Optional<Value>> change, Map<String, String> options) {
    key.refuseDocument();
    boolean isAtomic = options.remove("nonAtomic") == null;
    if (isAtomic && !Key.select(options, "r", "w", "pr", "pw").isEmpty())
      throw new IllegalArgumentException("an atomic update uses a majority: omit r, w, pr and pw, or pass nonAtomic()");
    if ("0".equals(options.get("pr")) && (key.bucket.endsWith(".lww") || isRedisDatabase(key.bucket)))
      throw new IllegalArgumentException("with pr(0), the update could overwrite a value that it has not read");
    var read = Key.select(options, "timeout", "r", "pr");
    // If the function changes nothing, there is no put whose condition would catch a stale read.
    if (isAtomic) read.put("consistent", "true");
    for (int round = 1; ; round++) {
      Entry entry = key.get(read);
      // A value that was written over a lease would expire with it, or be deleted by its release.
      if (entry.siblings().stream().anyMatch(sibling -> sibling.contentType().equals(Lease.CONTENT_TYPE)))
        throw new IllegalArgumentException(key + " holds a lease; keep the data that it protects under another key");
      Optional<Value> value = Objects.requireNonNull(change.apply(entry), "the function of update returned null");
      if (value.isEmpty()) return entry;
      var write = withKeptExpiry(options, key.bucket, entry.siblings());
      if (isAtomic) write.put(Option.IF_MATCH, Option.required(entry.etag(), "ETag"));
      else write.put(Option.CONTEXT, Option.required(entry.context(), "context"));
      try {
        return key.put(value.get(), write);
      } catch (DynamoException error) {
        var curable = isAtomic ? List.of("precondition_failed") : List.of("too_many_siblings", "record_too_large");
        // If the write may have been applied, another round could apply the change twice.
        boolean needsNewRead = !error.maybeApplied() && curable.contains(error.code());
        if (!needsNewRead || round == (isAtomic ? MAX_ATOMIC_ROUNDS : MAX_PLAIN_ROUNDS)) throw error;
        key.caller.pause(Caller.backoffMs(round));
      }
    }
  }

  /** Gives the new value the latest times of the siblings that it replaces, where the options have no new ones. */
  private static Map<String, String> withKeptExpiry(Map<String, String> options, String bucket, List<Value> siblings) {
    var write = new LinkedHashMap<>(options);
    if (siblings.isEmpty() || "0".equals(options.get("ttl_s"))) return write;
    boolean hasTtl = options.containsKey("ttl_s");
    long expiresMs = latestMs(siblings, Value::expires);
    boolean isLimited = expiresMs != NEVER_MS && siblings.stream().anyMatch(each -> each.renewableUntil().isPresent());
    long limitMs = isLimited ? latestMs(siblings, each -> each.renewableUntil().or(each::expires)) : NEVER_MS;
    if (options.containsKey("max_age_s")) {
      if (!hasTtl && expiresMs != NEVER_MS) write.put("expires_ms", Long.toString(expiresMs));
    } else if (!hasTtl) {
      write.put("expires_ms", Long.toString(expiresMs));
      write.put("renewable_until_ms", Long.toString(limitMs));
    } else if (isLimited && !(isRedisDatabase(bucket) && limitMs - expiresMs == 1)) {
      // In a Redis database, a limit 1 ms after the expiry is no maximum age, but marks the database's default TTL.
      write.put("renewable_until_ms", Long.toString(limitMs));
    }
    return write;
  }

  private static long latestMs(List<Value> siblings, Function<Value, Optional<Instant>> time) {
    return siblings.stream()
        .mapToLong(each -> time.apply(each).map(Instant::toEpochMilli).orElse(NEVER_MS))
        .max()
        .orElseThrow();
  }

  private static boolean isRedisDatabase(String bucket) {
    return bucket.matches("redis\\.\\d+");
  }
}
