import { mock } from "node:test";
import { tryDecode } from "../../../node/core/codec/bytes.ts";
import { Fields } from "./fields.ts";

/** One kind of stored value or message, as today's code reads and writes it. */
export interface Format {
  /** Whatever can be said about the bytes without a sample, such as a codec's layout or an SQL statement. */
  readonly layout: string;
  readonly codec?: SampleCodec;
}

export interface SampleCodec<T = unknown> {
  /** Throws MalformedBytes. */
  decode(bytes: Uint8Array): T;
  encode(value: T): Uint8Array;
}

/** What a fixture keeps of a format. It stays the same if code is moved or a field is renamed. */
export interface Description {
  readonly layout: string;
  /** Base64. */
  readonly samples: readonly string[];
  /** See `Fields.digests`. */
  readonly fields: Readonly<Record<string, string>>;
  /** How many samples still decode with one byte incremented or doubled. A new tag, code or flag raises this. */
  readonly validVariants: number;
}

export type Descriptions = Readonly<Record<string, Description>>;

/** Later bytes repeat the structure of earlier ones, and a variant of each would only make the test slow. */
const MAX_VARIED_BYTES = 256;

/** Throws if a sample does not decode, or encodes to other bytes. */
export function describeFormat({ layout, codec }: Format, samples: readonly string[]): Description {
  const fields = new Fields();
  let validVariants = 0;
  for (const sample of samples) {
    if (!roundTrips(codec, sample))
      throw new Error(`the sample ${sample} does not decode, or encodes differently`);
    const bytes = new Uint8Array(Buffer.from(sample, "base64"));
    const { value, isJson } = decodeWatchingJson(codec!, bytes, fields);
    codec!.encode(fields.watch(value));
    if (!isJson) validVariants += countValidVariants(codec!, bytes);
  }
  return { layout, samples, fields: fields.digests, validVariants };
}

/** Whether a sample in base64 decodes, and encodes to the same bytes. */
export function roundTrips(codec: SampleCodec | undefined, sample: string): boolean {
  const bytes = new Uint8Array(Buffer.from(sample, "base64"));
  const encoded = codec && tryDecode(() => codec.encode(codec.decode(bytes)));
  return encoded !== undefined && Buffer.compare(encoded, bytes) === 0;
}

/** The optional fields of a JSON message are known only to its validator. */
function decodeWatchingJson(
  codec: SampleCodec,
  bytes: Uint8Array,
  fields: Fields,
): { value: unknown; isJson: boolean } {
  const { parse } = JSON;
  const spy = mock.method(JSON, "parse", (text: string): unknown => fields.watch(parse(text), "json"));
  try {
    return { value: codec.decode(bytes), isJson: spy.mock.callCount() > 0 };
  } finally {
    spy.mock.restore();
  }
}

function countValidVariants(codec: SampleCodec, bytes: Uint8Array): number {
  let count = 0;
  for (const [at, byte] of bytes.subarray(0, MAX_VARIED_BYTES).entries())
    for (const other of [byte + 1, byte * 2])
      if (tryDecode(() => codec.decode(bytes.with(at, other)))) count += 1;
  return count;
}

/** Says how today's formats differ from the recorded ones. */
export function findChanges(formats: Readonly<Record<string, Format>>, recorded: Descriptions): string[] {
  return [...new Set([...Object.keys(recorded), ...Object.keys(formats)])].flatMap((name) => {
    const [format, before] = [formats[name], recorded[name]];
    if (format === undefined || before === undefined) return [`${name}: ${format ? "is new" : "is gone"}`];
    try {
      const change = findChange(before, describeFormat(format, before.samples));
      return change === undefined ? [] : [`${name}: ${change}`];
    } catch (error) {
      return [`${name}: ${String(error)}`];
    }
  });
}

function findChange(before: Description, now: Description): string | undefined {
  if (now.layout !== before.layout) return `the layout was ${before.layout}, and is now ${now.layout}`;
  const onlyIn = (one: Description, other: Description): string[] =>
    Object.keys(one.fields).filter((path) => !(path in other.fields));
  const [added, removed] = [onlyIn(now, before), onlyIn(before, now)];
  const digests = ({ fields }: Description, paths: string[]): string =>
    paths
      .map((path) => fields[path]!)
      .sort()
      .join();
  const areRenamed = digests(now, added) === digests(before, removed);
  if (!areRenamed)
    return `fields added: ${added.join(", ") || "none"}; removed: ${removed.join(", ") || "none"}`;
  const changed = Object.keys(now.fields).filter(
    (path) => (before.fields[path] ?? now.fields[path]) !== now.fields[path],
  );
  if (changed.length > 0) return `the samples now have other values in ${changed.join(", ")}`;
  return now.validVariants > before.validVariants ? "the decoder accepts a new tag, code or flag" : undefined;
}
