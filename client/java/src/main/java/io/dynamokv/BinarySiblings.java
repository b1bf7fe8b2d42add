package io.dynamokv;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Objects;

/** Parses the format under "Binary siblings" in docs/http.md. */
final class BinarySiblings {
  static final String CONTENT_TYPE = "application/vnd.dynamokv.siblings";
  /** The body begins with two counts of owners, which an entry does not have. */
  private static final int ETAG_OFFSET = 2;

  private BinarySiblings() {}

  /** Throws a RuntimeException if the body is malformed. */
  static Entry parse(String bucket, String key, byte[] body) {
    ByteBuffer in = ByteBuffer.wrap(body).position(ETAG_OFFSET);
    String etag = text(in);
    String context = text(in);
    var siblings = new ArrayList<Value>();
    for (long left = Integer.toUnsignedLong(in.getInt()); left > 0; left--) {
      String contentType = text(in);
      // A value does not tell when it was modified.
      in.getDouble();
      Instant expires = time(in);
      Instant renewableUntil = time(in);
      siblings.add(new Value(bytes(in, in.getInt()), contentType, expires, renewableUntil));
    }
    if (in.hasRemaining()) throw new IllegalArgumentException("bytes follow the last sibling");
    return new Entry(bucket, key, siblings, context, etag);
  }

  private static String text(ByteBuffer in) {
    return new String(bytes(in, Short.toUnsignedInt(in.getShort())), ISO_8859_1);
  }

  private static byte[] bytes(ByteBuffer in, int length) {
    // A false length must not allocate memory.
    Objects.checkFromIndexSize(in.position(), length, in.limit());
    var bytes = new byte[length];
    in.get(bytes);
    return bytes;
  }

  /** Null if there is none. */
  private static Instant time(ByteBuffer in) {
    double unixMs = in.getDouble();
    return unixMs == 0 ? null : Instant.ofEpochMilli((long) unixMs);
  }
}
