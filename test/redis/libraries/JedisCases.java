import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.util.Arrays;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.util.SafeEncoder;

/** Reads one tab-separated command per line from standard input, and prints one line per reply. */
public class JedisCases {
  public static void main(String[] args) {
    try (Jedis client = new Jedis(URI.create(System.getenv("REDIS_URL")), 30_000)) {
      new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
        String[] words = line.split("\t", -1);
        try {
          Object reply = client.sendCommand(words[0]::getBytes, Arrays.copyOfRange(words, 1, words.length));
          System.out.println(SafeEncoder.encodeObject(reply));
        } catch (JedisDataException error) {
          System.out.println("error " + error.getMessage());
        }
      });
    }
  }
}
