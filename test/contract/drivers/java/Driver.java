import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import io.dynamokv.DynamoClient;
import io.dynamokv.DynamoException;
import io.dynamokv.Entry;
import io.dynamokv.Operation;
import io.dynamokv.Option;
import io.dynamokv.Value;
import io.dynamokv.Watch;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/** The driver of the Java client. See test/support/clients/driver.ts. */
public final class Driver {
  record Command(
      long id, String client, String[] endpoints, Long timeoutMs, String call, String bucket, String key, String value,
      String context, String ifMatch, boolean ifAbsent, boolean consistent, long holdMs, boolean cancelable,
      boolean repeats, Long ttlSeconds, boolean binding, String caFile, String user, String password, int times,
      Boolean routing, Boolean stream, Long deadlineMs) {}

  private static final Gson GSON = new Gson();
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
  private static final ScheduledExecutorService DEADLINES = Executors.newSingleThreadScheduledExecutor();
  private static final Map<String, Driver> BY_CLIENT = new ConcurrentHashMap<>();

  private final DynamoClient.Builder builder = DynamoClient.builder();
  private final DynamoClient db;
  private final Set<Thread> cancelable = new HashSet<>();
  private boolean isCanceled;
  private volatile DynamoException lastFailedWrite;

  private Driver(Command command) {
    if (command.binding || command.endpoints.length == 0) builder.binding();
    if (command.endpoints.length > 0) builder.endpoints(command.endpoints);
    if (command.caFile != null) builder.caFile(Path.of(command.caFile));
    if (command.user != null) builder.credentials(command.user, command.password);
    if (command.routing != null) builder.routing(command.routing);
    if (command.stream != null) builder.stream(command.stream);
    if (command.timeoutMs != null) builder.timeout(Duration.ofMillis(command.timeoutMs));
    db = builder.build();
  }

  public static void main(String[] args) throws IOException {
    Thread.setDefaultUncaughtExceptionHandler((thread, bug) -> {
      bug.printStackTrace();
      System.exit(1);
    });
    var threads = Executors.newCachedThreadPool();
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = input.readLine()) != null; ) {
      Command command = GSON.fromJson(line, Command.class);
      try {
        Driver driver = BY_CLIENT.computeIfAbsent(command.client, name -> new Driver(command));
        if (command.deadlineMs == null) threads.execute(() -> driver.respond(command));
        else {
          var thread = new Thread(() -> driver.respond(command));
          thread.start();
          DEADLINES.schedule(thread::interrupt, command.deadlineMs, TimeUnit.MILLISECONDS);
        }
      } catch (IllegalArgumentException | IllegalStateException refusal) {
        OUT.println(GSON.toJson(Map.of("id", command.id, "error", describe(refusal))));
      }
    }
    System.exit(0);
  }

  private void respond(Command command) {
    var reply = new HashMap<String, Object>(Map.of("id", command.id));
    synchronized (this) {
      if (command.cancelable) cancelable.add(Thread.currentThread());
      if (command.cancelable && isCanceled) Thread.currentThread().interrupt();
    }
    try {
      run(command, reply);
    } catch (DynamoException error) {
      if (Set.of("put", "delete", "increment", "append").contains(command.call)) lastFailedWrite = error;
      reply.put("error",
          Map.of("code", error.code(), "maybeApplied", error.maybeApplied(), "message", error.getMessage()));
    } catch (IllegalArgumentException | InterruptedException error) {
      reply.put("error", describe(error));
    }
    synchronized (this) {
      cancelable.remove(Thread.currentThread());
    }
    OUT.println(GSON.toJson(reply));
  }

  private void run(Command command, Map<String, Object> reply) throws InterruptedException {
    if (command.repeats) {
      describe(db.repeat(lastFailedWrite), reply);
      return;
    }
    String bucket = command.bucket;
    String key = command.key;
    switch (command.call) {
      case "get" -> {
        Entry entry = db.get(bucket, key, options(command));
        describe(entry, reply);
        reply.put("values", entry.siblings().stream().map(Value::text).toList());
      }
      case "put" -> describe(db.put(bucket, key, Value.ofText(command.value), options(command)), reply);
      case "delete" -> db.delete(bucket, key, options(command));
      case "renew" -> db.renew(bucket, key);
      case "increment" -> db.document(bucket, key).update(Operation.increment(command.value, 1));
      case "append" -> db.update(bucket, key, entry -> {
        var list = new ArrayList<String>();
        entry.value().ifPresent(value -> list.addAll(List.of(value.json(String[].class))));
        list.add(command.value);
        return Optional.of(Value.ofJson(list));
      });
      case "lease" -> db.withLease(bucket, key, lease -> {
        reply.put("token", lease.token());
        Thread.sleep(command.holdMs);
      }, options(command));
      case "burst" -> burst(command);
      case "watch" -> {
        var values = new ArrayList<String>();
        reply.put("values", values);
        try (Watch watch = db.watch(bucket, key, error -> {})) {
          for (Entry entry : watch) {
            values.add(String.join(",", entry.siblings().stream().map(Value::text).toList()));
            if (values.contains(command.value)) break;
          }
        }
      }
      case "list" -> {
        var values = new ArrayList<String>();
        reply.put("values", values);
        db.keys(bucket, Option.prefix(key == null ? "" : key)).forEach(values::add);
      }
      case "print" -> reply.put("values", List.of(db.toString(), builder.toString()));
      case "cancel" -> cancel();
      case "close" -> BY_CLIENT.remove(command.client).db.close();
      default -> throw new IllegalStateException("unknown call " + command.call);
    }
  }

  private void burst(Command command) throws InterruptedException {
    var start = new CountDownLatch(1);
    var done = new CountDownLatch(command.times);
    var failure = new AtomicReference<DynamoException>();
    Runnable get = () -> {
      try {
        start.await();
        db.get(command.bucket, command.key);
      } catch (DynamoException error) {
        failure.set(error);
      } catch (InterruptedException impossible) {
        throw new IllegalStateException(impossible);
      }
      done.countDown();
    };
    for (int i = 0; i < command.times; i++) new Thread(get).start();
    start.countDown();
    done.await();
    if (failure.get() != null) throw failure.get();
  }

  private synchronized void cancel() {
    isCanceled = true;
    cancelable.forEach(Thread::interrupt);
  }

  private static Option[] options(Command command) {
    var options = new ArrayList<Option>();
    if (command.context != null) options.add(Option.context(command.context));
    if (command.ifMatch != null) options.add(Option.ifMatch(command.ifMatch));
    if (command.ifAbsent) options.add(Option.ifAbsent());
    if (command.consistent) options.add(Option.consistent());
    if (command.ttlSeconds != null) options.add(Option.ttl(Duration.ofSeconds(command.ttlSeconds)));
    return options.toArray(Option[]::new);
  }

  private static Map<String, Object> describe(Exception error) {
    String code = error instanceof InterruptedException ? "aborted" : "invalid_argument";
    return Map.of("code", code, "maybeApplied", false, "message", error.toString());
  }

  private static void describe(Entry entry, Map<String, Object> reply) {
    reply.put("context", entry.context());
    reply.put("etag", entry.etag());
  }
}
