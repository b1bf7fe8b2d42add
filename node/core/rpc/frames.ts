import { decodeUtf8, MalformedBytes } from "../codec/bytes.ts";
import { invariant } from "../errors.ts";
import type { Lane } from "../ports/transport.ts";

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
  whole: 0x00,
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
const SKIPPED_FROM = 0x80;

/** Indexed by priority code, 1–3. */
const LANES: readonly (Lane | undefined)[] = [undefined, "control", "foreground", "bulk"];

function laneCode(lane: Lane): number {
  return lane === "foreground" ? 2 : lane === "control" ? 1 : 3;
}

function laneOf(code: number): Lane | undefined {
  return LANES[code];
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

interface LongMessage {
  readonly number: number;
  readonly lane: Lane;
  readonly bytes: Uint8Array;
  sent: number;
}

interface SmallMessage {
  readonly lane: Lane;
  readonly bytes: Uint8Array;
}

/** Charged per queued message on top of its length, which also bounds the number of tiny messages. */
const MESSAGE_OVERHEAD_BYTES = 64;
const ROUND_BYTES = 64 * 1024;
/** Larger buffers are written without copying. Smaller ones are coalesced into the batch's buffer. */
const MAX_COPY_BYTES = 8 * 1024;
/** How many large messages are interleaved. Control messages may add more, up to MAX_PARTIAL_MESSAGES. */
const LONG_TURNS = 8;
const MAX_LINK_FRAMES = 64;

export class FrameQueue {
  readonly #limits: FrameQueueLimits;
  readonly #allocate: (length: number) => Uint8Array;
  readonly #linkFrames: Uint8Array[] = [];
  readonly #control = new FrameFifo<SmallMessage>();
  readonly #small = new FrameFifo<SmallMessage>();
  readonly #waiting = new FrameFifo<LongMessage>();
  readonly #waitingControl = new FrameFifo<LongMessage>();
  readonly #turns: LongMessage[] = [];
  #turn = 0;
  #turnBytes = 0;
  #messageNumber = 0;
  #controlBytes = 0;
  #smallBytes = 0;
  #longBytes = 0;

  /** `allocate` must return an unshared buffer of the given length. It need not be zeroed. */
  constructor(limits: FrameQueueLimits, allocate: (length: number) => Uint8Array) {
    this.#limits = limits;
    this.#allocate = allocate;
  }

  get queuedBytes(): number {
    return this.#controlBytes + this.#smallBytes + this.#longBytes;
  }

  /** Queues a message. Returns false if its class's window is full or it exceeds the peer's size limit. */
  offer(bytes: Uint8Array, lane: Lane): boolean {
    const length = bytes.length;
    invariant(length > 0, "a peer message has at least one byte");
    if (length > this.#limits.maxMessageBytes) return false;
    const cost = length + MESSAGE_OVERHEAD_BYTES;
    const long = length > MAX_FRAME_PAYLOAD_BYTES;
    if (lane === "control") {
      if (!fits(this.#controlBytes, cost, this.#limits.controlWindowBytes)) return false;
      this.#controlBytes += cost;
      if (long) this.#waitingControl.push(this.#longMessage(lane, bytes));
      else this.#control.push({ lane, bytes });
    } else if (long) {
      if (!fits(this.#longBytes, cost, this.#limits.windowBytes)) return false;
      this.#longBytes += cost;
      this.#waiting.push(this.#longMessage(lane, bytes));
    } else {
      if (!fits(this.#smallBytes, cost, this.#limits.windowBytes)) return false;
      this.#smallBytes += cost;
      this.#small.push({ lane, bytes });
    }
    return true;
  }

  /** Queues a link-level frame ahead of all messages. Drops it and returns false if 64 are already queued. */
  offerLinkFrame(whole: Uint8Array): boolean {
    if (this.#linkFrames.length >= MAX_LINK_FRAMES) return false;
    this.#linkFrames.push(whole);
    return true;
  }

  /** Dequeues the next batch, as chunks to be written in order. Empty if nothing is queued. */
  take(): Uint8Array[] {
    this.#admitToTurns();
    const round = new Round();
    for (const whole of this.#linkFrames) round.add(whole);
    this.#linkFrames.length = 0;
    this.#controlBytes -= drain(this.#control, round);
    this.#smallBytes -= drain(this.#small, round);
    this.#takeFragment(round);
    return round.pieces(this.#allocate);
  }

  #longMessage(lane: Lane, bytes: Uint8Array): LongMessage {
    this.#messageNumber = (this.#messageNumber + 1) >>> 0;
    return { number: this.#messageNumber, lane, bytes, sent: 0 };
  }

  #admitToTurns(): void {
    this.#admitFrom(this.#waitingControl, MAX_PARTIAL_MESSAGES);
    if (this.#waitingControl.length === 0) this.#admitFrom(this.#waiting, LONG_TURNS);
  }

  /** Stays within the receiver's limits on the number and total size of partial messages. */
  #admitFrom(waiting: FrameFifo<LongMessage>, maxTurns: number): void {
    for (let next = waiting.peek(); next !== undefined; next = waiting.peek()) {
      if (this.#turns.length >= maxTurns) return;
      if (this.#turnBytes + next.bytes.length > this.#limits.maxMessageBytes) return;
      waiting.shift();
      this.#turns.push(next);
      this.#turnBytes += next.bytes.length;
    }
  }

  #takeFragment(round: Round): void {
    if (this.#turns.length === 0) return;
    let at = this.#turns.findIndex((each) => each.lane === "control");
    if (at < 0) at = this.#turn % this.#turns.length;
    const message = this.#turns[at]!;
    const header = message.sent === 0 ? FIRST_HEADER_BYTES : NEXT_HEADER_BYTES;
    const count = Math.min(MAX_FRAME_PAYLOAD_BYTES - header, message.bytes.length - message.sent);
    const type = (header === FIRST_HEADER_BYTES ? FRAME.first : FRAME.next) | laneCode(message.lane);
    const head = new Uint8Array(FRAME_HEADER_BYTES + header);
    let behind = writeFrameHeader(head, 0, type, header + count);
    behind = writeU32(head, behind, message.number);
    if (header === FIRST_HEADER_BYTES) writeU32(head, behind, message.bytes.length);
    round.add(head);
    round.add(message.bytes.subarray(message.sent, message.sent + count));
    message.sent += count;
    if (message.lane !== "control") this.#turn = at + 1;
    if (message.sent === message.bytes.length) this.#finish(at, message);
  }

  #finish(at: number, message: LongMessage): void {
    this.#turns.splice(at, 1);
    if (at < this.#turn) this.#turn--;
    this.#turnBytes -= message.bytes.length;
    const cost = message.bytes.length + MESSAGE_OVERHEAD_BYTES;
    if (message.lane === "control") this.#controlBytes -= cost;
    else this.#longBytes -= cost;
  }
}

function fits(queued: number, cost: number, window: number): boolean {
  return queued === 0 || queued + cost <= window;
}

/** Moves up to BATCH_BYTES of small messages into the batch, and returns their cost. */
function drain(messages: FrameFifo<SmallMessage>, round: Round): number {
  let cost = 0;
  for (let next = messages.peek(); next !== undefined && cost < ROUND_BYTES; next = messages.peek()) {
    messages.shift();
    round.addMessage(next);
    cost += next.bytes.length + MESSAGE_OVERHEAD_BYTES;
  }
  return cost;
}

/** Collects the buffers of one batch, and then coalesces the small ones into a single buffer. */
class Round {
  readonly #parts: Uint8Array[] = [];
  /** For each buffer, its frame type if it is a complete message, or −1 if it needs no header. */
  readonly #types: number[] = [];
  #copied = 0;

  add(bytes: Uint8Array): void {
    this.#push(bytes, -1);
  }

  addMessage(message: SmallMessage): void {
    this.#copied += FRAME_HEADER_BYTES;
    this.#push(message.bytes, FRAME.whole | laneCode(message.lane));
  }

  pieces(allocate: (length: number) => Uint8Array): Uint8Array[] {
    if (this.#parts.length === 0) return [];
    const pieces: Uint8Array[] = [];
    const buffer = allocate(this.#copied);
    let from = 0;
    let at = 0;
    for (let i = 0; i < this.#parts.length; i++) {
      const part = this.#parts[i]!;
      const type = this.#types[i]!;
      if (type >= 0) at = writeFrameHeader(buffer, at, type, part.length);
      if (part.length <= MAX_COPY_BYTES) {
        buffer.set(part, at);
        at += part.length;
        continue;
      }
      if (at > from) pieces.push(buffer.subarray(from, at));
      pieces.push(part);
      from = at;
    }
    if (at > from) pieces.push(buffer.subarray(from, at));
    return pieces;
  }

  #push(bytes: Uint8Array, type: number): void {
    this.#parts.push(bytes);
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
  message(lane: Lane, bytes: Uint8Array): void;
  ping(token: Uint8Array): void;
  pong(token: Uint8Array): void;
  closing(reason: string): void;
  cluster(clusterId: string): void;
}

interface PartialMessage {
  readonly lane: Lane;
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
  #cut: Uint8Array | undefined;
  #cutFilled = 0;
  readonly #cutHeader = new Uint8Array(FRAME_HEADER_BYTES);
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
    this.#cut = undefined;
  }

  /** Throws MalformedBytes at the first invalid frame, after which the stream cannot be parsed. */
  push(chunk: Uint8Array): void {
    let at = this.#headerFilled > 0 ? this.#finishCutFrame(chunk) : 0;
    const end = chunk.length;
    while (!this.#stopped && at < end) {
      if (end - at < FRAME_HEADER_BYTES) {
        this.#cutHeader.set(chunk.subarray(at, end));
        this.#headerFilled = end - at;
        return;
      }
      const type = chunk[at]!;
      const length = frameLength(chunk, at);
      const from = at + FRAME_HEADER_BYTES;
      if (end - from < length) {
        this.#cutHeader.set(chunk.subarray(at, from));
        this.#headerFilled = FRAME_HEADER_BYTES;
        this.#cut = new Uint8Array(length);
        this.#cut.set(chunk.subarray(from, end));
        this.#cutFilled = end - from;
        return;
      }
      at = from + length;
      this.#take(type, chunk, from, length);
    }
  }

  /** Continues the frame that started in an earlier chunk, and returns the offset of the next frame. */
  #finishCutFrame(chunk: Uint8Array): number {
    let at = 0;
    const header = this.#cutHeader;
    while (this.#headerFilled < FRAME_HEADER_BYTES && at < chunk.length)
      header[this.#headerFilled++] = chunk[at++]!;
    if (this.#headerFilled < FRAME_HEADER_BYTES) return at;
    this.#cut ??= new Uint8Array(frameLength(header, 0));
    const cut = this.#cut;
    const count = Math.min(cut.length - this.#cutFilled, chunk.length - at);
    cut.set(chunk.subarray(at, at + count), this.#cutFilled);
    this.#cutFilled += count;
    if (this.#cutFilled === cut.length) {
      this.#cut = undefined;
      this.#cutFilled = 0;
      this.#headerFilled = 0;
      this.#take(header[0]!, cut, 0, cut.length);
    }
    return at + count;
  }

  #take(type: number, from: Uint8Array, at: number, length: number): void {
    const lane = laneOf(type & 0x0f);
    if (type < FRAME.ping && lane !== undefined) {
      switch (type & 0xf0) {
        case FRAME.whole:
          // Avoid subarray(): on a Buffer it creates another Buffer, which is more expensive.
          this.#sink.message(lane, view(from, at, length));
          return;
        case FRAME.first:
          this.#first(lane, view(from, at, length));
          return;
        case FRAME.next:
          this.#next(view(from, at, length));
          return;
      }
    }
    this.#takeLinkFrame(type, view(from, at, length));
  }

  #takeLinkFrame(type: number, payload: Uint8Array): void {
    switch (type) {
      case FRAME.ping:
      case FRAME.pong:
        if (payload.length > MAX_PING_BYTES) throw new MalformedBytes(`ping of ${payload.length} bytes`);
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
    if (type < SKIPPED_FROM) throw new MalformedBytes(`unknown frame type 0x${type.toString(16)}`);
  }

  #first(lane: Lane, payload: Uint8Array): void {
    if (payload.length <= FIRST_HEADER_BYTES) throw new MalformedBytes("first fragment without bytes");
    const number = readU32(payload, 0);
    const total = readU32(payload, 4);
    if (this.#partials.has(number)) throw new MalformedBytes(`message ${number} begins twice`);
    if (this.#partials.size >= MAX_PARTIAL_MESSAGES) throw new MalformedBytes("too many unfinished messages");
    if (this.#partialBytes + total > this.#maxMessageBytes) {
      throw new MalformedBytes(`message of ${total} bytes exceeds the limit of ${this.#maxMessageBytes}`);
    }
    const partial: PartialMessage = { lane, bytes: new Uint8Array(total), filled: 0 };
    this.#partials.set(number, partial);
    this.#partialBytes += total;
    this.#append(number, partial, payload, FIRST_HEADER_BYTES);
  }

  #next(payload: Uint8Array): void {
    if (payload.length <= NEXT_HEADER_BYTES) throw new MalformedBytes("fragment without bytes");
    const number = readU32(payload, 0);
    const partial = this.#partials.get(number);
    if (partial === undefined) throw new MalformedBytes(`fragment of unknown message ${number}`);
    this.#append(number, partial, payload, NEXT_HEADER_BYTES);
  }

  #append(number: number, partial: PartialMessage, payload: Uint8Array, skip: number): void {
    const filled = partial.filled + payload.length - skip;
    if (filled > partial.bytes.length)
      throw new MalformedBytes(`message ${number} exceeds its announced length`);
    partial.bytes.set(payload.subarray(skip), partial.filled);
    partial.filled = filled;
    if (filled < partial.bytes.length) return;
    this.#partials.delete(number);
    this.#partialBytes -= filled;
    this.#sink.message(partial.lane, partial.bytes);
  }
}

function view(from: Uint8Array, at: number, length: number): Uint8Array {
  return new Uint8Array(from.buffer, from.byteOffset + at, length);
}

function frameLength(header: Uint8Array, at: number): number {
  const length = (header[at + 1]! << 16) | (header[at + 2]! << 8) | header[at + 3]!;
  if (length === 0) throw new MalformedBytes("empty frame");
  if (length > MAX_FRAME_PAYLOAD_BYTES) throw new MalformedBytes(`frame of ${length} bytes`);
  return length;
}
