import { ByteReader, MalformedBytes } from "../bytes/byte-reader.ts";
import { ByteWriter } from "../bytes/byte-writer.ts";
import { optional, struct, varint } from "../bytes/message-shape.ts";
import { timeShape } from "../version/expiry.ts";
import { readCoverage, readDot, writeCoverage, writeDot } from "../version/vector-clock-codec.ts";
import type { HandedWrite } from "./put.ts";
import type { Renewal } from "./renew.ts";
import type {
  Failure,
  FailureCode,
  GetRequest,
  ReadOutcome,
  RenewOutcome,
  RequestOptions,
  ShownSibling,
  WriteOutcome,
} from "./requests.ts";

/**
 * A client's request on its way to another coordinator, and the outcome on its way back. A request is handed
 * on only by the node that the client asked. The node that receives it coordinates it.
 */
export type ForwardedRequest =
  | { readonly operation: "get"; readonly request: GetRequest }
  | { readonly operation: "renew"; readonly request: Renewal }
  | { readonly operation: "write"; readonly request: HandedWrite };

/** Until when the receiver can begin. Afterwards the sender hands the request to another node. */
export interface ForwardTiming {
  /** On the sender's monotonic clock; whole milliseconds. */
  readonly sentAtMs: number;
  readonly beginWithinMs: number;
}

const NAME_BYTES_MAX = 64 * 1024;
const BODY_BYTES_MAX = 256 * 1024 * 1024;
const OPERATION = { get: 1, put: 2, delete: 3, renew: 4 } as const;

/** `timeoutMs` in the options is what is left of the client's time. */
export function encodeForwarded(asked: ForwardedRequest, timing: ForwardTiming): Uint8Array {
  const { operation, request } = asked;
  const isWrite = operation === "write";
  const writer = new ByteWriter(256 + (isWrite ? request.value.length : 0));
  writer.u8(OPERATION[isWrite ? (request.tombstone ? "delete" : "put") : operation]);
  writer.varint(timing.sentAtMs).varint(timing.beginWithinMs);
  writer.bytes(request.bucket).bytes(request.key).text(request.requestId);
  writeOptions(writer, request.options);
  if (!isWrite) writer.u8(request.isLatest === true ? 1 : 0);
  if (operation === "renew") writer.varint(request.ttlMs);
  if (!isWrite) return writer.finish();
  stampShape.write(writer, request.stampMs);
  if (request.stampMs !== undefined) stampShape.write(writer, request.originMs);
  writeDot(writer, request.handed.dot);
  writer.varint(request.handed.modifiedMs);
  timeToLiveShape.write(writer, request.timeToLive);
  writeCoverage(writer, request.seen);
  timeShape.write(writer, request.seenUntilMs);
  return writer.text(request.contentType).raw(request.value).finish();
}

/** Throws MalformedBytes. */
export function decodeForwarded(bytes: Uint8Array): ForwardedRequest & { readonly timing: ForwardTiming } {
  const reader = new ByteReader(bytes);
  const operation = reader.u8();
  const timing = { sentAtMs: reader.varint(), beginWithinMs: reader.varint() };
  const common = {
    bucket: reader.bytes(NAME_BYTES_MAX),
    key: reader.bytes(NAME_BYTES_MAX),
    requestId: reader.text(NAME_BYTES_MAX),
    options: readOptions(reader),
  };
  if (operation === OPERATION.get || operation === OPERATION.renew) {
    const asked = { isLatest: reader.u8() === 1, ...common };
    if (operation === OPERATION.get) return { operation: "get", request: asked, timing };
    return { operation: "renew", request: { ttlMs: reader.varint(), ...asked }, timing };
  }
  if (operation !== OPERATION.put && operation !== OPERATION.delete)
    throw new MalformedBytes(`unknown forwarded operation ${operation}`);
  const stampMs = stampShape.read(reader);
  const originMs = stampMs === undefined ? undefined : stampShape.read(reader);
  const handed = { dot: readDot(reader), modifiedMs: reader.varint() };
  const timeToLive = timeToLiveShape.read(reader);
  const seen = readCoverage(reader);
  const seenUntilMs = timeShape.read(reader);
  const contentType = reader.text(NAME_BYTES_MAX);
  const value = reader.raw(reader.remaining);
  const tombstone = operation === OPERATION.delete;
  const what = { tombstone, contentType, value, timeToLive };
  return {
    operation: "write",
    request: { stampMs, originMs, handed, seen, seenUntilMs, ...common, ...what },
    timing,
  };
}

