package tests;

import com.fasterxml.jackson.annotation.JacksonAnnotationsInside;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonProperty;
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
        new Event(Instant.EPOCH), Optional.of(1))) {
      expect("refused", () -> Value.ofJson(object).text());
      expect("refused", () -> Value.ofJson(Map.of("nested", List.of(object))).text());
      expect("refused", () -> Operation.set("field", object));
      expect("refused", () -> Value.ofText("{}").json(object.getClass()));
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
