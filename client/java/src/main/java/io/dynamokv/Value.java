package io.dynamokv;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import com.google.gson.ToNumberPolicy;
import com.google.gson.reflect.TypeToken;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.time.Instant;
import java.util.Base64;
import java.util.Objects;
import java.util.Optional;

/** Bytes with a content type. It is immutable. */
public final class Value {
  private static final Gson GSON = new GsonBuilder()
      .serializeNulls()
      .disableHtmlEscaping()
      .setObjectToNumberStrategy(ToNumberPolicy.LONG_OR_DOUBLE)
      .create();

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

  /** Converts a record, a map, a list or any other object with Gson. */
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

  /** Converts the value with Gson. Throws {@link DynamoException} {@code unreadable_value} if it does not fit. */
  public <T> T json(Class<T> type) {
    return json(TypeToken.get(type));
  }

  /** The same for a generic type, as in {@code json(new TypeToken<Map<String, Long>>() {})}. */
  public <T> T json(TypeToken<T> type) {
    try {
      // Unlike Gson.fromJson, this does not take plain text for a JSON string.
      return GSON.getAdapter(type).fromJson(text());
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
    JsonElement json = GSON.toJsonTree(object);
    if (json.isJsonNull() && object != null && object != json)
      throw new IllegalArgumentException("Gson would store null for " + object.getClass() + "; use a record or a map");
    return json;
  }

  /** Refuses what {@code getBytes} would turn into a question mark. */
  static byte[] utf8(String text) {
    if (!UTF_8.newEncoder().canEncode(text))
      throw new IllegalArgumentException("the text has a lone surrogate, which UTF-8 cannot encode");
    return text.getBytes(UTF_8);
  }
}
