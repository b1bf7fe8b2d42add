/**
 * A fast path that serves simple GETs and PUTs straight from the socket, without the request and response
 * objects of node:http. It calls the same handler (kv.ts) and leaves everything unusual to node:http.
 *
 * Without it, a three-node cluster on Node.js 24 needs 20 % more CPU per cached get and 11 % more per put
 * (1 KiB values). A second parser risks request smuggling, so fast-path.test.ts fuzzes it against node:http.
 */
import { type IncomingHttpHeaders, type IncomingMessage, type Server, STATUS_CODES } from "node:http";
import type { Socket } from "node:net";
import { ParserFeed, type ParserSource, takeParsers } from "./connections.ts";
import { MAX_HEADERS, type HttpLimits, type HttpObserver } from "./limits.ts";
import { type ConnectionState, connectionState } from "./request.ts";

/**
 * A GET or PUT of a key that came whole and alone in one piece. Nothing in its head changes where it ends. It
 * stands where Node's IncomingMessage stands otherwise, and has the same names.
 */
export interface PlainRequest {
  readonly socket: Socket;
  readonly method: "GET" | "PUT";
  readonly url: string;
  readonly httpVersionMinor: 1;
  /** Names in lower case. None is there twice. */
  readonly headers: IncomingHttpHeaders;
  /** Empty, because it is only asked for names that are there twice, and for too many of them. */
  readonly rawHeaders: readonly string[];
  readonly complete: true;
  /** A view of the piece. */
  readonly body: Uint8Array;
}

const MAX_CHUNK_BYTES = 64 * 1024;
const MAX_HEAD_BYTES = 4 * 1024;
const HEAD_END = Buffer.from("\r\n\r\n");
const FIRST_LINE = /^(GET|PUT) (\/v1\/kv\/[\x21-\x7e]+) HTTP\/1\.1\r\n/;
/**
 * A name, and a value of plain characters. No folding, no bare CR or LF. No part of it can match in two ways:
 * otherwise a head of spaces would take a third of a second.
 */
const HEADER_LINE = /([A-Za-z0-9-]+):([\t\x20-\x7e]*)\r\n/y;
const LENGTH = /^\d{1,6}$/;
/** They change where the request ends, or what happens to its connection. */
const UNUSUAL = new Set(["transfer-encoding", "expect", "upgrade", "trailer", "te", "proxy-connection"]);
const NOTHING: readonly string[] = [];

/**
 * Reads a chunk of bytes if it is exactly one plain request. It must begin with the method and end with the
 * last byte of the body. This is strict on purpose: Node's parser gets everything unusual. A chunk that reads
 * like a request may still be part of a body. The caller must know whether it is.
 */
export function plainRequest(chunk: Buffer, socket: Socket): PlainRequest | undefined {
  if (chunk.length > MAX_CHUNK_BYTES) return undefined;
  const headEnd = chunk.indexOf(HEAD_END);
  if (headEnd === -1 || headEnd > MAX_HEAD_BYTES) return undefined;
  const head = chunk.toString("latin1", 0, headEnd + 2);
  const first = FIRST_LINE.exec(head);
  if (first === null) return undefined;
  const headers = headersOf(head, first[0].length);
  if (headers === undefined) return undefined;
  const method = first[1] as "GET" | "PUT";
  const length = headers["content-length"];
  if (length === undefined ? method === "PUT" : method === "GET" || !LENGTH.test(length)) return undefined;
  const bodyAt = headEnd + 4;
  if (chunk.length !== bodyAt + Number(length ?? 0)) return undefined;
  return {
    socket,
    method,
    url: first[2]!,
    httpVersionMinor: 1,
    headers,
    rawHeaders: NOTHING,
    complete: true,
    body: chunk.subarray(bodyAt),
  };
}

