package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import okhttp3.Headers;
import okhttp3.Request;
import okhttp3.RequestBody;

/** Makes the attempts of a call. The numbered rules are those of docs/reference/client-contract.md. */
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

  private final Endpoints endpoints;
  private final Connections connections;
  /** Null without routing. */
  private final Router router;
  private final ClusterClock clock = new ClusterClock();
  private final Map<Call.Kind, CallQueue> queues = new EnumMap<>(Call.Kind.class);
  private final Map<Call.Kind, RetryBudget> budgets = new EnumMap<>(Call.Kind.class);
  private final long queueTimeoutMs;
  private final Supplier<String> login;
  private volatile String authorization;
  private volatile boolean isClosed;

  /** The binding's endpoints are the results of {@link Endpoints#parse}. */
  Caller(Binding binding, int maxConcurrency, long queueTimeoutMs) {
    endpoints = new Endpoints(binding.endpoints());
    connections = new Connections(binding.caFile());
    for (var kind : Call.Kind.values()) {
      queues.put(kind, new CallQueue(kind == Call.Kind.WATCH ? Integer.MAX_VALUE : maxConcurrency, queueTimeoutMs));
      budgets.put(kind, new RetryBudget());
    }
    this.queueTimeoutMs = queueTimeoutMs;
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
    var run = new Run<>(call);
    run.route = route;
    try {
      return run.attempt(call, route.endpoint()) ? null : route.endpoint() + " is not a node";
    } catch (Failure failure) {
      return failure.getMessage();
    }
  }

  /** Throws DynamoException. A call that has failed can be passed again, and then continues its attempts. */
  <T> T execute(Call<T> call) {
    if (call.skipsQueue) return new Run<>(call).finish();
    CallQueue queue = queues.get(call.kind);
    CallQueue.Ticket ticket = queue.enter(call);
    try {
      if (await(ticket.turn(), monotonicMs() + queueTimeoutMs, QUEUE_CHECK_MS, call.isCanceled))
        return new Run<>(call).finish();
      if (isAborted(call.isCanceled)) throw notSent(call, "aborted", whyAborted());
      throw notSent(call, "client_busy", "the call was not sent within " + queueTimeoutMs + " ms (" + queue
          + "); make fewer concurrent calls, or raise the builder's queueTimeout");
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
    connections.closeAllIdle();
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
    private final RetryBudget budget;
    private final List<String> tried = new ArrayList<>();
    /** The endpoints whose node errors were retried, and the tokens that those retries took. */
    private final List<String> suspects = new ArrayList<>();
    private int refund;
    private long deadlineMs;
    private int retries;
    private int quickRetries;
    private int attempts;
    private boolean maybeApplied;
    private Failure lastWithReply;
    /** Null unless the present attempt is routed. */
    private Router.Route route;

    Run(Call<T> call) {
      this.call = call;
      budget = budgets.get(call.kind);
      deadlineMs = monotonicMs() + call.timeoutMs;
      maybeApplied = call.attempt > 1;
    }

    T finish() {
      budget.add(TOKENS_PER_CALL);
      for (int restamps = 0; ; ) {
        boolean mayRoute = router != null && call.kind == Call.Kind.ORDINARY && attempts + restamps == 0;
        route = mayRoute ? router.route(call) : null;
        String endpoint = route != null ? route.endpoint() : endpoints.pick(call.preferred, tried, attemptMs());
        try {
          // Rule 3.
          if (call.isStamped() && call.attempt == 1) call.firstSentMs = clusterTimeMs(endpoint);
          T result = attempt(call, endpoint);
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

    /** Rules 5, 6 and 8. Returns false if there is to be no retry. */
    private boolean awaitRetry(Failure failure, String endpoint) {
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
      long remainingMs = Math.max(1, deadlineMs - monotonicMs());
      long shareMs = Math.max(Math.min(remainingMs * 3 / 4, SHORT_ATTEMPT_MS), remainingMs / 2);
      return retries == RETRIES ? remainingMs : Math.max(Math.min(remainingMs, MIN_ATTEMPT_MS), shareMs);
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
      if (isAborted(call.isCanceled)) throw aborted(false);
      long timeoutMs = attemptMs();
      long sentMs = monotonicMs();
      var exchange = connections.start(endpoint, call.kind, toHttp(request, endpoint, sentLogin, timeoutMs));
      boolean isDone = await(exchange.done, sentMs + timeoutMs + request.waitMs, CHECK_MS, call.isCanceled);
      // Rule 4.
      if (!isDone) exchange.cancel();
      deadlineMs += Math.min(request.waitMs, monotonicMs() - sentMs);
      Reply reply = exchange.reply;
      if (reply != null) {
        String clusterMs = reply.header("X-Dynamo-Time-Ms");
        if (clusterMs.matches("\\d{1,15}")) clock.record(Long.parseLong(clusterMs), sentMs);
        return reply;
      }
      boolean mayHaveArrived = request.isWrite() && exchange.isSent;
      if (isAborted(call.isCanceled)) throw aborted(mayHaveArrived);
      // Behind a load balancer, other connections may lead to the same node, and each would use up an attempt.
      // But an endpoint that has answered other requests during a timeout is only busy.
      if (exchange.isSent && (isDone || !exchange.wasOvertaken())) connections.closeIdle(endpoint, call.kind);
      endpoints.markDown(endpoint, !isDone);
      if (!isDone) throw new Failure("timeout", endpoint + " did not respond in time", null, mayHaveArrived, null);
      if (exchange.error instanceof Connections.ResponseTooLarge tooLarge) {
        String message = endpoint + " returned " + tooLarge.getMessage() + "; is it a DynamoKV node?";
        throw new Failure("invalid_response", message, null, mayHaveArrived, null);
      }
      String code = exchange.isSent ? "connection_lost" : "unreachable";
      throw new Failure(code, endpoint + ": " + exchange.error, exchange.error, mayHaveArrived, null);
    }

    private Request.Builder toHttp(Call<?> request, String endpoint, String sentLogin, long timeoutMs) {
      // The node gets a little less time, so that its response, with maybeApplied, arrives before the timeout.
      var http = new Request.Builder()
          .url(endpoint + request.target + "timeout_ms=" + Math.max(1, timeoutMs * 95 / 100))
          .method(request.method, request.body == null ? null : RequestBody.create(request.body))
          .headers(request.headers)
          .header("X-Dynamo-Request-Id", call.id);
      if (route != null) http.header("X-Dynamo-Cluster", route.clusterId());
      if (sentLogin != null) http.header("Authorization", sentLogin);
      if (request.isWrite()) http.header("X-Dynamo-Attempt", Integer.toString(request.attempt));
      if (request.firstSentMs != null) http.header("X-Dynamo-First-Sent-Ms", request.firstSentMs.toString());
      return http;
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

  /** Why one attempt has failed. */
  @SuppressWarnings("serial")
  private static final class Failure extends Exception {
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

    /** Every attempt has the same size, and a false condition with an ETag is final even for those still in flight. */
    boolean rejectsAllAttempts() {
      if (code.equals("precondition_failed")) return !reply.header("ETag").isEmpty();
      return Set.of("value_too_large", "batch_too_large").contains(code);
    }

    long retryAfterMs() {
      return reply == null ? 0 : reply.retryAfterMs();
    }
  }
}
