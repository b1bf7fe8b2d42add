import { decodeUtf8, MalformedBytes, MAX_POOLED_BYTES } from "../codec/bytes.ts";
import { counterOrigin } from "../counters.ts";
import { invariant } from "../errors.ts";
import type { Priority } from "../ports/transport.ts";

/**
 * Framing for an established peer connection. The stream is a sequence of frames: u8 type · u24 length ·
 * payload of 1 to 65,536 bytes.
 *
 * A message that fits is sent as one frame, with 4 bytes of overhead. A larger one is fragmented into a
 * "first" frame (u32 message number · u32 total length · bytes) and "next" frames (u32 message number ·
 * bytes). Other frames may be interleaved with the fragments, so a large value delays neither control traffic
 * nor small messages. Readers skip unknown frame types of 0x80 and above.
 */

const FRAME_HEADER_BYTES = 4;
const MAX_FRAME_PAYLOAD_BYTES = 64 * 1024;
/** The extra headers of a fragmented message's frames. */
const FIRST_HEADER_BYTES = 8;
const NEXT_HEADER_BYTES = 4;
/** The receiver rejects more partially sent messages than this on one connection. */
const MAX_PARTIAL_MESSAGES = 16;
export const MAX_MESSAGE_BYTES = 256 * 1024 * 1024;

export const FRAME = {
  /** An unfragmented message. This type and the next two are combined with the priority code. */
  complete: 0x00,
  first: 0x10,
  next: 0x20,
  /** Payload: up to 64 arbitrary bytes, which the receiver echoes in a pong. */
  ping: 0x41,
  pong: 0x42,
  /** Payload: the reason, as text. The sender then closes the connection. */
  closing: 0x43,
  /** Payload: the ID of the cluster that the sender has just joined. */
  cluster: 0x44,
} as const;

const MAX_PING_BYTES = 64;
const FIRST_SKIPPABLE_TYPE = 0x80;

/** Indexed by priority code, 1–3. */
const PRIORITIES: readonly (Priority | undefined)[] = [undefined, "control", "foreground", "bulk"];

function priorityCode(priority: Priority): number {
  return priority === "foreground" ? 2 : priority === "control" ? 1 : 3;
}

function priorityOf(code: number): Priority | undefined {
  return PRIORITIES[code];
}

/** Writes a header at `at` and returns the offset after it. */
function writeFrameHeader(into: Uint8Array, at: number, type: number, length: number): number {
  into[at] = type;
  into[at + 1] = length >>> 16;
  into[at + 2] = length >>> 8;
  into[at + 3] = length;
  return at + FRAME_HEADER_BYTES;
}

function writeU32(into: Uint8Array, at: number, value: number): number {
  into[at] = value >>> 24;
  into[at + 1] = value >>> 16;
  into[at + 2] = value >>> 8;
  into[at + 3] = value;
  return at + 4;
}

function readU32(from: Uint8Array, at: number): number {
  return ((from[at]! << 24) | (from[at + 1]! << 16) | (from[at + 2]! << 8) | from[at + 3]!) >>> 0;
}

/** Encodes a link-level frame (ping, pong, closing or cluster) with a payload of 1 to 65,536 bytes. */
export function linkFrame(type: number, payload: Uint8Array): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + payload.length);
  frame.set(payload, writeFrameHeader(frame, 0, type, payload.length));
  return frame;
}

/**
 * The limits of a `FrameQueue`, the send queue of one connection.
 *
 * Each batch holds up to 64 KiB of control messages, then up to 64 KiB of small messages, and then one
 * fragment of a large message, chosen round-robin. A small message therefore waits behind at most one
 * fragment, and large messages make progress under any load of small ones.
 *
 * Invariant: each class (control, small, large) holds at most its window, or a single message that exceeds
 * it.
 */
export interface FrameQueueLimits {
  /** The maximum bytes queued in each of the small and large classes. */
  readonly windowBytes: number;
  readonly controlWindowBytes: number;
  /** The smaller of the two sides' limits. */
  readonly maxMessageBytes: number;
}

interface LargeMessage {
  readonly number: number;
  readonly priority: Priority;
  readonly bytes: Uint8Array;
  sent: number;
}

interface SmallMessage {
  readonly priority: Priority;
  readonly bytes: Uint8Array;
}

