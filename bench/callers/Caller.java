import io.dynamokv.DynamoClient;
import io.dynamokv.DynamoException;
import io.dynamokv.Entry;
import io.dynamokv.Option;
import io.dynamokv.Value;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import java.util.stream.Stream;

/** Sends one load through the Java client. bench/callers.ts describes the program's input and output. */
public final class Caller {
  private final long startNs = System.nanoTime();
  private final Queue<Call> calls = new ConcurrentLinkedQueue<>();

  private record Call(long dueUs, long sendLagUs, long latencyUs, boolean succeeded) {
    @Override
    public String toString() {
      return "[" + dueUs + "," + sendLagUs + "," + latencyUs + "," + succeeded + "]";
    }
  }

  private Caller() {}

  public static void main(String[] args) {
    DynamoClient.Builder builder = DynamoClient.builder().endpoints(args[0].split(","));
    if (args.length > 1) builder.caFile(Path.of(args[1]));
    try (DynamoClient shared = builder.build()) {
      for (String line = IO.readln(); line != null; line = IO.readln()) {
        String[] words = line.split(" ");
        long beforeUs = cpuUs();
        Caller caller = new Caller();
        if (words[0].equals("loop")) caller.loop(shared, words[1].equals("get"), words[2], numbers(words, 3));
        else caller.offer(builder, words[1], 1_000 * Long.parseLong(words[2]), numbers(words, 3));
        IO.println("[" + (cpuUs() - beforeUs) + "," + caller.calls + "]");
      }
    }
  }

  private void loop(DynamoClient client, boolean isGet, String prefix, long[] numbers) {
    long keys = numbers[0];
    Value value = randomValue((int) numbers[1]);
    long inFlight = numbers[2];
    AtomicLong callsLeft = new AtomicLong(numbers[3]);
    long endUs = 1_000 * numbers[4];
    Runnable work = () -> {
      while (callsLeft.getAndDecrement() > 0 && elapsedUs() < endUs) {
        String key = prefix + "-" + (1 + ThreadLocalRandom.current().nextLong(keys));
        time(elapsedUs(), () -> isGet ? client.get("bench", key) : client.put("bench", key, value));
      }
    };
    try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
      for (int i = 0; i < inFlight; i++) threads.execute(work);
    }
  }

  private void offer(DynamoClient.Builder builder, String prefix, long deadlineUs, long[] scheduleUs) {
    Value value = randomValue(1024);
    List<DynamoClient> clients = Stream.generate(builder::build).limit(4).toList();
    try (ScheduledExecutorService timers = Executors.newSingleThreadScheduledExecutor();
        ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
      for (int i = 0; i < scheduleUs.length; i++) {
        DynamoClient client = clients.get(i % clients.size());
        String key = prefix + i;
        long dueUs = scheduleUs[i];
        while (elapsedUs() < dueUs) LockSupport.parkNanos(1_000 * (dueUs - elapsedUs()));
        threads.execute(() -> {
          if (deadlineUs > 0)
            timers.schedule(Thread.currentThread()::interrupt, dueUs + deadlineUs - elapsedUs(), TimeUnit.MICROSECONDS);
          time(dueUs, () -> client.put("bench", key, value, Option.context("none")));
        });
      }
    }
    clients.forEach(DynamoClient::close);
  }

  private void time(long dueUs, Supplier<Entry> call) {
    long lagUs = elapsedUs() - dueUs;
    boolean succeeded;
    try {
      // A program that is this far behind its schedule would otherwise need minutes to catch up.
      succeeded = lagUs < 1_000_000 && !call.get().siblings().isEmpty();
    } catch (DynamoException failure) {
      succeeded = false;
    }
    calls.add(new Call(dueUs, lagUs, elapsedUs() - dueUs, succeeded));
  }

  private long elapsedUs() {
    return (System.nanoTime() - startNs) / 1_000;
  }

  private static long cpuUs() {
    return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos() / 1_000;
  }

  private static long[] numbers(String[] words, int from) {
    return Arrays.stream(words, from, words.length).mapToLong(Long::parseLong).toArray();
  }

  private static Value randomValue(int length) {
    byte[] bytes = new byte[length];
    ThreadLocalRandom.current().nextBytes(bytes);
    return Value.ofBytes(bytes, "application/octet-stream");
  }
}
