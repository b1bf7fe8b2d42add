import { setMaxListeners } from "node:events";
import type { Socket } from "node:net";
import type { Dispatcher } from "undici";
import Pool from "undici/lib/dispatcher/pool.js";
import { CONTEXT_HEADER, REQUEST_ID_HEADER } from "../common/api/http.ts";
import { type AttemptLimits, AttemptTimer } from "./attempt-timer.ts";
import { Connector } from "./connector.ts";
import { DynamoError } from "./errors.ts";
import type { BucketKey } from "./options.ts";

/**
 * The client's HTTP layer: single requests with a timeout over keep-alive connections, URL encoding, and the
 * mapping of responses and connection failures to DynamoError. Retries are in retry.ts.
 *
 * It uses undici's pools instead of fetch for two reasons: a URL parser would resolve the keys "." and ".."
 * (even as "%2E%2E") to another path, and after a failure the client must know whether any byte was sent.
 * Only single modules are imported, because all of undici takes three times as long to load and would take
 * over the application's `fetch`.
 */

/** As a plain request, its timeout counts from when it is assigned a connection. Connecting may take as long again. */
export interface HttpRequest extends AttemptLimits {
  readonly method: "GET" | "HEAD" | "PUT" | "PATCH" | "POST" | "DELETE";
  /** Relative to the endpoint's path. Sent unchanged, so it must already be percent-encoded. */
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array | undefined;
}

/**
 * Keyed by lowercase name. Avoids the node:http type so that users of the package do not need @types/node.
 */
type ResponseHeaders = Readonly<Record<string, string | string[] | undefined>>;

export interface HttpResponse {
  readonly status: number;
  readonly headers: ResponseHeaders;
  readonly body: Uint8Array;
}

/** "cut_off" is a lost connection that the client itself has reset, to stop another call. */
export type TransportErrorReason =
  | "unreachable"
  | "cut_off"
  | "connection_lost"
  | "timeout"
  | "aborted"
  | "invalid_response"
  | "invalid_argument";

/** No usable response arrived. `sent` is false only if it is certain that no byte of the request was sent. */
export class TransportError extends Error {
  override readonly name = "TransportError";
  readonly reason: TransportErrorReason;
  readonly sent: boolean;

  constructor(reason: TransportErrorReason, sent: boolean, message: string, cause?: unknown) {
    super(message, { cause });
    this.reason = reason;
    this.sent = sent;
  }
}

/** How to verify the server's certificate. */
export interface TlsOptions {
  /** See `DynamoClientOptions.ca`. */
  readonly ca?: string | (() => string) | undefined;
  /** See `AdminClientOptions.servername`. */
  readonly servername?: string | undefined;
}

/** The pending requests of all clients that keep the process alive. */
let foregroundRequests = 0;

export class HttpConnections {
  readonly #maxPerEndpoint: number;
  readonly #tls: TlsOptions;
  readonly #pools = new Map<string, PacedPool>();
  readonly #lifetime = new AbortController();

