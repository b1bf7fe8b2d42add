import { randomUUID } from "node:crypto";
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { isLoopback } from "../../common/api/deployment.ts";
import { CONTEXT_HEADER, REQUEST_ID_HEADER, MAX_REQUEST_ID_LENGTH } from "../../common/api/http.ts";
import type { Access, Caller } from "../core/auth/acl.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { OverloadedError } from "../server/admission.ts";
import { HttpError } from "./errors.ts";
import { MAX_DRAINED_BYTES, MAX_HEADERS } from "./limits.ts";

/** Credentials that were good. */
interface RememberedSignIn {
  /** The whole header. */
  readonly authorization: string;
  /** It changes with the access document. Then the credentials are checked again. */
  readonly access: Access;
  readonly caller: Caller;
  /** By `performance.now()`. */
  readonly untilMs: number;
}

/** What the HTTP servers remember of a connection. */
export class ConnectionState {
  readonly pipeline = new Pipeline();
  /**
   * For each answer that has not left: what to do when it has, or never will, and since when it is leaving.
   * See exchange.ts.
   */
  readonly leaving = new Map<() => void, number>();

  /** Requests that Node's parser has found so far. `last` is the last of them, with its answer. */
  requests = 0;
  /**
   * When the last request came, also if Node's parser did not see it. Before the first one: when the client
   * connected.
   */
  heardMs = performance.now();
  last: { readonly request: IncomingMessage; readonly response: ServerResponse } | undefined;
  /** False while Node's parser has nothing to do with the connection (fast-path.ts). */
  hasParser = true;
  /** Where it came in, unless by the port's first address (listen.ts). */
  sideDoor: { readonly serves: "all" | "probes"; readonly hosts: ServedHosts } | undefined;
  /** The last Host header that was accepted. */
  servedHost: string | undefined;
  /** The last credentials that were good. */
  signIn: RememberedSignIn | undefined;
  /** Gives up the body that is being read. Node does not tell its reader if the request is answered early. */
  cutBody: ((why: "cut_short" | "insufficient_capacity") => void) | undefined;
  /** The input is broken. The start of the next request is unknown, so the connection ends. */
  isBroken = false;
  /** Node's parser has not seen the last request, and its answer has not left (fast-path.ts). */
  isAnswering = false;
  /** What the last request that was let in holds. It holds nothing more once its answer has left. */
  reservation: Pick<Reservation, "grow"> | undefined;

  found(request: IncomingMessage, response: ServerResponse): void {
    this.requests += 1;
    this.heardMs = performance.now();
    this.last = { request, response };
  }
}

const STATE = Symbol("connection state");

interface WithState extends Duplex {
  [STATE]?: ConnectionState;
}

export function connectionState(socket: Duplex): ConnectionState {
  const holder = socket as WithState;
  return (holder[STATE] ??= new ConnectionState());
}

/**
 * The requests of one connection that have no answer yet, in the order in which they came.
 * Intuition: a lock for many readers or one writer, first come, first served. A client that sends a PUT and a
 * GET of one key in one write wants to read what it wrote.
 * Invariant: requests are worked on at the same time only if all of them are safe (RFC 9112, section 9.3.2).
 * Node itself sends the answers in the order of the requests.
 */
export class Pipeline {
  /** Requests that may be worked on. */
  #running = 0;
  /** Whether the running request changes something. Then it is alone. */
  #exclusive = false;
  readonly #waiting: Place[] = [];

  /** Requests without an answer. */
  get length(): number {
    return this.#running + this.#waiting.length;
  }

  /** A request takes its place when its head is read, long before its body has arrived. */
  enter(isSafe: boolean): Place {
    const place = new Place(isSafe);
    if (this.#waiting.length === 0 && this.#fits(place)) this.#admit(place);
    else this.#waiting.push(place);
    return place;
  }

  /** The request has its answer, or will get none. Call this once for each place. */
  leave(place: Place): void {
    if (place.isFirst) {
      this.#running -= 1;
      this.#exclusive = false;
    } else {
      this.#waiting.splice(this.#waiting.lastIndexOf(place), 1);
    }
    while (this.#waiting.length > 0 && this.#fits(this.#waiting[0]!)) {
      const next = this.#waiting.shift()!;
      this.#admit(next);
      next.begin?.();
    }
  }

  #fits({ isSafe }: Place): boolean {
    return this.#running === 0 || (isSafe && !this.#exclusive);
  }

