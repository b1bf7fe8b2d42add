import type { ByteReader } from "../../bytes/byte-reader.ts";
import type { ByteWriter } from "../../bytes/byte-writer.ts";
import {
  bool,
  list,
  literal,
  md5,
  oneOf,
  optional,
  type Shape,
  struct,
  text,
  type TypeOf,
  varint,
} from "../../bytes/message-shape.ts";
import type { NodeId } from "../../node-id.ts";
import type { CoordinatedWrite, IncomingRecord } from "../../ports/replica-store.ts";
import { type Expiry, timeShape } from "../../version/expiry.ts";
import { RECORD_BYTES_MAX } from "../../version/record-codec.ts";
import { markShape, sealClockShape, sealedRowShape } from "../../version/sealed-record.ts";
import { readDot, writeDot } from "../../version/vector-clock-codec.ts";
import type { Dot } from "../../version/vector-clock.ts";

/**
 * Writes on their way from the network thread to the writer thread. One message carries all writes of a tick.
 * Both ends are the same build in one process, so the format has no version. Only the first call number is
 * sent, the others follow from it.
 *
 * Each value is copied once, into the message. The message itself is moved, not copied.
 */
const NAME_BYTES_MAX = 64 * 1024;
const FIXED_BYTES = 112;
const OWNER_BYTES = 48;
/** Stands for a missing `mintBeforeMs`: a clock in use never shows 0. */
const UNLIMITED = 0;
/** Most sealed rows of one command: they take some milliseconds of the writer's time. */
export const SEALED_ROWS_MAX = 64;

const originShape = optional(varint);

/** Every put is one on its coordinator, and one of the next kind on other nodes. Both are written by hand. */
const coordinateShape: Shape<{ readonly kind: "coordinate"; readonly write: CoordinatedWrite }> = {
  write: (writer, { write }) => {
    writeOwners(writer.raw(write.position), write.keptFor);
    writer.bytes(write.bucket).bytes(write.key).bytes(write.seen);
    const kind = write.tombstone ? TOMBSTONE : write.expiry === undefined ? 0 : EXPIRES;
    writer.u8(write.isLatest === true ? kind | LATEST : kind).bytes(write.value);
    timeShape.write(writer, write.seenUntilMs ?? Infinity);
    if (write.expiry !== undefined && kind === EXPIRES) expiryShape.write(writer, write.expiry);
    writer.text(write.contentType).varint(write.modifiedMs).text(write.requestId);
    originShape.write(writer, write.originMs);
    writer.varint(write.mintBeforeMs ?? UNLIMITED).u8(write.dot === undefined ? 0 : 1);
    if (write.dot !== undefined) writeDot(writer, write.dot);
  },
  read: (reader) => {
    const position = reader.raw(16);
    const keptFor = readOwners(reader);
    const bucket = reader.bytes(NAME_BYTES_MAX);
    const key = reader.bytes(NAME_BYTES_MAX);
    const seen = reader.bytes(RECORD_BYTES_MAX);
    const flags = reader.u8();
    const kind = flags & ~LATEST;
    const write: CoordinatedWrite & { mintBeforeMs?: number; dot?: Dot } = {
      position,
      keptFor,
      bucket,
      key,
      seen,
      isLatest: (flags & LATEST) !== 0,
      tombstone: kind === TOMBSTONE,
      value: reader.bytes(RECORD_BYTES_MAX),
      seenUntilMs: timeShape.read(reader),
      expiry: kind === EXPIRES ? expiryShape.read(reader) : undefined,
      contentType: reader.text(NAME_BYTES_MAX),
      modifiedMs: reader.varint(),
      requestId: reader.text(NAME_BYTES_MAX),
      originMs: originShape.read(reader),
    };
    const mintBeforeMs = reader.varint();
    if (mintBeforeMs !== UNLIMITED) write.mintBeforeMs = mintBeforeMs;
    if (reader.u8() === 1) write.dot = readDot(reader);
    return { kind: "coordinate", write };
  },
  bytesMax: ({ write: { bucket, key, seen, value, contentType, requestId, keptFor } }) => {
    const texts = 3 * (contentType.length + requestId.length);
    const names = bucket.length + key.length;
    return FIXED_BYTES + keptFor.length * OWNER_BYTES + names + seen.length + value.length + texts;
  },
};