/** Charged per queued message on top of its length, which also bounds the number of tiny messages. */
const MESSAGE_OVERHEAD_BYTES = 64;
const BATCH_BYTES = 64 * 1024;
/** Larger buffers are written without copying. Smaller ones are coalesced into the batch's buffer. */
const MAX_COPY_BYTES = 8 * 1024;
/** How many large messages are interleaved. Control messages may add more, up to MAX_PARTIAL_MESSAGES. */
const MAX_INTERLEAVED = 8;
const MAX_LINK_FRAMES = 64;
/** The number of messages in a queue that may each keep a slab alive (`allocate` in codec/bytes.ts). */
const MAX_POOLED_MESSAGES = 64;

export class FrameQueue {
  readonly #limits: FrameQueueLimits;
  readonly #allocate: (length: number) => Uint8Array;
  readonly #linkFrames: Uint8Array[] = [];
  readonly #control = new FrameFifo<SmallMessage>();
  readonly #small = new FrameFifo<SmallMessage>();
  readonly #waiting = new FrameFifo<LargeMessage>();
  readonly #waitingControl = new FrameFifo<LargeMessage>();
  readonly #interleaved: LargeMessage[] = [];
  #cursor = 0;
  #interleavedBytes = 0;
  #messageNumber = counterOrigin.value;
  #controlBytes = 0;
  #smallBytes = 0;
  #largeBytes = 0;

  /** `allocate` must return an unshared buffer of the given length. It need not be zeroed. */
  constructor(limits: FrameQueueLimits, allocate: (length: number) => Uint8Array) {
    this.#limits = limits;
    this.#allocate = allocate;
  }

  get queuedBytes(): number {
    return this.#controlBytes + this.#smallBytes + this.#largeBytes;
  }

