import com.sun.net.httpserver.HttpServer;
import io.github.bucket4j.BucketConfiguration;
import io.github.bucket4j.redis.jedis.Bucket4jJedis;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;
import redis.clients.jedis.JedisPool;
import redis.clients.jedis.JedisPoolConfig;

/** Serves Bucket4j over HTTP, as ../../scripted-libraries.test.ts describes. */
public class Server {
  static final Duration DAY = Duration.ofDays(1);
  static final BucketConfiguration LIMIT =
      BucketConfiguration.builder().addLimit(limit -> limit.capacity(20).refillIntervally(20, DAY)).build();
  static final List<JedisPool> clients = Arrays.stream(System.getenv("REDIS_URLS").split(" ")).map(Server::connect).toList();

  static JedisPool connect(String url) {
    var config = new JedisPoolConfig();
    // Otherwise each connection to a server that has restarted fails one request.
    config.setTestOnBorrow(true);
    return new JedisPool(config, URI.create(url), 30_000);
  }

  static boolean answer(String client, String key) {
    JedisPool pool = clients.get(Integer.parseInt(client));
    return Bucket4jJedis.casBasedBuilder(pool).build().getProxy(key.getBytes(), () -> LIMIT).tryConsume(1);
  }

  public static void main(String[] args) throws IOException {
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 500);
    server.setExecutor(Executors.newCachedThreadPool());
    server.createContext("/", exchange -> {
      Object body;
      try {
        var query = Arrays.stream(exchange.getRequestURI().getQuery().split("&"))
            .map(pair -> pair.split("="))
            .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1]));
        body = answer(query.get("client"), query.get("key"));
      } catch (RuntimeException error) {
        body = error + ", caused by " + error.getCause();
      }
      exchange.sendResponseHeaders(200, 0);
      exchange.getResponseBody().write(body.toString().getBytes());
      exchange.close();
    });
    server.start();
  }
}