  #admit(place: Place): void {
    place.isFirst = true;
    this.#running += 1;
    this.#exclusive = !place.isSafe;
  }
}

export class Place {
  readonly isSafe: boolean;
  /** True when no earlier request blocks this one. */
  isFirst = false;
  /** What to do when it becomes first. Set only if it was not first at once. */
  begin: (() => void) | undefined;

  constructor(isSafe: boolean) {
    this.isSafe = isSafe;
  }
}

/** RFC 9110, section 9.2.1, for the methods that are served here. */
export function isSafeMethod(method: string): boolean {
  return method === "GET" || method === "HEAD";
}

/**
 * Which Host a request may name.
 * Intuition: a page of evil.example can make its own name lead to 127.0.0.1 (DNS rebinding). The browser then
 * takes a node on this machine for that page's server, and lets the page read and write. But the browser
 * still sends `Host: evil.example`.
 * Invariant: if a node listens only on the loopback, it serves no name that a stranger can own. The same
 * holds for a node that was told its names: it may be in a container whose ports lead to a loopback.
 */
export class ServedHosts {
  readonly #isOpen: boolean;
  readonly #names: ReadonlySet<string>;

  /** `listen`: the address listened on. `names`: names to serve, besides this machine's own. */
  constructor(listen: string, names: readonly string[] = []) {
    this.#isOpen = !isLoopback(listen) && names.length === 0;
    this.#names = new Set(names.map((name) => name.toLowerCase()));
  }

