package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.IOException;
import java.net.ProtocolException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import okhttp3.Request;
import okhttp3.Response;
import okhttp3.WebSocket;
import okhttp3.WebSocketListener;
import okio.Buffer;
import okio.ByteString;

/**
 * One WebSocket, which carries many calls. The numbered rules are those of docs/clients.md. Its lock
 * guards all its state and that of its calls, and nothing that holds it waits for the network.
 */
final class CallStream extends WebSocketListener {
  /** A message with this many requests waits for no more. */
  static final int MAX_TOGETHER = 32;
  private static final String PROTOCOL = "dynamokv.v1";
  /** OkHttp closes a WebSocket that has 16 MiB waiting to be sent, which this many requests cannot reach. */
  private static final int MAX_WINDOW = 200;
  private static final long REFUSAL_MS = 60_000;
  private static final long BRIEF_REFUSAL_MS = 1_000;
  /** How long calls wait for the answer to an upgrade that has its connection. A proxy may never send one. */
  private static final long UPGRADE_MS = 1_000;
  /** How long a busy node may owe an answer. It matters only if callers cancel before their attempts time out. */
  private static final long MAX_SILENCE_MS = 1_000;
  /** How long a write waits for the reading thread to let go of a closed socket, which only then is reset. */
  private static final long RESET_MS = 50;
  /** A canceled write waits for its confirmation for twice the latency, but at least this long. */
  private static final long MIN_CONFIRM_MS = 50;
  private static final int NORMAL_CLOSURE = 1000;
  private static final long NOTHING_OWED = Long.MAX_VALUE;

  private enum State { OPENING, OPEN, ENDED }

  /** The value of Authorization, or null. */
  final String login;
  private final Streams owner;
  private final Upgrade upgrade = new Upgrade(this::onConnected);
  /** By number, including those that are unsent. */
  private final Map<Integer, OpenCall> calls = new HashMap<>();
  private final List<OpenCall> unsent = new ArrayList<>();
  private final long beganMs = monotonicMs();
  private WebSocket socket;
  private CompletableFuture<Void> idleTimer;
  private State state = State.OPENING;
  /** A retired stream takes no more calls, and ends with its last. */
  private volatile boolean isRetired;
  private volatile long refusedUntilMs;
  /** Whether calls are plain requests, because this upgrade or the one before it has not succeeded. */
  private volatile boolean isBypassed;
  private boolean hasConnected;
  private boolean hasOpened;
  private boolean isCutOff;
  private boolean isFlushPending;
  private int lastNumber;
  private long messagesReceived;
  /** Smoothed. It starts with the time that the stream took to open. */
  private double latencyMs;
  private long lastUsedMs = monotonicMs();
  /** When the first request after the last message was sent. */
  private long owedSinceMs = monotonicMs();

  CallStream(Streams owner, String login, boolean isBypassed) {
    this.isBypassed = isBypassed;
    this.owner = owner;
    this.login = login;
  }

  /** Starts the handshake and the first call. The handshake goes on if that call is canceled. See {@link #start}. */
  synchronized Exchange open(Exchange.Attempt first) {
    var request = new Request.Builder().url(owner.endpoint + "/v1/stream").header("Sec-WebSocket-Protocol", PROTOCOL);
    if (login != null) request.header("Authorization", login);
    socket = owner.client.newBuilder().addInterceptor(upgrade).build().newWebSocket(request.build(), this);
    retireWhenIdle();
    return start(first);
  }

  boolean isRetired() {
    return isRetired;
  }

  boolean isBypassed() {
    return isBypassed;
  }

  /** Whether it has owed a message, or its first window, for too long. */
  synchronized boolean isOverdue() {
    return monotonicMs() - owedSinceMs >= MAX_SILENCE_MS;
  }

  /** When to try another upgrade, in monotonic time. It is 0 unless this one was refused. */
  long refusedUntilMs() {
    return refusedUntilMs;
  }

  /** Returns null if the stream is retired or bypassed. */
  synchronized Exchange start(Exchange.Attempt attempt) {
    if (isRetired || isBypassed) return null;
    var call = new OpenCall(Frame.request(++lastNumber, attempt), !attempt.method().equals("GET"));
    calls.put(lastNumber, call);
    unsent.add(call);
    lastUsedMs = monotonicMs();
    if (state != State.OPEN) return call;
    if (unsent.size() >= MAX_TOGETHER || (calls.size() == 1 && owner.burst.isOver())) {
      flush();
    } else if (!isFlushPending) {
      owner.client.dispatcher().executorService().execute(this::flushAfterBurst);
      isFlushPending = true;
    }
    return call;
  }

