import type { Socket } from "node:net";
import { WebSocket } from "ws";
import {
  decodeMessage,
  encodeMessages,
  type Frame,
  FrameType,
  MAX_MESSAGE_BYTES,
  NO_BODY,
  STREAM_PATH,
  STREAM_PROTOCOL,
} from "../common/api/stream.ts";
import { AttemptTimer, type GiveUpCause } from "./attempt-timer.ts";
import { Connector } from "./connector.ts";
import {
  type HttpRequest,
  type HttpResponse,
  MAX_RESPONSE_BYTES,
  messageOf,
  TransportError,
  type TransportErrorReason,
} from "./http.ts";

/** One WebSocket that carries many attempts: rules 22, 27 and 28 of docs/clients.md. */

const IDLE_MS = 50_000;
/** A write that the application has canceled waits two latencies for the node's confirmation, within these bounds. */
const MIN_CANCEL_WAIT_MS = 50;
export const MAX_CANCEL_WAIT_MS = 250;
/** The weight of the newest response in the smoothed latency. */
const LATENCY_WEIGHT = 0.25;
/** A canceled call leaves a stream that has owed a message for this long, because short deadlines preempt every timeout. */
export const SILENT_MS = 1_000;
const CLOSE_TIMEOUT_MS = 250;
/** A proxy that passes an upgrade on, but not the node's answer, never responds. */
const UPGRADE_WAIT_MS = 1_000;

export interface StreamRequest extends HttpRequest {
  /** How long a write that has timed out waits for the node's confirmation. */
  readonly cancelWaitMs: number;
}

export interface StreamOptions {
  readonly endpoint: string;
  readonly ca: string | undefined;
  /** Those of the upgrade. */
  readonly headers: Readonly<Record<string, string>>;
  /** The smoothed latency, which the endpoint's streams share and update. The first upgrade seeds it. */
  readonly latency: { ms?: number };
  /** Whether a call is waiting for this endpoint. */
  readonly isBusy: () => boolean;
  readonly onMessage: () => void;
  readonly onWindow: (size: number) => void;
  readonly onGoAway: () => void;
  /** The endpoint was reached, but no stream has come about. `status` is undefined if it did not answer in HTTP. */
  readonly onRefused: (status: number | undefined) => void;
  /** The upgrade is overdue, so no request waits for it any longer. The stream may still open. */
  readonly onOverdue: () => void;
  readonly onEnd: () => void;
}

interface Exchange {
  readonly frame: Frame;
  readonly request: StreamRequest;
  readonly timer: AttemptTimer;
  readonly resolve: (response: HttpResponse | undefined) => void;
  readonly reject: (error: TransportError) => void;
  /** How many messages the stream had received when the request was sent. Undefined until then. */
  sentAfter: number | undefined;
  sentMs: number;
  readonly parts: Uint8Array[];
  partBytes: number;
  /** Set once a write has been given up. It ends with this error, unless its response comes first. */
  canceled: { error: TransportError; readonly timers: NodeJS.Timeout[] } | undefined;
}

export class Stream {
  readonly #options: StreamOptions;
  readonly #connecting = new AbortController();
  readonly #connector: Connector;
  readonly #exchanges = new Map<number, Exchange>();
  readonly #idleTimer = setTimeout(() => this.#exchanges.size === 0 && this.retire(), IDLE_MS).unref();
  readonly #startedMs = performance.now();
  #socket: Socket | undefined;
  #webSocket: WebSocket | undefined;
  /** The frames of the next message. */
  #outbox: Frame[] = [];
  #lastNumber = 0;
  #messages = 0;
  /** When the client first sent anything after the latest message, or Infinity if it has not. */
  #owedSinceMs = performance.now();
  #isOpen = false;
  #isRetired = false;
  #isEnded = false;