  /** Throws HttpError unless `host` is served. Two Host headers arrive as one with a comma, which is invalid. */
  check(host: string): void {
    const name = HOST.exec(host)?.[1]?.toLowerCase();
    if (name === undefined)
      throw new HttpError(400, "invalid_request", "the Host header is not one host and port");
    if (this.#isOpen || OWN_NAME.test(name) || this.#names.has(name)) return;
    const message =
      `this node serves only this machine, and refuses the host name ${JSON.stringify(name.slice(0, 100))}. ` +
      "Use localhost or an IP address, or allow the name with DYNAMOKV_ALLOWED_HOSTS.";
    throw new HttpError(421, "misdirected_request", message);
  }
}

const HOST = /^(\[[0-9a-f:.]+\]|[a-z0-9._~!$&'()*+;=%-]*)(?::\d{0,5})?$/i;
/** IP addresses, and names that lead to this machine by definition (RFC 6761). No domain ends in a number. */
const OWN_NAME = /^(?:\[.*\]|[\d.]+|(?:.*\.)?localhost\.?)$/;

/**
 * What both ports check in every head, whatever the request wants. Throws HttpError.
 * A target in absolute form becomes a path here, because every server must accept it (RFC 9112, section
 * 3.2.2).
 */
export function checkHead(
  request: Pick<IncomingMessage, "headers" | "httpVersionMinor" | "url"> & {
    readonly rawHeaders: readonly string[];
  },
  connection: ConnectionState,
  hosts: ServedHosts,
): void {
  if (request.rawHeaders.length > 2 * MAX_HEADERS) {
    // Node silently drops the headers beyond its own bound. They could be a context, a condition or a token.
    throw new HttpError(431, "headers_too_large", `the request has more than ${MAX_HEADERS} headers`);
  }
  const { host } = request.headers;
  if (request.httpVersionMinor === 0 && request.headers["transfer-encoding"] !== undefined) {
    // An older proxy on the way may have taken the body for something else (RFC 9112, section 6.1).
    throw new HttpError(400, "invalid_request", "HTTP/1.0 has no Transfer-Encoding");
  }
  const { url = "" } = request;
  if (!url.startsWith("/")) request.url = pathOf(url, host);
  if (host === undefined) {
    if (request.httpVersionMinor === 0) return;
    throw new HttpError(400, "invalid_request", "HTTP/1.1 needs a Host header");
  }
  if (host === connection.servedHost) return;
  (connection.sideDoor?.hosts ?? hosts).check(host);
  connection.servedHost = host;
}

const ABSOLUTE = /^https?:\/\/([^/?#]+)(\/.*)?$/i;

/** A client must name the same server in both places. If it names two, it takes this node for a proxy. */
function pathOf(url: string, host: string | undefined): string {
  const [, authority, path = "/"] = ABSOLUTE.exec(url) ?? [];
  if (authority !== undefined && authority.toLowerCase() === host?.toLowerCase()) return path;
  const message =
    "the request target must be a path, or a URL of the server that Host names; this is not a proxy";
  throw new HttpError(400, "invalid_target", message);
}

/** A header that is sent twice arrives with ", " in it, and is therefore invalid. */
const REQUEST_ID = new RegExp(`^[\\x21-\\x7e]{1,${MAX_REQUEST_ID_LENGTH}}$`);

/** The client's request id, or a new one if it sent none or an invalid one (which `checkSupported` rejects). */
export function requestIdFor(headers: IncomingHttpHeaders): string {
  const id = headers["x-dynamo-request-id"] as string | undefined;
  return id !== undefined && REQUEST_ID.test(id) ? id : randomUUID();
}

/**
 * Throws HttpError for an invalid request id, and for HTTP features that would otherwise be ignored silently.
 * `isVersioned`: what the request is about has versions, and a write may depend on one.
 */
export function checkSupported(
  { method = "", headers }: Pick<IncomingMessage, "method" | "headers">,
  { isVersioned = false } = {},
): void {
  const id = headers["x-dynamo-request-id"] as string | undefined;
  if (id !== undefined && !REQUEST_ID.test(id)) {
    const rule = `1 to ${MAX_REQUEST_ID_LENGTH} printable ASCII characters without spaces`;
    throw new HttpError(400, "invalid_request_id", `${REQUEST_ID_HEADER} is not ${rule}`);
  }
  if (headers["if-match"] !== undefined && !isVersioned) throw unsupportedPrecondition("If-Match");
  const known = headers["if-none-match"];
  // A read may name the version that its client has. A write may depend on none.
  if (known !== undefined && (known === "*" || !isSafeMethod(method)))
    throw unsupportedPrecondition("If-None-Match");
  if (headers["if-unmodified-since"] !== undefined) throw unsupportedPrecondition("If-Unmodified-Since");
  if (headers["content-range"] !== undefined) {
    throw new HttpError(400, "invalid_request", "Content-Range: a value is written whole");
  }
  if (headers.expect !== undefined && headers.expect.toLowerCase() !== "100-continue") {
    throw new HttpError(417, "expectation_failed", "the only expectation met is 100-continue");
  }
  const coding = headers["transfer-encoding"];
  if (coding !== undefined && coding.toLowerCase() !== "chunked") {
    throw new HttpError(400, "encoding_unsupported", "the only Transfer-Encoding accepted is chunked");
  }
  const encoding = headers["content-encoding"];
  if (encoding !== undefined && encoding.toLowerCase() !== "identity") {
    const message =
      "Content-Encoding is not supported: send the bytes without it, or name the encoding in Content-Type";
    throw new HttpError(415, "encoding_unsupported", message);
  }
  // An offer of HTTP/2 (curl --http2, Java) may be ignored. Other protocols must be refused.
  const upgrade = headers.upgrade;
  if (upgrade !== undefined && upgrade.toLowerCase() !== "h2c") {
    throw new HttpError(400, "invalid_request", "Upgrade is not supported: use HTTP/1.1");
  }
}

function unsupportedPrecondition(name: string): HttpError {
  const message = `${name} is not supported: send ${CONTEXT_HEADER} instead; concurrent writes become siblings`;
  return new HttpError(400, "precondition_unsupported", message);
}

/**
 * Judges a body by its head alone. A body that is declared too long is refused at once. By default, servers
 * wait for it, and one client can hold memory and a slot for as long as it likes. Node has already refused
 * two lengths, a length beside chunks, signs and the like. Returns `maxBytes` for a chunked body.
 */
export function declaredLength(
  { headers }: Pick<IncomingMessage, "headers">,
  maxBytes: number,
  tooLarge: () => HttpError,
): number {
  if (headers["transfer-encoding"] !== undefined) return maxBytes;
  const text = headers["content-length"];
  if (text === undefined) {
    throw new HttpError(
      411,
      "length_required",
      "a PUT needs Content-Length (0 for an empty value) or chunks",
    );
  }
  const bytes = Number(text);
  if (bytes > maxBytes) throw tooLarge();
  return bytes;
}

export function valueTooLarge(maxValueBytes: number): HttpError {
  return new HttpError(413, "value_too_large", `the value is longer than ${maxValueBytes} bytes`);
}

/** Whether the request has a body. It must be read before the next request on the connection. */
export function hasBody({ headers }: Pick<IncomingMessage, "headers">): boolean {
  const length = headers["content-length"];
  return headers["transfer-encoding"] !== undefined || (length !== undefined && Number(length) > 0);
}

export function checkNoBody(request: Pick<IncomingMessage, "method" | "headers">): void {
  if (hasBody(request)) throw new HttpError(400, "invalid_request", `${request.method} takes no body`);
}

/** The client disconnected or sent a malformed body. The handler must not respond. */
export class RequestAborted extends Error {}

interface BodyLimits {
  readonly maxBytes: number;
  readonly tooLarge: () => HttpError;
  /** Counts each byte when it arrives. */
  readonly reservation?: Reservation;
}

const EMPTY = new Uint8Array(0);

/** Each piece costs some 400 bytes beside its own. A client may send pieces of one byte. */
const MAX_PIECES = 1_024;

/**
 * Reads a request body. A body that arrives in one chunk, the usual case, is not copied. Rejects with the
 * error of `tooLarge`, with OverloadedError if the body exceeds the memory budget, or with RequestAborted.
 */
export function readBody(
  request: IncomingMessage,
  { maxBytes, tooLarge, reservation }: BodyLimits,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const connection = connectionState(request.socket);
    const chunks: Buffer[] = [];
    let length = 0;
    let isSettled = false;
    const settle = (result: Uint8Array | Error): void => {
      isSettled = true;
      chunks.length = 0;
      // The next request may already be read. Then `cutBody` belongs to that one.
      if (connection.cutBody === cut) connection.cutBody = undefined;
      if (result instanceof Error) reject(result);
      else resolve(result);
    };
    const cut: ConnectionState["cutBody"] = (why) => {
      if (!isSettled) settle(why === "insufficient_capacity" ? new OverloadedError("inflight_bytes") : new RequestAborted());
    };
    connection.cutBody = cut;
    request.on("data", (chunk: Buffer) => {
      if (isSettled) return;
      length += chunk.length;
      chunks.push(chunk);
      reservation?.grow(chunk.length);
      if (chunks.length === MAX_PIECES) chunks.splice(0, MAX_PIECES, Buffer.concat(chunks));
      if (length > maxBytes) settle(tooLarge());
      else if (reservation?.isOver === true) cut("insufficient_capacity");
    });
    request.on("end", () => {
      if (!isSettled) settle(chunks.length > 1 ? Buffer.concat(chunks, length) : (chunks[0] ?? EMPTY));
    });
    request.on("close", () => cut("cut_short"));
  });
}

/** The time that a client has to read the answer. A close with unread bytes would reset the connection. */
export const LINGER_MS = 500;

/**
 * Ends an answer while the client may still be sending. The whole answer goes out now. The connection is
 * closed a little later (RFC 9112, section 9.6), or when the client has stopped or sent too much. The head
 * must say `Connection: close`.
 */
export function endAndLinger(
  request: IncomingMessage,
  response: { write(text: string): unknown; end(): unknown },
  text: string,
): void {
  response.write(text);
  let bytesLeft = MAX_DRAINED_BYTES * 16;
  const close = (): void => {
    clearTimeout(timer);
    response.end();
  };
  const timer = setTimeout(close, LINGER_MS);
  request.on("data", (chunk: Buffer) => {
    bytesLeft -= chunk.length;
    if (bytesLeft < 0) close();
  });
  request.once("end", close);
  request.once("close", close);
}
