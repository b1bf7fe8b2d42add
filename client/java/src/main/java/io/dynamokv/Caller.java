package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import okhttp3.Headers;

/** Makes the attempts of a call. The numbered rules are those of docs/clients.md. */
final class Caller {
  private static final int RETRIES = 4;
  /** How many retries ignore Retry-After if there is only one endpoint, which may be a load balancer. */
  private static final int QUICK_RETRIES = 3;
  /** How often a call corrects the clock and sends a refused write again. These do not count as retries. */
  private static final int MAX_RESTAMPS = 3;
  private static final int MAX_TIME_REQUESTS = 2;
  private static final long MIN_ATTEMPT_MS = 50;
  /** An attempt gets most of a shorter time. Half is often too little for a busy node, and a timeout costs a connection. */
  private static final long SHORT_ATTEMPT_MS = 1_000;
  private static final long TABLE_TIMEOUT_MS = 5_000;
  private static final long PROBE_MS = 2_000;
  private static final long MIN_BACKOFF_MS = 20;
  private static final long MAX_BACKOFF_MS = 1_000;
  private static final double TOKENS_PER_CALL = 0.1;
  /** How often a wait checks whether its call has been canceled, or the client closed. */
  private static final long CHECK_MS = 50;
  /** The same in the queue, where thousands of threads may wait. An interrupt is still noticed at once. */
  private static final long QUEUE_CHECK_MS = 1_000;
  /** How long a write on a stream waits for the node to confirm that it is given up, at most. */
  private static final long MAX_CONFIRM_MS = 250;
  private static final Pattern UNIX_MS = Pattern.compile("\\d{1,15}");

  private final Endpoints endpoints;
  private final Connections connections;
  /** Null without routing. */
  private final Router router;
  private final ClusterClock clock = new ClusterClock();
  private final Map<Call.Kind, CallQueue> queues = new EnumMap<>(Call.Kind.class);
  private final Map<Call.Kind, RetryBudget> budgets = new EnumMap<>(Call.Kind.class);
  private final long queueTimeoutMs;
  private final boolean usesStreams;
  private final Supplier<String> login;
  private volatile String authorization;
  private volatile boolean isClosed;

  /** The binding's endpoints are the results of {@link Endpoints#parse}. */
  Caller(Binding binding, int maxConcurrency, long queueTimeoutMs, boolean usesStreams) {
    endpoints = new Endpoints(binding.endpoints());
    connections = new Connections(binding.caFile(), queueTimeoutMs);
    for (var kind : Call.Kind.values()) {
      queues.put(kind, new CallQueue(kind == Call.Kind.WATCH ? Integer.MAX_VALUE : maxConcurrency, queueTimeoutMs));
      budgets.put(kind, new RetryBudget());
    }
    this.queueTimeoutMs = queueTimeoutMs;
    this.usesStreams = usesStreams;
    login = binding.login();
    authorization = login.get();
    router = binding.routing() ? Router.create(endpoints.urls, authorization != null, this::fetchTable, this::probe) : null;
  }

  private JsonObject fetchTable() {
    var call = new Call<>("GET", "/v1/ring", Map.of(), Headers.of(), null, Reply::json);
    call.timeoutMs = TABLE_TIMEOUT_MS;
    call.skipsQueue = true;
    return execute(call);
  }

  private String probe(Router.Route route) {
    var call = new Call<>("HEAD", "/v1/time", Map.of(), Headers.of(), null, reply -> reply.status() == 200);
    // An attempt gets half of this.
    call.timeoutMs = 2 * PROBE_MS;
    var run = new Run<>(call, null);
    run.route = route;
    try {
      return run.attempt(call, route.endpoint()) ? null : route.endpoint() + " is not a node";
    } catch (Failure failure) {
      return failure.getMessage();
    }
  }