  /** Rule 24: an endpoint that answers in spite of a pending upgrade is not frozen, and needs no window. */
  synchronized void onPlainResponse() {
    if (isBypassed) owner.setWindow(Integer.MAX_VALUE);
  }

  synchronized void retire() {
    isRetired = true;
    if (calls.isEmpty()) reset();
  }

  private synchronized void retireWhenIdle() {
    long leftMs = Connections.MAX_IDLE_SECONDS * 1_000L - (calls.isEmpty() ? monotonicMs() - lastUsedMs : 0);
    if (leftMs <= 0) retire();
    if (isRetired) return;
    idleTimer = new CompletableFuture<Void>().completeOnTimeout(null, leftMs, MILLISECONDS);
    idleTimer.thenRun(this::retireWhenIdle);
  }

  private void flushAfterBurst() {
    owner.burst.awaitEnd();
    synchronized (this) {
      isFlushPending = false;
      flush();
    }
  }

  private void flush() {
    for (int next = 0; next < unsent.size() && state == State.OPEN; ) {
      int first = next;
      var message = new Buffer();
      while (next < unsent.size() && message.size() + unsent.get(next).request.size() <= Frame.MAX_MESSAGE_BYTES)
        unsent.get(next++).request.writeTo(message);
      if (!send(message.readByteString())) break;
      for (OpenCall call : unsent.subList(first, next)) {
        call.isSent = true;
        call.messagesBefore = messagesReceived;
      }
    }
    unsent.clear();
  }

  /** Returns false if the message will never leave. */
  private boolean send(ByteString message) {
    owedSinceMs = Math.min(owedSinceMs, monotonicMs());
    if (socket.send(message)) return true;
    reset();
    return false;
  }

  /** Closes the TCP socket itself, without a closing handshake or a TLS alert. {@link #onFailure} follows. */
  private void reset() {
    state = State.ENDED;
    isRetired = true;
    socket.cancel();
    idleTimer.cancel(false);
  }

  private synchronized void onConnected() {
    hasConnected = true;
    CompletableFuture.delayedExecutor(UPGRADE_MS, MILLISECONDS, Runnable::run).execute(this::bypassIfOpening);
  }

  /** Rule 23. The upgrade stays pending, and the stream is used if it opens after all. */
  private synchronized void bypassIfOpening() {
    if (state != State.OPENING) return;
    isBypassed = true;
    failAll(new Exchange.TurnedAway());
  }

  @Override
  public void onOpen(WebSocket opened, Response response) {
    if (!PROTOCOL.equals(response.header("Sec-WebSocket-Protocol"))) end(new ProtocolException(), response);
  }

  @Override
  public void onMessage(WebSocket from, ByteString bytes) {
    upgrade.markDelivered();
    owner.answeredMs.set(monotonicMs());
    var finished = new ArrayList<OpenCall>();
    try {
      receive(new Buffer().write(bytes), finished);
    } catch (IOException | RuntimeException malformed) {
      end(new IOException("a malformed frame on the stream", malformed), null);
    }
    // Outside the lock, which the callers are about to need.
    for (OpenCall call : finished) call.done.countDown();
  }

  @Override
  public void onMessage(WebSocket from, String text) {
    end(new ProtocolException("a text message on the stream"), null);
  }

  @Override
  public void onClosing(WebSocket from, int code, String reason) {
    end(new IOException("the stream was closed with status " + code + " " + reason), null);
    // Nothing is sent any more, but only this makes OkHttp release the connection.
    from.close(NORMAL_CLOSURE, null);
  }

  @Override
  public void onFailure(WebSocket failed, Throwable cause, Response refusal) {
    end(cause instanceof IOException error ? error : new IOException(cause), refusal);
  }

  private synchronized void receive(Buffer message, List<OpenCall> finished) throws IOException {
    messagesReceived++;
    owedSinceMs = NOTHING_OWED;
    lastUsedMs = monotonicMs();
    while (!message.exhausted()) {
      Frame frame = Frame.readFrom(message);
      switch (frame.type()) {
        case Frame.WINDOW -> grant(Integer.toUnsignedLong(frame.call()));
        case Frame.GO_AWAY -> retire();
        case Frame.RESPONSE, Frame.PART, Frame.CANCEL -> {
          OpenCall call = calls.get(frame.call());
          if (call == null || !call.isSent || !call.accept(frame)) continue;
          call.finish();
          finished.add(call);
        }
        default -> {
          // A later version may add types.
        }
      }
    }
  }

