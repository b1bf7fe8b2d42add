import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { isLoopback } from "../../common/api/deployment.ts";
import { CONTEXT_HEADER, REQUEST_ID_HEADER, REQUEST_ID_LENGTH_MAX } from "../../common/api/http.ts";
import type { Access, Caller } from "../core/auth/acl.ts";
import type { Footprint } from "../core/memory-budget.ts";
import { BadRequest } from "./errors.ts";
import { DRAINED_BYTES_MAX, HEADERS_MAX, type HttpLimits } from "./limits.ts";

/** Credentials that were good. */
export interface RememberedSignIn {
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
   * See answer-departure.ts.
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
  cutBody: ((why: BodyFailure) => void) | undefined;
  /** The input is broken. The start of the next request is unknown, so the connection ends. */
  isBroken = false;
  /** Node's parser has not seen the last request, and its answer has not left (fast-path.ts). */
  isAnswering = false;
  /** What the last request that was let in holds. It holds nothing more once its answer has left. */
  footprint: Pick<Footprint, "grow"> | undefined;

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

/** The length that the head declares for a body. Undefined if it is chunked. */
export type DeclaredLength = { readonly bytes: number | undefined };

/**
 * Judges a body by its head alone. A body that is declared too long is refused at once. By default, servers
 * wait for it, and one client can hold memory and a slot for as long as it likes. Node has already refused
 * two lengths, a length beside chunks, signs and the like.
 */
export function declaredLength(
  { headers }: Pick<IncomingMessage, "headers">,
  { valueBytesMax }: Pick<HttpLimits, "valueBytesMax">,
): DeclaredLength | BadRequest {
  if (headers["transfer-encoding"] !== undefined) return { bytes: undefined };
  const text = headers["content-length"];
  if (text === undefined) {
    return new BadRequest(
      411,
      "length_required",
      "a PUT needs Content-Length (0 for an empty value) or chunks",
    );
  }
  const bytes = Number(text);
  return bytes <= valueBytesMax ? { bytes } : valueTooLarge(valueBytesMax);
}

export function valueTooLarge(valueBytesMax: number): BadRequest {
  return new BadRequest(413, "value_too_large", `the value is longer than ${valueBytesMax} bytes`);
}

/** Whether the request has a body. It must be read before the next request on the connection. */
export function hasBody({ headers }: Pick<IncomingMessage, "headers">): boolean {
  const length = headers["content-length"];
  return headers["transfer-encoding"] !== undefined || (length !== undefined && Number(length) > 0);
}

export type BodyEnd = Uint8Array | BodyFailure;
/** "cut_short": the client left early, or sent something that is not a body. "no_room": see `footprint`. */
export type BodyFailure = "too_large" | "cut_short" | "no_room";

export interface BodyLimits {
  readonly bytesMax: number;
  /** Counts each byte when it arrives. If the bytes do not fit, the body ends with "no_room". */
  readonly footprint?: Pick<Footprint, "grow" | "isOver">;
}

const EMPTY = new Uint8Array(0);

/** Each piece costs some 400 bytes beside its own. A client may send pieces of one byte. */
const PIECES_MAX = 1_024;

/**
 * Reads a body and calls `done` once. After a failure, nothing that came may be used. A body in one piece,
 * the usual case, is not copied.
 */
export function readBody(
  request: IncomingMessage,
  { bytesMax, footprint }: BodyLimits,
  done: (body: BodyEnd) => void,
): void {
  const chunks: Buffer[] = [];
  const connection = connectionState(request.socket);
  let length = 0;
  let settled = false;
  const settle = (body: BodyEnd): void => {
    if (settled) return;
    settled = true;
    if (typeof body === "string") chunks.length = 0;
    // The next request may already be read. Then `cutBody` belongs to that one.
    if (connection.cutBody === settle) connection.cutBody = undefined;
    done(body);
  };
  connection.cutBody = settle;
  request.on("data", (chunk: Buffer) => {
    if (settled) return;
    length += chunk.length;
    chunks.push(chunk);
    footprint?.grow(chunk.length);
    if (chunks.length === PIECES_MAX) chunks.splice(0, PIECES_MAX, Buffer.concat(chunks));
    if (length > bytesMax) settle("too_large");
    else if (footprint?.isOver === true) settle("no_room");
  });
  request.on("end", () => {
    if (settled) return;
    settle(chunks.length === 0 ? EMPTY : chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks, length));
  });
  request.on("close", () => settle("cut_short"));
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
  let bytesLeft = DRAINED_BYTES_MAX * 16;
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