  /** Throws DynamoException. A call that has failed can be passed again, and then continues its attempts. */
  <T> T execute(Call<T> call) {
    if (call.skipsQueue) return new Run<>(call, null).finish();
    CallQueue queue = queues.get(call.kind);
    CallQueue.Ticket ticket = queue.enter(call);
    try {
      if (await(ticket.turn(), monotonicMs() + queueTimeoutMs, QUEUE_CHECK_MS, call.isCanceled))
        return new Run<>(call, ticket).finish();
      if (isAborted(call.isCanceled)) throw notSent(call, "aborted", whyAborted());
      throw notSent(call, "client_busy", whyBusy(queue));
    } finally {
      queue.leave(ticket);
    }
  }

  /** Returns false, and early, if the thread is interrupted or the client closed. */
  boolean pause(long durationMs) {
    return pause(durationMs, () -> false);
  }

  boolean pause(long durationMs, BooleanSupplier isCanceled) {
    await(new CountDownLatch(1), monotonicMs() + durationMs, CHECK_MS, isCanceled);
    return !isAborted(isCanceled);
  }

  void close() {
    if (router != null) router.close();
    isClosed = true;
    connections.close();
  }

  boolean isClosed() {
    return isClosed;
  }

  /** Exponential, with full jitter, so that clients do not retry in lockstep. */
  static long backoffMs(int retry) {
    return ThreadLocalRandom.current().nextLong(Math.min(MAX_BACKOFF_MS, MIN_BACKOFF_MS << Math.min(retry, 16)) + 1);
  }

  private static DynamoException notSent(Call<?> call, String code, String message) {
    return new DynamoException(code, message, null, call.attempt > 1, call, null);
  }

  boolean isAborted(BooleanSupplier isCanceled) {
    return isClosed || Thread.currentThread().isInterrupted() || isCanceled.getAsBoolean();
  }

  String whyAborted() {
    return isClosed ? "the client is closed" : "the call was canceled";
  }

  private String whyBusy(CallQueue queue) {
    return "the call was not sent within " + queueTimeoutMs + " ms (" + queue
        + "); make fewer concurrent calls, or raise the builder's queueTimeout";
  }