  /**
   * @param maxPerEndpoint the maximum number of connections per endpoint; further requests wait for a free
   * one
   */
  constructor(maxPerEndpoint: number, { ca, servername }: TlsOptions = {}) {
    this.#maxPerEndpoint = maxPerEndpoint;
    this.#tls = { ca, servername };
    // Every connection adds a listener, and Node.js warns about a leak above ten.
    setMaxListeners(0, this.#lifetime.signal);
  }

  /** Resolves with the response whatever its status, or rejects with TransportError. */
  async send(request: HttpRequest): Promise<HttpResponse> {
    const { endpoint, method, path, headers, body = null } = request;
    if (this.#lifetime.signal.aborted) throw new TransportError("aborted", false, "the client is closed");
    if (request.signal?.aborted) throw new TransportError("aborted", false, "aborted by the caller");
    const ca = typeof this.#tls.ca === "function" ? this.#tls.ca() : this.#tls.ca;
    const existing = this.#pools.get(endpoint);
    if (existing !== undefined && existing.ca !== ca) this.#discard(endpoint, existing);
    const pool = this.#pools.get(endpoint) ?? this.#open(endpoint, ca);
    const responsesBefore = pool.responses;
    let attempt!: Attempt;
    if (!request.isBackground) foregroundRequests += 1;
    try {
      const response = await new Promise<HttpResponse>((resolve, reject) => {
        attempt = new Attempt(request, { resolve, reject, release: () => pool.release() });
        // By default, undici closes the connection after a HEAD request.
        pool.add(attempt, { method, path: pool.path + path, headers, body, reset: false });
      });
      pool.responses += 1;
      return response;
    } catch (error) {
      if (!(error instanceof TransportError)) throw error;
      if (this.#lifetime.signal.aborted)
        throw new TransportError("aborted", error.sent, "the client was closed", error);
      // An endpoint that has answered other requests is only slow, and new connections would slow it further.
      if (error.reason === "timeout" && pool.responses === responsesBefore) this.#discard(endpoint, pool);
      if (error.reason === "timeout" && !error.sent)
        throw new TransportError("timeout", false, pool.connector.explainTimeout(error.message));
      throw error;
    } finally {
      if (!request.isBackground) foregroundRequests -= 1;
      pool.withdraw(attempt);
    }
  }

  /** Closes all connections. In-flight and later requests fail. */
  close(): void {
    this.#lifetime.abort();
  }

  #open(endpoint: string, ca: string | undefined): PacedPool {
    const connector = new Connector({
      ca,
      servername: this.#tls.servername,
      signal: this.#lifetime.signal,
      isBusy: () => foregroundRequests > 0,
      watch: watchForAnswers,
    });
    const pool = new PacedPool(new URL(endpoint), ca, connector, {
      connections: this.#maxPerEndpoint,
      // Otherwise the pool would open one TLS connection at a time, in case it turns out to speak HTTP/2.
      allowH2: false,
      maxHeaderSize: MAX_HEADER_BYTES,
      maxResponseSize: MAX_RESPONSE_BYTES,
      // Each attempt has its own timer.
      headersTimeout: 0,
      bodyTimeout: 0,
    });
    this.#pools.set(endpoint, pool);
    const [oldest] = this.#pools.entries();
    if (this.#pools.size > MAX_POOLS) this.#discard(...oldest!);
    return pool;
  }

  /**
   * Discards an endpoint's pool so that the next request opens a new connection: a firewall that has dropped
   * one connection has usually dropped the other idle ones too. Requests in flight on the old pool can still
   * complete.
   */
  #discard(endpoint: string, pool: PacedPool): void {
    if (this.#pools.get(endpoint) !== pool) return;
    this.#pools.delete(endpoint);
    pool.close();
  }
}

/** Returns a function that tells whether the socket has sent anything since it last received something. */
function watchForAnswers(socket: Socket): () => boolean {
  let answeredBytes = 0;
  socket.on("readable", () => (answeredBytes = socket.bytesWritten));
  return () => socket.bytesWritten > answeredBytes;
}

/**
 * The connections to one endpoint, of which only a few are opened at a time. A request that finds none free waits for
 * the first that opens or becomes free.
 *
 * Otherwise each request of a burst would start a TLS handshake. The handshakes would share the CPU at both ends and
 * all time out together, as would those of the retries.
 */
class PacedPool {
  /** The CA that its connections trust. */
  readonly ca: string | undefined;
  readonly connector: Connector;
  /** The prefix of its request paths. */
  readonly path: string;
  responses = 0;
  readonly #pool: Pool;
  readonly #waiting = new Map<Attempt, Dispatcher.DispatchOptions>();
  /** How many more requests may start: the connections that are open or may be opened, minus the requests in flight. */
  #turns: number;
  #isClosing = false;

  constructor(
    url: URL,
    ca: string | undefined,
    connector: Connector,
    options: Pool.Options & { connections: number },
  ) {
    this.ca = ca;
    this.connector = connector;
    this.path = url.pathname === "/" ? "" : url.pathname;
    // A higher connection limit allows more handshakes at a time. The unlimited pool for watches is not paced.
    this.#turns = Math.max(MIN_HANDSHAKES, Math.ceil(options.connections / 16));
    this.#pool = new Pool(url.origin, { ...options, connect: (...args) => connector.connect(...args) })
      .on("connect", () => this.release())
      .on("disconnect", () => (this.#turns -= 1));
  }

  add(attempt: Attempt, options: Dispatcher.DispatchOptions): void {
    this.#waiting.set(attempt, options);
    this.#dispatch();
  }

  /** Does nothing unless the attempt is still waiting. */
  withdraw(attempt: Attempt): void {
    if (this.#waiting.delete(attempt)) this.#dispatch();
  }

  /** Takes effect when the requests that were added have ended. */
  close(): void {
    this.#isClosing = true;
    this.#dispatch();
  }

  /** Lets one more request start. */
  release(): void {
    // undici frees a connection only in the next iteration of the event loop. Until then it would open another.
    setImmediate(() => {
      this.#turns += 1;
      this.#dispatch();
    });
  }

  #dispatch(): void {
    for (const [attempt, options] of this.#waiting) {
      if (this.#turns <= 0) return;
      this.#turns -= 1;
      this.#waiting.delete(attempt);
      this.#pool.dispatch(options, attempt);
    }
    if (this.#isClosing && !this.#pool.closed) this.#pool.close(() => undefined);
  }
}

interface Resolvers {
  readonly resolve: (response: HttpResponse) => void;
  readonly reject: (error: TransportError) => void;
  /**
   * Called when undici is done with the request. If it was abandoned during a handshake, that is after the handshake.
   */
  readonly release: () => void;
}

/** An in-flight request. It settles once, on response, error, timeout or abort, whichever comes first. */
class Attempt implements Dispatcher.DispatchHandler {
  readonly #request: HttpRequest;
  readonly #resolvers: Resolvers;
  readonly #timer: AttemptTimer;
  readonly #chunks: Buffer[] = [];
  #head: Pick<HttpResponse, "status" | "headers"> = { status: 0, headers: {} };
  /** Set when the request is assigned a connection. Until then, nothing has been sent. */
  #connection: Dispatcher.DispatchController | undefined;
  #isSettled = false;
  #isReleased = false;

  constructor(request: HttpRequest, resolvers: Resolvers) {
    this.#request = request;
    this.#resolvers = resolvers;
    this.#timer = new AttemptTimer(request, (cause, message) =>
      this.#fail(cause === "frozen" ? "timeout" : cause, message),
    );
  }

  onRequestStart(connection: Dispatcher.DispatchController): void {
    // Throwing keeps the connection, whereas `abort` would close it and cost an overloaded node another handshake.
    if (this.#isSettled) throw new Error("request abandoned before it was sent");
    this.#connection = connection;
    this.#timer.restart();
  }

  onResponseStart(_: unknown, status: number, headers: ResponseHeaders): void {
    this.#head = { status, headers };
  }

  onResponseData(_: unknown, chunk: Buffer): void {
    this.#chunks.push(chunk);
  }

  onResponseEnd(): void {
    this.#release();
    const body = this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks);
    this.#settle(() => this.#resolvers.resolve({ ...this.#head, body }));
  }

  onResponseError(_: unknown, error: Error): void {
    this.#release();
    const { endpoint } = this.#request;
    const code = codeOf(error);
    const detail = messageOf(error);
    if (code === "UND_ERR_INVALID_ARG")
      this.#fail("invalid_argument", `cannot send the request: ${detail}`, error);
    else if (this.#connection === undefined)
      this.#fail("unreachable", `cannot connect to ${endpoint}: ${detail}`, error);
    else if (INVALID_RESPONSE_CODES.test(code))
      this.#fail("invalid_response", `invalid response from ${endpoint}: ${detail}`, error);
    else {
      const problem = "closed the connection before the response was complete";
      this.#fail("connection_lost", `${endpoint} ${problem}: ${detail}`, error);
    }
  }

  #fail(reason: TransportErrorReason, message: string, cause?: unknown): void {
    // Once the response is complete, the connection may be serving another request.
    if (this.#isSettled) return;
    const sent = this.#connection !== undefined;
    this.#settle(() => this.#resolvers.reject(new TransportError(reason, sent, message, cause)));
    this.#connection?.abort(new Error(message));
  }

  #release(): void {
    if (!this.#isReleased) this.#resolvers.release();
    this.#isReleased = true;
  }

  #settle(notify: () => void): void {
    if (this.#isSettled) return;
    this.#isSettled = true;
    this.#timer.stop();
    notify();
  }
}

/**
 * Unwraps an AggregateError, which has no message of its own and occurs when a host has several addresses. In Jest's
 * sandbox, `instanceof` would not recognize it.
 */
export function messageOf(error: Error & { errors?: Error[] }): string {
  return error.errors?.map(messageOf).join("; ") ?? error.message;
}

function codeOf(error: Error): string {
  return "code" in error ? String(error.code) : "";
}

/** Error codes for a response that is not HTTP, or is larger than any that a node sends. */
const INVALID_RESPONSE_CODES = /^HPE_|^UND_ERR_(?:HEADERS_OVERFLOW|RES_EXCEEDED_MAX_SIZE)$/;
/** Fits siblings totaling 16 MiB in base64, with headroom. */
export const MAX_RESPONSE_BYTES = 64 * 1024 * 1024;
const MAX_HEADER_BYTES = 256 * 1024;
const MIN_HANDSHAKES = 4;
/** Bounds memory as the addresses in the routing table change. */
const MAX_POOLS = 1_024;

/**
 * Builds the URL path of a key or item. Buckets and keys are opaque bytes, so every byte that is not unreserved (RFC
 * 3986) is percent-encoded, which preserves "/", "?", "%" and invalid UTF-8. The names "." and ".." are
 * encoded too, because any program that parses the path would resolve them.
 */
export function keyPath(name: BucketKey): string {
  return `/v1/${name.sort === undefined ? "kv" : "items"}/${namePath(name)}`;
}

/** `bucket/key` or `bucket/key/sort`. */
export function namePath({ bucket, key, sort }: BucketKey): string {
  const path = `${pathSegment(bucket, "bucket")}/${pathSegment(key, "key")}`;
  return sort === undefined ? path : `${path}/${pathSegment(sort, "sort key")}`;
}

type NameKind = "bucket" | "key" | "sort key";

/**
 * Percent-encodes a name. Throws DynamoError invalid_argument if it is empty, contains a lone surrogate, or
 * is neither a string nor bytes.
 */
export function pathSegment(name: string | Uint8Array, kind: NameKind): string {
  const bytes = nameBytes(name, kind);
  let encoded = "";
  for (const byte of bytes) encoded += ENCODED[byte]!;
  return encoded === "." || encoded === ".." ? encoded.replaceAll(".", "%2E") : encoded;
}

/** Throws the same errors as pathSegment. */
export function nameBytes(name: string | Uint8Array, kind: NameKind): Uint8Array {
  if (typeof name === "string" && LONE_SURROGATE.test(name)) {
    throw new DynamoError(`the ${kind} is not well-formed Unicode (it contains a lone surrogate)`, {
      code: "invalid_argument",
    });
  }
  const bytes = typeof name === "string" ? Buffer.from(name, "utf8") : name;
  if (!(bytes instanceof Uint8Array)) {
    throw new DynamoError(`the ${kind} must be a string or a Uint8Array, got ${typeof name}`, {
      code: "invalid_argument",
    });
  }
  if (bytes.length === 0) throw new DynamoError(`the ${kind} is empty`, { code: "invalid_argument" });
  return bytes;
}

export const LONE_SURROGATE = /\p{Surrogate}/u;

const ENCODED: readonly string[] = Array.from({ length: 256 }, (_, byte) => {
  const character = String.fromCharCode(byte);
  return /[A-Za-z0-9._~-]/.test(character)
    ? character
    : `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
});

/** Returns the headers with their names in lowercase. A later one replaces an earlier one, however it is spelled. */
export function mergeHeaders(...sets: (HttpRequest["headers"] | undefined)[]): HttpRequest["headers"] {
  const merged: Record<string, string> = {};
  for (const headers of sets) for (const name in headers) merged[name.toLowerCase()] = headers[name]!;
  return merged;
}

/** Builds a query string without the "?", omitting undefined parameters. Values must already be escaped. */
export function buildQuery(parameters: Readonly<Record<string, string | number | undefined>>): string {
  let query = "";
  for (const name in parameters)
    if (parameters[name] !== undefined) query += `${query === "" ? "" : "&"}${name}=${parameters[name]}`;
  return query;
}

/** The details of a request that are needed to report its errors. */
export interface RequestMeta {
  readonly endpoint: string;
  readonly requestId: string;
  readonly writes: boolean;
}

/**
 * Converts an error response. 429, 5xx and a refused stamp are retriable. A 5xx without `maybeApplied` may have come
 * from a proxy after the node accepted the write.
 */
export function errorFromResponse(response: HttpResponse, meta: RequestMeta): DynamoError {
  const body = parseErrorBody(response.body);
  const status = response.status;
  const code = body?.code ?? (status >= 500 ? "server_error" : "invalid_response");
  const message =
    body?.message ??
    `${meta.endpoint} returned status ${status} without an error body; is it a DynamoKV node?`;
  return new DynamoError(message, {
    code,
    status,
    maybeApplied: meta.writes && (body?.maybeApplied ?? status >= 500),
    // A gateway may report an ID of its own, with which the application could not repeat the write.
    requestId: meta.requestId || body?.requestId || getHeader(response, REQUEST_ID_HEADER),
    retriable: status === 429 || status >= 500 || code === "stamp_refused",
    context: getHeader(response, CONTEXT_HEADER) || undefined,
    etag: code === "precondition_failed" ? getHeader(response, "etag") : undefined,
    endpoint: meta.endpoint,
    retryAfterMs: retryAfterMs(getHeader(response, "retry-after")),
  });
}

export function errorFromTransport(error: TransportError, meta: RequestMeta): DynamoError {
  return new DynamoError(error.message, {
    code: error.reason === "cut_off" ? "connection_lost" : error.reason,
    maybeApplied: meta.writes && error.sent,
    requestId: meta.requestId,
    retriable: !NON_RETRIABLE_REASONS.includes(error.reason),
    endpoint: meta.endpoint,
    cause: error,
  });
}

const NON_RETRIABLE_REASONS: readonly TransportErrorReason[] = [
  "aborted",
  "invalid_response",
  "invalid_argument",
];

export function getHeader(response: HttpResponse, name: string): string {
  const value = response.headers[name.toLowerCase()];
  return Array.isArray(value) ? value.join(", ") : (value ?? "");
}

interface ParsedErrorBody {
  readonly code: string;
  readonly message: string;
  readonly requestId: string;
  readonly maybeApplied: boolean | undefined;
}

/** Returns undefined unless the body is an ErrorBody; proxies and other servers can return anything. */
function parseErrorBody(bytes: Uint8Array): ParsedErrorBody | undefined {
  const body = parseJson(bytes);
  if (!isObject(body) || !isObject(body["error"])) return undefined;
  const { code, message, requestId, maybeApplied } = body["error"];
  if (typeof code !== "string" || typeof message !== "string") return undefined;
  return {
    code,
    message,
    requestId: typeof requestId === "string" ? requestId : "",
    maybeApplied: typeof maybeApplied === "boolean" ? maybeApplied : undefined,
  };
}

/** Returns undefined if the bytes are not JSON. */
export function parseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("utf8")) as unknown;
  } catch {
    return undefined;
  }
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Parses only the seconds form, because nodes never send a date. */
function retryAfterMs(header: string): number | undefined {
  return /^\d{1,5}(\.\d+)?$/.test(header) ? Number(header) * 1_000 : undefined;
}
