import { DynamoError } from "./errors.ts";
import { getHeader } from "./http.ts";
import type { WatchOptions } from "./options.ts";
import { backoffMs, type Call, type CallResult, defaultRetryLimits, pause } from "./retry.ts";

/**
 * How long one request waits for a change. It bounds the time to notice a node that has vanished without
 * closing the connection, and is below the default timeouts of common proxies.
 */
const WAIT_MS = 10_000;

/**
 * Long polling: yields the response to a read, and then each response whose ETag differs from the previous
 * one. Once the first read has succeeded, it retries every retriable error. It returns when it is aborted.
 *
 * @param createCall Returns the plain read, with a new request ID.
 */
export async function* watchResponses(
  createCall: () => Call,
  send: (call: Call) => Promise<CallResult>,
  { signal, onError }: WatchOptions,
): AsyncGenerator<CallResult & Pick<Call, "requestId">, void, undefined> {
  let etag: string | undefined;
  // One node keeps reading the same replicas. Another could miss a write that is still in flight, and the
  // watch would go back to the previous value for a moment.
  let lastEndpoint: string | undefined;
  for (let failures = 0; ;) {
    const call = etag === undefined ? createCall() : toWatchCall(createCall(), etag, lastEndpoint);
    let result: CallResult;
    try {
      result = await send(call);
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      if (error.code === "aborted") return;
      if (etag === undefined || !error.retriable) throw error;
      onError?.(error);
      lastEndpoint = undefined;
      await pause(error.retryAfterMs ?? backoffMs(failures++, defaultRetryLimits, Math.random), signal);
      continue;
    }
    const { response, endpoint } = result;
    failures = 0;
    lastEndpoint = endpoint;
    if (response.status === 304) continue;
    const previous = etag;
    etag = getHeader(response, "etag");
    // Continuing would poll without ever waiting.
    if (etag === "" || etag === previous) {
      const message = `${endpoint} did not return a usable ETag; is it a DynamoKV node, or does a proxy alter the header?`;
      throw new DynamoError(message, { code: "invalid_response", requestId: call.requestId, endpoint });
    }
    yield { ...result, requestId: call.requestId };
  }
}

function toWatchCall(call: Call, etag: string, endpoint: string | undefined): Call {
  return {
    ...call,
    waitMs: WAIT_MS,
    headers: { ...call.headers, "If-None-Match": etag },
    expected: [...call.expected, 304],
    preferred: endpoint === undefined ? call.preferred : [endpoint, ...call.preferred],
  };
}