  private void grant(long window) {
    if (!isRetired) owner.setWindow(Math.clamp(window, 1, MAX_WINDOW));
    if (state != State.OPENING) return;
    state = State.OPEN;
    hasOpened = true;
    latencyMs = monotonicMs() - beganMs;
    isBypassed = false;
    flush();
  }

  /** Resets the connection before any caller learns of its end. The refusal is the upgrade's response, or null. */
  private synchronized void end(IOException cause, Response refusal) {
    if (!isRetired && !hasOpened && (hasConnected || isBypassed)) {
      // Rule 23.
      refusedUntilMs = monotonicMs() + (refusal == null || refusal.code() >= 500 ? BRIEF_REFUSAL_MS : REFUSAL_MS);
      isBypassed = true;
      owner.setWindow(Integer.MAX_VALUE);
    }
    reset();
    failAll(isCutOff ? new Exchange.CutOff() : cause);
  }

  /** Unless the endpoint is unreachable, the calls that were not sent can still take another way. */
  private void failAll(IOException cause) {
    unsent.clear();
    for (OpenCall call : List.copyOf(calls.values())) {
      call.error = !call.isSent && hasConnected ? new Exchange.TurnedAway() : cause;
      call.finish();
      call.done.countDown();
    }
  }

  private final class OpenCall extends Exchange {
    private final Frame request;
    /** Includes a renewal. */
    private final boolean isWrite;
    private final long startMs = monotonicMs();
    private long messagesBefore = messagesReceived;
    /** Null unless the body comes in parts. */
    private Buffer parts;
    /** Whether the burst counts it. */
    private volatile boolean isFinished;

    OpenCall(Frame request, boolean isWrite) {
      this.request = request;
      this.isWrite = isWrite;
    }

    /** Returns whether the frame ends the call. */
    private boolean accept(Frame frame) {
      if (frame.type() == Frame.CANCEL) {
        error = new IOException("the node has canceled the call");
        return true;
      }
      if (parts == null && frame.type() == Frame.PART) parts = new Buffer();
      if (parts != null && parts.write(frame.body()).size() > MAX_RESPONSE_BYTES) {
        error = new ResponseTooLarge();
        send(Frame.cancel(request.call()));
        return true;
      }
      if (frame.type() == Frame.RESPONSE) reply = frame.toReply(parts == null ? frame.body() : parts.readByteArray());
      if (reply != null) latencyMs += (monotonicMs() - startMs - latencyMs) / 4;
      return reply != null;
    }

    private void finish() {
      owner.burst.add();
      isFinished = true;
      forget();
    }

    private void forget() {
      calls.remove(request.call());
      if (isRetired && calls.isEmpty()) reset();
    }

    @Override
    void release() {
      if (isFinished) owner.burst.remove();
    }

    /** Rules 27 and 28. */
    @Override
    void abandon(boolean hasTimedOut, long maxWaitMs) {
      boolean isSilent;
      long waitMs;
      synchronized (CallStream.this) {
        if (isFinished) return;
        isSilent = hasTimedOut ? messagesReceived == messagesBefore : isOverdue();
        waitMs = hasTimedOut ? maxWaitMs : Math.min(maxWaitMs, Math.max(MIN_CONFIRM_MS, Math.round(2 * latencyMs)));
        if (isSilent && hasOpened) isRetired = true;
        if (isSent) send(Frame.cancel(request.call()));
        else unsent.remove(this);
        if (!isSent || !isWrite) {
          forget();
          if (isSilent) bypassIfOpening();
          return;
        }
      }
      if (!isSilent) awaitUninterruptibly(waitMs);
      synchronized (CallStream.this) {
        if (isFinished) return;
        isCutOff = true;
        reset();
      }
      awaitUninterruptibly(RESET_MS);
      synchronized (CallStream.this) {
        forget();
      }
    }

    /** It preserves an interrupt, which is often the reason for the wait. */
    private void awaitUninterruptibly(long durationMs) {
      long untilNanos = System.nanoTime() + MILLISECONDS.toNanos(durationMs);
      boolean wasInterrupted = false;
      while (true) {
        try {
          done.await(untilNanos - System.nanoTime(), NANOSECONDS);
          break;
        } catch (InterruptedException interrupt) {
          wasInterrupted = true;
        }
      }
      if (wasInterrupted) Thread.currentThread().interrupt();
    }
  }
}
