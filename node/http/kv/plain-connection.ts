import type { IncomingMessage, Server } from "node:http";
import type { Socket } from "node:net";
import { type ConnectionState, connectionState } from "../server/connection-state.ts";
import type { HttpLimits } from "../server/http-limits.ts";
import type { HttpObserver } from "../server/http-observer.ts";
import { ParserFeed, type ParserSource, takeParsers } from "../server/parser-feed.ts";
import { PlainAnswer } from "./plain-answer.ts";
import { type PlainRequest, plainRequest } from "./plain-request.ts";

/**
 * Serves plain requests without Node's parser. Its request and answer objects are a quarter of what a get
 * costs, and two thirds of what a refusal costs (docs/explanation/decisions/0021-plain-requests.md).
 * Intuition: each piece that arrives is looked at here first. If it is one whole plain request, it is served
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
export interface PlainService {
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
const READ_BYTES_MAX = 64 * 1024;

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
      if (!this.#isPaused) this.#state.footprint?.grow(chunk.length + READ_BYTES_MAX);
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
