import { setMaxListeners } from "node:events";
import type { Dispatcher } from "undici";
import Pool from "undici/lib/dispatcher/pool.js";
import { CONTEXT_HEADER, REQUEST_ID_HEADER } from "../common/api/http.ts";
import { DynamoError } from "./errors.ts";

// All of undici takes three times as long to load. It would also take over the program's own `fetch`.

/**
 * One HTTP request and its whole answer, within a time limit, over connections that are kept open. It knows
 * nothing of retries or of DynamoKV.
 *
 * It uses undici's pools rather than fetch, for two reasons. A URL parser turns the keys "." and ".." (also
 * "%2E%2E") into another path. And after a failure we must know whether any byte may have left.
 */
export interface Exchange {
  readonly method: "GET" | "HEAD" | "PUT" | "PATCH" | "POST" | "DELETE";
  /** As parseEndpoint gives it, e.g. http://127.0.0.1:8081 or https://shop.example/kv */
  readonly endpoint: string;
  /** Below the endpoint's own path. Sent unchanged, so it must already be percent-encoded. */
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array | undefined;
  /** Counted from when a connection takes the request. To connect may take as long. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** By lower-case name. Not the type from node:http, so that users of the package need no @types/node. */
type ResponseHeaders = Readonly<Record<string, string | string[] | undefined>>;

export interface Answer {
  readonly status: number;
  readonly headers: ResponseHeaders;
  readonly body: Uint8Array;
}

export type ExchangeFailure =
  "unreachable" | "connection_lost" | "timeout" | "aborted" | "invalid_response" | "invalid_argument";

/** No usable answer came. `sent` is false only if certainly no byte of the request left this process. */
export class ExchangeFailed extends Error {
  override readonly name = "ExchangeFailed";
  readonly reason: ExchangeFailure;
  readonly sent: boolean;

  constructor(reason: ExchangeFailure, sent: boolean, message: string, cause?: unknown) {
    super(message, { cause });
    this.reason = reason;
    this.sent = sent;
  }
}

/** What a client of TLS expects of the server. */
export interface Trust {
  /** As in DynamoClientOptions. */
  readonly ca?: string | undefined;
  /** As in AdminClientOptions. */
  readonly servername?: string | undefined;
}

export class HttpConnections {
  readonly #maxPerEndpoint: number;
  readonly #trust: Trust;
  readonly #lines = new Map<string, Line>();
  readonly #life = new AbortController();

  /**
   * @param maxPerEndpoint connections to one endpoint; more requests wait for a free one.
   */
  constructor(maxPerEndpoint: number, { ca, servername }: Trust = {}) {
    this.#maxPerEndpoint = maxPerEndpoint;
    this.#trust = {
      ...(ca === undefined ? {} : { ca }),
      ...(servername === undefined ? {} : { servername }),
    };
    // Each connection listens. Without this, Node.js takes more than ten for a leak.
    setMaxListeners(0, this.#life.signal);
  }