  /** `host`: the header's value. Two Host headers arrive as one with a comma, which no host has. */
  refusal(host: string): BadRequest | undefined {
    const name = HOST.exec(host)?.[1]?.toLowerCase();
    if (name === undefined)
      return new BadRequest(400, "invalid_request", "the Host header is not one host and port");
    if (this.#isOpen || OWN_NAME.test(name) || this.#names.has(name)) return undefined;
    const message =
      `this node serves only this machine, and refuses the host name ${JSON.stringify(name.slice(0, 100))}. ` +
      "Use localhost or an IP address, or allow the name with DYNAMOKV_HOST_NAMES.";
    return new BadRequest(421, "misdirected_request", message);
  }
}

const HOST = /^(\[[0-9a-f:.]+\]|[a-z0-9._~!$&'()*+;=%-]*)(?::\d{0,5})?$/i;
/** IP addresses, and names that lead to this machine by definition (RFC 6761). No domain ends in a number. */
const OWN_NAME = /^(?:\[.*\]|[\d.]+|(?:.*\.)?localhost\.?)$/;

/**
 * What both ports check in every head, whatever the request wants. Undefined: the head is fine.
 * A target in absolute form becomes a path here, because every server must accept it (RFC 9112, section
 * 3.2.2).
 */
export function refusalOfHead(
  request: Pick<IncomingMessage, "headers" | "httpVersionMinor" | "url"> & {
    readonly rawHeaders: readonly string[];
  },
  connection: ConnectionState,
  hosts: ServedHosts,
): BadRequest | undefined {
  if (request.rawHeaders.length > 2 * HEADERS_MAX) {
    // Node silently drops the headers beyond its own bound. They could be a context, a condition or a token.
    return new BadRequest(431, "head_too_large", `the request has more than ${HEADERS_MAX} headers`);
  }
  const { host } = request.headers;
  if (request.httpVersionMinor === 0 && request.headers["transfer-encoding"] !== undefined) {
    // An older proxy on the way may have taken the body for something else (RFC 9112, section 6.1).
    return new BadRequest(400, "invalid_request", "HTTP/1.0 has no Transfer-Encoding");
  }
  const { url = "" } = request;
  if (!url.startsWith("/")) {
    const path = pathOf(url, host);
    if (path instanceof BadRequest) return path;
    request.url = path;
  }
  if (host === undefined) {
    if (request.httpVersionMinor === 0) return undefined;
    return new BadRequest(400, "invalid_request", "HTTP/1.1 needs a Host header");
  }
  if (host === connection.servedHost) return undefined;
  const refusal = (connection.sideDoor?.hosts ?? hosts).refusal(host);
  if (refusal === undefined) connection.servedHost = host;
  return refusal;
}

const ABSOLUTE = /^https?:\/\/([^/?#]+)(\/.*)?$/i;

/** A client must name the same server in both places. If it names two, it takes this node for a proxy. */
function pathOf(url: string, host: string | undefined): string | BadRequest {
  const [, authority, path = "/"] = ABSOLUTE.exec(url) ?? [];
  if (authority !== undefined && authority.toLowerCase() === host?.toLowerCase()) return path;
  const message =
    "the request target must be a path, or a URL of the server that Host names; this is not a proxy";
  return new BadRequest(400, "invalid_target", message);
}

/** Headers that both ports read or refuse, whatever the request is about. */
const REQUEST_ID = new RegExp(`^[\\x21-\\x7e]{1,${REQUEST_ID_LENGTH_MAX}}$`);

/** The client's request id. Undefined if it sent none. If sent twice, it has ", " in it and is refused. */
export function requestIdOf(headers: IncomingHttpHeaders): string | BadRequest | undefined {
  const id = headers["x-dynamo-request-id"] as string | undefined;
  if (id === undefined || isRequestId(id)) return id;
  const rule = `1 to ${REQUEST_ID_LENGTH_MAX} printable ASCII characters without spaces`;
  return new BadRequest(400, "invalid_request_id", `${REQUEST_ID_HEADER} is not ${rule}`);
}

export function isRequestId(text: string): boolean {
  return REQUEST_ID.test(text);
}

/**
 * What HTTP offers and this store does not. It is better to refuse it than to ignore it silently.
 * `isVersioned`: what the request is about has versions, and a write may depend on one.
 */
export function unsupportedIn(
  { method = "", headers }: Pick<IncomingMessage, "method" | "headers">,
  { isVersioned = false } = {},
): BadRequest | undefined {
  if (headers["if-match"] !== undefined && !isVersioned) return unsupportedPrecondition("If-Match");
  const known = headers["if-none-match"];
  // A read may name the version that its client has. A write may depend on none.
  if (known !== undefined && (known === "*" || !isSafeMethod(method)))
    return unsupportedPrecondition("If-None-Match");
  if (headers["if-unmodified-since"] !== undefined) return unsupportedPrecondition("If-Unmodified-Since");
  if (headers["content-range"] !== undefined) {
    return new BadRequest(400, "invalid_request", "Content-Range: a value is written whole");
  }
  if (headers.expect !== undefined && headers.expect.toLowerCase() !== "100-continue") {
    return new BadRequest(417, "expectation_failed", "the only expectation met is 100-continue");
  }
  const coding = headers["transfer-encoding"];
  if (coding !== undefined && coding.toLowerCase() !== "chunked") {
    return new BadRequest(400, "encoding_unsupported", "the only Transfer-Encoding accepted is chunked");
  }
  const encoding = headers["content-encoding"];
  if (encoding !== undefined && encoding.toLowerCase() !== "identity") {
    const message =
      "Content-Encoding is not supported: send the bytes without it, or name the encoding in Content-Type";
    return new BadRequest(415, "encoding_unsupported", message);
  }
  // An offer of HTTP/2 (curl --http2, Java) may be ignored. Other protocols must be refused.
  const upgrade = headers.upgrade;
  if (upgrade !== undefined && upgrade.toLowerCase() !== "h2c") {
    return new BadRequest(400, "invalid_request", "Upgrade is not supported: use HTTP/1.1");
  }
  return undefined;
}

/** For a request that has a body and must not have one. */
export function bodyRefusal(method: string): BadRequest {
  return new BadRequest(400, "invalid_request", `${method} takes no body`);
}

function unsupportedPrecondition(name: string): BadRequest {
  const message = `${name} is not supported: send ${CONTEXT_HEADER} instead; concurrent writes become siblings`;
  return new BadRequest(400, "precondition_unsupported", message);
}
