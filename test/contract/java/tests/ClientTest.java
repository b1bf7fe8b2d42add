package tests;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import io.dynamokv.DynamoClient;
import io.dynamokv.DynamoException;
import io.dynamokv.Entry;
import io.dynamokv.Lease;
import io.dynamokv.Option;
import io.dynamokv.Value;
import io.dynamokv.Watch;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.stream.Collectors;
import okhttp3.Request;
import okhttp3.RequestBody;

/** What only the Java client has: threads, interrupts and streams. java.ts runs each method against a real node. */
public final class ClientTest {
  static final String NODE = System.getenv("DYNAMOKV_ENDPOINTS");
  static final Duration LONG = Duration.ofMinutes(1);
  static final Value VALUE = Value.ofText("v");

  public static void main(String[] args) {
    try {
      ClientTest.class.getDeclaredMethod(args[0]).invoke(null);
    } catch (ReflectiveOperationException failure) {
      failure.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  /** The hosts file gives db.example the address 127.0.0.2, and then that of the server. */
  static void secondAddress() throws IOException {
    int port = URI.create(serve(exchange -> respond(exchange, "{\"siblings\":[]}"))).getPort();
    var sockets = new ArrayList<Socket>();
    try (var dead = new ServerSocket(port, 1, InetAddress.getByName("127.0.0.2"))) {
      try {
        // Once the backlog is full, the kernel drops all further packets.
        while (sockets.size() < 100 && sockets.add(new Socket()))
          sockets.get(sockets.size() - 1).connect(dead.getLocalSocketAddress(), 500);
        throw new AssertionError("the first address still accepts connections");
      } catch (SocketTimeoutException dropped) {
        expect(List.of(), connect("db.example:" + port).build().get("b", "k").siblings());
      }
    }
  }

  /** The heap is smaller than the 300 MiB that the server offers. */
  static void hugeResponse() throws IOException {
    String server = serve(exchange -> {
      exchange.sendResponseHeaders(200, 0);
      try (var body = exchange.getResponseBody()) {
        for (int i = 0; i < 300; i++) body.write(new byte[1 << 20]);
      }
    });
    expect("invalid_response", codeOf(() -> connect(server).build().get("b", "k")));
  }

  static void queue() throws Exception {
    var targets = new CopyOnWriteArrayList<String>();
    var responses = new Semaphore(0);
    String server = serve(exchange -> {
      targets.add(exchange.getRequestURI().getPath().replace("/v1/kv/b/", ""));
      responses.acquireUninterruptibly();
      respond(exchange, "{\"siblings\":[]}");
    });
    var db = connect(server).maxConcurrency(1).build();
    var calls = new ArrayList<Task<String>>();
    for (String key : List.of("first", "interrupted", "second", "third")) {
      calls.add(Task.waiting(() -> codeOf(() -> db.get("b", key))));
      until(() -> !targets.isEmpty());
    }
    calls.get(1).thread.interrupt();
    expect("aborted", calls.remove(1).get());
    responses.release(3);
    for (var call : calls) expect("ok", call.get());
    expect(List.of("first", "second", "third"), targets);

    var impatient = connect(server).maxConcurrency(1).queueTimeout(Duration.ofMillis(1)).build();
    Task.waiting(() -> codeOf(() -> impatient.get("b", "stuck")));
    until(() -> targets.contains("stuck"));
    expect("client_busy", codeOf(() -> impatient.put("b", "k", VALUE)));

    Task.waiting(() -> codeOf(() -> db.get("b", "in-flight")));
    var queued = Task.waiting(() -> codeOf(() -> db.get("b", "queued")));
    db.close();
    expect("aborted", queued.get());
  }

  static void ownInterrupt() throws Exception {
    expect(false, isInterruptedAfterLoss("own", (db, lease) -> lose(db, "own", lease)));
    var db = connect(NODE).build();
    expect("lease_lost", codeOf(() -> {
      db.withLease("locks", "asleep", lease -> {
        db.delete("locks", "asleep");
        Thread.sleep(Long.MAX_VALUE);
      }, Option.ttl(Duration.ofSeconds(3)));
      return null;
    }));
    expect(false, Thread.interrupted());
  }

  static void foreignInterrupt() throws Exception {
    expect(true, isInterruptedAfterLoss("before-loss", (db, lease) -> {
      Thread.currentThread().interrupt();
      lose(db, "before-loss", lease);
    }));
    expect(true, isInterruptedAfterLoss("before-close", (db, lease) -> {
      Thread.currentThread().interrupt();
      db.close();
      while (lease.isHeld()) Thread.yield();
    }));
    expect(true, isInterruptedAfterLoss("after-close", (db, lease) -> {
      db.close();
      while (!Thread.currentThread().isInterrupted()) Thread.yield();
      Thread.currentThread().interrupt();
    }));
    var db = connect(NODE).build();
    expect("lease_lost", codeOf(() -> {
      db.withLease("locks", "thrown", lease -> {
        db.delete("locks", "thrown");
        Thread.currentThread().interrupt();
        Thread.sleep(Long.MAX_VALUE);
      }, Option.ttl(LONG));
      return null;
    }));
    expect(true, Thread.interrupted());
  }

  static void watchEnds() throws Exception {
    for (String way : List.of("watch", "interrupt", "client")) {
      var db = connect(NODE).build();
      Watch watch = db.watch("watched", way);
      var sizes = new CopyOnWriteArrayList<Integer>();
      var follower = Task.waiting(() -> {
        for (Entry entry : watch) sizes.add(entry.siblings().size());
        return Thread.interrupted();
      });
      until(() -> sizes.size() == 1);
      db.put("watched", way, VALUE);
      until(() -> sizes.size() == 2);
      switch (way) {
        case "watch" -> watch.close();
        case "interrupt" -> follower.thread.interrupt();
        default -> db.close();
      }
      expect(way.equals("interrupt"), follower.get());
      expect(List.of(0, 1), sizes);
    }
  }

  static void watchFails() throws Exception {
    var reported = new ArrayList<String>();
    var statuses = new CopyOnWriteArrayList<>(List.of(200, 503, 503, 503, 503, 503, 503, 503, 503, 304, 403));
    var db = connect(serve(exchange -> {
      exchange.getResponseHeaders().add("ETag", "\"1\"");
      int status = statuses.isEmpty() ? 503 : statuses.remove(0);
      if (status == 200) respond(exchange, "{\"siblings\":[]}");
      else exchange.sendResponseHeaders(status, -1);
      exchange.close();
    })).build();
    var entries = db.watch("b", "k", error -> reported.add(error.code())).iterator();
    entries.next();
    expect("invalid_response", codeOf(entries::hasNext));
    expect(List.of("server_error"), reported);
    expect(List.of(), statuses);
    expect("server_error", codeOf(db.watch("b", "first read").iterator()::hasNext));

    String withoutEtag = serve(exchange -> respond(exchange, "{\"siblings\":[]}"));
    expect("invalid_response", codeOf(connect(withoutEtag).build().watch("b", "k").iterator()::hasNext));
  }

  static void binaryKey() throws IOException {
    var db = connect(NODE).build();
    for (String key : List.of("a+b é", "z")) db.put("binary", key, VALUE);
    var put = new Request.Builder().url(NODE + "/v1/kv/binary/%FF").put(RequestBody.create(new byte[1])).build();
    expect(204, db.httpClient().newCall(put).execute().code());
    for (var keys : List.of(db.keys("binary"), db.keys("binary").parallel())) {
      var listed = new ArrayList<String>();
      expect("unreadable_value", codeOf(() -> {
        keys.forEach(listed::add);
        return null;
      }));
      expect(List.of("a+b é", "z"), listed.stream().sorted().toList());
    }
    expect("unreadable_value", codeOf(() -> db.keys("binary").sorted().toList()));
    expect(Set.of("a+b é"), db.keys("binary", Option.prefix("a+b ")).collect(Collectors.toSet()));
  }

  static void listingEnds() throws IOException {
    var db = connect(serve(exchange -> respond(exchange, "{\"keys\":[\"a\",\"b\"]}"))).build();
    var keys = db.keys("b").iterator();
    keys.next();
    Thread.currentThread().interrupt();
    expect("aborted", codeOf(keys::next));
    expect(true, Thread.interrupted());
  }

  static boolean isInterruptedAfterLoss(String key, BiConsumer<DynamoClient, Lease> work) {
    var db = connect(NODE).build();
    expect("lease_lost", codeOf(() -> {
      db.withLease("locks", key, lease -> work.accept(db, lease), Option.ttl(Duration.ofSeconds(3)));
      return null;
    }));
    return Thread.interrupted();
  }

  /** Does not block, which would consume an interrupt. */
  static void lose(DynamoClient db, String key, Lease lease) {
    new Thread(() -> db.delete("locks", key)).start();
    while (lease.isHeld()) Thread.yield();
  }

  static DynamoClient.Builder connect(String endpoint) {
    return DynamoClient.builder().endpoints(endpoint).timeout(LONG);
  }

  static String serve(HttpHandler handler) throws IOException {
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext("/", handler);
    server.createContext("/v1/stream", upgrade -> upgrade.sendResponseHeaders(404, -1));
    server.setExecutor(Executors.newCachedThreadPool());
    server.start();
    return "http://127.0.0.1:" + server.getAddress().getPort();
  }

  static void respond(HttpExchange exchange, String body) throws IOException {
    exchange.sendResponseHeaders(200, 0);
    exchange.getResponseBody().write(body.getBytes(UTF_8));
    exchange.close();
  }

  static String codeOf(Callable<?> call) {
    try {
      call.call();
      return "ok";
    } catch (DynamoException error) {
      return error.code();
    } catch (Exception other) {
      throw new AssertionError(other);
    }
  }

  static void until(Callable<Boolean> condition) throws Exception {
    while (!condition.call()) Thread.sleep(5);
  }

  static void expect(Object wanted, Object result) {
    if (!Objects.equals(wanted, result)) throw new AssertionError("got " + result + ", want " + wanted);
  }

  static final class Task<T> extends FutureTask<T> {
    final Thread thread = new Thread(this);

    private Task(Callable<T> work) {
      super(work);
    }

    /** Starts the work, and returns once that waits for a response or for its turn. */
    static <T> Task<T> waiting(Callable<T> work) throws Exception {
      var task = new Task<>(work);
      task.thread.start();
      until(() -> task.isDone() || task.thread.getState() == Thread.State.TIMED_WAITING);
      return task;
    }
  }
}
