package io.dynamokv;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonIOException;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import com.google.gson.reflect.TypeToken;
import com.google.gson.stream.JsonReader;
import java.io.IOException;
import java.io.StringReader;
import java.math.BigDecimal;
import java.net.URLEncoder;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.time.Instant;
import java.util.Base64;
import java.util.Objects;
import java.util.Optional;

/** Bytes with a content type. It is immutable. */
public final class Value {
  private static final Gson READER = gson(new RefusedTypes(true));
  private static final Gson WRITER = gson(new RefusedTypes(false));

  final byte[] bytes;
  private final String contentType;
  private final Instant expires;
  private final Instant renewableUntil;

  Value(byte[] bytes, String contentType, Instant expires, Instant renewableUntil) {
    this.bytes = bytes;
    this.contentType = contentType;
    this.expires = expires;
    this.renewableUntil = renewableUntil;
  }

  /** Use this for JSON from a library other than Gson too, with the type {@code application/json}. */
  public static Value ofBytes(byte[] bytes, String contentType) {
    return new Value(bytes.clone(), Objects.requireNonNull(contentType, "contentType"), null, null);
  }

  public static Value ofText(String text) {
    return new Value(utf8(text), "text/plain; charset=utf-8", null, null);
  }

  /**
   * Converts a record, a map, a list or another object with Gson.
   *
   * @throws IllegalArgumentException if the object or a part of it has an annotation of another JSON library, such as
   *     Jackson, that could change what is stored, or is an Optional, or its class is local or from {@code java.time}.
   *     Convert such an object with your own mapper, and call {@link #ofBytes}.
   */
  public static Value ofJson(Object object) {
    return new Value(utf8(toJson(Objects.requireNonNull(object, "object")).toString()), "application/json", null, null);
  }

  public byte[] bytes() {
    return bytes.clone();
  }

  /** Throws {@link DynamoException} {@code unreadable_value} unless the bytes are UTF-8. */
  public String text() {
    try {
      return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
    } catch (CharacterCodingException cause) {
      throw new DynamoException("unreadable_value", "the value is not UTF-8; use bytes()", cause);
    }
  }

  /**
   * Converts the value with Gson. Throws {@link DynamoException} {@code unreadable_value} if it does not fit. Fields
   * that the type lacks are dropped, and an enum constant that it lacks becomes null. A number in an Object is a Long
   * or a Double, or a BigDecimal if those would round it. It refuses types as {@link #ofJson} does, but for the
   * annotations that could change what is read.
   */
  public <T> T json(Class<T> type) {
    return json(TypeToken.get(type));
  }

  /** The same for a generic type, as in {@code json(new TypeToken<Map<String, Long>>() {})}. */
  public <T> T json(TypeToken<T> type) {
    try {
      // Unlike Gson.fromJson, this does not take plain text for a JSON string.
      var reader = new JsonReader(new StringReader(text()));
      T result = READER.getAdapter(type).read(reader);
      // This throws if any text follows, as in "12 apples".
      reader.peek();
      return result;
    } catch (IOException | JsonParseException | IllegalStateException | NumberFormatException cause) {
      throw new DynamoException(
          "unreadable_value", "the value is not JSON for " + type + ": " + cause.getMessage(), cause);
    }
  }

  public String contentType() {
    return contentType;
  }

  /** When a stored value expires, if ever. A put ignores this. */
  public Optional<Instant> expires() {
    return Optional.ofNullable(expires);
  }

  /** The end of the maximum age, if the value has one and comes from a get. A put ignores this. */
  public Optional<Instant> renewableUntil() {
    return Optional.ofNullable(renewableUntil);
  }

  @Override
  public String toString() {
    return bytes.length + " bytes of " + contentType;
  }

  /** Parses an element of a siblings document, and throws if it is malformed. */
  static Value parse(JsonObject sibling) {
    return new Value(
        Base64.getDecoder().decode(sibling.get("value").getAsString()),
        sibling.get("contentType").getAsString(),
        sibling.has("expires") ? Instant.parse(sibling.get("expires").getAsString()) : null,
        sibling.has("renewableUntil") ? Instant.parse(sibling.get("renewableUntil").getAsString()) : null);
  }

  static JsonElement toJson(Object object) {
    JsonElement json;
    try {
      json = WRITER.toJsonTree(object);
    } catch (JsonIOException cause) {
      throw new IllegalArgumentException(cause.getMessage(), cause);
    }
    if (json.isJsonNull() && object != null && object != json)
      throw new IllegalArgumentException("Gson would store null for " + object.getClass() + "; use a record or a map");
    return json;
  }

  private static Gson gson(RefusedTypes refused) {
    return new GsonBuilder()
        .serializeNulls()
        .disableHtmlEscaping()
        .setObjectToNumberStrategy(Value::readNumber)
        // The default format has neither milliseconds nor a time zone.
        .setDateFormat("yyyy-MM-dd'T'HH:mm:ss.SSSXXX")
        .setExclusionStrategies(refused)
        .create();
  }

  /** An update writes back what it has read, so no number may be rounded. */
  private static Number readNumber(JsonReader reader) throws IOException {
    String text = reader.nextString();
    var exact = new BigDecimal(text);
    if (text.matches("-?\\d+")) {
      if (exact.toBigInteger().bitLength() < Long.SIZE) return exact.longValue();
      return exact;
    }
    double rounded = Double.parseDouble(text);
    if (Double.isFinite(rounded) && BigDecimal.valueOf(rounded).compareTo(exact) == 0) return rounded;
    return exact;
  }

  /** For a part of a URL. */
  static String percentEncode(String text) {
    return URLEncoder.encode(new String(utf8(text), UTF_8), UTF_8).replace("+", "%20");
  }

  /** Refuses what {@code getBytes} would turn into a question mark. */
  static byte[] utf8(String text) {
    if (!UTF_8.newEncoder().canEncode(text))
      throw new IllegalArgumentException("the text has a lone surrogate, which UTF-8 cannot encode");
    return text.getBytes(UTF_8);
  }
}
