package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;
import static java.nio.charset.StandardCharsets.ISO_8859_1;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.net.URLDecoder;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import okhttp3.HttpUrl;

/**
 * Sends a call's first attempt straight to an owner of its key, which saves a hop. The rules are in
 * docs/clients.md#rules-for-routing. No call waits for the table or for a probe.
 */
final class Router {
  private static final long REFRESH_MS = 5_000;
  /** For a cluster in which every node owns every key. */
  private static final long SLOW_REFRESH_MS = 60_000;
  private static final long MAX_TABLE_AGE_MS = 10_000;
  /** The members share this many attempts in flight equally, which bounds the client's connections. */
  private static final int MAX_ROUTED = 200;
  /** A key is hot after this many gets. The counts start over with each table, and after MAX_COUNTED keys. */
  private static final int HOT_GETS = 8;
  private static final int MAX_COUNTED = 1_024;
  /** The application is warned once this many probes and fetches have failed, with no routed call between them. */
  private static final int WARN_AFTER = 3;
  static final Pattern KEY_PATH = Pattern.compile("/v1/(?:kv|items)/([^/?]+)/([^/?]+)");

  /** A suspended member is being probed, or has failed. The next table makes it unknown again. */
  private enum State { UNKNOWN, SUSPENDED, READY }

  private static final class Member {
    State state = State.UNKNOWN;
    int inFlight;
  }

  /** Where one attempt goes. */
  record Route(String endpoint, String clusterId, Member member) {}

  /** A partition's first reachable owner, or null if there is none, and those for plain requests. */
  private record Owners(Route first, List<Route> nearby) {}

  private final List<String> endpoints;
  /** That of the members. */
  private final String scheme;
  private final Supplier<JsonObject> load;
  private final Function<Route, String> probe;
  private final MessageDigest md5;
  /** By endpoint. */
  private Map<String, Member> members = Map.of();
  /** By partition. Empty without a table. */
  private List<Owners> owners = List.of();
  private long expiresMs;
  private long refreshAtMs = Long.MIN_VALUE;
  /** The number of recent gets, by the key's position. */
  private final Map<Integer, Integer> gets = new HashMap<>();
  private int failures;
  private boolean hasWarned;

  /**
   * Returns null if an endpoint has a path, and so is a proxy's, or if FIPS mode forbids MD5. It also does if a
   * password would go to the members in the clear, because an http endpoint may be a sidecar that adds TLS.
   *
   * @param endpoints the configured ones
   * @param load fetches the table from them
   * @param probe returns why a member has not accepted a trivial request, or null if it has
   */
  static Router create(
      List<String> endpoints, boolean hasPassword, Supplier<JsonObject> load, Function<Route, String> probe) {
    if (endpoints.stream().anyMatch(url -> !HttpUrl.get(url).encodedPath().equals("/"))) return null;
    boolean isTls = endpoints.stream().anyMatch(url -> HttpUrl.get(url).isHttps());
    if (hasPassword && !isTls) return null;
    try {
      return new Router(endpoints, isTls ? "https" : "http", load, probe, MessageDigest.getInstance("MD5"));
    } catch (NoSuchAlgorithmException forbidden) {
      return null;
    }
  }

  private Router(
      List<String> endpoints, String scheme, Supplier<JsonObject> load, Function<Route, String> probe, MessageDigest md5) {
    this.endpoints = endpoints;
    this.scheme = scheme;
    this.load = load;
    this.probe = probe;
    this.md5 = md5;
  }

  /** Returns null if the call should start at the configured endpoints. Any other result must be released. */
  synchronized Route route(Call<?> call) {
    Matcher names = KEY_PATH.matcher(call.target);
    if (!names.lookingAt()) return null;
    if (monotonicMs() >= refreshAtMs) {
      refreshAtMs = monotonicMs() + REFRESH_MS;
      inBackground(this::refresh);
    }
    if (owners.isEmpty() || monotonicMs() >= expiresMs) return null;
    int position = position(decode(names.group(1)), decode(names.group(2)));
    Owners ofKey = owners.get(position * owners.size() >> 16);
    if (ofKey.first == null) return null;
    // Every node would forward a conditional request to the first owner.
    boolean isConditional = call.headers.get("If-Match") != null || "*".equals(call.headers.get("If-None-Match"))
        || call.target.contains("consistent=true&");
    boolean isGet = call.method.equals("GET") || call.method.equals("HEAD");
    Route route = isConditional ? ofKey.first : ofKey.nearby.get(isGet ? countGet(position) % ofKey.nearby.size() : 0);
    Member member = route.member;
    if (member.state == State.UNKNOWN) {
      member.state = State.SUSPENDED;
      inBackground(() -> {
        String failure = probe.apply(route);
        if (failure == null) markReady(member);
        else countFailure(failure);
      });
    }
    if (member.state != State.READY || member.inFlight >= Math.max(1, MAX_ROUTED / members.size())) return null;
    member.inFlight++;
    failures = 0;
    return route;
  }

