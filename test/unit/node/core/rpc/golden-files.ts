import { readdirSync, readFileSync } from "node:fs";
import type { Head, StoredDocument } from "../../../../../node/core/version/cells.ts";
import type { Attempt, KeyRecord, Sibling, UnknownField } from "../../../../../node/core/version/record.ts";
import {
  type VectorClock,
  type Dot,
  parseActorId,
  compareDots,
} from "../../../../../node/core/version/vector-clock.ts";

/**
 * Golden files pin the formats. `<name>.bin` holds bytes that a released node may have on disk, and
 * `<name>.json` describes their meaning. They are never regenerated: a format that must change gets a new
 * version number and new files. Byte strings are written as `utf8:…` or `hex:…`.
 */
const GOLDEN = new URL("../../../../fixtures/golden/", import.meta.url);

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
  readonly attempts?: readonly AttemptMeaning[];
  readonly superseded?: readonly AttemptMeaning[];
  readonly unknownFields: Readonly<Record<string, string>>;
}

type AttemptMeaning = Omit<Attempt, "dot"> & { readonly dot: string };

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
  }[];
}

interface SiblingMeaning extends Omit<Sibling, "dot" | "value" | "lifetime" | "head" | "unknownFields"> {
  readonly dot: string;
  readonly value: string;
  readonly head?: Omit<Head, "cells"> & { readonly cells: VectorClockMeaning };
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
  readonly originMs: number;
  readonly deletedMs: number;
}

export function toRecord(meaning: RecordMeaning): KeyRecord {
  return {
    bucket: parseBytes(meaning.bucket),
    key: parseBytes(meaning.key),
    vectorClock: toVectorClock(meaning),
    siblings: meaning.siblings.map(toSibling),
    ...(meaning.document && { document: toDocument(meaning.document) }),
    ...(meaning.attempts && { attempts: meaning.attempts.map(toAttempt) }),
    ...(meaning.superseded && { superseded: meaning.superseded.map(toAttempt) }),
    unknownFields: toUnknownFields(meaning.unknownFields),
  };
}

export function toVectorClock({ vector, dotCloud }: VectorClockMeaning): VectorClock {
  return {
    vector: Object.entries(vector)
      .map(([actor, n]) => ({ actor: parseActorId(actor), n }))
      .sort(compareDots),
    dotCloud: new Map(Object.entries(dotCloud).map(([actor, counters]) => [parseActorId(actor), counters])),
  };
}

function toDocument({ cells, requests, ...times }: DocumentMeaning): StoredDocument {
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
    requests: requests.map(({ dot, increments, ...rest }) => ({
      ...rest,
      dot: parseDot(dot),
      increments: increments.map(({ path, by }) => ({ path, by: BigInt(by) })),
    })),
  } as unknown as StoredDocument;
}

function toSibling(meaning: SiblingMeaning): Sibling {
  const { dot, value, head, expiresAtMs, renewableUntilMs, retainUntilMs, unknownFields, ...rest } = meaning;
  return {
    ...rest,
    dot: parseDot(dot),
    value: parseBytes(value),
    ...(head && { head: { ...head, cells: toVectorClock(head.cells) } }),
    lifetime: {
      expiresAtMs: expiresAtMs ?? Infinity,
      renewableUntilMs: renewableUntilMs ?? Infinity,
      retainUntilMs: retainUntilMs ?? Infinity,
    },
    unknownFields: toUnknownFields(unknownFields),
  };
}

function toAttempt(meaning: AttemptMeaning): Attempt {
  return { ...meaning, dot: parseDot(meaning.dot) };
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
