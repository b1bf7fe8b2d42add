package io.dynamokv;

import java.io.IOException;
import java.net.ProtocolException;
import java.util.concurrent.atomic.AtomicLong;
import okhttp3.Connection;
import okhttp3.EventListener;
import okhttp3.Interceptor;
import okhttp3.Response;
import okio.Buffer;
import okio.ForwardingSource;
import okio.Sink;
import okio.Socket;
import okio.Source;

/**
 * Adapts OkHttp's WebSocket, which always offers compression, would read a message of any size, and does not tell when
 * it has its connection.
 */
final class Upgrade implements Interceptor {
  /** OkHttp reads ahead, so this is more than one message. */
  private static final long MAX_UNDELIVERED_BYTES = 2L * Frame.MAX_MESSAGE_BYTES;

  private final AtomicLong undeliveredBytes = new AtomicLong();
  private final Runnable onConnected;

  /** The function is called after TCP and TLS, before the request is sent. */
  Upgrade(Runnable onConnected) {
    this.onConnected = onConnected;
  }

  /** Call this for each message that has arrived. */
  void markDelivered() {
    undeliveredBytes.set(0);
  }

  @Override
  public Response intercept(Chain chain) throws IOException {
    chain.call().addEventListener(new EventListener() {
      @Override
      public void connectionAcquired(okhttp3.Call call, Connection connection) {
        onConnected.run();
      }
    });
    Response response = chain.proceed(chain.request().newBuilder().removeHeader("Sec-WebSocket-Extensions").build());
    Socket socket = response.socket();
    if (socket == null) return response;
    var limited = new ForwardingSource(socket.getSource()) {
      @Override
      public long read(Buffer sink, long maxBytes) throws IOException {
        long bytes = super.read(sink, maxBytes);
        if (undeliveredBytes.addAndGet(bytes) > MAX_UNDELIVERED_BYTES)
          throw new ProtocolException("a message of more than " + (Frame.MAX_MESSAGE_BYTES >> 10) + " KiB");
        return bytes;
      }
    };
    return response.newBuilder().socket(new LimitedSocket(socket, limited, socket.getSink())).build();
  }

  private record LimitedSocket(Socket socket, Source getSource, Sink getSink) implements Socket {
    @Override
    public void cancel() {
      socket.cancel();
    }
  }
}