  /** Returns 0 unless the key is hot, and then a number that rises with each get. */
  private int countGet(int position) {
    if (gets.size() >= MAX_COUNTED) gets.clear();
    return Math.max(0, gets.merge(position, 1, Integer::sum) - HOT_GETS);
  }

  /** Ends the warnings, because closing the client makes probes and fetches fail. */
  synchronized void close() {
    hasWarned = true;
  }

  /** Call this when the attempt has ended, in whatever way. */
  synchronized void release(Route route) {
    route.member.inFlight--;
  }

  /** Records an attempt's error, and returns whether its call should go on to the configured endpoints. */
  synchronized boolean record(Route route, String code, boolean isRetriable) {
    // The member stays in use, because forwarding would only add to an overload.
    if (code.equals("overloaded")) return true;
    if (!isRetriable && !code.equals("misdirected_request") && !code.equals("invalid_response")) return false;
    // If the path to all members is cut, calls must not find that out by waiting for each of them.
    if (code.equals("timeout"))
      for (Member other : members.values()) if (other.state == State.READY) other.state = State.UNKNOWN;
    route.member.state = State.SUSPENDED;
    return true;
  }

  private synchronized void markReady(Member member) {
    member.state = State.READY;
    failures = 0;
  }

  private void countFailure(String reason) {
    synchronized (this) {
      if (++failures < WARN_AFTER || hasWarned) return;
      hasWarned = true;
    }
    System.getLogger(Router.class.getName()).log(Level.WARNING, "DynamoKV: routing does not work, so calls take an"
        + " extra hop (" + reason + "). Let this client reach the nodes' own addresses, or switch routing off.");
  }

  private void refresh() {
    try {
      install(load.get());
    } catch (RuntimeException failedOrMalformed) {
      // Calls work without a table. If the endpoints are really failing, the calls report that.
      synchronized (this) {
        owners = List.of();
      }
      countFailure("no routing table: " + failedOrMalformed.getMessage());
    }
  }

  private synchronized void install(JsonObject table) {
    owners = List.of();
    var listed = table.getAsJsonArray("members").asList().stream().map(JsonElement::getAsJsonObject).toList();
    if (listed.size() <= table.get("replicas").getAsInt()) {
      refreshAtMs = monotonicMs() + SLOW_REFRESH_MS;
      return;
    }
    var current = new HashMap<String, Member>();
    var zones = new HashSet<>(Set.of(table.get("zone")));
    // By index, with null for a member that cannot be used.
    var routes = new ArrayList<Route>();
    for (JsonObject each : listed) {
      String endpoint = scheme + "://" + each.get("address").getAsString();
      Member member = members.getOrDefault(endpoint, new Member());
      if (member.state == State.SUSPENDED) member.state = State.UNKNOWN;
      current.put(endpoint, member);
      if (endpoints.contains(endpoint)) zones.add(each.get("zone"));
      boolean isUsable = each.get("reachable").getAsBoolean() && HttpUrl.parse(endpoint) != null;
      routes.add(isUsable ? new Route(endpoint, table.get("clusterId").getAsString(), member) : null);
    }
    var partitions = new ArrayList<Owners>();
    for (JsonElement indexes : table.getAsJsonArray("owners")) {
      List<Integer> usable = indexes.getAsJsonArray().asList().stream()
          .map(JsonElement::getAsInt).filter(i -> routes.get(i) != null).toList();
      Route first = usable.isEmpty() ? null : routes.get(usable.get(0));
      List<Integer> inZone = usable.stream().filter(i -> zones.contains(listed.get(i).get("zone"))).toList();
      partitions.add(new Owners(first, (inZone.isEmpty() ? usable : inZone).stream().map(routes::get).toList()));
    }
    members = current;
    gets.clear();
    owners = partitions;
    expiresMs = monotonicMs() + MAX_TABLE_AGE_MS;
  }

  /** The top 16 bits of a key's position. It begins with the bucket's length as a varint, which is below 256. */
  private int position(byte[] bucket, byte[] key) {
    md5.update((byte) bucket.length);
    if (bucket.length >= 0x80) md5.update((byte) 1);
    md5.update(bucket);
    byte[] digest = md5.digest(key);
    return (digest[0] & 0xff) << 8 | digest[1] & 0xff;
  }

  /** A path segment can stand for any bytes, and its plus sign is no space. */
  private static byte[] decode(String segment) {
    return URLDecoder.decode(segment.replace("+", "%2B"), ISO_8859_1).getBytes(ISO_8859_1);
  }

  private static void inBackground(Runnable task) {
    var thread = new Thread(task, "dynamokv-routing");
    thread.setDaemon(true);
    try {
      thread.start();
    } catch (OutOfMemoryError noMoreThreads) {
      // The call goes on without routing, and a later one tries again.
    }
  }
}
