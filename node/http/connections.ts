import { randomUUID } from "node:crypto";
import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { type ErrorAnswer, errorHeaders, errorText } from "./errors.ts";
import type { HttpLimits, HttpObserver } from "./limits.ts";
import { type ConnectionState, connectionState, endAndLinger, LINGER_MS, requestIdFor } from "./request.ts";

/**
 * Connection management for the HTTP ports: the connection limit, slow-client timeouts, responses to protocol
 * errors, and fair scheduling of the parser.
 */


/**
 * Tracks the open connections of one port and enforces `maxConnections`.
 *
 * At the limit, a new connection evicts the one that has been idle longest. Rejecting new connections instead
 * would let a single client block the port by opening that many and sending nothing.
 *
 * Invariant: a connection is never evicted while the node is processing its request. One that is waiting for
 * its client to send a body or read a response is evicted only if none is idle.
 *
 * There is deliberately no LRU list. Reordering a map on every request doubled the garbage collector's
 * copying and cost a seventh more CPU per get (docs/explanation/benchmarks.md).
 */
export class Connections {
  readonly #limits: HttpLimits;
  readonly #observer: Pick<HttpObserver, "connectionRefused">;
  readonly #open = new Set<Socket>();
  /** The connections that had been idle longest at the last scan. The last element is evicted first. */
  #idleLongest: Socket[] = [];
  #lookedMs = 0;

  /** `server` must not be listening yet. */
  constructor(server: Server, limits: HttpLimits, observer: Pick<HttpObserver, "connectionRefused">) {
    this.#limits = limits;
    this.#observer = observer;
    server.on("connection", (socket) => this.#takeIn(socket));
    server.on("timeout", (socket) => this.#onTimeout(socket));
  }

  get size(): number {
    return this.#open.size;
  }

  all(): Iterable<Socket> {
    return this.#open;
  }

  #takeIn(socket: Socket): void {
    if (this.#open.size >= this.#limits.maxConnections) {
      const other = this.#nextIdle() ?? this.#longestAwaited();
      this.#observer.connectionRefused("max_connections");
      (other ?? socket).destroy();
      if (other === undefined) return;
      this.#open.delete(other);
    }
    this.#open.add(socket);
    // This creates the connection's state, which marks it as active now.
    const { leaving } = connectionState(socket);
    socket.once("close", () => {
      this.#open.delete(socket);
      // Node.js does not notify a response that is queued behind another one when the connection closes.
      for (const gone of leaving.keys()) gone();
    });
  }

  /**
   * Called when no bytes were sent or received for the socket's timeout: `responseIdleTimeoutMs`, or less
   * after `evictSlowClients`. The connection stays open if the node is still processing the request;
   * otherwise the client may be gone.
   */
  #onTimeout(socket: Socket): void {
    const state = connectionState(socket);
    const isHurried = socket.timeout === this.#limits.tightSilenceMs;
    if (isIdle(state)) {
      socket.destroy();
    } else if (awaitedSinceMs(state) === Infinity || (state.cutBody !== undefined && !isHurried)) {
      // Node.js has its own timeout for a stalled body. The socket timeout fires only once, so it must be
      // rearmed.
      socket.setTimeout(this.#limits.answerTimeoutMs);
    } else {
      this.#refuse(socket, isHurried ? "too_slow" : "response_unread");
    }
  }

  /**
   * Call this frequently under memory pressure. It shortens the timeouts of the clients that the node is
   * waiting for, because a few slow clients could otherwise hold the entire memory budget.
   */
  hurry(nowMs: number): void {
    const { tightTimeoutMs, tightSilenceMs } = this.#limits;
    for (const socket of this.#open) {
      const sinceMs = awaitedSinceMs(connectionState(socket));
      if (sinceMs === Infinity) continue;
      if (sinceMs <= nowMs - tightTimeoutMs) this.#refuse(socket, "too_slow");
      else if (socket.timeout !== tightSilenceMs) socket.setTimeout(tightSilenceMs);
    }
  }

  #refuse(socket: Socket, why: "too_slow" | "response_unread"): void {
    const { cutBody } = connectionState(socket);
    this.#observer.connectionRefused(why);
    if (cutBody === undefined) socket.destroy();
    else cutBody("insufficient_capacity");
  }

