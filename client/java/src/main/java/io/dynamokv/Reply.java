package io.dynamokv;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import com.google.gson.JsonParser;
import java.util.Objects;
import okhttp3.Headers;

/** An HTTP response that has been read to its end. */
record Reply(int status, Headers headers, byte[] body) {
  /** Empty if there is no such header. */
  String header(String name) {
    return Objects.requireNonNullElse(headers.get(name), "");
  }

  /** 0 if there is no such header. */
  long retryAfterMs() {
    String seconds = header("Retry-After");
    return seconds.matches("\\d{1,9}") ? 1_000 * Long.parseLong(seconds) : 0;
  }

  /** A proxy can send anything, which counts as an empty object. */
  JsonObject json() {
    try {
      return JsonParser.parseString(new String(body, UTF_8)) instanceof JsonObject object ? object : new JsonObject();
    } catch (JsonParseException notJson) {
      return new JsonObject();
    }
  }
}