function headersOf(head: string, from: number): IncomingHttpHeaders | undefined {
  const headers: IncomingHttpHeaders = {};
  let lines = 0;
  for (let at = from; at < head.length; at = HEADER_LINE.lastIndex) {
    HEADER_LINE.lastIndex = at;
    const line = HEADER_LINE.exec(head);
    if (line === null || ++lines > MAX_HEADERS) return undefined;
    const name = line[1]!.toLowerCase();
    // This also refuses the names that every object has, such as "constructor".
    if (headers[name] !== undefined || UNUSUAL.has(name)) return undefined;
    headers[name] = line[2]!.trim();
  }
  const { host, connection } = headers;
  if (host === undefined) return undefined;
  return connection === undefined || connection.toLowerCase() === "keep-alive" ? headers : undefined;
}

/**
 * Each piece that arrives is looked at here first. If it is one whole plain request, it is served
 * from here, and the parser never sees it. The parser gets everything else unchanged. It gets a connection
 * only with the first such piece, because a parser costs as much as a request.
 *
 * Two invariants keep one client's bytes from being taken for something else:
 *
 * - A piece counts as a request only if the parser would take it for one. So it is served here only at a
 *   proven boundary. Either it is the first piece of its connection, or the previous one was served here too.
 *   Or the parser found in the previous one exactly the one request that it spells, whole, with the same
 *   lines.
 * - No answer overtakes another. All answers of the parser have left before, and the next piece waits until
 *   this answer has left.
 */
interface PlainService {
  readonly limits: Pick<HttpLimits, "answerTimeoutMs" | "headersTimeoutMs" | "keepAliveTimeoutMs">;
  /** False while answers must end their connections. Then the parser gets everything. */
  readonly isOpen: () => boolean;
  readonly serve: (request: PlainRequest, answer: PlainAnswer) => void;
  readonly observer: Pick<HttpObserver, "connectionRefused">;
}

/** Call this before the server has any other listener for connections. */
export function servePlainRequests(server: Server, service: PlainService): void {
  const parsers = takeParsers(server, service.observer);
  server.on("connection", (socket) => new PlainConnection(socket, service, parsers));
}

/** Node reads at most this much at once. */
const MAX_READ_BYTES = 64 * 1024;

class PlainConnection {
  readonly #socket: Socket;
  readonly #service: PlainService;
  readonly #parsers: ParserSource;
  readonly #state: ConnectionState;
  readonly #answerOptions: ConstructorParameters<typeof PlainAnswer>[1];
  /** Undefined until the first piece that is no plain request. */
  #parser: ParserFeed | undefined;
  /** Whether the next byte certainly begins a request. */
  #isAtBoundary = true;
  /** The client has sent its last byte, and its last answer has not left yet. */
  #hasEnded = false;
  #isPaused = false;

