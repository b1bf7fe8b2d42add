import { setMaxListeners } from "node:events";
import { DynamoError } from "./errors.ts";
import { getHeader } from "./http.ts";
import type { WatchOptions } from "./options.ts";
import { backoffMs, type Call, type CallResult, defaultRetryLimits, pause } from "./retry.ts";

/**
 * How long one request waits for a change. It bounds the time to notice a node that has vanished without
 * closing the connection, and is below the default timeouts of common proxies.
 */
const WAIT_MS = 10_000;

export type Watch<T> = AsyncGenerator<T, void, undefined>;

export type WatchResult = CallResult & Pick<Call, "requestId">;

/** Runs the watches of one client. */
export class Watcher {
  readonly #send: (call: Call) => Promise<CallResult>;
  readonly #running = new Set<() => void>();

  constructor(send: (call: Call) => Promise<CallResult>) {
    this.#send = send;
  }

  /**
   * Yields what `parse` makes of the response to a read, and then of each response whose ETag differs from the
   * previous one.
   *
   * @param createCall Returns the plain read, with a new request ID.
   */
  watch<T>(createCall: () => Call, parse: (result: WatchResult) => T, options: WatchOptions): Watch<T> {
    let etag: string | undefined;
    const parseChange = (result: WatchResult): T | undefined => {
      const { response, endpoint, requestId } = result;
      if (response.status === 304) return undefined;
      const previous = etag;
      etag = getHeader(response, "etag");
      // Continuing would poll without ever waiting.
      if (etag === "" || etag === previous) {
        const message = `${endpoint} did not return a usable ETag; is it a DynamoKV node, or does a proxy alter the header?`;
        throw new DynamoError(message, { code: "invalid_response", requestId, endpoint });
      }
      return parse(result);
    };
    const nextCall = (): Call => (etag === undefined ? createCall() : toWatchCall(createCall(), etag));
    return this.follow(nextCall, parseChange, options);
  }

  /**
   * Yields what `parse` makes of each response, unless that is undefined. It ends on `options.signal`, on `close`, and
   * on its own `return`. The `return` of a plain generator would wait for the next change.
   *
   * @param createCall Returns the next read, with a new request ID.
   */
  follow<T>(
    createCall: () => Call,
    parse: (result: WatchResult) => T | undefined,
    options: WatchOptions,
  ): Watch<T> {
    const controller = new AbortController();
    const stop = (): void => controller.abort();
    const [send, running] = [this.#send, this.#running];
    const { signal } = controller;
    const watch = (async function* (): Watch<T> {
      if (options.signal?.aborted) return;
      // Many watches can share one signal, and Node.js warns about a leak above ten listeners.
      if (options.signal !== undefined) setMaxListeners(0, options.signal);
      options.signal?.addEventListener("abort", stop);
      running.add(stop);
      try {
        for await (const result of poll(createCall, (call) => send({ ...call, signal }), {
          ...options,
          signal,
        })) {
          const parsed = parse(result);
          if (parsed !== undefined) yield parsed;
        }
      } finally {
        options.signal?.removeEventListener("abort", stop);
        running.delete(stop);
      }
    })();
    const finish = watch.return.bind(watch);
    watch.return = (value) => {
      stop();
      return finish(value);
    };
    return watch;
  }

  /** One long poll of at most `waitMs`. Resolves with undefined if the ETag has stayed the same. */
  async poll(read: Call, etag: string, waitMs: number): Promise<WatchResult | undefined> {
    const result = await this.#send({ ...toWatchCall(read, etag), waitMs: Math.min(waitMs, WAIT_MS) });
    return result.response.status === 304 ? undefined : { ...result, requestId: read.requestId };
  }

  close(): void {
    for (const stop of this.#running) stop();
  }
}

/**
 * Long polling: yields the response to each call, of which all but the first wait for a change. Once the first has
 * succeeded, it retries every retriable error. It returns when it is aborted.
 */
async function* poll(
  createCall: () => Call,
  send: (call: Call) => Promise<CallResult>,
  { signal, onError }: WatchOptions,
): Watch<WatchResult> {
  let isFirst = true;
  // Stay with one node, which keeps reading the same replicas. Another node could miss a write that is still in flight,
  // and the watch would go back to the previous value for a moment.
  let lastEndpoint: string | undefined;
  for (let failures = 0; ;) {
    const call = createCall();
    const preferred = lastEndpoint === undefined ? [] : [lastEndpoint];
    let result: CallResult;
    try {
      result = await send(isFirst ? call : { ...call, preferred, waitMs: WAIT_MS });
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      if (error.code === "aborted") return;
      // Keep retrying while a feed is disabled. Once it is enabled again, cursor_expired tells the consumer to rebuild.
      if (isFirst || !(error.retriable || error.code === "changes_not_enabled")) throw error;
      onError?.(error);
      lastEndpoint = undefined;
      await pause(error.retryAfterMs ?? backoffMs(failures++, defaultRetryLimits, Math.random), signal);
      continue;
    }
    isFirst = false;
    failures = 0;
    lastEndpoint = result.endpoint;
    yield { ...result, requestId: call.requestId };
  }
}

function toWatchCall(call: Call, etag: string): Call {
  return { ...call, headers: { ...call.headers, "If-None-Match": etag }, expected: [...call.expected, 304] };
}
