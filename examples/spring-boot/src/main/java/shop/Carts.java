package shop;

import io.dynamokv.Document;
import io.dynamokv.DynamoClient;
import io.dynamokv.Operation;
import io.dynamokv.Option;
import io.dynamokv.Value;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import org.springframework.stereotype.Component;
import tools.jackson.core.type.TypeReference;
import tools.jackson.databind.json.JsonMapper;

/** A cart is a document with a counter for each product, so the changes from several devices merge. */
@Component
class Carts {
  private static final TypeReference<Map<String, Long>> QUANTITIES = new TypeReference<>() {};

  private final DynamoClient db;
  private final JsonMapper mapper;

  Carts(DynamoClient db, JsonMapper mapper) {
    this.db = db;
    this.mapper = mapper;
  }

  Map<String, Long> get(String userName) {
    return quantities(cart(userName).get());
  }

  Map<String, Long> add(String userName, String product) {
    return quantities(cart(userName).update(Operation.increment(product, 1)));
  }

  Map<String, Long> take(String userName, String product) {
    return quantities(cart(userName).update(Operation.take(product, 1)));
  }

  private Document cart(String userName) {
    return db.document("carts.doc", userName, Option.ttl(Duration.ofDays(30)));
  }

  private Map<String, Long> quantities(Optional<Value> cart) {
    return cart.map(value -> mapper.readValue(value.bytes(), QUANTITIES)).orElse(Map.of());
  }
}
