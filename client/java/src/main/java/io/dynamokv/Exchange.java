package io.dynamokv;

import java.io.IOException;
import java.util.concurrent.CountDownLatch;
import okhttp3.Headers;

/** One request and its outcome, on a connection of its own or on a stream. */
abstract class Exchange {
  /** Fits siblings of 16 MiB in base64, with headroom. */
  static final long MAX_RESPONSE_BYTES = 64 << 20;

  /**
   * What an attempt sends.
   *
   * @param target the path and the query, without the endpoint's own path
   * @param body null if there is none
   * @param login the value of Authorization, or null
   */
  record Attempt(String method, String target, Headers headers, byte[] body, String login) {}

  final CountDownLatch done = new CountDownLatch(1);
  /** Whether any of the request may have left. It is final once the exchange is done or abandoned. */
  volatile boolean isSent;
  volatile Reply reply;
  volatile IOException error;

  /**
   * Gives the request up. When this returns, a write has either arrived, or never will.
   *
   * @param hasTimedOut false if the application has canceled the call
   * @param maxWaitMs how long a write may wait for the node's confirmation
   */
  abstract void abandon(boolean hasTimedOut, long maxWaitMs);

  /** The thread that has waited calls this once, when the exchange is done or abandoned. */
  void release() {}

  static final class ResponseTooLarge extends IOException {
    private static final long serialVersionUID = 1;

    ResponseTooLarge() {
      super("a response of more than " + (MAX_RESPONSE_BYTES >> 20) + " MiB");
    }
  }

  /** The stream has not opened, or has ended before the request was sent. The same attempt can take another way. */
  static final class TurnedAway extends IOException {
    private static final long serialVersionUID = 1;

    TurnedAway() {
      super("the stream could not take the request");
    }
  }

  /** The client has reset the stream because of another call, which says nothing about the node's load. */
  static final class CutOff extends IOException {
    private static final long serialVersionUID = 1;

    CutOff() {
      super("the stream was reset to stop an abandoned write");
    }
  }
}