  #nextIdle(): Socket | undefined {
    for (let next = this.#idleLongest.pop(); next !== undefined; next = this.#idleLongest.pop()) {
      const state = connectionState(next);
      if (this.#open.has(next) && isIdle(state) && state.heardMs <= this.#lookedMs) return next;
    }
    this.#lookedMs = performance.now();
    const idle = [...this.#open].filter((socket) => isIdle(connectionState(socket)));
    // Scanning all connections takes milliseconds, so one scan selects candidates for many evictions.
    this.#idleLongest = idle
      .sort((a, b) => connectionState(a).heardMs - connectionState(b).heardMs)
      .slice(0, Math.ceil(this.#limits.maxConnections / 8))
      .reverse();
    return this.#idleLongest.pop();
  }

  #longestAwaited(): Socket | undefined {
    let longest: Socket | undefined;
    let sinceMs = Infinity;
    for (const socket of this.#open) {
      const awaitedMs = awaitedSinceMs(connectionState(socket));
      if (awaitedMs >= sinceMs) continue;
      longest = socket;
      sinceMs = awaitedMs;
    }
    return longest;
  }
}

/** Whether the response to every request on the connection has been flushed. */
function isIdle({ last, isAnswering }: ConnectionState): boolean {
  return !isAnswering && (last === undefined || last.response.writableFinished);
}

/**
 * The time since which the node has been waiting for the client to send the rest of a body or to read a
 * response. Infinity if it is not waiting for the client.
 */
function awaitedSinceMs({ last, isAnswering, cutBody, pipeline, leaving, heardMs }: ConnectionState): number {
  // A request whose body is still arriving also counts toward the pipeline length.
  if (pipeline.length > (cutBody === undefined ? 0 : 1)) return Infinity;
  if (cutBody !== undefined) return heardMs;
  const [leavingMs] = leaving.values();
  if (leavingMs !== undefined) return leavingMs;
  const isUntaken =
    isAnswering || (last !== undefined && last.response.writableEnded && !last.response.writableFinished);
  return isUntaken ? heardMs : Infinity;
}

/**
 * Responds to input that never became a request: malformed bytes, oversized headers or a request timeout. The
 * default responses of Node.js have no body, whereas these are JSON like all other errors. The connection is
 * always closed, because the start of the next request is unknown.
 *
 * Invariant: earlier requests on the connection get their responses first, because their writes have been
 * applied and the client must know that.
 */
export function answerConnectionErrors(server: Server, observer: HttpObserver): void {
  server.on("clientError", (error: NodeJS.ErrnoException, socket: Duplex) => {
    const state = connectionState(socket);
    // The parser raises an error for every further chunk of a malformed stream. Those chunks are discarded.
    if (state.isBroken) return;
    observer.connectionRefused(error.code ?? "unknown");
    if (socket.writable) answerBrokenInput(socket, state, ANSWERS.get(error.code ?? "") ?? NOT_HTTP);
    else socket.destroy();
  });
  server.on("connect", (_request, socket) => {
    observer.connectionRefused("CONNECT");
    // Allow is empty because no method is allowed for a target on another server.
    const answer = {
      status: 405,
      code: "method_not_allowed",
      message: "this is not a proxy",
      headers: ["Allow", ""],
    };
    // Node.js has detached its parser from the socket and may already have reused it for another connection,
    // so no more bytes may reach it, from this chunk or a later one. The socket must still be read, or its
    // end would go unnoticed.
    connectionState(socket).isBroken = true;
    for (const event of ["data", "end"]) socket.removeAllListeners(event);
    // Node.js has removed its error listener, and an unhandled error would crash the process.
    socket.on("error", () => socket.destroy());
    // An earlier response may still be unflushed, so the slow-client timeout must continue to apply.
    socket.on("timeout", () => server.emit("timeout", socket));
    socket.resume();
    afterwards(connectionState(socket).last?.response, () => refuse(socket, answer));
  });
}

const ANSWERS: ReadonlyMap<string, ErrorAnswer> = new Map([
  [
    "HPE_HEADER_OVERFLOW",
    { status: 431, code: "headers_too_large", message: "request line and headers are too long" },
  ],
  [
    "HPE_CHUNK_EXTENSIONS_OVERFLOW",
    { status: 413, code: "value_too_large", message: "chunk extensions are too long" },
  ],
  // Which transfer codings the parser rejects by itself depends on the Node.js version.
  [
    "HPE_INVALID_TRANSFER_ENCODING",
    {
      status: 400,
      code: "encoding_unsupported",
      message: "the only Transfer-Encoding accepted is chunked, once and without Content-Length",
    },
  ],
  [
    "ERR_HTTP_REQUEST_TIMEOUT",
    { status: 408, code: "request_timeout", message: "the request was not complete in time" },
  ],
]);

const NOT_HTTP: ErrorAnswer = {
  status: 400,
  code: "invalid_request",
  message: "this is not valid HTTP/1.1",
};

function answerBrokenInput(socket: Duplex, state: ConnectionState, answer: ErrorAnswer): void {
  state.isBroken = true;
  const { last } = state;
  if (last === undefined || last.request.complete) {
    afterwards(last?.response, () => refuse(socket, answer));
  } else if (last.response.headersSent) {
    // The malformed bytes belong to a request whose response was sent before its body was complete.
    afterwards(last.response, () => hangUp(socket));
  } else {
    refuseRequest(last.request, last.response, answer);
    state.cutBody?.("cut_short");
  }
}

/**
 * Runs `callback` once `last` has been flushed. Responses are sent in order, so all earlier ones have been
 * too.
 */
function afterwards(last: ServerResponse | undefined, act: () => void): void {
  if (last === undefined || last.writableFinished) act();
  else last.once("finish", act);
}

function refuse(socket: Duplex, answer: ErrorAnswer): void {
  if (!socket.writable) return;
  const requestId = randomUUID();
  const text = errorText(answer, requestId);
  const headers = [...errorHeaders(answer, requestId, text), "Connection", "close"];
  let head = `HTTP/1.1 ${answer.status} ${STATUS_CODES[answer.status]!}\r\nDate: ${new Date().toUTCString()}\r\n`;
  for (let i = 0; i < headers.length; i += 2) head += `${headers[i]}: ${headers[i + 1]}\r\n`;
  socket.write(`${head}\r\n${text}`);
  hangUp(socket);
}

function hangUp(socket: Duplex): void {
  socket.on("error", () => socket.destroy());
  socket.end();
  setTimeout(() => socket.destroy(), LINGER_MS).unref();
}

/** Rejects a request before it reaches any handler, and closes its connection. */
export function refuseRequest(request: IncomingMessage, response: ServerResponse, answer: ErrorAnswer): void {
  const requestId = requestIdFor(request.headers);
  const text = errorText(answer, requestId);
  response.writeHead(answer.status, [...errorHeaders(answer, requestId, text), "Connection", "close"]);
  if (request.complete) response.end(text);
  else endAndLinger(request, response, text);
}

/** The most that the parser is given at once: about a hundred requests. */
const MAX_PIECE_BYTES = 2 * 1024;

/** The same limit while a body is arriving. Further requests may follow the body in the same chunk. */
const MAX_BODY_PIECE_BYTES = 16 * 1024;

/** Listeners for a socket's `data` and `end` events. */
interface SocketReader {
  readonly data: (chunk: Buffer) => void;
  readonly end: () => void;
}

/** Attaches Node's HTTP parser to connections of one server. */
export interface ParserSource {
  readonly server: Server;
  /** Node's own `connection` listener, which attaches a parser to the socket. */
  readonly takeIn: (socket: Socket) => void;
  readonly turns: ParserTurns;
}

/**
 * Stops the server from attaching a parser to new connections. Call this before adding any `connection`
 * listener.
 */
export function takeParsers(server: Server, observer: Pick<HttpObserver, "connectionRefused">): ParserSource {
  const [takeIn] = server.listeners("connection") as ((socket: Socket) => void)[];
  if (takeIn === undefined) throw new Error("this Node.js has no listener for the connections of a server");
  server.removeListener("connection", takeIn);
  return { server, takeIn, turns: new ParserTurns(observer) };
}

/** Enables time-sliced parsing for all connections. Call this before adding any `connection` listener. */
export function parseInTurns(server: Server, observer: Pick<HttpObserver, "connectionRefused">): void {
  const parsers = takeParsers(server, observer);
  server.on("connection", (socket) => {
    const feed: ParserFeed = new ParserFeed(socket, parsers, {
      data: (chunk) => void feed.take(chunk),
      end: () => feed.end(),
    });
  });
}

/** Sits between a connection and its parser, and feeds the parser in small chunks. */
export class ParserFeed {
  readonly #socket: Socket;
  readonly #state: ConnectionState;
  readonly #turns: ParserTurns;
  readonly #parser: SocketReader;

  /** Redirects the socket's events to `reader`, which forwards whatever is meant for the parser. */
  constructor(socket: Socket, { server, takeIn, turns }: ParserSource, reader: SocketReader) {
    this.#socket = socket;
    this.#state = connectionState(socket);
    this.#turns = turns;
    takeIn.call(server, socket);
    this.#parser = {
      data: socket.listeners("data").at(-1) as SocketReader["data"],
      end: socket.listeners("end").at(-1) as SocketReader["end"],
    };
    for (const event of ["data", "end"] as const) {
      socket.removeListener(event, this.#parser[event]);
      // The parser reads the socket directly, bypassing listeners, until a new one is added. So re-add the
      // reader.
      socket.removeListener(event, reader[event]);
      socket.on(event, reader[event]);
    }
  }

  /** Returns the number of bytes that the parser consumed. The rest is pushed back onto the socket. */
  take(chunk: Buffer): number {
    const socket = this.#socket;
    let taken = 0;
    for (let pieces = 0; taken < chunk.length; pieces++) {
      // The remaining bytes are not needed, and the parser may have been reused for another connection.
      if (socket.destroyed || this.#state.isBroken) return chunk.length;
      if (!this.#turns.mayWork(pieces)) {
        this.#turns.wait(socket, chunk.length - taken > MAX_PIECE_BYTES);
        break;
      }
      const isBody = this.#state.last?.request.complete === false;
      const piece = chunk.subarray(taken, taken + (isBody ? MAX_BODY_PIECE_BYTES : MAX_PIECE_BYTES));
      this.#turns.work(() => this.#parser.data.call(socket, piece));
      taken += piece.length;
      // Node.js pauses a client that is not reading its responses, and resumes it later by itself.
      if (socket.isPaused()) break;
    }
    if (taken < chunk.length && !socket.destroyed) socket.unshift(chunk.subarray(taken));
    return taken;
  }

  /** Signals that the client has finished sending. */
  end(): void {
    this.#parser.end.call(this.#socket);
  }
}

/** The approximate time per event loop iteration for parsing, including the handlers that it starts. */
const MAX_TURN_MS = 10;

/** The number of connections resumed per event loop iteration. */
const MAX_RESUMED = 64;

/** With more waiting connections than this, those with a large backlog are closed. Each can buffer 64 KiB. */
const MAX_WAITING = 1_024;

/**
 * Shares event loop time fairly among the connections of one port.
 *
 * A client can pipeline a thousand requests on each of hundreds of connections, and parsing them all at once
 * would starve other clients for seconds. So each connection gets a time slice and then waits until the
 * others have had theirs. Unread bytes apply backpressure to the client.
 */
export class ParserTurns {
  readonly #observer: Pick<HttpObserver, "connectionRefused">;
  readonly #waiting = new Set<Socket>();
  #spentMs = 0;
  #isScheduled = false;

  constructor(observer: Pick<HttpObserver, "connectionRefused">) {
    this.#observer = observer;
  }

  /**
   * Whether the parser may consume another chunk, given how many it has just consumed from this connection.
   */
  mayWork(pieces: number): boolean {
    return this.#spentMs < MAX_TURN_MS && (pieces === 0 || this.#waiting.size === 0);
  }

  work(parse: () => void): void {
    this.#schedule();
    const startMs = performance.now();
    parse();
    this.#spentMs += performance.now() - startMs;
  }

  /**
   * Pauses the socket until its next time slice. `hasBacklog` means that it has buffered more than one chunk.
   */
  wait(socket: Socket, hasMuch: boolean): void {
    if (hasMuch && this.#waiting.size >= MAX_WAITING && !this.#waiting.has(socket)) {
      this.#observer.connectionRefused("flood");
      socket.destroy();
      return;
    }
    socket.pause();
    this.#waiting.add(socket);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(this.#begin);
  }

  readonly #begin = (): void => {
    this.#isScheduled = false;
    this.#spentMs = 0;
    let resumed = 0;
    for (const socket of this.#waiting) {
      this.#waiting.delete(socket);
      socket.resume();
      if (++resumed === MAX_RESUMED) break;
    }
    if (this.#waiting.size > 0) this.#schedule();
  };
}
