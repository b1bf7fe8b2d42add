package shop;

import com.fasterxml.jackson.annotation.JsonProperty;
import io.dynamokv.DynamoClient;
import io.dynamokv.DynamoException;
import io.dynamokv.Option;
import io.dynamokv.Value;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.UUID;
import org.springframework.stereotype.Component;
import tools.jackson.databind.json.JsonMapper;

/** Sessions that end after 30 idle minutes, and after 12 hours in any case. */
@Component
class Sessions {
  /** The client's own conversion knows neither Jackson's annotations nor Instant, so this needs Spring's mapper. */
  record Session(@JsonProperty("user_name") String userName, @JsonProperty("logged_in") Instant loggedIn) {}

  private static final String BUCKET = "sessions.lww";
  private static final Option IDLE = Option.ttl(Duration.ofMinutes(30));
  private static final Option MAX_AGE = Option.maxAge(Duration.ofHours(12));

  private final DynamoClient db;
  private final JsonMapper mapper;

  Sessions(DynamoClient db, JsonMapper mapper) {
    this.db = db;
    this.mapper = mapper;
  }

  /** Returns the ID of the new session. */
  String create(String userName) {
    String id = UUID.randomUUID().toString();
    byte[] json = mapper.writeValueAsBytes(new Session(userName, Instant.now()));
    db.put(BUCKET, id, Value.ofBytes(json, "application/json"), IDLE, MAX_AGE);
    return id;
  }

  /** Also restarts the idle time. */
  Optional<Session> load(UUID id) {
    Optional<Value> stored = db.get(BUCKET, id.toString()).value();
    try {
      if (stored.isPresent()) db.renew(BUCKET, id.toString(), IDLE);
    } catch (DynamoException error) {
      // After any other error, such as not_renewable, the session is valid until it expires.
      if (error.code().equals("key_not_found")) return Optional.empty();
    }
    return stored.map(value -> mapper.readValue(value.bytes(), Session.class));
  }

  void delete(UUID id) {
    db.delete(BUCKET, id.toString());
  }
}