const stampShape = optional(varint);
const timeToLiveShape = optional(struct({ ttlMs: varint, maxAgeMs: varint }));

/** Undefined is 0, any value v is v + 1. */
function writeOptions(writer: ByteWriter, { r, w, pr, pw, timeoutMs }: RequestOptions): void {
  for (const value of [r, w, pr, pw, timeoutMs]) writer.varint(value === undefined ? 0 : value + 1);
}

function readOptions(reader: ByteReader): RequestOptions {
  const next = (): number | undefined => {
    const value = reader.varint();
    return value === 0 ? undefined : value - 1;
  };
  return { r: next(), w: next(), pr: next(), pw: next(), timeoutMs: next() };
}

const OUTCOME = { failed: 0, written: 1, read: 2, renewed: 3 } as const;

export function encodeOutcome(outcome: WriteOutcome | ReadOutcome | RenewOutcome): Uint8Array {
  const writer = new ByteWriter(256).u8(OUTCOME[outcome.kind]);
  if (outcome.kind !== "renewed") writer.bytes(outcome.context);
  switch (outcome.kind) {
    case "written":
    case "renewed":
      timeShape.write(writer, outcome.expiresAtMs ?? Infinity);
      return writer.finish();
    case "failed":
      return writer
        .u8(outcome.maybeApplied ? 1 : 0)
        .text(outcome.code)
        .text(outcome.message)
        .finish();
    case "read":
      writer.u8(outcome.ownersAnswered).u8(outcome.ownersTotal).varint(outcome.siblings.length);
      for (const sibling of outcome.siblings) {
        writeDot(writer, sibling.dot);
        writer.text(sibling.contentType).varint(sibling.modifiedMs).bytes(sibling.value);
        timeShape.write(writer, sibling.lifetime.expiresAtMs);
      }
      return writer.finish();
  }
}

/** Throws MalformedBytes. */
export function decodeOutcome(bytes: Uint8Array): WriteOutcome | ReadOutcome | RenewOutcome {
  const reader = new ByteReader(bytes);
  const kind = reader.u8();
  if (kind === OUTCOME.renewed) return { kind: "renewed", expiresAtMs: readExpiry(reader) };
  const context = reader.bytes(BODY_BYTES_MAX);
  if (kind === OUTCOME.written) return { kind: "written", context, expiresAtMs: readExpiry(reader) };
  if (kind === OUTCOME.failed) return readFailure(reader, context);
  if (kind !== OUTCOME.read) throw new MalformedBytes(`unknown outcome ${kind}`);
  const ownersAnswered = reader.u8();
  const ownersTotal = reader.u8();
  const siblings: ShownSibling[] = [];
  for (let left = reader.varint(); left > 0; left--) {
    const dot = readDot(reader);
    const contentType = reader.text(NAME_BYTES_MAX);
    const modifiedMs = reader.varint();
    const value = reader.bytes(BODY_BYTES_MAX);
    const lifetime = { expiresAtMs: timeShape.read(reader) };
    siblings.push({ dot, contentType, modifiedMs, value, lifetime });
  }
  return { kind: "read", context, ownersAnswered, ownersTotal, siblings };
}

function readExpiry(reader: ByteReader): number | undefined {
  const expiresAtMs = timeShape.read(reader);
  return expiresAtMs === Infinity ? undefined : expiresAtMs;
}

function readFailure(reader: ByteReader, context: Uint8Array): Failure {
  const maybeApplied = reader.u8() === 1;
  const code = reader.text(NAME_BYTES_MAX) as FailureCode;
  return { kind: "failed", maybeApplied, code, message: reader.text(NAME_BYTES_MAX), context };
}
