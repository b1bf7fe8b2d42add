package io.dynamokv;

import com.google.gson.JsonObject;
import java.util.List;

/**
 * A change to a part of a {@link Document}. It names either a field at the top, whose name is never split, or a path of
 * up to eight names. The empty path is the whole document.
 */
public final class Operation {
  final JsonObject json = new JsonObject();

  private Operation(String op, List<String> path) {
    json.addProperty("op", op);
    json.add("path", Value.toJson(List.copyOf(path)));
  }

  private Operation with(String field, Object argument) {
    json.add(field, Value.toJson(argument));
    return this;
  }

  /** Replaces everything at the path with a value, which Gson converts to JSON. */
  public static Operation set(List<String> path, Object value) {
    return new Operation("set", path).with("value", value);
  }

  public static Operation set(String field, Object value) {
    return set(List.of(field), value);
  }

  /** Removes everything at the path. A missing field is not an error. */
  public static Operation unset(List<String> path) {
    return new Operation("unset", path);
  }

  public static Operation unset(String field) {
    return unset(List.of(field));
  }

  /** Adds an amount, which may be negative, to a counter. A missing counter starts at 0. */
  public static Operation increment(List<String> path, long by) {
    return new Operation("increment", path).with("by", by);
  }

  public static Operation increment(String field, long by) {
    return increment(List.of(field), by);
  }

  /** Subtracts a positive amount from a counter, and unsets it if that leaves 0 or less. */
  public static Operation take(List<String> path, long by) {
    return new Operation("take", path).with("by", by);
  }

  public static Operation take(String field, long by) {
    return take(List.of(field), by);
  }

  /** Adds strings to a set. */
  public static Operation add(List<String> path, String... members) {
    return new Operation("add", path).with("members", List.of(members));
  }

  public static Operation add(String field, String... members) {
    return add(List.of(field), members);
  }

  /** Removes strings from a set. A missing member is not an error. */
  public static Operation remove(List<String> path, String... members) {
    return new Operation("remove", path).with("members", List.of(members));
  }

  public static Operation remove(String field, String... members) {
    return remove(List.of(field), members);
  }
}
