import type { IncomingMessage } from "node:http";
import type { WebSocket } from "ws";
import { type Frame, FrameType, NO_BODY } from "../../../common/api/stream.ts";
import type { IsGone } from "../../core/coordinator/types.ts";
import { InFlightMap } from "../../core/in-flight-map.ts";
import type { TimeSlices } from "../../server/connections.ts";
import type { KvRequest, RequestContextDeps } from "../request-context.ts";
import { type ConnectionState, connectionState, LINGER_MS, type StreamState } from "../request.ts";
import { parseRequest, unparsedRequest } from "./heads.ts";
import { Inbox } from "./inbox.ts";
import { Outbox } from "./outbox.ts";
import { type CallHost, StreamedContext } from "./streamed-context.ts";
import type { Share, Windows } from "./windows.ts";

export interface StreamDeps extends RequestContextDeps {
  readonly windows: Windows;
  readonly slices: TimeSlices;
  /** Starts the handler of a call. Never throws. */
  readonly serve: (call: StreamedContext) => void;
}

/** Further calls are refused. This is above any usual window, because canceled calls count until they have finished. */
const MAX_OPEN_CALLS = 1_024;
/** Errors and confirmations are not charged to the memory budget, so no more input is read while this many are unsent. */
const MAX_UNSENT_FRAMES = 1_024;
/** Reading the clock for each frame would cost more than it could save. */
const FRAMES_PER_TIME_CHECK = 32;
/** RFC 6455, section 7.4.1. */
const CloseStatus = { goingAway: 1001, protocolError: 1002, notBinary: 1003, internalError: 1011 } as const;

/**
 * The node's end of one stream (docs/http.md#streams).
 *
 * Invariant: once a cancellation has been confirmed, or the connection has begun to close, `isGone` is true for the call.
 */
export class Stream implements CallHost, StreamState {
  readonly outbox: Outbox;
  readonly isGone: IsGone;
  readonly #webSocket: WebSocket;
  readonly #upgrade: IncomingMessage;
  readonly #connection: ConnectionState;
  readonly #deps: StreamDeps;
  readonly #share: Share;
  readonly #inbox: Inbox;
  /** The calls that await a response, by number. */
  readonly #calls = new InFlightMap<number, StreamedContext>();
  /** This includes the canceled calls that are still running. */
  #openCalls = 0;
  #window = 0;
  #hasNodeError = false;
  /** When the node decided that the client should go away, on the `performance.now()` clock. */
  #leavingSinceMs = Infinity;
  #hasSentGoAway = false;