  /** Returns whether the latch has opened in time. It preserves an interrupt. */
  private boolean await(CountDownLatch latch, long untilMs, long checkMs, BooleanSupplier isCanceled) {
    try {
      while (!isAborted(isCanceled) && monotonicMs() < untilMs)
        if (latch.await(Math.min(checkMs, untilMs - monotonicMs()), MILLISECONDS)) break;
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
    return latch.getCount() == 0;
  }

  /** One execution of a call. */
  private final class Run<T> {
    private final Call<T> call;
    /** Null if it has skipped the queue. */
    private final CallQueue.Ticket ticket;
    private final RetryBudget budget;
    /** Whether its attempts use a stream wherever they can get one. */
    private boolean isStreamed;
    private final List<String> tried = new ArrayList<>();
    /** The endpoints whose node errors were retried, and the tokens that those retries took. */
    private final List<String> suspects = new ArrayList<>();
    private int refund;
    private long deadlineMs;
    /** How much of the present attempt's time has passed in a window. */
    private long spentMs;
    private int retries;
    private int quickRetries;
    private int attempts;
    private boolean maybeApplied;
    private Failure lastWithReply;
    /** Null unless the present attempt is routed. */
    private Router.Route route;

    Run(Call<T> call, CallQueue.Ticket ticket) {
      this.call = call;
      this.ticket = ticket;
      isStreamed = usesStreams && ticket != null && call.fitsStream();
      budget = budgets.get(call.kind);
      deadlineMs = monotonicMs() + call.timeoutMs;
      maybeApplied = call.attempt > 1;
    }

    T finish() {
      budget.add(TOKENS_PER_CALL);
      for (int restamps = 0; ; ) {
        boolean mayRoute = router != null && call.kind == Call.Kind.ORDINARY && attempts + restamps == 0;
        route = mayRoute ? router.route(call) : null;
        String endpoint = route != null ? route.endpoint()
            : endpoints.pick(call.preferred, tried, attemptMs(), isStreamed ? connections::keepsTurn : null);
        try {
          T result = isStreamed ? attemptInWindow(endpoint) : stampAndAttempt(endpoint);
          endpoints.markUp(endpoint);
          blameSuspects(endpoint);
          if (call.isWrite()) call.attempt++;
          call.servedBy = endpoint;
          return result;
        } catch (Failure failure) {
          if (failure.reply != null && !failure.isRetriable()) blameSuspects(endpoint);
          boolean mayRestamp = failure.code.equals("stamp_refused") && call.attempt == 1 && hasTimeAfter(0);
          if (mayRestamp && restamps++ < MAX_RESTAMPS) continue;
          // Rules 2 and 9.
          if (failure.maybeApplied) call.attempt++;
          maybeApplied = !failure.rejectsAllAttempts() && (maybeApplied || failure.maybeApplied);
          attempts++;
          // Rule 27: no other call can cut off a plain request.
          if (failure.isCutOff() && !connections.streams(endpoint).isCrowded()) isStreamed = false;
          // Rule 28: callers that cancel early would never let an attempt time out at a frozen node.
          if (isStreamed && failure.code.equals("aborted") && connections.streams(endpoint).isUnresponsive())
            endpoints.markDown(endpoint, true);
          boolean fallsBack = route != null && router.record(route, failure.code, failure.isRetriable());
          if (fallsBack && hasTimeAfter(0) && (!failure.code.equals("overloaded") || budget.add(-1))) continue;
          if (failure.reply != null) lastWithReply = failure;
          tried.remove(endpoint);
          tried.add(endpoint);
          if (!awaitRetry(failure, endpoint)) throw toException(failure);
        } finally {
          if (route != null) router.release(route);
        }
      }
    }

    private T attemptInWindow(String endpoint) throws Failure {
      CallQueue window = connections.streams(endpoint).queueFor(call);
      CallQueue.Ticket place = window.enter(call, ticket);
      try {
        if (place.turn().getCount() > 0) awaitTurn(window, place.turn(), endpoint);
        return stampAndAttempt(endpoint);
      } finally {
        spentMs = 0;
        window.leave(place);
      }
    }

    /** Rule 24: the attempt begins with the endpoint's last answer, and the call's time stands still until then. */
    private void awaitTurn(CallQueue window, CountDownLatch turn, String endpoint) throws Failure {
      long limitMs = attemptMs();
      for (long beginMs = monotonicMs(); ; ) {
        boolean hasTurn = await(turn, beginMs + limitMs, CHECK_MS, call.isCanceled);
        if (isAborted(call.isCanceled)) throw aborted(false);
        long stillMs = Math.max(0, connections.answeredMs(endpoint).get() - beginMs);
        beginMs += stillMs;
        deadlineMs += stillMs;
        spentMs = monotonicMs() - beginMs;
        if (spentMs >= limitMs) throw timedOut(endpoint, false);
        if (hasTurn) return;
        // What has moved the deadline is the wait in the queue and in windows.
        if (deadlineMs - call.timeoutMs - ticket.sinceMs() >= queueTimeoutMs)
          throw new Failure("client_busy", whyBusy(window), null, false, null);
      }
    }

    private T stampAndAttempt(String endpoint) throws Failure {
      // Rule 3.
      if (call.isStamped() && call.attempt == 1) call.firstSentMs = clusterTimeMs(endpoint);
      return attempt(call, endpoint);
    }

    /** Rules 5, 6 and 8. Returns false if there is to be no retry. */
    private boolean awaitRetry(Failure failure, String endpoint) {
      // Rule 27.
      if (failure.isCutOff()) return hasTimeAfter(0);
      if (!failure.isRetriable() || retries == RETRIES) return false;
      boolean hasUntried = tried.size() < endpoints.urls.size();
      boolean mayBeBalanced = endpoints.urls.size() == 1 && failure.isNodeError() && quickRetries++ < QUICK_RETRIES;
      // The quick retries count as one, so that enough are left to wait out a short outage of all nodes.
      boolean counts = !mayBeBalanced || quickRetries == 1;
      long waitMs = hasUntried && failure.isUnavailable() ? 0 : backoffMs(retries);
      if (!hasUntried && !mayBeBalanced) waitMs = Math.max(waitMs, failure.retryAfterMs());
      boolean isFree = !counts || failure.isUnavailable()
          || (failure.isNodeError() && endpoints.isSuspect(endpoint) && endpoints.hasHealthy(tried));
      if (!hasTimeAfter(waitMs) || !(isFree || budget.add(-1))) return false;
      if (failure.isNodeError() && !failure.isUnavailable()) {
        suspects.add(endpoint);
        if (!isFree) refund++;
      }
      pause(waitMs, call.isCanceled);
      // On a busy machine, the pause can take much longer than requested.
      if (!hasTimeAfter(0)) return false;
      if (counts) retries++;
      return true;
    }

    /** An attempt with less time would only replace the last real error with a timeout. */
    private boolean hasTimeAfter(long waitMs) {
      return monotonicMs() + waitMs < deadlineMs - Math.min(MIN_ATTEMPT_MS, call.timeoutMs / 10);
    }

    private long attemptMs() {
      long remainingMs = Math.max(1, deadlineMs - monotonicMs() + spentMs);
      long shareMs = Math.max(Math.min(remainingMs * 3 / 4, SHORT_ATTEMPT_MS), remainingMs / 2);
      // Rule 27.
      long mostMs = isStreamed ? remainingMs - remainingMs / 10 : remainingMs;
      return (retries == RETRIES ? mostMs : Math.max(Math.min(mostMs, MIN_ATTEMPT_MS), shareMs)) - spentMs;
    }

    /** Rules 7 and 8: the call has been served, so its earlier errors were those of single nodes. */
    private void blameSuspects(String servedBy) {
      for (String endpoint : suspects) if (!endpoint.equals(servedBy)) endpoints.markDown(endpoint, false);
      budget.add(refund);
      suspects.clear();
      refund = 0;
    }

    /**
     * Asks the endpoint that is about to get the write, if necessary. A retriable error would have hit the write too,
     * so it is thrown as that of the attempt. After any other, such as a proxy's refusal, the write goes ahead.
     */
    private Long clusterTimeMs(String endpoint) throws Failure {
      try {
        for (int i = 0; i < MAX_TIME_REQUESTS && clock.needsSample(); i++)
          attempt(new Call<>("GET", "/v1/time", Map.of(), Headers.of(), null, reply -> reply), endpoint);
      } catch (Failure failure) {
        if (failure.isRetriable()) throw failure;
      }
      return clock.nowMs();
    }

    private <R> R attempt(Call<R> request, String endpoint) throws Failure {
      String sentLogin = authorization;
      Reply reply = exchange(request, endpoint, sentLogin);
      // The login is read again only now, because a new password can reach the pod before it reaches the nodes.
      String newLogin = reply.status() == 401 ? login.get() : null;
      if (newLogin != null && !newLogin.equals(sentLogin)) {
        authorization = newLogin;
        reply = exchange(request, endpoint, newLogin);
      }
      // A node that has lost its peers still responds, and tells the time.
      endpoints.markResponsive(endpoint);
      RuntimeException malformed = null;
      try {
        R result = reply.status() < 400 ? request.parser.apply(reply) : null;
        if (result != null) return result;
      } catch (RuntimeException cause) {
        malformed = cause;
      }
      Failure failure = Failure.of(reply, endpoint, request.isWrite(), malformed);
      if (failure.isUnavailable()) endpoints.markDown(endpoint, false);
      else if (!failure.isNodeError()) endpoints.markUp(endpoint);
      throw failure;
    }

    private Reply exchange(Call<?> request, String endpoint, String sentLogin) throws Failure {
      long sentMs = monotonicMs();
      long untilMs = sentMs + attemptMs();
      spentMs = 0;
      Exchange exchange;
      boolean isDone;
      do {
        if (isAborted(call.isCanceled)) throw aborted(false);
        var attempt = toAttempt(request, sentLogin, untilMs - monotonicMs());
        exchange = connections.start(endpoint, call.kind, isStreamed, attempt);
        isDone = await(exchange.done, untilMs + request.waitMs, CHECK_MS, call.isCanceled);
        if (!isDone) abandon(exchange);
        exchange.release();
      } while (isDone && exchange.error instanceof Exchange.TurnedAway && monotonicMs() < untilMs);
      deadlineMs += Math.min(request.waitMs, monotonicMs() - sentMs);
      Reply reply = exchange.reply;
      if (reply != null) {
        String clusterMs = reply.header("X-Dynamo-Time-Ms");
        if (UNIX_MS.matcher(clusterMs).matches()) clock.record(Long.parseLong(clusterMs), sentMs);
        return reply;
      }
      boolean mayHaveArrived = request.isWrite() && exchange.isSent;
      if (isAborted(call.isCanceled)) throw aborted(mayHaveArrived);
      if (isDone && exchange.error instanceof Exchange.CutOff cutOff)
        throw new Failure("connection_lost", endpoint + ": " + cutOff.getMessage(), cutOff, mayHaveArrived, null);
      // Behind a load balancer, other connections may lead to the same node, and each would use up an attempt.
      // But an endpoint that has answered other requests during a timeout is only busy.
      if (exchange.isSent && (isDone || connections.answeredMs(endpoint).get() <= sentMs))
        connections.closeIdle(endpoint, call.kind);
      if (!isDone) throw timedOut(endpoint, mayHaveArrived);
      endpoints.markDown(endpoint, false);
      if (exchange.error instanceof Exchange.ResponseTooLarge tooLarge) {
        String message = endpoint + " returned " + tooLarge.getMessage() + "; is it a DynamoKV node?";
        throw new Failure("invalid_response", message, null, mayHaveArrived, null);
      }
      String code = exchange.isSent ? "connection_lost" : "unreachable";
      throw new Failure(code, endpoint + ": " + exchange.error, exchange.error, mayHaveArrived, null);
    }

    /** Rules 4 and 27. */
    private void abandon(Exchange exchange) {
      boolean hasTimedOut = !isAborted(call.isCanceled);
      long halfOfRestMs = (deadlineMs - monotonicMs()) / 2;
      exchange.abandon(hasTimedOut, Math.min(MAX_CONFIRM_MS, halfOfRestMs));
    }

    private Exchange.Attempt toAttempt(Call<?> request, String sentLogin, long timeoutMs) {
      var headers = request.headers.newBuilder();
      // A request for the time is no attempt of the call.
      if (request == call) headers.set("X-Dynamo-Request-Id", call.id);
      if (route != null) headers.set("X-Dynamo-Cluster", route.clusterId());
      if (request.isWrite()) headers.set("X-Dynamo-Attempt", Integer.toString(request.attempt));
      if (request.firstSentMs != null) headers.set("X-Dynamo-First-Sent-Ms", request.firstSentMs.toString());
      // The node gets a little less time, so that its response, with maybeApplied, arrives before the timeout.
      String target = request.target + "timeout_ms=" + Math.max(1, timeoutMs * 95 / 100);
      return new Exchange.Attempt(request.method, target, headers.build(), request.body, sentLogin);
    }

    /** It also marks the endpoint as silent. */
    private Failure timedOut(String endpoint, boolean mayHaveArrived) {
      endpoints.markDown(endpoint, true);
      return new Failure("timeout", endpoint + " did not respond in time", null, mayHaveArrived, null);
    }

    private Failure aborted(boolean mayHaveArrived) {
      return new Failure("aborted", whyAborted(), null, mayHaveArrived, null);
    }

    private DynamoException toException(Failure last) {
      // A node's error says more than another node being down.
      Failure told = last.code.equals("unreachable") && lastWithReply != null ? lastWithReply : last;
      String message = told.getMessage()
          + (attempts <= 1 ? "" : " (after " + attempts + " attempts at " + String.join(", ", tried) + ")")
          + (maybeApplied ? "; the write may have been applied" : "");
      return new DynamoException(told.code, message, told.getCause(), maybeApplied, call, told.reply);
    }
  }
}
