import { randomUUID } from "node:crypto";
import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { type ErrorAnswer, errorHeaders, errorText } from "./errors.ts";
import type { HttpLimits, HttpObserver } from "./limits.ts";
import { type ConnectionState, connectionState, endAndLinger, LINGER_MS, requestIdFor } from "./request.ts";

/**
 * The open connections of one port, never more than `max`.
 * Intuition: suppose that a server turned new clients away at its limit. Then one stranger could block it: it
 * only has to hold that many connections and send nothing. So the new client comes in, and the connection
 * that has been idle longest is closed.
 * Invariant: no connection is closed for another while the node works on its request. A client may have to
 * send its body or to read its answer. Its connection is closed only if none is idle.
 *
 * Nothing here is moved at each request. A map in the order of the requests makes the collector copy twice as
 * much. That cost a seventh more CPU for each get (docs/explanation/benchmarks.md).
 */
export class Connections {
  readonly #limits: HttpLimits;
  readonly #observer: Pick<HttpObserver, "connectionRefused">;
  readonly #open = new Set<Socket>();
  /** Those that were idle longest when all were last looked at. The next one to close is the last. */
  #idleLongest: Socket[] = [];
  #lookedMs = 0;

  /** `server` must not listen yet. */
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
    // This creates the state, so a new connection counts as heard now.
    const { leaving } = connectionState(socket);
    socket.once("close", () => {
      this.#open.delete(socket);
      // If an answer waits behind another one, Node does not tell it that the connection has closed.
      for (const gone of leaving.keys()) gone();
    });
  }

  /**
   * No byte went either way for as long as the socket allows (`answerTimeoutMs`, or less after `hurry`). If
   * the node still works on the request, the connection stays. Otherwise the client may be gone.
   */
  #onTimeout(socket: Socket): void {
    const state = connectionState(socket);
    const isHurried = socket.timeout === this.#limits.tightSilenceMs;
    if (isIdle(state)) {
      socket.destroy();
    } else if (awaitedSinceMs(state) === Infinity || (state.cutBody !== undefined && !isHurried)) {
      // For a body that does not come, Node has a timeout of its own. This one would not come again by
      // itself.
      socket.setTimeout(this.#limits.answerTimeoutMs);
    } else {
      this.#refuse(socket, isHurried ? "too_slow" : "response_unread");
    }
  }

  /**
   * Call this often while clients make the node hold almost all that it may. A client that the node waits for
   * then has little time, and must not be silent. Otherwise a few such clients could shut out all others.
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
    // A look at all connections takes some milliseconds, so one look serves many new clients.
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

/** Whether every request that came has its answer, and the client has taken it. */
function isIdle({ last, isAnswering }: ConnectionState): boolean {
  return !isAnswering && (last === undefined || last.response.writableFinished);
}

/**
 * Since when the node can do nothing until the client sends the rest of a body, or reads an answer. Infinity
 * if it does not wait for the client.
 */
function awaitedSinceMs({ last, isAnswering, cutBody, pipeline, leaving, heardMs }: ConnectionState): number {
  // A request whose body is still arriving has its place in the pipeline, too.
  if (pipeline.length > (cutBody === undefined ? 0 : 1)) return Infinity;
  if (cutBody !== undefined) return heardMs;
  const [leavingMs] = leaving.values();
  if (leavingMs !== undefined) return leavingMs;
  const isUntaken =
    isAnswering || (last !== undefined && last.response.writableEnded && !last.response.writableFinished);
  return isUntaken ? heardMs : Infinity;
}

/**
 * Answers what never became a request: broken bytes, a head that is too long, a client that is too slow.
 * Node's own answers have no body. These are JSON like every other. The connection is always closed, because
 * the start of the next request is unknown.
 * Invariant: the requests before the broken bytes are answered first. What they wrote is stored, so their
 * client must be told.
 */
