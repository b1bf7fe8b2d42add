import { type Frame, FrameType, MAX_FRAME_BODY_BYTES, NO_BODY } from "../../../common/api/stream.ts";
import type { IsGone } from "../../core/coordinator/types.ts";
import type { HttpError } from "../errors.ts";
import { type Chunk, type KvRequest, RequestContext, type RequestContextDeps } from "../request-context.ts";
import { formatResponseHead } from "./heads.ts";
import type { Outbox } from "./outbox.ts";

/** What a call needs of its stream. */
export interface CallHost {
  readonly outbox: Outbox;
  readonly isOpen: boolean;
  /** See `watchPresence`. */
  readonly isGone: IsGone;
  readonly isWithinWindow: boolean;
  readonly hasTooManyCalls: boolean;
  /** Called once for each call, when its response is known, or that it gets none. */
  settled(call: StreamedContext, isNodeError: boolean): void;
  /** Closes the stream because of a bug. */
  abort(): void;
}

/** A call on a stream. */
export class StreamedContext extends RequestContext {
  readonly call: number;
  readonly #host: CallHost;
  readonly #frame: Pick<Frame, "head" | "body">;
  #isCanceled = false;
  /** Whether the outbox will call `free`. */
  #isInOutbox = false;

  constructor(request: KvRequest, { call, head, body }: Frame, host: CallHost, deps: RequestContextDeps) {
    super(request, deps);
    this.call = call;
    this.#host = host;
    // A view would keep the whole message in memory while the call waits, and only the body is charged for.
    this.#frame = { head, body: body.length === 0 ? NO_BODY : Buffer.from(body) };
  }

  cancel(): void {
    this.#isCanceled = true;
  }

  get isAbandoned(): boolean {
    return this.#isCanceled || !this.#host.isOpen;
  }

  get mayWait(): boolean {
    return false;
  }

  /** After a stall, the answer waits for more input, which may have the cancellation. */
  protected readonly isGone: IsGone = () => {
    const isGone = this.isAbandoned || this.#host.isGone();
    return typeof isGone === "boolean" ? isGone : isGone.then((found) => found || this.isAbandoned);
  };

  /** The node has asked for such a call, and its client sends the next one as soon as this one is refused. */
  protected get alwaysWaits(): boolean {
    return this.#host.isWithinWindow;
  }

  protected get exceedsConnectionLimit(): boolean {
    return this.#host.hasTooManyCalls;
  }

  override admit(
    ...[head, principal, bytes]: Parameters<RequestContext["admit"]>
  ): ReturnType<RequestContext["admit"]> {
    const caller = super.admit(head, principal, bytes);
    // A plain connection has one head at a time, but a stream can have a thousand.
    caller?.reservation.grow(this.#frame.head.length + this.#frame.body.length);
    if (caller?.reservation.isExceeded === true) throw this.shed("inflight_bytes");
    return caller;
  }

  readBody(maxBytes: number, tooLarge: () => HttpError): Uint8Array {
    if (this.#frame.body.length > maxBytes) throw tooLarge();
    return this.#frame.body;
  }

  waitForTurn(): undefined {
    return undefined;
  }

  end(status: number, headers: string[], body: Chunk = NO_BODY): void {
    const bytes = toBytes(body);
    if (bytes.length > MAX_FRAME_BODY_BYTES) return this.endStreaming(status, headers, [bytes].values());
    const head = this.#settleWith(status, headers);
    this.responseBytes = bytes.length;
    if (head !== undefined) this.#respond(head, bytes);
  }

  endStreaming(status: number, headers: string[], chunks: Iterator<Chunk>): void {
    if (this.method === "HEAD") return this.end(status, headers);
    const head = this.#settleWith(status, headers);
    if (head === undefined) return;
    const counted = Iterator.from(chunks).map((chunk) => {
      this.responseBytes += chunk.length;
      return toBytes(chunk);
    });
    this.#host.outbox.sendInParts({ call: this.call, head, chunks: counted, sender: this });
  }

  /** Responds to a request that is not for data, and so is not counted. Nothing needs to be released. */
  endUncounted(headers: string[], body: string): void {
    this.#host.settled(this, false);
    this.#respond(formatResponseHead(200, headers), toBytes(body));
  }

  release(): void {
    if (!this.#isInOutbox) this.free();
  }

  protected abort(): void {
    this.#host.abort();
  }

  protected override settle(status: number): void {
    this.#host.settled(this, this.isNodeError);
    super.settle(status);
  }

  /** Returns the head of the response, or undefined if the client has given up. */
  #settleWith(status: number, headers: readonly string[]): string | undefined {
    const head = this.isAbandoned ? undefined : formatResponseHead(status, headers);
    this.settle(status);
    this.#isInOutbox = head !== undefined;
    return head;
  }

  #respond(head: string, body: Uint8Array): void {
    const frame = {
      type: FrameType.response,
      call: this.call,
      head,
      body: this.method === "HEAD" ? NO_BODY : body,
    };
    this.#host.outbox.send(frame, this);
  }
}

function toBytes(chunk: Chunk): Uint8Array {
  return typeof chunk === "string" ? Buffer.from(chunk) : chunk;
}
