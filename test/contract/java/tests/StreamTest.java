package tests;

import static tests.ClientTest.NODE;
import static tests.ClientTest.VALUE;
import static tests.ClientTest.codeOf;
import static tests.ClientTest.connect;
import static tests.ClientTest.expect;
import static tests.ClientTest.until;

import io.dynamokv.DynamoClient;
import io.dynamokv.Option;
import io.dynamokv.Value;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * What only the Java client's streams have. java.ts runs each method against a real node or a scripted one. No method
 * closes its client or exits, so each also shows that an open stream does not keep the JVM alive.
 */
public final class StreamTest {
  public static void main(String[] args) throws ReflectiveOperationException {
    StreamTest.class.getDeclaredMethod(args[0]).invoke(null);
  }

  static void lineBreak() {
    var db = connect(NODE).build();
    String text = "text/plain\nif-none-match:*";
    for (Runnable put : List.<Runnable>of(
        () -> db.put("b", "line break", Value.ofBytes(new byte[1], text)),
        () -> db.put("b", "line break", VALUE, Option.context(text)))) {
      try {
        put.run();
        throw new AssertionError("the header was sent");
      } catch (IllegalArgumentException refused) {
        expect(List.of(), db.get("b", "line break").siblings());
      }
    }
  }

  /** A virtual thread gets its response, but cannot run, because another one keeps the only carrier. */
  static void busyCarrier() throws Exception {
    System.setProperty("jdk.virtualThreadScheduler.parallelism", "1");
    var db = connect(NODE).build();
    db.get("b", "k");
    var isOver = new AtomicBoolean();
    var isSpinning = new CountDownLatch(1);
    Thread starved = Thread.startVirtualThread(() -> {
      while (!isOver.get()) db.get("b", "k");
    });
    until(() -> starved.getState() == Thread.State.TIMED_WAITING);
    Thread.startVirtualThread(() -> {
      isSpinning.countDown();
      while (!isOver.get()) Thread.onSpinWait();
    });
    isSpinning.await();
    for (int i = 0; i < 20; i++) db.get("b", "k", Option.timeout(Duration.ofSeconds(10)));
    isOver.set(true);
    starved.join();
  }

  /** The server answers only when all 16 threads have called. */
  static void inStep() throws Exception {
    DynamoClient db = connect(NODE).build();
    var loops = new ArrayList<Callable<Void>>();
    for (int i = 0; i < 16; i++)
      loops.add(() -> {
        for (int round = 0; round < 50; round++) db.get("b", "k");
        return null;
      });
    try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
      for (var loop : threads.invokeAll(loops)) loop.get();
    }
  }

  /** The heap is smaller than what the server sends for the first attempt of each key. */
  static void hugeResponses() {
    var db = connect(NODE).build();
    expect("invalid_response", codeOf(() -> db.get("b", "parts")));
    expect("ok", codeOf(() -> db.get("b", "message")));
  }
}