  /** Starts to connect. */
  constructor(options: StreamOptions) {
    this.#options = options;
    this.#connector = new Connector({
      ca: options.ca,
      signal: this.#connecting.signal,
      isBusy: options.isBusy,
      // Node.js cannot reset a socket that it is shutting down, which it does only after the node's close.
      watch: (socket) => () => this.#exchanges.size > 0 && !socket.writableEnded,
    });
    const url = new URL(options.endpoint + STREAM_PATH);
    const { host, protocol, port } = url;
    const hostname = url.hostname.replace(/^\[(.*)\]$/, "$1");
    this.#connector.connect({ host, hostname, protocol, port }, (error, socket) => {
      if (error === null) this.#upgrade(url, socket);
      else this.#fail("unreachable", `cannot connect to ${options.endpoint}: ${messageOf(error)}`, error);
    });
  }

  /** Whether it takes further requests. */
  get isUsable(): boolean {
    return !this.#isRetired && (!this.#isOpen || this.#webSocket!.readyState === WebSocket.OPEN);
  }

  /**
   * Resolves with the response whatever its status, or with undefined if the stream has not opened and nothing was sent.
   * Rejects with TransportError. A write that is given up settles only once the node cannot start it any more.
   */
  send(head: string, request: StreamRequest): Promise<HttpResponse | undefined> {
    return new Promise((resolve, reject) => {
      const call = (this.#lastNumber = (this.#lastNumber + 1) >>> 0);
      const exchange: Exchange = {
        frame: { type: FrameType.request, call, head, body: request.body ?? NO_BODY },
        request,
        timer: new AttemptTimer(request, (cause, message) => this.#giveUp(exchange, cause, message)),
        resolve,
        reject,
        sentAfter: undefined,
        sentMs: 0,
        parts: [],
        partBytes: 0,
        canceled: undefined,
      };
      this.#exchanges.set(call, exchange);
      this.#post(exchange.frame);
    });
  }

  /** Closes the stream after its last response. */
  retire(): void {
    this.#isRetired = true;
    if (this.#exchanges.size === 0) this.#end();
  }

  /** Closes the stream now, and fails its requests as aborted. */
  close(): void {
    this.#fail("aborted", "the client was closed");
  }

  #upgrade(url: URL, socket: Socket): void {
    if (this.#isEnded) return void socket.destroy();
    this.#socket = socket;
    const lost = `${this.#options.endpoint} closed the connection before the response was complete`;
    const onLost = (error?: Error): void => {
      if (!this.#isOpen) this.#refuse(undefined);
      else this.#fail("connection_lost", error ? `${lost}: ${error.message}` : lost, error);
    };
    const options = {
      createConnection: () => socket,
      headers: this.#options.headers,
      perMessageDeflate: false,
      maxPayload: MAX_MESSAGE_BYTES,
      closeTimeout: CLOSE_TIMEOUT_MS,
    };
    try {
      this.#webSocket = new WebSocket(url, STREAM_PROTOCOL, options);
    } catch {
      // A plain request reports what is wrong with the application's headers, or works where `ws` does not.
      return this.#refuse(undefined);
    }
    // After a stall of this process, the timer fires before the event loop has seen the answer.
    setTimeout(() => setImmediate(() => this.#giveUpWaiting()), UPGRADE_WAIT_MS).unref();
    let status: number | undefined;
    this.#webSocket
      .on("unexpected-response", (_, { statusCode }) => this.#refuse(statusCode))
      .on("upgrade", ({ statusCode }) => (status = statusCode))
      .on("open", () => {
        status = undefined;
        // This comes before the listener with which `ws` shuts the socket down, and so is in time for a reset.
        socket.prependListener("end", onLost);
      })
      .on("message", (message: Buffer, isBinary) =>
        this.#receive(isBinary ? decodeMessage(message) : undefined),
      )
      .on("error", (error) => (status === undefined ? onLost(error) : this.#refuse(status)))
      .on("close", () => onLost());
  }

  #post(frame: Frame): void {
    // By then, the callers that the latest responses have woken have made their next calls.
    if (this.#outbox.push(frame) === 1 && this.#isOpen) setImmediate(() => this.#flush());
  }

  #flush(): void {
    if (this.#webSocket!.readyState !== WebSocket.OPEN) return;
    const nowMs = performance.now();
    const frames = this.#outbox.filter(({ type, call }) => {
      if (type !== FrameType.request) return true;
      const exchange = this.#exchanges.get(call);
      if (exchange === undefined) return false;
      exchange.sentAfter = this.#messages;
      exchange.sentMs = nowMs;
      return true;
    });
    this.#outbox = [];
    if (frames.length > 0) this.#owedSinceMs = Math.min(this.#owedSinceMs, nowMs);
    for (const message of encodeMessages(frames)) this.#webSocket!.send(message);
  }

  #receive(frames: readonly Frame[] | undefined): void {
    if (frames === undefined) return this.#failAsInvalid("a malformed message");
    this.#messages += 1;
    this.#owedSinceMs = Infinity;
    this.#options.onMessage();
    for (const frame of frames) {
      if (this.#isEnded) return;
      if (frame.type === FrameType.window) this.#receiveWindow(frame.call);
      else if (frame.type === FrameType.goAway) {
        this.#options.onGoAway();
        this.retire();
      } else this.#receiveForCall(frame);
    }
  }

  #receiveWindow(size: number): void {
    if (size === 0) return this.#failAsInvalid("a window of 0");
    this.#options.onWindow(size);
    if (this.#isOpen) return;
    this.#isOpen = true;
    this.#options.latency.ms ??= performance.now() - this.#startedMs;
    setImmediate(() => this.#flush());
  }

  #receiveForCall({ type, call, head, body }: Frame): void {
    if (type !== FrameType.response && type !== FrameType.part && type !== FrameType.cancel)
      return this.#failAsInvalid(`a frame of type ${type}`);
    const exchange = this.#exchanges.get(call);
    // A read that was given up has been forgotten.
    if (exchange?.sentAfter === undefined) return;
    if (type === FrameType.cancel)
      return exchange.canceled === undefined
        ? this.#failAsInvalid("the confirmation of a call that was not canceled")
        : this.#reject(exchange, exchange.canceled.error);
    exchange.parts.push(body);
    exchange.partBytes += body.length;
    if (exchange.partBytes > MAX_RESPONSE_BYTES) {
      const message = `invalid response from ${this.#options.endpoint}: it exceeds ${MAX_RESPONSE_BYTES} bytes`;
      this.#cancel(exchange);
      return this.#reject(exchange, new TransportError("invalid_response", true, message));
    }
    if (type === FrameType.part) return;
    const response = parseResponse(head, join(exchange.parts, exchange.partBytes));
    if (response === undefined) return this.#failAsInvalid("a response without a status");
    const { latency } = this.#options;
    latency.ms! += (performance.now() - exchange.sentMs - latency.ms!) * LATENCY_WEIGHT;
    this.#remove(exchange);
    exchange.resolve(response);
  }

  #giveUp(exchange: Exchange, cause: GiveUpCause, message: string): void {
    const { request, sentAfter } = exchange;
    const isSent = sentAfter !== undefined;
    const error =
      cause === "aborted"
        ? new TransportError("aborted", isSent, message)
        : new TransportError("timeout", isSent, this.#connector.explainTimeout(message));
    const isSilent = cause === "frozen" || (cause === "timeout" && (sentAfter ?? 0) === this.#messages);
    const isUpgrading = this.#socket !== undefined && !this.#isOpen;
    if (isSilent && isUpgrading) {
      this.#reject(exchange, error);
      return this.#giveUpWaiting();
    }
    const isOverdue = cause === "aborted" && performance.now() - this.#owedSinceMs >= SILENT_MS;
    if (isSilent || isOverdue) this.#isRetired = true;
    if (isSent && exchange.canceled === undefined) this.#cancel(exchange);
    if (!isSent || request.method === "GET" || request.method === "HEAD")
      return this.#reject(exchange, error);

    const canceled = (exchange.canceled ??= { error, timers: [] });
    if (cause === "aborted") canceled.error = error;
    const reset = (): void => {
      if (!this.#exchanges.has(exchange.frame.call)) return;
      const reason = `the stream to ${request.endpoint} was reset to stop another call`;
      this.#fail("cut_off", reason);
    };
    // The attempt's timer keeps running after an abort, so that wait cannot outlast the call's time either.
    const abortedMs = Math.min(
      Math.max(2 * this.#options.latency.ms!, MIN_CANCEL_WAIT_MS),
      MAX_CANCEL_WAIT_MS,
    );
    const waitMs = cause === "aborted" ? abortedMs : isSilent ? 0 : request.cancelWaitMs;
    // After a stall of this process, the timer fires before the event loop has seen the confirmation.
    canceled.timers.push(setTimeout(() => setImmediate(reset), waitMs));
  }

  #cancel({ frame }: Exchange): void {
    this.#post({ type: FrameType.cancel, call: frame.call, head: "", body: NO_BODY });
  }

  #reject(exchange: Exchange, error: TransportError): void {
    this.#remove(exchange);
    exchange.reject(error);
  }

  #remove({ frame, timer, canceled }: Exchange): void {
    timer.stop();
    canceled?.timers.forEach(clearTimeout);
    this.#exchanges.delete(frame.call);
    if (this.#exchanges.size > 0 || this.#isEnded) return;
    if (this.#isRetired) this.#end();
    else this.#idleTimer.refresh();
  }

  #refuse(status: number | undefined): void {
    if (this.#isEnded) return;
    this.#options.onRefused(status);
    this.#end();
    this.#handBack();
  }

  #giveUpWaiting(): void {
    if (this.#isOpen || this.#isEnded) return;
    this.#options.onOverdue();
    this.#handBack();
  }

  #handBack(): void {
    this.#outbox = [];
    for (const exchange of this.#exchanges.values()) {
      this.#remove(exchange);
      exchange.resolve(undefined);
    }
  }

  #failAsInvalid(what: string): void {
    this.#fail("invalid_response", `invalid response from ${this.#options.endpoint}: ${what}`);
  }

  #fail(reason: TransportErrorReason, message: string, cause?: Error): void {
    this.#end();
    for (const exchange of this.#exchanges.values()) {
      const isSent = exchange.sentAfter !== undefined;
      this.#reject(exchange, exchange.canceled?.error ?? new TransportError(reason, isSent, message, cause));
    }
  }

  /** While there are requests, this resets the connection. */
  #end(): void {
    if (this.#isEnded) return;
    this.#isEnded = this.#isRetired = true;
    clearTimeout(this.#idleTimer);
    if (this.#socket === undefined) this.#connecting.abort();
    else if (this.#isOpen && this.#exchanges.size === 0) this.#webSocket!.close(1000);
    else this.#socket.destroy();
    this.#options.onEnd();
  }
}

/** Always copies, into memory of its own, so that a value that the application keeps does not keep a whole message. */
function join(parts: readonly Uint8Array[], bytes: number): Uint8Array {
  if (bytes === 0) return NO_BODY;
  const body = Buffer.allocUnsafeSlow(bytes);
  let at = 0;
  for (const part of parts) {
    body.set(part, at);
    at += part.length;
  }
  return body;
}

function parseResponse(head: string, body: Uint8Array): HttpResponse | undefined {
  const lines = head.split("\n");
  if (!/^[2-5]\d\d$/.test(lines[0]!)) return undefined;
  const headers: Record<string, string> = {};
  for (let i = 1; i < lines.length; i++) {
    const colon = lines[i]!.indexOf(":");
    if (colon > 0) headers[lines[i]!.slice(0, colon)] = lines[i]!.slice(colon + 1);
  }
  return { status: Number(lines[0]), headers, body };
}