export function answerConnectionErrors(server: Server, observer: HttpObserver): void {
  server.on("clientError", (error: NodeJS.ErrnoException, socket: Duplex) => {
    const state = connectionState(socket);
    // Node's parser reports each further piece of a broken stream. These pieces are read and dropped.
    if (state.isBroken) return;
    observer.connectionRefused(error.code ?? "unknown");
    if (socket.writable) answerBrokenInput(socket, state, ANSWERS.get(error.code ?? "") ?? NOT_HTTP);
    else socket.destroy();
  });
  server.on("connect", (_request, socket) => {
    observer.connectionRefused("CONNECT");
    // No method is allowed for a target that names another server.
    const answer = {
      status: 405,
      code: "method_not_allowed",
      message: "this is not a proxy",
      headers: ["Allow", ""],
    };
    // Node's parser has left the socket, and another connection may have it by now. So no more bytes may
    // reach it, neither of this piece nor of the next one. Without a reader, the end of the socket would go
    // unnoticed.
    connectionState(socket).isBroken = true;
    for (const event of ["data", "end"]) socket.removeAllListeners(event);
    // Node listens no more. An error that nobody hears ends the process.
    socket.on("error", () => socket.destroy());
    // An earlier answer may still be leaving, and the client must take it in time (connections.ts).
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
  // Which codings the parser refuses itself depends on the version of Node.js.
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
    // The bytes belong to a request that was answered before it was complete.
    afterwards(last.response, () => hangUp(socket));
  } else {
    refuseRequest(last.request, last.response, answer);
    state.cutBody?.("cut_short");
  }
}

/** Answers leave in the order of the requests. When the last one has left, all have. */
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

/** Refuses a request as a whole, whatever would have served it, and ends its connection. */
export function refuseRequest(request: IncomingMessage, response: ServerResponse, answer: ErrorAnswer): void {
  const requestId = requestIdFor(request.headers);
  const text = errorText(answer, requestId);
  response.writeHead(answer.status, [...errorHeaders(answer, requestId, text), "Connection", "close"]);
  if (request.complete) response.end(text);
  else endAndLinger(request, response, text);
}

/** The parser gets this much at once: at most some hundred requests. */
const MAX_PIECE_BYTES = 2 * 1024;

/** The same, while a body arrives. Requests may follow it. */
const MAX_BODY_PIECE_BYTES = 16 * 1024;

/** Who gets the bytes of a connection, and its end. */
interface SocketReader {
  readonly data: (chunk: Buffer) => void;
  readonly end: () => void;
}

/** Gives connections of one server a parser. */
export interface ParserSource {
  readonly server: Server;
  /** Node's own listener for connections. */
  readonly takeIn: (socket: Socket) => void;
  readonly turns: ParserTurns;
}

/** Call this before the server has any other listener for connections. From now on, they get no parser. */
export function takeParsers(server: Server, observer: Pick<HttpObserver, "connectionRefused">): ParserSource {
  const [takeIn] = server.listeners("connection") as ((socket: Socket) => void)[];
  if (takeIn === undefined) throw new Error("this Node.js has no listener for the connections of a server");
  server.removeListener("connection", takeIn);
  return { server, takeIn, turns: new ParserTurns(observer) };
}

/** From now on, all connections of the server are read in turns. Call it as early as `takeParsers`. */
export function parseInTurns(server: Server, observer: Pick<HttpObserver, "connectionRefused">): void {
  const parsers = takeParsers(server, observer);
  server.on("connection", (socket) => {
    const feed: ParserFeed = new ParserFeed(socket, parsers, {
      data: (chunk) => void feed.take(chunk),
      end: () => feed.end(),
    });
  });
}

/** Stands between one connection and its parser, and gives the parser its bytes in small pieces. */
export class ParserFeed {
  readonly #socket: Socket;
  readonly #state: ConnectionState;
  readonly #turns: ParserTurns;
  readonly #parser: SocketReader;

  /** From now on, `reader` gets what the socket gives. It passes on what is for the parser. */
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
      // The parser reads past all listeners until a new one comes. So the reader comes again.
      socket.removeListener(event, reader[event]);
      socket.on(event, reader[event]);
    }
  }

  /** Returns how many bytes the parser took. The socket gives the rest again later. */
  take(chunk: Buffer): number {
    const socket = this.#socket;
    let taken = 0;
    for (let pieces = 0; taken < chunk.length; pieces++) {
      // Nobody wants the rest, and the parser may belong to another connection.
      if (socket.destroyed || this.#state.isBroken) return chunk.length;
      if (!this.#turns.mayWork(pieces)) {
        this.#turns.wait(socket, chunk.length - taken > MAX_PIECE_BYTES);
        break;
      }
      const isBody = this.#state.last?.request.complete === false;
      const piece = chunk.subarray(taken, taken + (isBody ? MAX_BODY_PIECE_BYTES : MAX_PIECE_BYTES));
      this.#turns.work(() => this.#parser.data.call(socket, piece));
      taken += piece.length;
      // Node stops a client that does not take its answers, and lets it go on by itself.
      if (socket.isPaused()) break;
    }
    if (taken < chunk.length && !socket.destroyed) socket.unshift(chunk.subarray(taken));
    return taken;
  }

  /** The client has sent its last byte. */
  end(): void {
    this.#parser.end.call(this.#socket);
  }
}

/** In one turn of the event loop, Node's parser and what its requests begin take little more time. */
const MAX_TURN_MS = 10;

/** Connections that go on in one turn. */
const MAX_RESUMED = 64;

/** If more connections wait, those that sent a lot are closed. Each can hold 64 KiB. */
const MAX_WAITING = 1_024;

/**
 * Shares the time of the event loop among the connections of one port.
 * Intuition: a client may send a thousand requests at once, on hundreds of connections. If the parser took
 * all of them, nobody else would be heard for seconds. So each connection gets a little, and then it waits
 * until all others had their turn. What has not been read stays with the client.
 */
export class ParserTurns {
  readonly #observer: Pick<HttpObserver, "connectionRefused">;
  readonly #waiting = new Set<Socket>();
  #spentMs = 0;
  #isScheduled = false;

  constructor(observer: Pick<HttpObserver, "connectionRefused">) {
    this.#observer = observer;
  }

  /** Whether the parser may take one more piece. Pass how many it has taken from this connection just now. */
  mayWork(pieces: number): boolean {
    return this.#spentMs < MAX_TURN_MS && (pieces === 0 || this.#waiting.size === 0);
  }

  work(parse: () => void): void {
    this.#schedule();
    const startMs = performance.now();
    parse();
    this.#spentMs += performance.now() - startMs;
  }

  /** The socket gives nothing more until its next turn. `hasMuch`: it holds more than one piece. */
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
