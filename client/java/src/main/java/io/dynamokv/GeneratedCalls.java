package io.dynamokv;

import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Objects;
import okhttp3.Interceptor;
import okhttp3.MediaType;
import okhttp3.Protocol;
import okhttp3.Request;
import okhttp3.Response;
import okhttp3.ResponseBody;
import okio.Buffer;

/** Turns the requests of a generated client into calls. {@link DynamoClient#httpClient} describes the behavior. */
record GeneratedCalls(Caller caller, long defaultTimeoutMs) implements Interceptor {
  @Override
  public Response intercept(Chain chain) throws IOException {
    Call<Reply> call = toCall(chain.request());
    call.isCanceled = chain.call()::isCanceled;
    Reply reply;
    try {
      reply = caller.execute(call);
    } catch (DynamoException error) {
      // The last response would not tell that an earlier attempt may have been applied.
      if (error.maybeApplied() || !isPresentable(error)) throw new IOException(error.getMessage(), error);
      reply = error.reply;
    }
    return new Response.Builder()
        .request(chain.request())
        .protocol(Protocol.HTTP_1_1)
        .code(reply.status())
        .message("")
        .headers(reply.headers())
        .body(ResponseBody.create(reply.body(), MediaType.parse(reply.header("Content-Type"))))
        .build();
  }

  private Call<Reply> toCall(Request request) throws IOException {
    for (String header : new String[] {"X-Dynamo-Request-Id", "X-Dynamo-Attempt", "X-Dynamo-First-Sent-Ms"})
      if (request.header(header) != null)
        throw new IOException("omit " + header + ": the library sets it, and retries");
    var query = new LinkedHashMap<String, String>();
    for (String parameter : Objects.requireNonNullElse(request.url().encodedQuery(), "").split("&")) {
      String[] parts = parameter.split("=", 2);
      if (!parameter.isEmpty() && query.put(parts[0], parts.length == 2 ? parts[1] : "") != null)
        throw new IOException("the parameter " + parts[0] + " is repeated");
    }
    var headers = request.headers().newBuilder();
    var body = new Buffer();
    if (request.body() != null) {
      request.body().writeTo(body);
      if (request.body().contentType() != null) headers.set("Content-Type", request.body().contentType().toString());
    }
    long timeoutMs = milliseconds(query.remove("timeout_ms"), defaultTimeoutMs);
    byte[] bytes = request.body() == null ? null : body.readByteArray();
    var call = new Call<Reply>(request.method(), request.url().encodedPath(), query, headers.build(), bytes,
        reply -> isFromNode(reply) ? reply : null);
    call.isGenerated = true;
    call.timeoutMs = timeoutMs;
    call.waitMs = milliseconds(query.get("wait_ms"), 0);
    if (call.waitMs > 0) call.kind = Call.Kind.WATCH;
    return call;
  }

  private static long milliseconds(String text, long fallback) throws IOException {
    if (text != null && !text.matches("\\d{1,9}")) throw new IOException("not a number of milliseconds: " + text);
    return text == null ? fallback : Long.parseLong(text);
  }

  private static boolean isFromNode(Reply reply) {
    return !reply.header("X-Dynamo-Request-Id").isEmpty();
  }

  /** Whether the caller may see the error's response. It would take any 404 for a missing key. */
  private static boolean isPresentable(DynamoException error) {
    Reply reply = error.reply;
    if (reply == null || reply.status() < 400) return false;
    // The response to a HEAD has no body, but a node counts the owners of a missing key in a header.
    return reply.status() != 404 || error.code().equals("key_not_found") || !reply.header("X-Dynamo-Owners").isEmpty();
  }
}
