package io.dynamokv;

import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * A JSON value whose counters, sets and maps merge by themselves (docs/data-model.md#documents). Change it with {@link
 * #update}: to get it and put it back would undo the updates of others.
 */
public final class Document {
  private final Key key;
  private final Map<String, String> options;

  Document(Key key, Map<String, String> options) {
    this.key = key;
    this.options = options;
  }

  /** Returns nothing if there is no document. */
  public Optional<Value> get() {
    return key.get(Key.select(options, "timeout", "r", "pr")).value();
  }

  /**
   * Applies 1 to 100 operations together or not at all. No path may be a prefix of another.
   *
   * @return the whole document, or nothing if nothing is left of it
   * @throws DynamoException {@code wrong_type} if a path holds another type
   */
  public Optional<Value> update(Operation... operations) {
    return update(List.of(operations));
  }

  public Optional<Value> update(List<Operation> operations) {
    var body = Map.of("operations", operations.stream().map(each -> each.json).toList());
    return key.post(Value.ofJson(body), options).value();
  }

  /** Replaces the whole document and its expiry with a JSON value. Concurrent updates are lost with the old one. */
  public void put(Value json) {
    if (options.containsKey("if_exists"))
      throw new IllegalArgumentException("a put cannot honor ifExists; use update(set(List.of(), value))");
    key.put(json, options);
  }

  /** Deletes the whole document. Concurrent updates are lost too, whereas {@code take} and {@code unset} keep them. */
  public void delete() {
    key.delete(Key.select(options, "timeout", "r", "pr", "w", "pw"));
  }
}