  /** Rejects with ExchangeFailed. Every status is an answer. */
  async send(exchange: Exchange): Promise<Answer> {
    const { endpoint, method, path, headers, body = null } = exchange;
    if (this.#life.signal.aborted) throw new ExchangeFailed("aborted", false, "the client is closed");
    if (exchange.signal?.aborted) throw new ExchangeFailed("aborted", false, "aborted by the caller");
    const line = this.#lines.get(endpoint) ?? this.#open(endpoint);
    try {
      return await new Promise((resolve, reject) => {
        const attempt = new Attempt(exchange, { resolve, reject });
        line.pool.dispatch({ method, path: line.path + path, headers, body }, attempt);
      });
    } catch (failure) {
      if (!(failure instanceof ExchangeFailed)) throw failure;
      if (this.#life.signal.aborted)
        throw new ExchangeFailed("aborted", failure.sent, "the client was closed", failure);
      if (failure.reason === "timeout") this.#replace(endpoint, line);
      throw failure;
    }
  }

  /** Closes every connection. Requests under way fail, and so do later ones. */
  close(): void {
    this.#life.abort();
  }

  #open(endpoint: string): Line {
    const { origin, pathname } = new URL(endpoint);
    const pool = new Pool(origin, {
      connections: this.#maxPerEndpoint,
      maxHeaderSize: MAX_HEADER_BYTES,
      maxResponseSize: MAX_ANSWER_BYTES,
      // Each attempt has its own timer.
      headersTimeout: 0,
      bodyTimeout: 0,
      // Unlike the pool's own end, it also ends connections that are still being made.
      connect: { signal: this.#life.signal, ...this.#trust },
    });
    const line = { pool, path: pathname === "/" ? "" : pathname };
    this.#lines.set(endpoint, line);
    const [oldest] = this.#lines.entries();
    if (this.#lines.size > MAX_LINES) this.#replace(...oldest!);
    return line;
  }

  /**
   * If a firewall has forgotten a connection, it has forgotten the other idle ones too. So the next request
   * gets a new connection. Requests that are under way on the old ones may still be answered.
   */
  #replace(endpoint: string, line: Line): void {
    if (this.#lines.get(endpoint) !== line) return;
    this.#lines.delete(endpoint);
    line.pool.close(() => undefined);
  }
}

/** The connections to one endpoint, and the path that comes before each request's own. */
interface Line {
  readonly pool: Pool;
  readonly path: string;
}

interface Outcome {
  readonly resolve: (answer: Answer) => void;
  readonly reject: (failure: ExchangeFailed) => void;
}

/** A request under way. It settles once, with the first of answer, error, timeout and abort. */
class Attempt implements Dispatcher.DispatchHandler {
  readonly #exchange: Exchange;
  readonly #outcome: Outcome;
  readonly #timer: NodeJS.Timeout;
  readonly #chunks: Buffer[] = [];
  #head: Pick<Answer, "status" | "headers"> = { status: 0, headers: {} };
  /** Given when a connection takes the request. Until then, no byte has left. */
  #connection: Dispatcher.DispatchController | undefined;
  #isSettled = false;

  constructor(exchange: Exchange, outcome: Outcome) {
    this.#exchange = exchange;
    this.#outcome = outcome;
    this.#timer = setTimeout(this.#giveUp, exchange.timeoutMs);
    exchange.signal?.addEventListener("abort", this.#abort, { once: true });
  }

  onRequestStart(connection: Dispatcher.DispatchController): void {
    if (this.#isSettled) return connection.abort(new Error("given up before it was sent"));
    this.#connection = connection;
    this.#timer.refresh();
  }

  onResponseStart(_: unknown, status: number, headers: ResponseHeaders): void {
    this.#head = { status, headers };
  }

  onResponseData(_: unknown, chunk: Buffer): void {
    this.#chunks.push(chunk);
  }

  onResponseEnd(): void {
    const body = this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks);
    this.#settle(() => this.#outcome.resolve({ ...this.#head, body }));
  }

  onResponseError(_: unknown, error: Error): void {
    const { endpoint } = this.#exchange;
    const code = codeOf(error);
    const detail = messageOf(error);
    if (code === "UND_ERR_INVALID_ARG") this.#fail("invalid_argument", `cannot be sent: ${detail}`, error);
    else if (this.#connection === undefined)
      this.#fail("unreachable", `cannot connect to ${endpoint}: ${detail}`, error);
    else if (NO_ANSWER_OF_OURS.test(code))
      this.#fail("invalid_response", `${endpoint} gave no usable answer: ${detail}`, error);
    else {
      const what = "closed the connection before its answer was complete";
      this.#fail("connection_lost", `${endpoint} ${what}: ${detail}`, error);
    }
  }

  readonly #giveUp = (): void => {
    const { endpoint, timeoutMs } = this.#exchange;
    this.#fail("timeout", `${endpoint} did not answer within ${Math.round(timeoutMs)} ms`);
  };

  readonly #abort = (): void => this.#fail("aborted", "aborted by the caller");

  #fail(reason: ExchangeFailure, message: string, cause?: unknown): void {
    const sent = this.#connection !== undefined;
    this.#settle(() => this.#outcome.reject(new ExchangeFailed(reason, sent, message, cause)));
    this.#connection?.abort(new Error(message));
  }

  #settle(tell: () => void): void {
    if (this.#isSettled) return;
    this.#isSettled = true;
    clearTimeout(this.#timer);
    this.#exchange.signal?.removeEventListener("abort", this.#abort);
    tell();
  }
}

/** An AggregateError has an empty message of its own. It occurs if a name has several addresses. */
function messageOf(error: unknown): string {
  if (error instanceof AggregateError) return error.errors.map(messageOf).join("; ");
  return error instanceof Error ? error.message : String(error);
}

function codeOf(error: Error): string {
  return "code" in error ? String(error.code) : "";
}

/** Not HTTP, or larger than any answer of a node. */
const NO_ANSWER_OF_OURS = /^HPE_|^UND_ERR_(?:HEADERS_OVERFLOW|RES_EXCEEDED_MAX_SIZE)$/;
/** Several siblings of 16 MiB together, in base64, with room to spare. */
const MAX_ANSWER_BYTES = 64 * 1024 * 1024;
const MAX_HEADER_BYTES = 256 * 1024;
/** Addresses of the routing table come and go. This bounds the memory for them. */
const MAX_LINES = 1_024;

/**
 * Buckets and keys are opaque bytes. In a path, each byte that is not unreserved (RFC 3986) is
 * percent-encoded. So "/", "?", "%" and bytes that are not UTF-8 arrive unchanged. The names "." and ".." are
 * encoded too, because any program that parses the path would resolve them.
 */
export function keyPath(bucket: string | Uint8Array, key: string | Uint8Array): string {
  return `/v1/kv/${pathSegment(bucket, "bucket")}/${pathSegment(key, "key")}`;
}

/**
 * Throws DynamoError invalid_argument for an empty name, for text with half a surrogate pair, and for what is
 * neither text nor bytes.
 */
export function pathSegment(name: string | Uint8Array, what: "bucket" | "key"): string {
  const bytes = nameBytes(name, what);
  let encoded = "";
  for (const byte of bytes) encoded += ENCODED[byte]!;
  return encoded === "." || encoded === ".." ? encoded.replaceAll(".", "%2E") : encoded;
}

/** Throws as pathSegment does. */
export function nameBytes(name: string | Uint8Array, what: "bucket" | "key"): Uint8Array {
  if (typeof name === "string" && LONE_SURROGATE.test(name)) {
    throw new DynamoError(`the ${what} is not well-formed text (half a surrogate pair)`, {
      code: "invalid_argument",
    });
  }
  const bytes = typeof name === "string" ? Buffer.from(name, "utf8") : name;
  if (!(bytes instanceof Uint8Array)) {
    throw new DynamoError(`the ${what} must be a string or a Uint8Array, and is of type ${typeof name}`, {
      code: "invalid_argument",
    });
  }
  if (bytes.length === 0) throw new DynamoError(`the ${what} is empty`, { code: "invalid_argument" });
  return bytes;
}

const LONE_SURROGATE = /\p{Surrogate}/u;

const ENCODED: readonly string[] = Array.from({ length: 256 }, (_, byte) => {
  const character = String.fromCharCode(byte);
  return /[A-Za-z0-9._~-]/.test(character)
    ? character
    : `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
});

/**
 * The query of a path, without its "?". Parameters that are undefined are left out. Texts are escaped
 * already.
 */
export function queryOf(parameters: Readonly<Record<string, string | number | undefined>>): string {
  return Object.entries(parameters)
    .flatMap(([name, value]) => (value === undefined ? [] : [`${name}=${value}`]))
    .join("&");
}

/** What the answers of both ports, and failed connections, mean to an application. */
export interface Asked {
  readonly endpoint: string;
  readonly requestId: string;
  readonly writes: boolean;
}

/**
 * The error for an answer that is not a result. 429 and 5xx are worth a retry. If a 5xx has no body of ours,
 * a proxy may have sent it after the node took the write.
 */
export function errorOfAnswer(answer: Answer, asked: Asked): DynamoError {
  const body = errorBody(answer.body);
  const status = answer.status;
  const known = body !== undefined;
  const code = body?.code ?? (status >= 500 ? "server_error" : "invalid_response");
  const message =
    body?.message ?? `${asked.endpoint} answered ${status} without an explanation: is it a DynamoKV node?`;
  return new DynamoError(message, {
    code,
    status,
    maybeApplied: asked.writes && status >= 500 && (body?.maybeApplied ?? !(known && status === 503)),
    requestId: body?.requestId || headerOf(answer, REQUEST_ID_HEADER) || asked.requestId,
    retriable: status === 429 || status >= 500,
    context: headerOf(answer, CONTEXT_HEADER) || undefined,
    endpoint: asked.endpoint,
    retryAfterMs: retryAfterMs(headerOf(answer, "retry-after")),
  });
}

export function errorOfFailure(failure: ExchangeFailed, asked: Asked): DynamoError {
  return new DynamoError(failure.message, {
    code: failure.reason,
    maybeApplied: asked.writes && failure.sent,
    requestId: asked.requestId,
    retriable: !FINAL.includes(failure.reason),
    endpoint: asked.endpoint,
    cause: failure,
  });
}

const FINAL: readonly ExchangeFailure[] = ["aborted", "invalid_response", "invalid_argument"];

export function headerOf(answer: Answer, name: string): string {
  const value = answer.headers[name.toLowerCase()];
  return Array.isArray(value) ? value.join(", ") : (value ?? "");
}

interface ParsedErrorBody {
  readonly code: string;
  readonly message: string;
  readonly requestId: string;
  readonly maybeApplied: boolean | undefined;
}

/** Undefined unless the body has the shape of ErrorBody. Proxies and other servers may answer anything. */
function errorBody(bytes: Uint8Array): ParsedErrorBody | undefined {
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

/** Undefined if the bytes are not JSON. */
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

/** Seconds only: our nodes send no dates. */
function retryAfterMs(header: string): number | undefined {
  return /^\d{1,5}(\.\d+)?$/.test(header) ? Number(header) * 1_000 : undefined;
}