  constructor(socket: Socket, service: PlainService, parsers: ParserSource) {
    this.#socket = socket;
    this.#service = service;
    this.#parsers = parsers;
    this.#state = connectionState(socket);
    this.#state.hasParser = false;
    const { answerTimeoutMs, headersTimeoutMs, keepAliveTimeoutMs } = service.limits;
    this.#answerOptions = { answerTimeoutMs, keepAliveTimeoutMs, left: (isLast) => this.#left(isLast) };
    // A client that sends nothing has as long as one that sends a slow head.
    socket.setTimeout(headersTimeoutMs);
    socket.on("timeout", this.#timedOut);
    socket.on("error", this.#failed);
    socket.on("data", this.#receive);
    socket.on("end", this.#end);
  }

  readonly #receive = (chunk: Buffer): void => {
    const socket = this.#socket;
    if (this.#state.isAnswering) {
      // The client did not wait for its answer. This piece comes again after it. Before Node stops reading,
      // another one may come. Both count for the request that the client did not wait for.
      if (!this.#isPaused) this.#state.reservation?.grow(chunk.length + MAX_READ_BYTES);
      this.#isPaused = true;
      socket.pause();
      socket.unshift(chunk);
      return;
    }
    const request = plainRequest(chunk, socket);
    if (request !== undefined && this.#mayServe()) {
      this.#state.isAnswering = true;
      this.#state.heardMs = performance.now();
      this.#service.serve(request, new PlainAnswer(socket, this.#answerOptions));
      return;
    }
    this.#parser ??= this.#openParser();
    const { answerTimeoutMs, keepAliveTimeoutMs } = this.#service.limits;
    // Node ends the idle time only if it has begun it.
    if (socket.timeout === keepAliveTimeoutMs) socket.setTimeout(answerTimeoutMs);
    const requestsBefore = this.#state.requests;
    const taken = this.#parser.take(chunk);
    // The same piece comes again, and its beginning is still what it was.
    if (taken === 0) return;
    const isWhole = taken === chunk.length;
    const found = this.#state.requests === requestsBefore + 1 ? this.#state.last?.request : undefined;
    this.#isAtBoundary = isWhole && request !== undefined && found !== undefined && isThat(request, found);
  };

  readonly #end = (): void => {
    if (this.#state.isAnswering) this.#hasEnded = true;
    // The parser closes the socket here, unless it knows of an answer that is still to come.
    else if (this.#parser === undefined) this.#socket.end();
    else this.#parser.end();
  };

  /** Until there is a parser, its two duties for the socket are done here. */
  readonly #timedOut = (): void => void this.#parsers.server.emit("timeout", this.#socket);
  readonly #failed = (error: Error): void =>
    void this.#parsers.server.emit("clientError", error, this.#socket);

  /** Gives the connection to Node, but stays between the socket and the parser. */
  #openParser(): ParserFeed {
    const socket = this.#socket;
    socket.removeListener("timeout", this.#timedOut);
    socket.removeListener("error", this.#failed);
    this.#state.hasParser = true;
    return new ParserFeed(socket, this.#parsers, { data: this.#receive, end: this.#end });
  }

  #mayServe(): boolean {
    const { last } = this.#state;
    const haveAllLeft = last === undefined || last.response.writableFinished;
    return this.#isAtBoundary && haveAllLeft && this.#service.isOpen();
  }

  #left(isLast: boolean): void {
    const socket = this.#socket;
    // The parser of a closed socket may belong to another one by now.
    if (socket.destroyed) return;
    if (isLast) {
      // The state stays, so that nothing is served that came after the last answer (RFC 9112, section 9.6).
      socket.destroySoon();
      return;
    }
    this.#state.isAnswering = false;
    const { keepAliveTimeoutMs } = this.#service.limits;
    if (socket.timeout !== keepAliveTimeoutMs) socket.setTimeout(keepAliveTimeoutMs);
    if (this.#hasEnded) this.#end();
    else if (this.#isPaused) {
      this.#isPaused = false;
      socket.resume();
    }
  }
}

/**
 * Whether the parser found exactly what the chunk spells, without one more line, and is through with it. The
 * length matters too: a body may spell a shorter request, and the beginning of the next one.
 */
function isThat({ method, url, headers }: PlainRequest, found: IncomingMessage): boolean {
  const isSame = found.method === method && found.url === url;
  const isAsLong = found.headers["content-length"] === headers["content-length"];
  return isSame && isAsLong && found.complete && found.rawHeaders.length === 2 * Object.keys(headers).length;
}

interface PlainAnswerOptions {
  /** How long a client may take nothing of an answer. */
  readonly answerTimeoutMs: number;
  readonly keepAliveTimeoutMs: number;
  /** Called once, when the kernel has the whole answer, or never will. */
  readonly left: (isLast: boolean) => void;
}

/**
 * The answer to a plain request, written to the socket itself. It stands where Node's ServerResponse stands
 * otherwise: it has the same names, and sends the same bytes.
 */
export class PlainAnswer {
  readonly #socket: Socket;
  readonly #keepAlive: string;
  readonly #answerTimeoutMs: number;
  readonly #left: (isLast: boolean) => void;
  #finished: (() => void) | undefined;
  #head = "";
  #isLast = false;
  /** Without a length, the body leaves in chunks (RFC 9112, section 7.1). */
  #isChunked = false;
  headersSent = false;
  writableEnded = false;

  constructor(socket: Socket, { answerTimeoutMs, keepAliveTimeoutMs, left }: PlainAnswerOptions) {
    this.#socket = socket;
    this.#keepAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(keepAliveTimeoutMs / 1_000)}`;
    this.#answerTimeoutMs = answerTimeoutMs;
    this.#left = left;
  }

  /** Bytes that the client has not taken. */
  get writableLength(): number {
    return this.#socket.writableLength;
  }

  /** `headers`: flat name-value pairs. Throws if a value could not be read as one header. */
  writeHead(status: number, headers: readonly string[]): void {
    let head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n`;
    let hasLength = status === 204 || status === 304;
    for (let i = 0; i < headers.length; i += 2) {
      const value = headers[i + 1]!;
      if (UNSAFE.test(value)) throw new TypeError(`the value of ${headers[i]} is no header value`);
      if (headers[i] === "Connection") this.#isLast = true;
      if (headers[i] === "Content-Length") hasLength = true;
      head += `${headers[i]}: ${value}\r\n`;
    }
    this.#isChunked = !hasLength;
    const chunked = hasLength ? "" : "Transfer-Encoding: chunked\r\n";
    this.#head = `${head}Date: ${date()}\r\n${this.#isLast ? "" : `${this.#keepAlive}\r\n`}${chunked}\r\n`;
  }

  write(text: string, encoding: "latin1" | "utf8" = "utf8"): boolean {
    if (!this.headersSent) this.#sendHead();
    if (!this.#isChunked) return this.#socket.write(text, encoding);
    // An empty chunk would end the body.
    if (text === "") return true;
    this.#socket.write(`${Buffer.byteLength(text, encoding).toString(16)}\r\n`, "latin1");
    this.#socket.write(text, encoding);
    return this.#socket.write("\r\n", "latin1");
  }

  /** `body` is undefined if the answer leaves in chunks. */
  end(body?: Uint8Array | string, encoding: "latin1" | "utf8" = "utf8"): void {
    if (typeof body === "string" && !this.headersSent && encoding === "latin1") {
      this.headersSent = true;
      this.#socket.write(this.#head + body, "latin1");
    } else {
      // Head and body leave in one piece.
      this.#socket.cork();
      if (!this.headersSent) this.#sendHead();
      if (typeof body === "string") this.#socket.write(body, encoding);
      else if (body !== undefined) this.#socket.write(body);
      if (this.#isChunked) this.#socket.write("0\r\n\r\n", "latin1");
      this.#socket.uncork();
    }
    this.writableEnded = true;
    if (this.#socket.writableLength === 0) return this.#finish();
    this.#awaitClient();
    // The callback of an empty write runs after all that was written before.
    this.#socket.write("", () => this.#finish());
  }

  /** "finish": the kernel has the whole answer, or never will. It has one listener, and comes once. */
  once(event: "finish" | "drain", listener: () => void): void {
    if (event === "finish") this.#finished = listener;
    else this.#awaitClient().once("drain", listener);
  }

  destroy(): void {
    this.#socket.destroy();
  }

  /** Most answers leave at once. They are spared the timer. */
  #awaitClient(): Socket {
    return this.#socket.setTimeout(this.#answerTimeoutMs);
  }

  #finish(): void {
    this.#left(this.#isLast);
    this.#finished?.();
  }

  #sendHead(): void {
    this.headersSent = true;
    this.#socket.write(this.#head, "latin1");
  }
}

/** Bytes that would end a header's line, and those that Node.js refuses too. */
const UNSAFE = /[^\t\x20-\x7e\x80-\xff]/;

let dateSecond = 0;
let dateText = "";

function date(): string {
  const second = Math.floor(Date.now() / 1_000);
  if (second !== dateSecond) {
    dateSecond = second;
    dateText = new Date(second * 1_000).toUTCString();
  }
  return dateText;
}
