package io.dynamokv;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** An optional argument of a call. Each method lists those that it takes, and refuses any other. */
public final class Option {
  /** The options that are query parameters or headers have the names of those. */
  static final String CONTEXT = "X-Dynamo-Context";
  static final String IF_MATCH = "If-Match";
  static final String IF_ABSENT = "If-None-Match";

  private final String label;
  private final String name;
  private final String value;

  private Option(String label, String name, Object value) {
    this.label = label;
    this.name = name;
    this.value = value.toString();
  }

  /** The time for all attempts of a request together. The default is that of the client. */
  public static Option timeout(Duration timeout) {
    return new Option("timeout", "timeout", millis(timeout, 1));
  }

  /**
   * Makes a value expire, or sets how long a lease outlives a crashed holder. It must be whole seconds, at least one.
   */
  public static Option ttl(Duration ttl) {
    return new Option("ttl", "ttl_s", seconds(ttl));
  }

  /** Stores a value for good, even if its bucket has a default TTL. */
  public static Option noExpiry() {
    return new Option("noExpiry", "ttl_s", 0);
  }

  /** How far renewals can extend a value, from now. It must be whole seconds, at least one. */
  public static Option maxAge(Duration maxAge) {
    return new Option("maxAge", "max_age_s", seconds(maxAge));
  }

  /** Replaces only the values of the entry that had this context. It must not be null or empty. */
  public static Option context(String context) {
    return new Option("context", CONTEXT, required(context, "context"));
  }

  /** Writes only if the key still has this ETag, and otherwise fails with {@code precondition_failed}. */
  public static Option ifMatch(String etag) {
    return new Option("ifMatch", IF_MATCH, required(etag, "ETag"));
  }

  /** Writes only if the key has no value, and otherwise fails with {@code precondition_failed}. */
  public static Option ifAbsent() {
    return new Option("ifAbsent", IF_ABSENT, "*");
  }

  /** Makes the update of a missing document fail with {@code key_not_found}, instead of creating it. */
  public static Option ifExists() {
    return new Option("ifExists", "if_exists", true);
  }

  /** Makes a get see every conditional write that has finished. It needs a majority of the key's owners. */
  public static Option consistent() {
    return new Option("consistent", "consistent", true);
  }

  /** Makes {@link DynamoClient#update} write with a context instead of a condition, so that it needs no majority. */
  public static Option nonAtomic() {
    return new Option("nonAtomic", "nonAtomic", true);
  }

  /** How long to wait for a lease that another holder has. {@code ChronoUnit.FOREVER.getDuration()} is allowed. */
  public static Option maxWait(Duration maxWait) {
    return new Option("maxWait", "maxWait", millis(maxWait, 0));
  }

  /** Lists only the keys that begin with this text. That shrinks the responses, but not the work of the nodes. */
  public static Option prefix(String prefix) {
    return new Option("prefix", "prefix", Value.percentEncode(prefix));
  }

  /** How many replicas must respond to a read. The default is 2. */
  public static Option r(int replicas) {
    return new Option("r", "r", replicas);
  }

  /** How many replicas must have a write on disk. The default is 2. */
  public static Option w(int replicas) {
    return new Option("w", "w", replicas);
  }

  /** How many of the replicas of a read must be owners of the key. */
  public static Option pr(int owners) {
    return new Option("pr", "pr", owners);
  }

  /** How many of the replicas of a write must be owners of the key. */
  public static Option pw(int owners) {
    return new Option("pw", "pw", owners);
  }

  /** Returns the values by name. {@code allowed} has the labels, separated by spaces. */
  static Map<String, String> collect(String method, String allowed, Option... options) {
    var values = new LinkedHashMap<String, String>();
    for (Option option : options) {
      if (!List.of(allowed.split(" ")).contains(option.label))
        throw new IllegalArgumentException(method + " does not take the option " + option.label + ", only: " + allowed);
      if (values.put(option.name, option.value) != null)
        throw new IllegalArgumentException("the option " + option.label + " conflicts with an earlier one");
    }
    return values;
  }

  /** A century is as good as forever, and sums of it do not overflow. */
  static long millis(Duration duration, long minMs) {
    if (duration.compareTo(Duration.ofMillis(minMs)) < 0)
      throw new IllegalArgumentException(duration + " is less than " + minMs + " ms");
    return (duration.toDays() < 36_500 ? duration : Duration.ofDays(36_500)).toMillis();
  }

  /** Rounding could yield 0, which a node takes for "never". */
  private static long seconds(Duration duration) {
    if (duration.getSeconds() < 1 || duration.getNano() != 0)
      throw new IllegalArgumentException(duration + " is not a whole number of seconds, of at least one");
    return duration.getSeconds();
  }

  static String required(String text, String what) {
    if (Objects.requireNonNullElse(text, "").isBlank())
      throw new IllegalArgumentException(
          "the " + what + " is null or empty; pass the one that get returned, even for a missing key");
    return text;
  }
}
