import type { IncomingMessage, ServerResponse } from "node:http";
import type { IsGone, RequestError } from "../core/coordinator/types.ts";
import { isRejection } from "../core/requests/admission.ts";
import { type ErrorResponse, HttpError } from "./errors.ts";
import { MAX_DRAINED_BYTES } from "./limits.ts";
import { type Chunk, RequestContext, type RequestContextDeps } from "./request-context.ts";
import {
  type ConnectionState,
  connectionState,
  endAndLinger,
  hasBody,
  isSafeMethod,
  type PipelineEntry,
  readBody,
  RequestAborted,
} from "./request.ts";

const MAX_SINGLE_WRITE_BYTES = 16 * 1024;
/** An estimate of the objects behind one request. Charged while it waits for earlier pipelined requests. */
const WAITING_REQUEST_BYTES = 4 * 1024;
/** Discarding a large body takes CPU time, so an overloaded node paces the clients that would send it again at once. */
const DISCARD_DELAY_MS = 750;
/**
 * For this long after a rejection, a connection's requests wait in a full queue. A rejection costs half as much as a
 * cached get, so clients that retried at once would otherwise leave the node time for nothing else.
 */
const REJECTION_INTERVAL_MS = 1_000;

/** A plain HTTP request, which holds a position in its connection's pipeline until it has a response. */
export class PlainContext extends RequestContext<IncomingMessage> {
  readonly #response: ServerResponse;
  readonly #connection: ConnectionState;
  readonly #entry: PipelineEntry;

  constructor(request: IncomingMessage, response: ServerResponse, deps: RequestContextDeps) {
    super(request, deps);
    this.#response = response;
    this.#connection = connectionState(request.socket);
    this.#entry = this.#connection.pipeline.enter(isSafeMethod(this.method));
  }

  get isAbandoned(): boolean {
    return this.request.socket.destroyed;
  }

  /** No other request may be in flight, because a connection that waits is exempt from the timeouts for slow clients. */
  get mayWait(): boolean {
    return this.#connection.pipeline.length === 1 && this.#connection.unflushed.size === 0;
  }

  protected readonly isGone: IsGone = () => this.isAbandoned || this.#connection.isGone();

  protected get alwaysWaits(): boolean {
    return this.#connection.lastActiveMs - this.#connection.rejectedMs < REJECTION_INTERVAL_MS;
  }

  protected override get isNewConnection(): boolean {
    return this.#connection.isNew;
  }

  protected get exceedsConnectionLimit(): boolean {
    return this.#connection.pipeline.length > this.deps.limits.maxPipelinedRequests;
  }

  /** Sends "100 Continue" if the client waits for it. */
  readBody(maxBytes: number, tooLarge: () => HttpError): Promise<Uint8Array> {
    if (this.#expectsContinue) this.#response.writeContinue();
    const reservation = this.reservations[0]!;
    return readBody(this.request, { maxBytes, tooLarge, reservation }).catch((error: unknown) => {
      throw error instanceof HttpError && error.code === "overloaded" ? this.shed("inflight_bytes") : error;
    });
  }

  waitForTurn(): Promise<number> | undefined {
    return this.#entry.isRunning ? undefined : this.#wait();
  }

  async #wait(): Promise<number> {
    const reservation = this.reservations[0]!;
    reservation.grow(WAITING_REQUEST_BYTES);
    if (reservation.isExceeded) throw this.shed("inflight_bytes");
    const startMs = performance.now();
    await new Promise<void>((resolve) => (this.#entry.onStart = resolve));
    if (this.#connection.isClosing) throw new RequestAborted();
    return performance.now() - startMs;
  }

  end(status: number, headers: string[], body?: Chunk): void {
    this.#writeHead(status, headers);
    this.responseBytes = body?.length ?? 0;
    // Node.js sends a string body in the same write as the headers, whereas a Buffer takes a second write.
    // That would make the request 10 to 33 % more expensive (measured on plain node:http with 1 KiB values).
    if (body instanceof Uint8Array && body.length <= MAX_SINGLE_WRITE_BYTES)
      this.#response.end(Buffer.from(body.buffer, body.byteOffset, body.length).toString("latin1"), "latin1");
    else this.#response.end(body);
  }

  endStreaming(status: number, headers: string[], chunks: Iterator<Chunk>): void {
    this.#writeHead(status, headers);
    const response = this.#response;
    const write = (): void => {
      for (let next = chunks.next(); next.done !== true; next = chunks.next()) {
        this.responseBytes += next.value.length;
        if (response.write(next.value)) continue;
        // Yield to the event loop, because "drain" can fire within the same iteration if the client reads fast.
        response.once("drain", () => setImmediate(write));
        return;
      }
      response.end();
    };
    write();
  }

  /** If the headers have been sent, connections.ts has already responded to the client's malformed input. */
  override fail(error: unknown): void {
    super.fail(!this.isSettled && this.#response.headersSent ? new RequestAborted() : error);
  }

  override reportFailure(error: RequestError, isWrite: boolean): ErrorResponse {
    if (isRejection(error)) this.#connection.rejectedMs = performance.now();
    return super.reportFailure(error, isWrite);
  }

  /** A client that does not read its response in time is disconnected, because it could hold this memory indefinitely. */
  release(): void {
    const { socket } = this.request;
    const response = this.#response;
    // An error response refers to none of the counted bytes.
    if (this.isError || socket.destroyed || (response.writableEnded && response.writableLength === 0)) {
      this.free();
      return;
    }
    const { unflushed } = this.#connection;
    const timer = setTimeout(() => socket.destroy(), this.deps.limits.responseTimeoutMs).unref();
    const onFlushed = (): void => {
      clearTimeout(timer);
      unflushed.delete(onFlushed);
      this.free();
    };
    unflushed.set(onFlushed, performance.now());
    response.once("finish", onFlushed);
  }

  protected abort(): void {
    this.#response.destroy();
  }

  protected override sendError(status: number, headers: string[], text: string): void {
    if (this.request.complete || !hasBody(this.request) || this.#canDrainBody()) {
      // Node.js discards the rest of the body, which is cheaper for both sides than a new connection.
      this.end(status, headers, text);
    } else {
      this.#writeHead(status, headers, true);
      endAndLinger(this.request, this.#response, text, status === 503 ? DISCARD_DELAY_MS : 0);
    }
  }

  protected override settle(status: number): void {
    this.#connection.pipeline.leave(this.#entry);
    super.settle(status);
  }

  /** HTTP/1.0 has no interim responses. */
  get #expectsContinue(): boolean {
    return this.request.headers.expect !== undefined && this.request.httpVersionMinor === 1;
  }

  #canDrainBody(): boolean {
    if (this.#expectsContinue) return false;
    return Number(this.request.headers["content-length"] ?? Infinity) <= MAX_DRAINED_BYTES;
  }

  /**
   * Closing a connection must fail no request. So a client that pipelines keeps its connection, since its next request may
   * be on the way, and so does one that is still sending a body.
   */
  #mustClose(): boolean {
    const mayClose = this.request.complete && !this.#connection.hasPipelined;
    return this.deps.mustCloseConnection(this.request.socket, mayClose, this.isNodeError);
  }

  /** Draining can begin while a request is in flight, so `mustCloseConnection` is evaluated only now. */
  #writeHead(status: number, headers: string[], shouldClose = this.#mustClose()): void {
    if (shouldClose) {
      headers.push("Connection", "close");
      this.#connection.isClosing = true;
    }
    this.settle(status);
    this.#response.writeHead(status, headers);
  }
}
