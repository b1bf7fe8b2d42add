package tests;

import com.fasterxml.jackson.annotation.JacksonAnnotationsInside;
import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonPropertyOrder;
import com.google.gson.annotations.SerializedName;
import io.dynamokv.DynamoException;
import io.dynamokv.Operation;
import io.dynamokv.Value;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Supplier;

/** The Java client converts JSON without changing it, or refuses. java.ts runs this, and it needs no cluster. */
public class JsonTest {
  static final List<String> failures = new ArrayList<>();

  @Retention(RetentionPolicy.RUNTIME)
  @JacksonAnnotationsInside
  @JsonIgnore
  @interface Secret {}

  interface HasPassword {
    @JsonIgnore
    String password();
  }

  record Account(@JsonProperty("user_id") int userId, @JsonIgnore String password) {}

  record Inherited(String password) implements HasPassword {}

  record Bundled(@Secret String password) {}

  @JsonIgnoreProperties("password")
  record Listed(String password) {}

  enum Plan { @JsonProperty("free") FREE }

  record Event(Instant at) {}

  @Retention(RetentionPolicy.RUNTIME)
  @JacksonAnnotationsInside
  @JsonIgnoreProperties(ignoreUnknown = true)
  @interface Tolerant {}

  @Retention(RetentionPolicy.RUNTIME)
  @JacksonAnnotationsInside
  @Secret
  @interface Password {}

  // Gson converts these as Jackson does.

  @JsonIgnoreProperties(ignoreUnknown = true)
  record Open(int n) {}

  @Tolerant
  @JsonPropertyOrder(alphabetic = true)
  @JsonInclude(JsonInclude.Include.ALWAYS)
  record Decorated(@JsonProperty int n) {}

  @JsonIgnoreProperties("extra")
  record Retired(int n) {}

  record SameName(@JsonProperty("n") @SerializedName("n") int count) {
    @JsonCreator(mode = JsonCreator.Mode.PROPERTIES)
    SameName {}
  }

  record Derived(int n) {
    @JsonIgnore
    public boolean isEmpty() {
      return n == 0;
    }
  }

  static class Bean {
    private int n = 1;
    @JsonIgnore transient int cache;

    @JsonProperty("n")
    public int getN() {
      return n;
    }
  }

  // These differ only when they are written.

  @JsonInclude(JsonInclude.Include.NON_NULL)
  record Sparse(Integer n) {}

  record Hidden(@JsonProperty(access = JsonProperty.Access.WRITE_ONLY) int n) {}

  record Computed(int n) {
    @JsonProperty
    int twice() {
      return 2 * n;
    }
  }

  // These differ only when they are read.

  record Fixed(@JsonProperty(access = JsonProperty.Access.READ_ONLY) int n) {}

  record Aliased(@JsonAlias("count") int n) {}

  record Required(@JsonProperty(required = true) int n) {}

  static class Constructed {
    public final int n;

    @JsonCreator
    Constructed(@JsonProperty("n") int n) {
      this.n = Math.abs(n);
    }
  }

  // These differ in both directions.

  record Renamed(@JsonProperty("count") int n) {}

  record Disagreeing(@JsonProperty("n") @SerializedName("count") int n) {}

  record BundledTwice(@Password String password) {}

  record Formatted(@JsonFormat(shape = JsonFormat.Shape.STRING) int n) {}

  record Outer(@JsonIgnoreProperties("n") Open inner) {}

  static class Guarded {
    private String secret = "x";

    @JsonIgnore
    public String getPassword() {
      return secret;
    }
  }

  public static void main(String[] args) {
    class Local {
      int n = 1;
    }
    record Point(int x) {}

    expect("refused", () -> Value.ofJson(List.of(new Local())).text());
    expect("refused", () -> Value.ofJson(new Object() {}).text());
    expect("refused", () -> Value.ofText("{}").json(Local.class));
    expect("[{\"x\":1},{}]", () -> Value.ofJson(List.of(new Point(1), new HashMap<String, String>() {})).text());

    for (Object object : List.of(new Account(7, "x"), new Inherited("x"), new Bundled("x"), new Listed("x"), Plan.FREE,
        new Event(Instant.EPOCH), Optional.of(1), new Renamed(1), new Disagreeing(1), new BundledTwice("x"),
        new Formatted(1), new Outer(null), new Guarded())) {
      expect("refused", () -> Value.ofJson(object).text());
      expect("refused", () -> Value.ofJson(Map.of("nested", List.of(object))).text());
      expect("refused", () -> Operation.set("field", object));
      expect("refused", () -> Value.ofText("{}").json(object.getClass()));
    }

    String stored = "{\"n\":1}";
    Value newer = Value.ofText("{\"n\":2,\"extra\":3}");
    for (Object object : List.of(new Open(1), new Decorated(1), new Retired(1), new SameName(1), new Derived(1), new Bean())) {
      expect(stored, () -> Value.ofJson(object).text());
      expect("{\"n\":2}", () -> Value.ofJson(newer.json(object.getClass())).text());
    }
    for (Object object : List.of(new Sparse(2), new Hidden(2), new Computed(2))) {
      expect("refused", () -> Value.ofJson(object).text());
      expect(object, () -> newer.json(object.getClass()));
    }
    for (Object object : List.of(new Fixed(1), new Aliased(1), new Required(1), new Constructed(1))) {
      expect(stored, () -> Value.ofJson(object).text());
      expect("refused", () -> newer.json(object.getClass()));
    }

    expect("unreadable_value", () -> Value.ofText("12 apples").json(Integer.class));
    expect("unreadable_value", () -> Value.ofText("{}{}").json(Map.class));
    expect(12, () -> Value.ofText("12\n").json(Integer.class));

    String numbers = "[9007199254740993,18446744073709551615,0.1234567890123456789012,1.0]";
    expect(numbers, () -> Value.ofJson(Value.ofText(numbers).json(Object.class)).text());
    expect(List.of(1L, 0.1), () -> Value.ofText("[1,0.1]").json(Object.class));
    expect(1_234_567L, () -> Value.ofJson(new Date(1_234_567)).json(Date.class).getTime());

    if (!failures.isEmpty()) throw new AssertionError(String.join("\n", failures));
  }

  static void expect(Object wanted, Supplier<Object> action) {
    Object result;
    try {
      result = action.get();
    } catch (DynamoException error) {
      result = error.code();
    } catch (IllegalArgumentException error) {
      result = "refused";
    }
    if (!wanted.equals(result)) failures.add("got " + result + ", want " + wanted);
  }
}