  /** Queues a message. Returns false if its class's window is full or it exceeds the peer's size limit. */
  offer(bytes: Uint8Array, priority: Priority): boolean {
    const length = bytes.length;
    invariant(length > 0, "a peer message must not be empty");
    if (length > this.#limits.maxMessageBytes) return false;
    const cost = length + MESSAGE_OVERHEAD_BYTES;
    const isLarge = length > MAX_FRAME_PAYLOAD_BYTES;
    if (priority === "control") {
      if (!fits(this.#controlBytes, cost, this.#limits.controlWindowBytes)) return false;
      this.#controlBytes += cost;
      if (isLarge) this.#waitingControl.push(this.#largeMessage(priority, bytes));
      else enqueue(this.#control, priority, bytes);
    } else if (isLarge) {
      if (!fits(this.#largeBytes, cost, this.#limits.windowBytes)) return false;
      this.#largeBytes += cost;
      this.#waiting.push(this.#largeMessage(priority, bytes));
    } else {
      if (!fits(this.#smallBytes, cost, this.#limits.windowBytes)) return false;
      this.#smallBytes += cost;
      enqueue(this.#small, priority, bytes);
    }
    return true;
  }

  /** Queues a link-level frame ahead of all messages. Drops it and returns false if 64 are already queued. */
  offerLinkFrame(frame: Uint8Array): boolean {
    if (this.#linkFrames.length >= MAX_LINK_FRAMES) return false;
    this.#linkFrames.push(frame);
    return true;
  }

  /** Dequeues the next batch, as chunks to be written in order. Empty if nothing is queued. */
  take(): Uint8Array[] {
    this.#startInterleaving();
    const batch = new WriteBatch();
    for (const frame of this.#linkFrames) batch.add(frame);
    this.#linkFrames.length = 0;
    this.#controlBytes -= drain(this.#control, batch);
    this.#smallBytes -= drain(this.#small, batch);
    this.#takeFragment(batch);
    return batch.chunks(this.#allocate);
  }

  #largeMessage(priority: Priority, bytes: Uint8Array): LargeMessage {
    this.#messageNumber = (this.#messageNumber + 1) >>> 0;
    return { number: this.#messageNumber, priority, bytes, sent: 0 };
  }

  #startInterleaving(): void {
    this.#admitFrom(this.#waitingControl, MAX_PARTIAL_MESSAGES);
    if (this.#waitingControl.length === 0) this.#admitFrom(this.#waiting, MAX_INTERLEAVED);
  }

  /** Stays within the receiver's limits on the number and total size of partial messages. */
  #admitFrom(waiting: FrameFifo<LargeMessage>, maxInterleaved: number): void {
    for (let next = waiting.peek(); next !== undefined; next = waiting.peek()) {
      if (this.#interleaved.length >= maxInterleaved) return;
      if (this.#interleavedBytes + next.bytes.length > this.#limits.maxMessageBytes) return;
      waiting.shift();
      this.#interleaved.push(next);
      this.#interleavedBytes += next.bytes.length;
    }
  }

  #takeFragment(batch: WriteBatch): void {
    if (this.#interleaved.length === 0) return;
    let at = this.#interleaved.findIndex((each) => each.priority === "control");
    if (at < 0) at = this.#cursor % this.#interleaved.length;
    const message = this.#interleaved[at]!;
    const header = message.sent === 0 ? FIRST_HEADER_BYTES : NEXT_HEADER_BYTES;
    const count = Math.min(MAX_FRAME_PAYLOAD_BYTES - header, message.bytes.length - message.sent);
    const type = (header === FIRST_HEADER_BYTES ? FRAME.first : FRAME.next) | priorityCode(message.priority);
    const head = new Uint8Array(FRAME_HEADER_BYTES + header);
    let offset = writeFrameHeader(head, 0, type, header + count);
    offset = writeU32(head, offset, message.number);
    if (header === FIRST_HEADER_BYTES) writeU32(head, offset, message.bytes.length);
    batch.add(head);
    batch.add(message.bytes.subarray(message.sent, message.sent + count));
    message.sent += count;
    if (message.priority !== "control") this.#cursor = at + 1;
    if (message.sent === message.bytes.length) this.#finish(at, message);
  }

  #finish(at: number, message: LargeMessage): void {
    this.#interleaved.splice(at, 1);
    if (at < this.#cursor) this.#cursor--;
    this.#interleavedBytes -= message.bytes.length;
    const cost = message.bytes.length + MESSAGE_OVERHEAD_BYTES;
    if (message.priority === "control") this.#controlBytes -= cost;
    else this.#largeBytes -= cost;
  }
}

function fits(queued: number, cost: number, window: number): boolean {
  return queued === 0 || queued + cost <= window;
}

/**
 * Once the queue is long, it copies messages out of their slabs. Otherwise each could keep a whole slab alive, and a
 * peer that stops reading would tie up far more memory than its window.
 */
function enqueue(messages: FrameFifo<SmallMessage>, priority: Priority, bytes: Uint8Array): void {
  const isCopied = messages.length >= MAX_POOLED_MESSAGES && bytes.length <= MAX_POOLED_BYTES;
  messages.push({ priority, bytes: isCopied ? new Uint8Array(bytes) : bytes });
}

/** Moves up to BATCH_BYTES of small messages into the batch, and returns their cost. */
function drain(messages: FrameFifo<SmallMessage>, batch: WriteBatch): number {
  let cost = 0;
  for (let next = messages.peek(); next !== undefined && cost < BATCH_BYTES; next = messages.peek()) {
    messages.shift();
    batch.addMessage(next);
    cost += next.bytes.length + MESSAGE_OVERHEAD_BYTES;
  }
  return cost;
}

/** Collects the buffers of one batch, and then coalesces the small ones into a single buffer. */
class WriteBatch {
  readonly #buffers: Uint8Array[] = [];
  /** For each buffer, its frame type if it is a complete message, or −1 if it needs no header. */
  readonly #types: number[] = [];
  #copied = 0;

  add(bytes: Uint8Array): void {
    this.#push(bytes, -1);
  }

  addMessage(message: SmallMessage): void {
    this.#copied += FRAME_HEADER_BYTES;
    this.#push(message.bytes, FRAME.complete | priorityCode(message.priority));
  }

  chunks(allocate: (length: number) => Uint8Array): Uint8Array[] {
    if (this.#buffers.length === 0) return [];
    const chunks: Uint8Array[] = [];
    const buffer = allocate(this.#copied);
    let from = 0;
    let at = 0;
    for (let i = 0; i < this.#buffers.length; i++) {
      const source = this.#buffers[i]!;
      const type = this.#types[i]!;
      if (type >= 0) at = writeFrameHeader(buffer, at, type, source.length);
      if (source.length <= MAX_COPY_BYTES) {
        buffer.set(source, at);
        at += source.length;
        continue;
      }
      if (at > from) chunks.push(buffer.subarray(from, at));
      chunks.push(source);
      from = at;
    }
    if (at > from) chunks.push(buffer.subarray(from, at));
    return chunks;
  }

  #push(bytes: Uint8Array, type: number): void {
    this.#buffers.push(bytes);
    this.#types.push(type);
    if (bytes.length <= MAX_COPY_BYTES) this.#copied += bytes.length;
  }
}

/** A FIFO queue with amortized constant-time operations. `Array.shift` would move every element each time. */
export class FrameFifo<T> {
  #items: (T | undefined)[] = [];
  #head = 0;

  get length(): number {
    return this.#items.length - this.#head;
  }

  push(item: T): void {
    this.#items.push(item);
  }

  peek(): T | undefined {
    return this.#items[this.#head];
  }

  shift(): T | undefined {
    const item = this.#items[this.#head];
    if (item === undefined) return undefined;
    this.#items[this.#head++] = undefined;
    if (this.#head === this.#items.length) {
      this.#items.length = 0;
      this.#head = 0;
    } else if (this.#head >= 1024 && this.#head * 2 > this.#items.length) {
      this.#items.splice(0, this.#head);
      this.#head = 0;
    }
    return item;
  }
}

/**
 * Receives decoded frames. The bytes are views into the pushed chunk or new buffers, and are never reused.
 */
export interface FrameSink {
  message(priority: Priority, bytes: Uint8Array): void;
  ping(token: Uint8Array): void;
  pong(token: Uint8Array): void;
  closing(reason: string): void;
  cluster(clusterId: string): void;
}

interface PartialMessage {
  readonly priority: Priority;
  readonly bytes: Uint8Array;
  filled: number;
}

/**
 * Parses frames from the chunks of a byte stream and reassembles fragmented messages.
 *
 * A small message within one chunk is passed on as a view, without copying. A frame that spans chunks is
 * copied once into its own buffer, and a fragment is copied once to its offset in the message.
 *
 * Invariant: a peer can make this reader buffer at most one frame and MAX_PARTIAL_MESSAGES partial messages,
 * which together have at most `maxMessageBytes` bytes.
 */
export class FrameReader {
  readonly #sink: FrameSink;
  readonly #maxMessageBytes: number;
  readonly #partials = new Map<number, PartialMessage>();
  #partialBytes = 0;
  /** The payload of a frame that continues in the next chunk. */
  #splitPayload: Uint8Array | undefined;
  #splitFilled = 0;
  readonly #splitHeader = new Uint8Array(FRAME_HEADER_BYTES);
  #headerFilled = 0;
  #stopped = false;

  constructor(sink: FrameSink, maxMessageBytes: number) {
    this.#sink = sink;
    this.#maxMessageBytes = maxMessageBytes;
  }

  /** Ignores all further input, including the rest of the current chunk. */
  stop(): void {
    this.#stopped = true;
    this.#partials.clear();
    this.#splitPayload = undefined;
  }

  /** Throws MalformedBytes at the first invalid frame, after which the stream cannot be parsed. */
  push(chunk: Uint8Array): void {
    let at = this.#headerFilled > 0 ? this.#continueSplitFrame(chunk) : 0;
    const end = chunk.length;
    while (!this.#stopped && at < end) {
      if (end - at < FRAME_HEADER_BYTES) {
        this.#splitHeader.set(chunk.subarray(at, end));
        this.#headerFilled = end - at;
        return;
      }
      const type = chunk[at]!;
      const length = frameLength(chunk, at);
      const from = at + FRAME_HEADER_BYTES;
      if (end - from < length) {
        this.#splitHeader.set(chunk.subarray(at, from));
        this.#headerFilled = FRAME_HEADER_BYTES;
        this.#splitPayload = new Uint8Array(length);
        this.#splitPayload.set(chunk.subarray(from, end));
        this.#splitFilled = end - from;
        return;
      }
      at = from + length;
      this.#handleFrame(type, chunk, from, length);
    }
  }

  /** Continues the frame that started in an earlier chunk, and returns the offset of the next frame. */
  #continueSplitFrame(chunk: Uint8Array): number {
    let at = 0;
    const header = this.#splitHeader;
    while (this.#headerFilled < FRAME_HEADER_BYTES && at < chunk.length)
      header[this.#headerFilled++] = chunk[at++]!;
    if (this.#headerFilled < FRAME_HEADER_BYTES) return at;
    this.#splitPayload ??= new Uint8Array(frameLength(header, 0));
    const splitPayload = this.#splitPayload;
    const count = Math.min(splitPayload.length - this.#splitFilled, chunk.length - at);
    splitPayload.set(chunk.subarray(at, at + count), this.#splitFilled);
    this.#splitFilled += count;
    if (this.#splitFilled === splitPayload.length) {
      this.#splitPayload = undefined;
      this.#splitFilled = 0;
      this.#headerFilled = 0;
      this.#handleFrame(header[0]!, splitPayload, 0, splitPayload.length);
    }
    return at + count;
  }

  #handleFrame(type: number, from: Uint8Array, at: number, length: number): void {
    const priority = priorityOf(type & 0x0f);
    if (type < FRAME.ping && priority !== undefined) {
      switch (type & 0xf0) {
        case FRAME.complete:
          // Avoid subarray(): on a Buffer it creates another Buffer, which is more expensive.
          this.#sink.message(priority, view(from, at, length));
          return;
        case FRAME.first:
          this.#handleFirstFragment(priority, view(from, at, length));
          return;
        case FRAME.next:
          this.#handleNextFragment(view(from, at, length));
          return;
      }
    }
    this.#handleLinkFrame(type, view(from, at, length));
  }

  #handleLinkFrame(type: number, payload: Uint8Array): void {
    switch (type) {
      case FRAME.ping:
      case FRAME.pong:
        if (payload.length > MAX_PING_BYTES)
          throw new MalformedBytes(`ping payload too large: ${payload.length} bytes`);
        if (type === FRAME.ping) this.#sink.ping(payload);
        else this.#sink.pong(payload);
        return;
      case FRAME.closing:
        this.#sink.closing(decodeUtf8(payload));
        return;
      case FRAME.cluster:
        this.#sink.cluster(decodeUtf8(payload));
        return;
    }
    if (type < FIRST_SKIPPABLE_TYPE) throw new MalformedBytes(`unknown frame type 0x${type.toString(16)}`);
  }

  #handleFirstFragment(priority: Priority, payload: Uint8Array): void {
    if (payload.length <= FIRST_HEADER_BYTES) throw new MalformedBytes("first fragment has no data");
    const number = readU32(payload, 0);
    const total = readU32(payload, 4);
    if (this.#partials.has(number)) throw new MalformedBytes(`duplicate first fragment of message ${number}`);
    if (this.#partials.size >= MAX_PARTIAL_MESSAGES) throw new MalformedBytes("too many partial messages");
    if (this.#partialBytes + total > this.#maxMessageBytes) {
      throw new MalformedBytes(`message of ${total} bytes exceeds the limit of ${this.#maxMessageBytes}`);
    }
    const partial: PartialMessage = { priority, bytes: new Uint8Array(total), filled: 0 };
    this.#partials.set(number, partial);
    this.#partialBytes += total;
    this.#append(number, partial, payload, FIRST_HEADER_BYTES);
  }

  #handleNextFragment(payload: Uint8Array): void {
    if (payload.length <= NEXT_HEADER_BYTES) throw new MalformedBytes("fragment has no data");
    const number = readU32(payload, 0);
    const partial = this.#partials.get(number);
    if (partial === undefined) throw new MalformedBytes(`fragment of unknown message ${number}`);
    this.#append(number, partial, payload, NEXT_HEADER_BYTES);
  }

  #append(number: number, partial: PartialMessage, payload: Uint8Array, skip: number): void {
    const filled = partial.filled + payload.length - skip;
    if (filled > partial.bytes.length)
      throw new MalformedBytes(`message ${number} exceeds its declared length`);
    partial.bytes.set(payload.subarray(skip), partial.filled);
    partial.filled = filled;
    if (filled < partial.bytes.length) return;
    this.#partials.delete(number);
    this.#partialBytes -= filled;
    this.#sink.message(partial.priority, partial.bytes);
  }
}

function view(from: Uint8Array, at: number, length: number): Uint8Array {
  return new Uint8Array(from.buffer, from.byteOffset + at, length);
}

function frameLength(header: Uint8Array, at: number): number {
  const length = (header[at + 1]! << 16) | (header[at + 2]! << 8) | header[at + 3]!;
  if (length === 0) throw new MalformedBytes("empty frame");
  if (length > MAX_FRAME_PAYLOAD_BYTES) throw new MalformedBytes(`frame too large: ${length} bytes`);
  return length;
}
