package io.dynamokv;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.util.Locale;
import okhttp3.Headers;
import okio.Buffer;
import okio.ByteString;

/**
 * A frame of a stream, as under "Streams" in docs/http.md.
 *
 * @param call the number of a call, or the size of the window
 */
record Frame(int call, int type, String head, byte[] body) {
  static final int REQUEST = 1;
  static final int CANCEL = 2;
  static final int RESPONSE = 3;
  static final int PART = 4;
  static final int WINDOW = 5;
  static final int GO_AWAY = 6;

  static final int MAX_MESSAGE_BYTES = 256 << 10;
  /** A request with a longer body would delay the other calls. */
  static final int MAX_BODY_BYTES = 64 << 10;
  /** For the target and the headers of a call. The node refuses longer ones in a plain request, with a clear error. */
  static final int MAX_HEAD_BYTES = 16 << 10;
  private static final int HEADER_BYTES = 12;
  private static final byte[] NO_BODY = {};

  /** No line break can reach the head, because Headers refuses it, and the target is percent-encoded. */
  static Frame request(int call, Exchange.Attempt attempt) {
    var head = new StringBuilder(256).append(attempt.method()).append(' ').append(attempt.target());
    Headers headers = attempt.headers();
    for (int i = 0; i < headers.size(); i++)
      head.append('\n').append(headers.name(i).toLowerCase(Locale.ROOT)).append(':').append(headers.value(i));
    return new Frame(call, REQUEST, head.toString(), attempt.body() == null ? NO_BODY : attempt.body());
  }

  /** Returns a whole message. */
  static ByteString cancel(int call) {
    var message = new Buffer();
    new Frame(call, CANCEL, "", NO_BODY).writeTo(message);
    return message.readByteString();
  }

  /** Takes the next frame from a message, and throws if that ends within it. */
  static Frame readFrom(Buffer message) throws IOException {
    int call = message.readInt();
    int type = Short.toUnsignedInt(message.readShort());
    int headBytes = Short.toUnsignedInt(message.readShort());
    long bodyBytes = Integer.toUnsignedLong(message.readInt());
    message.require(headBytes + bodyBytes);
    return new Frame(call, type, message.readString(headBytes, ISO_8859_1), message.readByteArray(bodyBytes));
  }

  void writeTo(Buffer message) {
    message.writeInt(call).writeShort(type).writeShort(head.length()).writeInt(body.length);
    message.write(head.getBytes(ISO_8859_1)).write(body);
  }

  int size() {
    return HEADER_BYTES + head.length() + body.length;
  }

  /** Parses the head of a response, and throws a RuntimeException if it is malformed. */
  Reply toReply(byte[] wholeBody) {
    String[] lines = head.split("\n");
    var headers = new Headers.Builder();
    for (int i = 1; i < lines.length; i++) {
      int colon = lines[i].indexOf(':');
      headers.addUnsafeNonAscii(lines[i].substring(0, colon), lines[i].substring(colon + 1));
    }
    return new Reply(Integer.parseInt(lines[0]), headers.build(), wholeBody);
  }
}
