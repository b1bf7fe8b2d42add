package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import okhttp3.HttpUrl;

/**
 * Picks the endpoint for each attempt, in turn. One that has failed is avoided for a cooldown, after which a single
 * call tries it. It is still used if no other is left, so a call never fails because of this bookkeeping.
 */
final class Endpoints {
  private static final long MIN_COOLDOWN_MS = 200;
  private static final long MAX_COOLDOWN_MS = 10_000;
  /** How long other calls stay away while one tries an endpoint after its cooldown. */
  private static final long TRIAL_MS = 500;

  private static final class Health {
    /** Since the endpoint last served a call. */
    long failures;
    long cooldownUntilMs;
    /** Whether an attempt has timed out since the last response. */
    boolean isSilent;
  }

  /** Without a trailing slash. */
  final List<String> urls;
  private final Map<String, Health> health = new LinkedHashMap<>();
  /** It starts at random, so that clients do not all begin with the same node. */
  private int turn = ThreadLocalRandom.current().nextInt();
  /** The calls on streams take turns of their own, because a watch or a large value must not move them. */
  private int streamTurn = turn;

  /** Takes the results of {@link #parse}. */
  Endpoints(List<String> endpoints) {
    for (String url : endpoints) health.put(url, new Health());
    urls = List.copyOf(health.keySet());
  }

  /**
   * Checks the endpoints, and completes them to URLs. An error quotes none that is invalid, because it may have a
   * password in it, or a part of one if a list was split at a comma.
   *
   * @param hasCa makes https the default scheme
   * @param allowsHttp false if the application has asked for TLS
   */
  static List<String> parse(List<String> endpoints, boolean hasCa, boolean allowsHttp) {
    if (endpoints.isEmpty()) throw new IllegalArgumentException("no endpoints; call endpoints() or binding()");
    if (endpoints.stream().anyMatch(text -> text.contains("@")))
      throw new IllegalArgumentException("an endpoint cannot have a user or a password in it; call credentials(), or"
          + " set DYNAMOKV_USER and DYNAMOKV_PASSWORD");
    var urls = new ArrayList<String>();
    for (String text : endpoints) {
      HttpUrl url = HttpUrl.parse(text.contains("://") ? text : (hasCa ? "https://" : "http://") + text);
      if (url == null || url.query() != null || url.fragment() != null)
        throw new IllegalArgumentException("endpoint %d of %d is invalid; expected http(s)://host:port"
            .formatted(urls.size() + 1, endpoints.size()));
      if (!url.isHttps() && !allowsHttp)
        throw new IllegalArgumentException(
            "the endpoint " + url + " would not use TLS, although there is a CA; use https, or omit the CA");
      urls.add(url.toString().replaceAll("/+$", ""));
    }
    return urls;
  }

  /**
   * @param preferred wins among endpoints that are equally healthy
   * @param tried the endpoints that the call has tried, the latest last
   * @param attemptMs how long the attempt may take
   * @param keepsTurn whether a healthy endpoint should get this call too, or null if the call does not use a stream
   */
  synchronized String pick(List<String> preferred, List<String> tried, long attemptMs, Predicate<String> keepsTurn) {
    long nowMs = monotonicMs();
    var candidates = new ArrayList<>(urls);
    Collections.rotate(candidates, keepsTurn == null ? turn++ : nextStreamTurn(keepsTurn));
    candidates.addAll(0, preferred);
    String picked = Collections.min(
        candidates, Comparator.<String>comparingInt(url -> rank(url, tried, nowMs)).thenComparingInt(tried::indexOf));
    Health state = health.get(picked);
    if (state.failures > 0)
      state.cooldownUntilMs = Math.max(state.cooldownUntilMs, nowMs + (state.isSilent ? attemptMs : TRIAL_MS));
    return picked;
  }

  /** Rule 26. */
  private int nextStreamTurn(Predicate<String> keepsTurn) {
    String current = urls.get(Math.floorMod(-streamTurn, urls.size()));
    return isSuspect(current) || !keepsTurn.test(current) ? ++streamTurn : streamTurn;
  }

  /** The lowest is best. Another attempt on a node that responds is more promising than the first on a silent one. */
  private int rank(String url, List<String> tried, long nowMs) {
    Health state = health.get(url);
    boolean isAvailable = nowMs >= state.cooldownUntilMs;
    if (tried.contains(url)) return isAvailable && !state.isSilent ? 2 : state.isSilent ? 5 : 4;
    // A trial of a silent endpoint takes half of the time that is left, which a retry cannot spare.
    if (state.isSilent) return isAvailable && tried.isEmpty() ? 0 : 3;
    return isAvailable ? 0 : 1;
  }

  synchronized void markUp(String url) {
    health.replace(url, new Health());
  }

  /** Records a response that does not show whether the endpoint can serve a call. */
  synchronized void markResponsive(String url) {
    healthOf(url).isSilent = false;
  }

  synchronized void markDown(String url, boolean isSilent) {
    Health state = healthOf(url);
    long doubledMs = MIN_COOLDOWN_MS << Math.min(state.failures++, 16);
    state.cooldownUntilMs = monotonicMs() + Math.min(MAX_COOLDOWN_MS, doubledMs);
    state.isSilent = isSilent;
  }

  /** Whether the endpoint has been marked down since it last served a call. */
  synchronized boolean isSuspect(String url) {
    return healthOf(url).failures > 0;
  }

  /** Nothing is remembered of an address from the routing table, for which Router has its own rules. */
  private Health healthOf(String url) {
    return health.containsKey(url) ? health.get(url) : new Health();
  }

  /** Whether a retry can go to an endpoint that is not suspect. In an overload, all of them can be. */
  synchronized boolean hasHealthy(List<String> tried) {
    return health.keySet().stream().anyMatch(url -> !tried.contains(url) && !isSuspect(url));
  }
}
