import java.io.*;
import java.util.*;
import java.util.concurrent.*;
import okhttp3.Request;

/** Runs the commands of generated-clients.ts with the complete file of the Java guide. Each ends with "ok" or "error: MESSAGE". */
public class Driver {
  public static void main(String[] args) throws Exception {
    var db = new DynamoKV();
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      try {
        run(db, lines.nextLine().split(" "));
        System.out.println("ok");
      } catch (IOException | ExecutionException error) {
        System.out.println("error: " + error.getMessage().replace('\n', ' '));
      }
    }
  }

  static void run(DynamoKV db, String[] words) throws Exception {
    switch (words[0]) {
      case "append" -> {
        var entry = db.get("guides", words[1]);
        var value = String.join("", entry.values().stream().map(String::new).toList()) + words[2];
        db.put("guides", words[1], "text/plain", value.getBytes(), entry.context());
      }
      case "parallel" -> {
        var threads = Executors.newFixedThreadPool(16);
        Callable<Object> get = () -> db.get("guides", "any");
        for (var result : threads.invokeAll(Collections.nCopies(16, get))) result.get();
        threads.shutdown();
      }
      case "send" -> {
        var request = new Request.Builder().url(db.url + words[2]).method(words[1], null).header("If-None-Match", words[3]);
        if (words.length > 4) request.header("X-Dynamo-Request-Id", words[4]);
        System.out.println(db.http.newCall(request.build()).execute().code());
      }
      default -> db.withLease("leases", words[1], Integer.parseInt(words[2]), token -> {
        System.out.println(token);
        Thread.sleep(1000 * Long.parseLong(words[3]));
      });
    }
  }
}
