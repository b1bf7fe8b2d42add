package io.dynamokv;

import static io.dynamokv.ClusterClock.monotonicMs;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ProtocolException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import javax.net.SocketFactory;
import okhttp3.Callback;
import okhttp3.Connection;
import okhttp3.ConnectionPool;
import okhttp3.Dispatcher;
import okhttp3.Interceptor;
import okhttp3.OkHttpClient;
import okhttp3.Protocol;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;

/**
 * Sends each request at most once, on a stream or on pooled connections. Requests run in other threads, because a
 * thread that reads a socket or resolves a name would notice neither an interrupt nor its deadline.
 */
final class Connections {
  /** A node closes an idle connection after 60 seconds. */
  static final int MAX_IDLE_SECONDS = 50;

  private record Pool(String endpoint, Call.Kind kind) {}

  private final OkHttpClient shared;
  private final Map<Pool, OkHttpClient> clients = new ConcurrentHashMap<>();
  private final OkHttpClient forStreams;
  private final Map<String, Streams> streams = new ConcurrentHashMap<>();
  private final Burst burst = new Burst();
  private final long queueTimeoutMs;
  private final Map<String, AtomicLong> answeredMs = new ConcurrentHashMap<>();
  private final Set<Connection> used = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));
  private volatile boolean isClosed;

  /** Without a CA file, it trusts the JVM's CAs. The timeout is how long a call may wait for a window. */
  Connections(Path caFile, long queueTimeoutMs) {
    this.queueTimeoutMs = queueTimeoutMs;
    var dispatcher = new Dispatcher(Executors.newCachedThreadPool(task -> {
      var thread = new Thread(task, "dynamokv-request");
      thread.setDaemon(true);
      return thread;
    }));
    // CallQueue is the limit. A request that waited in a queue here would look like a silent node.
    dispatcher.setMaxRequests(Integer.MAX_VALUE);
    dispatcher.setMaxRequestsPerHost(Integer.MAX_VALUE);
    // Connecting needs no timeout, because OkHttp also tries the next address of a name after 250 ms.
    var builder = new OkHttpClient.Builder()
        .dispatcher(dispatcher)
        .protocols(List.of(Protocol.HTTP_1_1))
        .socketFactory(new ResettingSockets())
        .connectTimeout(Duration.ZERO)
        .readTimeout(Duration.ZERO)
        .writeTimeout(Duration.ZERO)
        .addNetworkInterceptor(chain -> chain.request().tag(PlainExchange.class).transmit(chain));
    if (caFile != null) new CaFile(caFile).configure(builder);
    shared = builder.build();
    // The connection of a refused upgrade is not kept.
    forStreams = builder.followRedirects(false).connectionPool(new ConnectionPool(0, 1, SECONDS)).build();
  }

  /** An attempt that may use a stream is a plain request while the endpoint refuses them. */
  Exchange start(String endpoint, Call.Kind kind, boolean mayStream, Exchange.Attempt attempt) {
    Exchange streamed = mayStream ? streams(endpoint).start(attempt) : null;
    if (streamed != null) return streamed;
    var exchange = new PlainExchange(client(endpoint, kind), endpoint, mayStream, attempt);
    exchange.enqueue();
    return exchange;
  }

  Streams streams(String endpoint) {
    Streams found =
        streams.computeIfAbsent(endpoint, url -> new Streams(url, forStreams, burst, answeredMs(url), queueTimeoutMs));
    // A call that races with close() must not leave a stream open.
    if (isClosed) found.close();
    return found;
  }

  boolean keepsTurn(String endpoint) {
    return streams(endpoint).keepsTurn();
  }

  /** When the endpoint last sent a response or a message, in monotonic time, or else 0. */
  AtomicLong answeredMs(String endpoint) {
    return answeredMs.computeIfAbsent(endpoint, _ -> new AtomicLong());
  }

  void closeIdle(String endpoint, Call.Kind kind) {
    client(endpoint, kind).connectionPool().evictAll();
  }

  /** The connections and streams that are in use end with their calls. */
  void close() {
    isClosed = true;
    for (Streams each : streams.values()) each.close();
    for (OkHttpClient client : clients.values()) client.connectionPool().evictAll();
  }

  /** A pool needs no size of its own, because it has no more connections than it recently had requests in flight. */
  private OkHttpClient client(String endpoint, Call.Kind kind) {
    return clients.computeIfAbsent(new Pool(endpoint, kind), pool ->
        shared.newBuilder().connectionPool(new ConnectionPool(Integer.MAX_VALUE, MAX_IDLE_SECONDS, SECONDS)).build());
  }

  /** A request that has a connection to itself. */
  private final class PlainExchange extends Exchange implements Callback {
    private final OkHttpClient client;
    private final String endpoint;
    /** Whether it stands in for a stream. */
    private final boolean isFallback;
    private final Request request;
    private okhttp3.Call call;
    private boolean isCanceled;

    PlainExchange(OkHttpClient client, String endpoint, boolean isFallback, Attempt attempt) {
      this.client = client;
      this.endpoint = endpoint;
      this.isFallback = isFallback;
      var builder = new Request.Builder()
          .url(endpoint + attempt.target())
          .method(attempt.method(), attempt.body() == null ? null : RequestBody.create(attempt.body()))
          .headers(attempt.headers())
          .header("Accept-Encoding", "identity");
      if (attempt.login() != null) builder.header("Authorization", attempt.login());
      request = builder.tag(PlainExchange.class, this).build();
    }

    private synchronized void enqueue() {
      if (isCanceled) return;
      call = client.newCall(request);
      call.enqueue(this);
    }

    /** Resets the connection. */
    @Override
    synchronized void abandon(boolean hasTimedOut, long maxWaitMs) {
      isCanceled = true;
      call.cancel();
    }

    /**
     * OkHttp may try all addresses of a host, but must not send a request again, because that attempt would not be
     * numbered. It would do so after most errors and some statuses, so it is shown only a 200 or a ProtocolException.
     */
    private Response transmit(Interceptor.Chain chain) throws IOException {
      Connection connection = chain.connection();
      if (!used.add(connection) && hasEnded(connection.socket().getChannel())) throw new StaleConnection();
      isSent = true;
      try (Response response = chain.proceed(chain.request())) {
        var body = response.body();
        if (body.contentLength() > MAX_RESPONSE_BYTES || body.source().request(MAX_RESPONSE_BYTES + 1)) {
          // Otherwise closing the response would read on, to save the connection.
          chain.call().cancel();
          throw new ResponseTooLarge();
        }
        reply = new Reply(response.code(), response.headers(), body.bytes());
        answeredMs(endpoint).set(monotonicMs());
        if (isFallback) streams(endpoint).onPlainResponse();
        return response.newBuilder().code(200).build();
      } catch (IOException cause) {
        error = cause;
        throw new ProtocolException();
      }
    }

    @Override
    public void onResponse(okhttp3.Call finished, Response response) {
      done.countDown();
    }

    @Override
    public void onFailure(okhttp3.Call failed, IOException cause) {
      // This ends, because each round removes a connection from the pool.
      if (cause instanceof StaleConnection) {
        enqueue();
        return;
      }
      if (error == null) error = cause;
      done.countDown();
    }
  }

  /**
   * Whether the other side has closed an idle connection, which is then closed here too. A write on it would count as
   * an attempt that may have been applied. Any byte counts as the end, because TLS announces that with an alert.
   */
  private static boolean hasEnded(SocketChannel channel) throws IOException {
    // A connection through a SOCKS proxy has no channel.
    if (channel == null) return false;
    try {
      channel.configureBlocking(false);
      int count = channel.read(ByteBuffer.allocate(1));
      channel.configureBlocking(true);
      if (count == 0) return false;
    } catch (IOException reset) {
      // It has ended, too.
    }
    channel.close();
    return true;
  }

  private static final class StaleConnection extends ProtocolException {
    private static final long serialVersionUID = 1;
  }

  /**
   * After an ordinary close, the kernel would keep resending the lost packets of an abandoned write, which could then
   * replace a later one. A linger time of zero makes it reset the connection instead. OkHttp needs only the first
   * method.
   */
  private static final class ResettingSockets extends SocketFactory {
    @Override
    public Socket createSocket() throws IOException {
      Socket socket = SocketChannel.open().socket();
      socket.setSoLinger(true, 0);
      socket.setTcpNoDelay(true);
      return socket;
    }

    @Override
    public Socket createSocket(String host, int port) {
      throw new UnsupportedOperationException();
    }

    @Override
    public Socket createSocket(String host, int port, InetAddress localHost, int localPort) {
      throw new UnsupportedOperationException();
    }

    @Override
    public Socket createSocket(InetAddress host, int port) {
      throw new UnsupportedOperationException();
    }

    @Override
    public Socket createSocket(InetAddress host, int port, InetAddress localHost, int localPort) {
      throw new UnsupportedOperationException();
    }
  }
}
