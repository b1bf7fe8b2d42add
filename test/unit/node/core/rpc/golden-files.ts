import { readdirSync, readFileSync } from "node:fs";
import type { StoredDocument } from "../../../../../node/core/version/cells.ts";
import type { KeyRecord, Sibling, UnknownField } from "../../../../../node/core/version/record.ts";
import { type VectorClock, type Dot, parseActorId } from "../../../../../node/core/version/vector-clock.ts";

/**
 * Golden files pin the formats. `<name>.bin` holds bytes that a released node may have on disk, and
 * `<name>.json` describes their meaning. They are never regenerated: a format that must change gets a new
 * version number and new files. Byte strings are written as `utf8:…` or `hex:…`.
 */
const GOLDEN = new URL("../../../../golden/", import.meta.url);

export interface Golden<Meaning> {
  readonly name: string;
  readonly bytes: Uint8Array;
  readonly meaning: Meaning;
}

export function goldenFiles<Meaning>(prefix: string): Golden<Meaning>[] {
  const files = readdirSync(GOLDEN).filter((file) => file.startsWith(`${prefix}-`) && file.endsWith(".json"));
  return files.sort().map((file) => {
    const name = file.slice(0, -".json".length);
    const meaning = JSON.parse(readFileSync(new URL(file, GOLDEN), "utf8")) as Meaning;
    return { name, bytes: new Uint8Array(readFileSync(new URL(`${name}.bin`, GOLDEN))), meaning };
  });
}

export interface VectorClockMeaning {
  readonly vector: Readonly<Record<string, number>>;
  readonly dotCloud: Readonly<Record<string, number[]>>;
}

export interface RecordMeaning extends VectorClockMeaning {
  readonly about: string;
  readonly bucket: string;
  readonly key: string;
  readonly siblings: readonly SiblingMeaning[];
  readonly document?: DocumentMeaning;
  readonly superseded?: readonly { readonly retry: string; readonly supersededMs: number }[];
  readonly unknownFields: Readonly<Record<string, string>>;
}

/** Like `StoredDocument`, with dots and amounts as text. */
interface DocumentMeaning {
  readonly cells: readonly {
    readonly dot: string;
    readonly total?: string;
    readonly canceled?: [number, string][];
    readonly removed?: { readonly total: string };
  }[];
  readonly requests: readonly {
    readonly dot: string;
    readonly increments: { path: string; by: string }[];
    readonly absorbed: { dot: string; retry: string }[];
  }[];
  readonly requestClock: VectorClockMeaning;
}

interface SiblingMeaning {
  readonly head?: VectorClockMeaning;
  readonly life?: string;
  readonly clearedMs?: number;
  readonly putMs?: number;
  readonly dot: string;
  readonly tombstone: boolean;
  readonly value: string;
  readonly contentType: string;
  readonly modifiedMs: number;
  readonly requestId: string;
  /** Null means never. */
  readonly expiresAtMs: number | null;
  readonly renewableUntilMs: number | null;
  readonly retainUntilMs: number | null;
  readonly unknownFields: Readonly<Record<string, string>>;
}

export interface DecodedContext extends VectorClockMeaning {
  readonly about: string;
  readonly clusterId: string;
  readonly position: string;
  readonly keyId: number;
  readonly secret: string;
  /** Null means no expiry. */
  readonly untilMs: number | null;
  readonly newestMs: number;
  readonly originMs?: number;
  readonly hasValue?: boolean;
  readonly isDocument?: boolean;
}

export function toRecord(meaning: RecordMeaning): KeyRecord {
  return {
    bucket: parseBytes(meaning.bucket),
    key: parseBytes(meaning.key),
    vectorClock: toVectorClock(meaning),
    siblings: meaning.siblings.map(toSibling),
    ...(meaning.document && { document: toDocument(meaning.document) }),
    ...(meaning.superseded && {
      superseded: meaning.superseded.map(({ retry, supersededMs }) => ({
        retry: parseActorId(retry),
        supersededMs,
      })),
    }),
    unknownFields: toUnknownFields(meaning.unknownFields),
  };
}

export function toVectorClock({ vector, dotCloud }: VectorClockMeaning): VectorClock {
  return {
    vector: new Map(Object.entries(vector).map(([actor, n]) => [parseActorId(actor), n])),
    dotCloud: new Map(Object.entries(dotCloud).map(([actor, counters]) => [parseActorId(actor), counters])),
  };
}

function toDocument({ cells, requests, requestClock, ...times }: DocumentMeaning): StoredDocument {
  return {
    ...times,
    cells: cells.map(({ dot, total, canceled = [], removed, ...rest }) => ({
      ...rest,
      dot: parseDot(dot),
      ...(removed && { removed: { ...removed, total: BigInt(removed.total) } }),
      ...(total !== undefined && {
        total: BigInt(total),
        canceled: new Map(canceled.map(([n, by]) => [n, BigInt(by)])),
      }),
    })),
    requests: requests.map(({ dot, increments, absorbed, ...rest }) => ({
      ...rest,
      absorbed: absorbed.map((each) => ({ ...each, dot: parseDot(each.dot), retry: parseDot(each.retry) })),
      dot: parseDot(dot),
      increments: increments.map(({ path, by }) => ({ path, by: BigInt(by) })),
    })),
    requestClock: toVectorClock(requestClock),
  } as unknown as StoredDocument;
}

function toSibling(meaning: SiblingMeaning): Sibling {
  return {
    dot: parseDot(meaning.dot),
    ...(meaning.head && { head: toVectorClock(meaning.head) }),
    ...(meaning.life !== undefined && { life: parseDot(meaning.life) }),
    ...(meaning.clearedMs !== undefined && { clearedMs: meaning.clearedMs }),
    ...(meaning.putMs !== undefined && { putMs: meaning.putMs }),
    tombstone: meaning.tombstone,
    value: parseBytes(meaning.value),
    contentType: meaning.contentType,
    modifiedMs: meaning.modifiedMs,
    requestId: meaning.requestId,
    lifetime: {
      expiresAtMs: meaning.expiresAtMs ?? Infinity,
      renewableUntilMs: meaning.renewableUntilMs ?? Infinity,
      retainUntilMs: meaning.retainUntilMs ?? Infinity,
    },
    unknownFields: toUnknownFields(meaning.unknownFields),
  };
}

/** Parses `<actor>:<n>`. */
function parseDot(text: string): Dot {
  const [actor, n] = text.split(":");
  return { actor: parseActorId(actor!), n: Number(n) };
}

function toUnknownFields(fields: Readonly<Record<string, string>>): UnknownField[] {
  return Object.entries(fields).map(([tag, bytes]) => ({ tag: Number(tag), bytes: parseBytes(bytes) }));
}

export function parseBytes(text: string): Uint8Array {
  if (text.startsWith("hex:")) return new Uint8Array(Buffer.from(text.slice(4), "hex"));
  if (text.startsWith("utf8:")) return new TextEncoder().encode(text.slice(5));
  throw new TypeError(`expected a hex: or utf8: prefix in ${text}`);
}