  /** @param user The name that `upgrade` has authenticated. */
  constructor(webSocket: WebSocket, upgrade: IncomingMessage, user: string, deps: StreamDeps) {
    this.#webSocket = webSocket;
    this.#upgrade = upgrade;
    this.#connection = connectionState(upgrade.socket);
    this.#deps = deps;
    this.#share = deps.windows.join(user);
    this.isGone = this.#connection.isGone;
    this.outbox = new Outbox(webSocket, {
      onWriting: () => this.#controlFrames(),
      onFlushed: () => this.#onFlushed(),
      onError: (error) => {
        deps.observer.handlerFailed(error, "on a stream");
        this.abort();
      },
    });
    this.#inbox = new Inbox(webSocket, upgrade.socket, deps.admission.openReservation(user));
    webSocket.on("message", (message, isBinary) => this.#receive(message as Buffer, isBinary));
    // The library has already sent the status that names the error.
    webSocket.on("error", ({ code }: NodeJS.ErrnoException) =>
      deps.observer.connectionRejected(code ?? "unknown"),
    );
    webSocket.on("close", () => {
      this.#share.count(0);
      this.outbox.drop();
    });
    this.outbox.schedule();
  }

  get isOpen(): boolean {
    return this.#webSocket.readyState === this.#webSocket.OPEN && !this.#upgrade.socket.destroyed;
  }

  /** The window applies to reads and to writes separately. */
  get isWithinWindow(): boolean {
    return this.#openCalls <= 2 * this.#window;
  }

  get hasTooManyCalls(): boolean {
    return this.#openCalls > Math.max(MAX_OPEN_CALLS, 2 * this.#window);
  }

  get isIdle(): boolean {
    return this.#inbox.isEmpty && this.#calls.size + this.outbox.size === 0;
  }

  get waitingForClientSinceMs(): number {
    return Math.min(this.outbox.waitingSinceMs, this.#inbox.incompleteSinceMs);
  }

  /** A call may be on its way, so the node closes an idle stream itself only if its client has had time to do so. */
  shed(): void {
    const nowMs = performance.now();
    this.#leavingSinceMs = Math.min(this.#leavingSinceMs, nowMs);
    if (!this.#hasSentGoAway) this.outbox.schedule();
    else if (this.isIdle && nowMs - this.#leavingSinceMs > LINGER_MS)
      this.#webSocket.close(CloseStatus.goingAway, "the node is leaving");
  }

  settled(call: StreamedContext, isNodeError: boolean): void {
    if (this.#calls.get(call.call) === call) this.#calls.delete(call.call);
    this.#openCalls -= 1;
    this.#hasNodeError ||= isNodeError;
    // A canceled call has no response whose write would report the count.
    if (call.isAbandoned) this.#count();
  }

  abort(): void {
    this.#webSocket.close(CloseStatus.internalError, "internal error: see the node's log");
  }

  /** Handles the input, for as long as the port has time and the client reads its responses. */
  resume(): void {
    const { slices } = this.#deps;
    slices.startClock();
    for (
      let handled = 0;
      this.isOpen && !this.#inbox.isEmpty && this.outbox.size < MAX_UNSENT_FRAMES;
      handled++
    ) {
      if (handled % FRAMES_PER_TIME_CHECK === 0 && !slices.hasTime) {
        slices.wait(this);
        break;
      }
      this.#handle(this.#inbox.take());
    }
    slices.stopClock();
    this.#count();
    if (this.isOpen && !this.#inbox.isEmpty) this.#webSocket.pause();
    else if (this.#webSocket.isPaused) this.#webSocket.resume();
  }

  #receive(message: Buffer, isBinary: boolean): void {
    if (!this.isOpen) return;
    if (!isBinary) return this.#reject(CloseStatus.notBinary, "a message must be binary");
    this.#connection.lastActiveMs = performance.now();
    this.#inbox.add(message);
    this.resume();
  }

  #handle(frame: Frame | undefined): void {
    if (frame === undefined)
      return this.#reject(CloseStatus.protocolError, "the message ends within a frame");
    const { type, call } = frame;
    if (type === FrameType.cancel) {
      this.#calls.get(call)?.cancel();
      this.#calls.delete(call);
      this.outbox.drop(call);
      this.outbox.send({ type, call, head: "", body: NO_BODY });
    } else if (type !== FrameType.request) {
      this.#reject(CloseStatus.protocolError, `a client cannot send a frame of type ${type}`);
    } else if (this.#calls.has(call)) {
      this.#reject(CloseStatus.protocolError, `call ${call} is still open`);
    } else {
      this.#start(frame);
    }
  }

  #start(frame: Frame): void {
    const open = (request: KvRequest): StreamedContext => {
      const call = new StreamedContext(request, frame, this, this.#deps);
      this.#calls.set(frame.call, call);
      this.#openCalls += 1;
      return call;
    };
    let request: KvRequest;
    try {
      request = parseRequest(frame, this.#upgrade, this.#deps.limits.maxHeaderBytes);
    } catch (error) {
      return open(unparsedRequest(this.#upgrade)).fail(error);
    }
    this.#deps.serve(open(request));
  }

  #reject(status: number, reason: string): void {
    this.#deps.observer.connectionRejected("invalid_frame");
    this.#webSocket.close(status, reason);
  }

  #count(): void {
    this.#share.count(this.isOpen ? this.#openCalls : 0);
  }

  /** They precede the responses, so that the retry of a failed call already goes to another stream. */
  #controlFrames(): Frame[] {
    const frames: Frame[] = [];
    this.#count();
    const window = this.#share.window();
    if (window !== this.#window)
      frames.push({ type: FrameType.window, call: window, head: "", body: NO_BODY });
    this.#window = window;
    if (this.#hasSentGoAway) return frames;
    if (this.#deps.mustCloseConnection(this.#upgrade.socket, true, this.#hasNodeError))
      this.#leavingSinceMs = Math.min(this.#leavingSinceMs, performance.now());
    this.#hasNodeError = false;
    this.#hasSentGoAway = this.#leavingSinceMs < Infinity;
    if (this.#hasSentGoAway) frames.push({ type: FrameType.goAway, call: 0, head: "", body: NO_BODY });
    return frames;
  }

  #onFlushed(): void {
    const { socket } = this.#upgrade;
    const { keepAliveTimeoutMs } = this.#deps.limits;
    if (!this.#inbox.isEmpty) this.resume();
    else if (this.isIdle && socket.timeout !== keepAliveTimeoutMs) socket.setTimeout(keepAliveTimeoutMs);
  }
}
