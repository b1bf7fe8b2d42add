import { expect } from "chai";
import * as fc from "fast-check";
import { ByteWriter, MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { NO_EXPIRY } from "../../../../../node/core/version/lifetime.ts";
import { emptyRecord, type KeyRecord, merge, type Sibling } from "../../../../../node/core/version/record.ts";
import { parseActorId, withDot } from "../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { anyText } from "../codec/any-text.ts";
import { goldenFiles, type RecordMeaning, toRecord } from "../rpc/golden-files.ts";
import { CLIENTS, REPLICAS, schedulesWithRetries } from "./arbitrary-schedule.ts";
import { Schedule, productionRules } from "./schedule.ts";

const goldens = goldenFiles<RecordMeaning>("record");

/** Returns undefined if the bytes are rejected. Any error other than MalformedBytes fails the test. */
function decodeOrUndefined(bytes: Uint8Array): KeyRecord | undefined {
  try {
    return decodeRecord(bytes);
  } catch (error) {
    if (error instanceof MalformedBytes) return undefined;
    throw error;
  }
}

function expectCanonicalOrRejected(bytes: Uint8Array): boolean {
  const record = decodeOrUndefined(bytes);
  if (record === undefined) return false;
  if (Buffer.compare(encodeRecord(record), bytes) === 0) return true;
  throw new Error(`accepted a non-canonical encoding: ${Buffer.from(bytes).toString("hex")}`);
}

/** XOR masks: every single bit, and a few combinations. */
const FLIPS = [1, 2, 4, 8, 16, 32, 64, 128, 0x7f, 0xff, 0x03];

describe("golden records", () => {
  it("cover each kind of bucket and the optional parts of a record", () => {
    expect(goldens.map(({ name }) => name)).to.deep.equal([
      "record-attempts",
      "record-document",
      "record-dot-cloud",
      "record-expires",
      "record-hint",
      "record-last-write-wins",
      "record-live",
      "record-no-siblings",
      "record-only-ttl",
      "record-ranks",
      "record-siblings",
      "record-text",
      "record-tombstone",
      "record-unknown-fields",
    ]);
  });

  for (const { name, bytes, meaning } of goldens) {
    it(`${name}.json encodes to ${name}.bin: ${meaning.about}`, () => {
      expect(Buffer.from(encodeRecord(toRecord(meaning))).toString("hex")).to.equal(
        Buffer.from(bytes).toString("hex"),
      );
    });

    it(`${name}.bin decodes to ${name}.json`, () => {
      expect(decodeRecord(bytes)).to.deep.equal(toRecord(meaning));
    });

    it(`${name}.bin is rejected if truncated anywhere`, () => {
      for (let length = 0; length < bytes.length; length++) {
        expect(decodeOrUndefined(bytes.subarray(0, length)), `first ${length} bytes`).to.equal(undefined);
      }
    });

    it(`${name}.bin with any one byte changed is rejected or round-trips`, () => {
      let rejected = 0;
      for (let at = 0; at < bytes.length; at++) {
        const changed = bytes.slice();
        for (const xor of FLIPS) {
          changed[at] = bytes[at]! ^ xor;
          if (!expectCanonicalOrRejected(changed)) rejected++;
        }
      }
      expect(rejected).to.be.greaterThan(bytes.length);
    });

    it(`${name}.bin with a byte inserted or removed is rejected or round-trips`, () => {
      for (let at = 0; at <= bytes.length; at++) {
        const rest = bytes.subarray(at);
        for (const added of [0, 1, 0x80, 0xff]) {
          expectCanonicalOrRejected(new Uint8Array([...bytes.subarray(0, at), added, ...rest]));
        }
        expectCanonicalOrRejected(new Uint8Array([...bytes.subarray(0, at), ...rest.subarray(1)]));
      }
    });
  }
});

describe("record codec", () => {
  it("round-trips every reachable record", async () => {
    await fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        const schedule = new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules: productionRules }).run(
          steps,
        );
        for (const record of schedule.records)
          expect(decodeRecord(encodeRecord(record))).to.deep.equal(record);
      }),
      { numRuns: scaled(50) },
    );
  });

  it("round-trips any value, content type, request hash and timestamp", async () => {
    const text = anyText(20);
    const name = fc.uint8Array({ maxLength: 10 });
    const timeMs = fc.maxSafeNat();
    const later = fc.oneof(fc.constant(0), fc.constant(Infinity), fc.integer({ min: 1, max: 1_000_000 }));
    const expiring = fc
      .tuple(fc.nat(), fc.option(later), later)
      .map(([expiresAtMs, renewable, retention]) => ({
        expiresAtMs,
        renewableUntilMs: renewable === null ? 0 : expiresAtMs + renewable,
        retainUntilMs: expiresAtMs + retention,
      }));
    const sibling = fc.record({
      value: fc.uint8Array({ maxLength: 60 }),
      contentType: fc.oneof(text, fc.constantFrom("", "application/json", "text/plain")),
      modifiedMs: timeMs,
      requestHash: fc.stringMatching(/^([0-9a-f]{16})?$/),
      lifetime: fc.oneof(fc.constant(NO_EXPIRY), expiring),
    });
    await fc.assert(
      fc.property(sibling, name, name, (fields, bucket, key) => {
        const record = singleSibling({ ...base, ...fields }, { bucket, key });
        expect(decodeRecord(encodeRecord(record))).to.deep.equal(record);
      }),
    );
  });

  it("throws only MalformedBytes for arbitrary bytes after a valid header", async () => {
    const start = encodeRecord(emptyRecord(names)).subarray(0, 5);
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (rest) => {
        expectCanonicalOrRejected(new Uint8Array([...start, ...rest]));
      }),
      { numRuns: scaled(2_000) },
    );
  });

  it("returns values as views of the input, not as copies", () => {
    const bytes = encodeRecord(singleSibling({ ...base, value: new Uint8Array(1024).fill(7) }, names));
    expect(decodeRecord(bytes).siblings[0]!.value.buffer).to.equal(bytes.buffer);
  });

  it("round-trips a merged record with the maximum number of unknown fields", () => {
    const fields = (parity: number) =>
      Array.from({ length: 251 }, (_, i) => i + 5)
        .filter((tag) => tag % 2 === parity)
        .map((tag) => ({ tag, bytes: new Uint8Array([tag]) }));
    const odd = { ...emptyRecord(names), unknownFields: fields(1) };
    const even = { ...emptyRecord(names), unknownFields: fields(0) };
    const merged = merge(odd, even);
    expect(merged.unknownFields).to.have.lengthOf(251);
    expect(merge(even, odd)).to.deep.equal(merged);
    expect(decodeRecord(encodeRecord(merged))).to.deep.equal(merged);
  });

  it("rejects a field tag that is 0, above 255 or not ascending", () => {
    for (const tags of [[0], [256], [19, 19], [19, 18]]) {
      const unknownFields = tags.map((tag) => ({ tag, bytes: new Uint8Array(0) }));
      for (const record of [
        { ...emptyRecord(names), unknownFields },
        singleSibling({ ...base, unknownFields }, names),
      ]) {
        expect(() => decodeRecord(encodeRecord(record)), String(tags)).to.throw(MalformedBytes, "tag");
      }
    }
  });

  it("keeps the greater of two unknown fields with the same tag, in either merge order", () => {
    const withField = (byte: number) => ({
      ...emptyRecord(names),
      unknownFields: [{ tag: 7, bytes: new Uint8Array([byte]) }],
    });
    expect(merge(withField(1), withField(2))).to.deep.equal(withField(2));
    expect(merge(withField(2), withField(1))).to.deep.equal(withField(2));
  });

  it("decodes a record with more actors than the request limits allow one client to create", () => {
    const vector = Array.from({ length: 100_000 }, (_, i) => ({
      actor: parseActorId(`${i.toString(16).padStart(16, "0")}#1`),
      n: 1,
    }));
    const record = { ...emptyRecord(names), vectorClock: { vector, dotCloud: new Map() } };
    expect(decodeRecord(encodeRecord(record)).vectorClock.vector.length).to.equal(100_000);
  });

  it("rejects counts that exceed the remaining bytes before allocating for them", () => {
    const header = () => new ByteWriter().u8(1).bytes(names.bucket).bytes(names.key);
    const oversizedCounts = {
      actors: header().varint(2 ** 40),
      "dot cloud": header()
        .varint(0)
        .varint(2 ** 40),
      siblings: header()
        .varint(0)
        .varint(0)
        .varint(2 ** 40),
      fields: header()
        .varint(0)
        .varint(0)
        .varint(0)
        .varint(2 ** 40),
    };
    for (const [name, writer] of Object.entries(oversizedCounts)) {
      expect(() => decodeRecord(writer.finish()), name).to.throw(MalformedBytes);
    }
  });

  it("rejects a record in a newer format and reports the supported one", () => {
    const bytes = encodeRecord(emptyRecord(names));
    bytes[0] = 2;
    expect(() => decodeRecord(bytes)).to.throw(MalformedBytes, "unsupported record format 2 (expected 1)");
  });

  it("rejects a tombstone with a value, and a sibling whose dot the vector clock does not cover", () => {
    const withValue = encodeRecord(singleSibling({ ...tombstone, value: new Uint8Array([1]) }, names));
    expect(() => decodeRecord(withValue)).to.throw(MalformedBytes, "tombstone");
    const uncovered = { ...emptyRecord(names), siblings: [base] };
    expect(() => decodeRecord(encodeRecord(uncovered))).to.throw(MalformedBytes, "not covered");
  });

  it("adds 44 bytes to the names and value of a new key, and only the parts that a sibling has", () => {
    const atMs = 1_800_000_000_000;
    const requestHash = "5f0c1c1e3a0e4a58";
    const bytesWith = (fields: Partial<Sibling>): number => {
      const sibling = { ...base, contentType: "application/json", modifiedMs: atMs, requestHash, ...fields };
      return encodeRecord(singleSibling(sibling, names)).length - names.bucket.length - names.key.length;
    };
    const lifetime = { expiresAtMs: atMs, renewableUntilMs: 0, retainUntilMs: atMs };
    expect({
      newKey: bytesWith({}),
      overwrite: bytesWith({ overwrites: true }),
      expiry: bytesWith({ lifetime }),
      maxAgeOfADay: bytesWith({ lifetime: { ...lifetime, renewableUntilMs: atMs + 86_400_000 } }),
      uncommonType: bytesWith({ contentType: "image/png" }),
      noRequestId: bytesWith({ requestHash: "" }),
    }).to.deep.equal({
      newKey: 44,
      overwrite: 44,
      expiry: 52,
      maxAgeOfADay: 55,
      uncommonType: 54,
      noRequestId: 36,
    });
  });

  it("rejects other encodings of the same record, which would give it a second digest", () => {
    const attempt = (timeMs: number) => ({ requestHash: "5f0c1c1e3a0e4a58", dot: base.dot, timeMs });
    const spelledOut = Buffer.from(
      encodeRecord(singleSibling({ ...base, contentType: "text/plaiN" }, names)),
    );
    spelledOut.write("text/plain", spelledOut.indexOf("text/plaiN"));
    const records = {
      "an origin that equals the timestamp": singleSibling({ ...base, originMs: base.modifiedMs }, names),
      "a delete at time 0": singleSibling({ ...base, deletedMs: 0 }, names),
      "an empty log": { ...singleSibling(base, names), attempts: [] },
      "an unsorted log": { ...singleSibling(base, names), attempts: [attempt(1), attempt(2)] },
    };
    expect(() => decodeRecord(spelledOut)).to.throw(MalformedBytes, "content type");
    const lifetime = { expiresAtMs: 0, renewableUntilMs: -1, retainUntilMs: 0 };
    expect(() => decodeRecord(encodeRecord(singleSibling({ ...base, lifetime }, names)))).to.throw(
      MalformedBytes,
      "TTL",
    );
    for (const [name, record] of Object.entries(records))
      expect(() => decodeRecord(encodeRecord(record)), name).to.throw(MalformedBytes);
  });

  it("rejects siblings that are not in lexicographic order of their actors", () => {
    const nine = { ...base, dot: { actor: parseActorId("00000000000000aa#9"), n: 1 } };
    const ten = { ...base, dot: { actor: parseActorId("00000000000000aa#10"), n: 1 } };
    const vectorClock = withDot(withDot(emptyRecord(names).vectorClock, nine.dot), ten.dot);
    const sorted = { ...emptyRecord(names), vectorClock, siblings: [ten, nine] };
    expect(decodeRecord(encodeRecord(sorted)).siblings).to.deep.equal([ten, nine]);
    for (const siblings of [
      [nine, ten],
      [ten, ten],
    ]) {
      expect(() => decodeRecord(encodeRecord({ ...sorted, siblings }))).to.throw(MalformedBytes, "ascending");
    }
  });
});

const names = { bucket: new Uint8Array([98]), key: new Uint8Array([107]) };
const base: Sibling = {
  dot: { actor: parseActorId("0123456789abcdef#1"), n: 1 },
  tombstone: false,
  value: new Uint8Array(0),
  contentType: "",
  modifiedMs: 0,
  requestHash: "",
  lifetime: NO_EXPIRY,
  unknownFields: [],
};

const tombstone: Sibling = {
  ...base,
  tombstone: true,
  lifetime: { expiresAtMs: 0, renewableUntilMs: 0, retainUntilMs: 5 },
};

function singleSibling(
  sibling: Sibling,
  { bucket, key }: { bucket: Uint8Array; key: Uint8Array },
): KeyRecord {
  const empty = emptyRecord({ bucket, key });
  return { ...empty, vectorClock: withDot(empty.vectorClock, sibling.dot), siblings: [sibling] };
}
