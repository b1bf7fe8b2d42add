/** The frames of a stream, which carries many calls on one WebSocket. See docs/http.md#streams. */

export const STREAM_PATH = "/v1/stream";
/** The WebSocket subprotocol. A change to the frames needs a new one. */
export const STREAM_PROTOCOL = "dynamokv.v1";
/** The limit of a WebSocket message, in both directions. */
export const MAX_MESSAGE_BYTES = 256 * 1024;
/** A client sends a longer body as a plain request, and a node sends one in parts, so that it delays no other call. */
export const MAX_FRAME_BODY_BYTES = 64 * 1024;

export const FrameType = { request: 1, cancel: 2, response: 3, part: 4, window: 5, goAway: 6 } as const;

export interface Frame {
  /** One of `FrameType`, unless the other side is newer or broken. */
  readonly type: number;
  /** The number of a call, or the size of the window. */
  readonly call: number;
  /** In Latin-1, and at most 65,535 characters long. */
  readonly head: string;
  readonly body: Uint8Array;
}

export const NO_BODY: Uint8Array = new Uint8Array(0);
const HEADER_BYTES = 12;

export function frameBytes({ head, body }: Frame): number {
  return HEADER_BYTES + head.length + body.length;
}

/** Joins frames into as few messages as `MAX_MESSAGE_BYTES` allows. No frame may exceed that by itself. */
export function encodeMessages(frames: readonly Frame[]): Buffer[] {
  const messages: Buffer[] = [];
  let [start, bytes] = [0, 0];
  for (let i = 0; i < frames.length; i++) {
    bytes += frameBytes(frames[i]!);
    const next = frames[i + 1];
    if (next !== undefined && bytes + frameBytes(next) <= MAX_MESSAGE_BYTES) continue;
    messages.push(encodeMessage(frames.slice(start, i + 1), bytes));
    [start, bytes] = [i + 1, 0];
  }
  return messages;
}

function encodeMessage(frames: readonly Frame[], bytes: number): Buffer {
  const message = Buffer.allocUnsafe(bytes);
  let at = 0;
  for (const { type, call, head, body } of frames) {
    at = message.writeUInt32BE(call, at);
    at = message.writeUInt16BE(type, at);
    at = message.writeUInt16BE(head.length, at);
    at = message.writeUInt32BE(body.length, at);
    at += message.write(head, at, "latin1");
    message.set(body, at);
    at += body.length;
  }
  return message;
}

/** Splits a message into frames. Returns undefined if it ends within a frame. */
export function decodeMessage(message: Buffer): Frame[] | undefined {
  const frames: Frame[] = [];
  for (let at = 0; at < message.length;) {
    const frame = decodeFrame(message, at);
    if (frame === undefined) return undefined;
    frames.push(frame);
    at += frameBytes(frame);
  }
  return frames;
}

/** Returns the frame that starts at an offset, or undefined if the message ends within it. Its body is a view. */
export function decodeFrame(message: Buffer, at: number): Frame | undefined {
  const headAt = at + HEADER_BYTES;
  if (headAt > message.length) return undefined;
  const bodyAt = headAt + message.readUInt16BE(at + 6);
  const end = bodyAt + message.readUInt32BE(at + 8);
  if (end > message.length) return undefined;
  return {
    call: message.readUInt32BE(at),
    type: message.readUInt16BE(at + 4),
    head: message.toString("latin1", headAt, bodyAt),
    body: end === bodyAt ? NO_BODY : message.subarray(bodyAt, end),
  };
}
