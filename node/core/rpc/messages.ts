import { ByteReader, ByteWriter } from "../codec/bytes.ts";
import { messageText } from "../codec/codec.ts";
import { NO_RANK, type Rank, rankCodec } from "../version/rank.ts";
import { type BodyCodec, type Endpoint, ENDPOINT_IDS } from "./endpoint.ts";

/**
 * The envelope of messages between nodes:
 *
 *     request:  u8 endpoint ID · u32 call · u32 remaining ms · [varint monotonic ms · varint wall ms] · body
 *     response: u8 0           · u32 call · rank floor · body
 *     error:    u8 255         · u32 call · reason (text)
 *
 * A response or error repeats the call number of its request. The deadline is relative, because clocks differ. Only
 * requests to control endpoints carry the sender's clocks. The rank floor (version/rank.ts) is in every response, so
 * that it reaches every node that reads from the responder, gets its vote or takes over its data.
 */

/** The first byte of a message. */
export const KIND = { response: 0, ...ENDPOINT_IDS, error: 255 } as const;

/** The sender's clocks when it sent a request, in integer milliseconds. */
export interface SenderClocks {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

interface RequestHeader {
  readonly call: number;
  readonly remainingMs: number;
  /** Present if and only if the endpoint's priority is "control". */
  readonly clocks?: SenderClocks | undefined;
}

export function encodeRequest<Request, Response>(
  endpoint: Endpoint<Request, Response>,
  { call, remainingMs, clocks }: RequestHeader,
  request: Request,
): Uint8Array {
  const writer = new ByteWriter((clocks === undefined ? 9 : 25) + endpoint.request.maxBytes(request));
  writer.u8(KIND[endpoint.name]).u32(call).u32(toIntegerMs(remainingMs));
  if (clocks !== undefined) writer.varint(toIntegerMs(clocks.monotonicMs)).varint(toIntegerMs(clocks.wallMs));
  endpoint.request.write(writer, request);
  return writer.finish();
}

export function encodeResponse<Response>(
  codec: BodyCodec<Response>,
  call: number,
  response: Response,
  rankFloor = NO_RANK,
): Uint8Array {
  const writer = new ByteWriter(5 + rankCodec.maxBytes(rankFloor) + codec.maxBytes(response));
  rankCodec.write(writer.u8(KIND.response).u32(call), rankFloor);
  codec.write(writer, response);
  return writer.finish();
}

export function encodeError(call: number, reason: string): Uint8Array {
  const writer = new ByteWriter().u8(KIND.error).u32(call);
  messageText.write(writer, reason);
  return writer.finish();
}

export interface Envelope {
  /** One of `KIND`, or an endpoint that only a newer version knows. */
  readonly kind: number;
  readonly call: number;
  /** Set for a response. */
  readonly rankFloor: Rank | undefined;
  /** Positioned after these fields. */
  readonly reader: ByteReader;
}

/** Throws MalformedBytes. */
export function decodeEnvelope(message: Uint8Array): Envelope {
  const reader = new ByteReader(message);
  const [kind, call] = [reader.u8(), reader.u32()];
  return { kind, call, rankFloor: kind === KIND.response ? rankCodec.read(reader) : undefined, reader };
}

/** Throws MalformedBytes. Byte strings are views into the message. */
export function decodeRequest<Request, Response>(
  endpoint: Endpoint<Request, Response>,
  { call, reader }: Envelope,
): RequestHeader & { readonly request: Request } {
  const remainingMs = reader.u32();
  const clocks =
    endpoint.priority === "control" ? { monotonicMs: reader.varint(), wallMs: reader.varint() } : undefined;
  return { call, remainingMs, clocks, request: decodeBody(endpoint.request, reader) };
}

/** Reads the rest of a message. Throws MalformedBytes if it is invalid or has trailing bytes. */
export function decodeBody<T>(codec: BodyCodec<T>, reader: ByteReader): T {
  const value = codec.read(reader);
  reader.end();
  return value;
}

function toIntegerMs(ms: number): number {
  return Math.max(0, Math.floor(ms));
}
