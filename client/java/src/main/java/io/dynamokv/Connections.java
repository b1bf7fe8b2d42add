package io.dynamokv;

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
import java.util.concurrent.CountDownLatch;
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
import okhttp3.Response;

/**
 * Sends each request at most once, on pooled connections. Requests run in other threads, because a thread that reads a
 * socket or resolves a name would notice neither an interrupt nor its deadline.
 */
final class Connections {
  /** A node closes an idle connection after 60 seconds. */
  private static final int MAX_IDLE_SECONDS = 50;
  /** Fits siblings of 16 MiB in base64, with headroom. */
  private static final long MAX_RESPONSE_BYTES = 64 << 20;

  private record Pool(String endpoint, Call.Kind kind) {}

  private final OkHttpClient shared;
  private final Map<Pool, OkHttpClient> clients = new ConcurrentHashMap<>();
  /** How many responses each endpoint has sent. */
  private final Map<String, AtomicLong> responses = new ConcurrentHashMap<>();
  private final Set<Connection> used = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  /** Without a CA file, it trusts the JVM's CAs. */
  Connections(Path caFile) {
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
        .addNetworkInterceptor(chain -> chain.request().tag(Exchange.class).transmit(chain));
    if (caFile != null) new CaFile(caFile).configure(builder);
    shared = builder.build();
  }

  Exchange start(String endpoint, Call.Kind kind, Request.Builder request) {
    var counter = responses.computeIfAbsent(endpoint, url -> new AtomicLong());
    var exchange = new Exchange(client(endpoint, kind), counter, request);
    exchange.enqueue();
    return exchange;
  }

  void closeIdle(String endpoint, Call.Kind kind) {
    client(endpoint, kind).connectionPool().evictAll();
  }

  void closeAllIdle() {
    for (OkHttpClient client : clients.values()) client.connectionPool().evictAll();
  }

  /** A pool needs no size of its own, because it has no more connections than it recently had requests in flight. */
  private OkHttpClient client(String endpoint, Call.Kind kind) {
    return clients.computeIfAbsent(new Pool(endpoint, kind), pool ->
        shared.newBuilder().connectionPool(new ConnectionPool(Integer.MAX_VALUE, MAX_IDLE_SECONDS, SECONDS)).build());
  }

  /** One request and its outcome. */
  final class Exchange implements Callback {
    final CountDownLatch done = new CountDownLatch(1);
    /** Whether any of the request may have left. It is final once the exchange is done or canceled. */
    volatile boolean isSent;
    volatile Reply reply;
    volatile IOException error;

    private final OkHttpClient client;
    private final Request request;
    private final AtomicLong endpointResponses;
    private final long responsesBefore;
    private okhttp3.Call call;
    private boolean isCanceled;

    private Exchange(OkHttpClient client, AtomicLong endpointResponses, Request.Builder request) {
      this.client = client;
      this.endpointResponses = endpointResponses;
      responsesBefore = endpointResponses.get();
      this.request = request.header("Accept-Encoding", "identity").tag(Exchange.class, this).build();
    }

    private synchronized void enqueue() {
      if (isCanceled) return;
      call = client.newCall(request);
      call.enqueue(this);
    }

    /** Whether the endpoint has answered any request since this one began. */
    boolean wasOvertaken() {
      return endpointResponses.get() != responsesBefore;
    }

    /** Resets the connection. */
    synchronized void cancel() {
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
        endpointResponses.incrementAndGet();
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

  static final class ResponseTooLarge extends IOException {
    private static final long serialVersionUID = 1;

    ResponseTooLarge() {
      super("a response of more than " + (MAX_RESPONSE_BYTES >> 20) + " MiB");
    }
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
