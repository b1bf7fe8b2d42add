import { expect } from "chai";
import * as fc from "fast-check";
import { encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { chooseDirection } from "../../../../../node/core/repair/anti-entropy/diff.ts";
import { decodeVersions } from "../../../../../node/core/repair/anti-entropy/server.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import type { Consensus } from "../../../../../node/core/version/consensus.ts";
import { isCovered, MIN_PRUNED_ENTRIES, toGcCandidate } from "../../../../../node/core/version/gc.ts";
import { emptyRecord, type KeyRecord, merge, put } from "../../../../../node/core/version/record.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";

const EMPTY = emptyRecord({ bucket: encodeUtf8("b"), key: encodeUtf8("k") });
const PROPOSED_MS = 1_000;

function field(counter: number, isCommitted: boolean, retainUntilMs = Infinity): Consensus {
  return {
    ballot: { generation: 0, epoch: 1, counter, member: 0 },
    proposedMs: PROPOSED_MS,
    retainUntilMs,
    log: Uint8Array.of(counter),
    proposal: isCommitted ? undefined : encodeRecord(EMPTY),
  };
}

/** Supersedes the record with a write of a new actor. */
function write(record: KeyRecord, tombstone: boolean): KeyRecord {
  const dot = { actor: parseActorId(`00000000000000aa#${record.vectorClock.vector.length + 1}`), n: 1 };
  const value = {
    tombstone,
    value: new Uint8Array(0),
    contentType: "",
    requestHash: "",
    modifiedMs: 1,
  };
  return put(record, { seen: record.vectorClock, dot, value });
}

const deleted = write(write(EMPTY, false), true);

describe("the field `consensus` of a record", () => {
  const records = fc
    .option(fc.tuple(fc.nat(2), fc.boolean(), fc.constantFrom(2_000, 3_000, Infinity)))
    .map((args): KeyRecord => (args === null ? deleted : { ...deleted, consensus: field(...args) }));

  it("merges in any order, and survives its encoding and a put", async () => {
    await fc.assert(
      fc.property(records, records, records, (a, b, c) => {
        const merged = decodeRecord(encodeRecord(merge(merge(a, b), c)));
        expect(write(merged, false).consensus).to.deep.equal(merge(c, merge(b, a)).consensus);
      }),
    );
  });

  it("is sent by anti-entropy to each side that lacks something of it", async () => {
    await fc.assert(
      fc.property(records, records, (a, b) => {
        const [ours, theirs, merged] = [a, b, merge(a, b)].map((each) => encodeRecord(each).join());
        const [pull, push] = [ours !== merged, theirs !== merged];
        const direction = chooseDirection(decodeVersions(encodeRecord(a))!, decodeVersions(encodeRecord(b))!);
        expect(direction).to.equal(pull === push ? "both" : pull ? "pull" : "push");
      }),
    );
  });

  describe("in tombstone GC", () => {
    const covers = (candidate: Consensus, local: KeyRecord): boolean =>
      isCovered(local, toGcCandidate({ ...deleted, consensus: candidate }, PROPOSED_MS)!, PROPOSED_MS);

    it("keeps the request log until retries are too old", () => {
      expect(toGcCandidate({ ...deleted, consensus: field(1, true) }, PROPOSED_MS - 1)).to.equal(undefined);
    });

    it("is covered by a later commit, unless it has a proposal", () => {
      expect(covers(field(2, true), { ...deleted, consensus: field(1, true) })).to.equal(true);
      expect(covers(field(2, true), { ...deleted, consensus: field(1, false) })).to.equal(false);
      expect(covers(field(2, true), { ...deleted, consensus: field(3, true) })).to.equal(false);
    });

    it("is covered by the same proposal only on a replica that has the tombstone too", () => {
      expect(covers(field(1, false), { ...deleted, consensus: field(1, false) })).to.equal(true);
      expect(covers(field(1, false), { ...EMPTY, consensus: field(1, false) })).to.equal(false);
    });

    it("keeps the vector clock from being pruned while it has a proposal", () => {
      let record = EMPTY;
      while (record.vectorClock.vector.length <= MIN_PRUNED_ENTRIES) record = write(record, false);
      expect(toGcCandidate({ ...record, consensus: field(1, true) }, PROPOSED_MS)).to.not.equal(undefined);
      expect(toGcCandidate({ ...record, consensus: field(1, false) }, PROPOSED_MS)).to.equal(undefined);
    });
  });
});
