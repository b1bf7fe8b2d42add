import io.dynamokv.DynamoClient;
import io.dynamokv.DynamoException;
import io.dynamokv.Option;
import io.dynamokv.Value;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import java.util.stream.Stream;

/** Puts values through the Java client. bench/overload/callers.ts describes its input and output. */
public final class Caller {
  private static final Value VALUE = Value.ofBytes(new byte[1024], "application/octet-stream");

  private Caller() {}

  public static void main(String[] args) throws IOException {
    run(args, args[2] + "warm-", LongStream.range(0, 20_000).map(i -> i * 1_500).toArray());
    System.out.println("ready");
    String line = new String(System.in.readAllBytes(), StandardCharsets.US_ASCII);
    long[] schedule = Arrays.stream(line.split(" ")).mapToLong(Long::parseLong).toArray();
    System.out.println(String.join("\n", run(args, args[2], schedule)));
  }

  private static String[] run(String[] args, String prefix, long[] scheduleUs) {
    DynamoClient.Builder builder = DynamoClient.builder().endpoints(args[0].split(",")).caFile(Path.of(args[1]));
    long deadlineNs = Long.parseLong(args[3]) * 1_000_000;
    List<DynamoClient> clients = Stream.generate(builder::build).limit(4).toList();
    String[] results = new String[scheduleUs.length];
    try (ScheduledExecutorService timers = Executors.newSingleThreadScheduledExecutor();
        ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
      long startNs = System.nanoTime();
      for (int n = 0; n < scheduleUs.length; n++) {
        int i = n;
        long dueNs = startNs + scheduleUs[i] * 1_000;
        while (System.nanoTime() < dueNs) LockSupport.parkNanos(dueNs - System.nanoTime());
        threads.execute(() -> {
          if (deadlineNs > 0)
            timers.schedule(Thread.currentThread()::interrupt, dueNs + deadlineNs - System.nanoTime(), TimeUnit.NANOSECONDS);
          results[i] = put(clients.get(i % clients.size()), prefix + i, dueNs);
        });
      }
    }
    clients.forEach(DynamoClient::close);
    return results;
  }

  private static String put(DynamoClient client, String key, long dueNs) {
    long lagUs = sinceUs(dueNs);
    // A program that is this far behind its schedule would otherwise need minutes to catch up.
    if (lagUs > 1_000_000) return lagUs + " " + lagUs + " false";
    boolean succeeded = true;
    try {
      client.put("bench", key, VALUE, Option.context("none"));
    } catch (DynamoException failure) {
      succeeded = false;
    }
    return lagUs + " " + sinceUs(dueNs) + " " + succeeded;
  }

  private static long sinceUs(long dueNs) {
    return (System.nanoTime() - dueNs) / 1_000;
  }
}