const storeShape: Shape<{ readonly kind: "store"; readonly incoming: IncomingRecord }> = {
  write: (writer, { incoming: { position, keptFor, rewrite, record } }) => {
    writeOwners(writer.raw(position), keptFor);
    writer.u8(rewrite === true ? 1 : 0).bytes(record);
  },
  read: (reader) => {
    const position = reader.raw(16);
    const keptFor = readOwners(reader);
    const rewrite = reader.u8() === 1;
    const incoming = { position, keptFor, record: reader.bytes(RECORD_BYTES_MAX) };
    return { kind: "store", incoming: rewrite ? { ...incoming, rewrite } : incoming };
  },
  bytesMax: ({ incoming: { keptFor, record } }) => FIXED_BYTES + keptFor.length * OWNER_BYTES + record.length,
};

const TOMBSTONE = 1;
const EXPIRES = 2;
/** Beside one of these. */
const LATEST = 4;
const expiryShape: Shape<Expiry> = struct({ expiresAtMs: timeShape, renewableUntilMs: timeShape });

const noOwners: readonly NodeId[] = [];

export function writeOwners(writer: ByteWriter, owners: readonly string[]): void {
  writer.varint(owners.length);
  for (const owner of owners) writer.text(owner);
}

export function readOwners(reader: ByteReader): readonly NodeId[] {
  const count = reader.varint();
  if (count === 0) return noOwners;
  const owners: NodeId[] = [];
  for (let i = 0; i < count; i++) owners.push(reader.text(NAME_BYTES_MAX) as NodeId);
  return owners;
}

export const ownerShape = text<NodeId>(NAME_BYTES_MAX);

const storeId = text(NAME_BYTES_MAX);
const identityShape = struct({
  storeId,
  lostStores: list(storeId, Infinity),
  recovering: bool,
  hasLocalEvidence: bool,
});
const sealedRows = list(sealedRowShape, SEALED_ROWS_MAX);

export type WriteCommand = TypeOf<typeof commandShape>;
export const commandShape = oneOf(
  {
    coordinate: coordinateShape,
    store: storeShape,
    forget: struct({
      kind: literal("forget"),
      hint: struct({ position: md5, owner: ownerShape, digest: md5 }),
    }),
    mark: struct({
      kind: literal("mark"),
      missed: struct({ position: md5, owners: list(ownerShape, Infinity) }),
    }),
    mend: struct({ kind: literal("mend"), place: struct({ position: md5, owner: ownerShape }) }),
    accept_hints: struct({ kind: literal("accept_hints") }),
    count_tombstones: struct({ kind: literal("count_tombstones") }),
    drop: struct({
      kind: literal("drop"),
      rows: list(struct({ position: md5, digest: md5, isUnread: bool }), Infinity),
    }),
    rebuild: struct({ kind: literal("rebuild"), leaves: list(varint, Infinity) }),
    reread: struct({ kind: literal("reread"), leaf: varint }),
    relist: struct({ kind: literal("relist"), positions: list(md5, Infinity) }),
    identity: struct({ kind: literal("identity"), identity: identityShape }),
    reach_seals: struct({ kind: literal("reach_seals"), clock: sealClockShape }),
    ask_sealed: struct({
      kind: literal("ask_sealed"),
      question: struct({ rows: sealedRows, since: optional(markShape) }),
    }),
    seal: struct({ kind: literal("seal"), rows: sealedRows }),
    sweep: struct({ kind: literal("sweep"), sweep: struct({ overMs: varint, rowsMax: varint }) }),
  },
  ({ kind }) => kind,
);

export const writesShape = struct({ firstCall: varint, commands: list(commandShape, Infinity) });
