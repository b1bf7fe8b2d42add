import { expect } from "chai";
import * as fc from "fast-check";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { InvariantViolation } from "../../../../../node/core/errors.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { policyOf } from "../../../../../node/core/version/kind.ts";
import { recordLimits } from "../../../../../node/core/version/limits.ts";
import {
  type Attempt,
  emptyRecord,
  findAttempts,
  isSameRequest,
  joinAttempts,
  type KeyRecord,
  merge,
  put,
  type Sibling,
} from "../../../../../node/core/version/record.ts";
import { addAttempts } from "../../../../../node/core/version/superseded.ts";
import { type Dot, parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { requestHashOf, writeOf } from "../../../../support/virtual/sample-writes.ts";

// Each execution of a client's retry has its own dot (docs/contributing/decisions/0002). test/explorer checks what clients see.

const dotAt = (timeMs: number): Dot => ({
  actor: parseActorId(`${String(timeMs).padStart(16, "0")}#1`),
  n: 1,
});

/**
 * Executes a request such as "a#2", the second attempt to put the value a, or "delete#1". It replaces what `read`
 * has, and its time is also its dot.
 */
function write(record: KeyRecord, request: string, modifiedMs: number, read = record): KeyRecord {
  const [name = "", attempt = "1"] = request.split("#");
  const policy = policyOf(record);
  const value = writeOf("alice", name === "delete" ? "" : name, {
    tombstone: name === "delete",
    requestHash: requestHashOf(name),
    modifiedMs,
    firstSentMs: attempt === "1" ? undefined : 1,
  });
  return put(record, { seen: read.vectorClock, dot: dotAt(modifiedMs), value, policy });
}

function visibleValues(record: KeyRecord): string[] {
  return policyOf(record)
    .visible(record, 0)
    .map(({ value }) => decodeUtf8(value));
}

const timesOf = ({ siblings }: KeyRecord): number[] => siblings.map(({ modifiedMs }) => modifiedMs);

const empty = emptyRecord({ bucket: encodeUtf8("carts"), key: encodeUtf8("alice") });
const [a, b] = [write(empty, "x", 10), write(empty, "x", 20)];

describe("the log of attempts", () => {
  it("remembers a retry after it has been replaced, and a first attempt only until then", () => {
    const records = ["a#1", "a#2"].map((request) => write(empty, request, 10));
    const found = [...records, ...records.map((each) => write(each, "b", 20))].map(
      (record) => findAttempts(record, requestHashOf("a"))[0]?.dot,
    );
    expect(found).to.deep.equal([dotAt(10), dotAt(10), undefined, dotAt(10)]);
  });

  it("never takes two writes without a request ID for attempts of one", () => {
    const value = writeOf("alice", "x", { requestHash: "" });
    const both = [10, 20].reduce(
      (record, n) => put(record, { seen: empty.vectorClock, dot: dotAt(n), value }),
      empty,
    );
    expect([visibleValues(both), findAttempts(both, "")]).to.deep.equal([["x", "x"], []]);
  });

  const attemptAt = (n: number, timeMs: number): Attempt => ({
    requestHash: requestHashOf("a"),
    dot: dotAt(n),
    timeMs,
  });

  it("keeps the latest attempts", () => {
    const all = Array.from({ length: recordLimits.attempts + 2 }, (_, n) => attemptAt(n, n));
    expect(joinAttempts([], all)).to.deep.equal(all.slice(2).reverse());
  });

  it("is neither decoded nor merged again until it changes", () => {
    const full = addAttempts(
      a,
      Array.from({ length: recordLimits.attempts }, (_, n) => attemptAt(n, n)),
    );
    const stored = decodeRecord(encodeRecord(full));
    const received = decodeRecord(encodeRecord(write(stored, "y", 30)));
    expect(merge(stored, received).attempts).to.equal(stored.attempts);
    const attempts = full.attempts!.with(500, { ...full.attempts![500]!, requestHash: requestHashOf("b") });
    expect(decodeRecord(encodeRecord({ ...stored, attempts })).attempts).to.deep.equal(attempts);
  });

  it("merges as a join, also beyond its limit and if one attempt has two times", async () => {
    const log = fc
      .array(fc.tuple(fc.nat(2 * recordLimits.attempts), fc.nat(20)), {
        maxLength: 2 * recordLimits.attempts,
        size: "max",
      })
      .map((entries) =>
        joinAttempts(
          [],
          entries.map(([n, timeMs]) => attemptAt(n, timeMs)),
        ),
      );
    await fc.assert(
      fc.property(log, log, log, (x, y, z) => {
        const left = joinAttempts(joinAttempts(x, y), z);
        expect(left).to.deep.equal(joinAttempts(joinAttempts(z, y), x));
        expect(joinAttempts(left, y)).to.deep.equal(left);
      }),
      { numRuns: scaled(5) },
    );
  });

  it("cannot be replaced by a merge that keeps one dot of each request, whose result depends on the order", () => {
    const folding = (left: KeyRecord, right: KeyRecord): KeyRecord => {
      const merged = merge(left, right);
      const isLast = (each: Sibling): boolean =>
        merged.siblings.findLast((other) => isSameRequest(each, other)) === each;
      return { ...merged, siblings: merged.siblings.filter(isLast) };
    };
    const c = write(b, "y", 30);
    expect(visibleValues(folding(folding(a, b), c))).to.deep.equal(["y"]);
    expect(visibleValues(folding(a, folding(b, c)))).to.deep.equal(["x", "y"]);
  });
});

describe("put", () => {
  it("throws on a dot that the record or the client's context already covers", () => {
    expect(() => write(a, "y", 10, empty)).to.throw(InvariantViolation, "was allocated twice");
    expect(() => write(empty, "y", 10, a)).to.throw(InvariantViolation);
  });

  it("covers what the client has seen, even if this replica has not received it", () => {
    const read = merge(a, b);
    expect(visibleValues(merge(write(empty, "y", 30, read), read))).to.deep.equal(["y"]);
  });

  it("returns only the live value if it is concurrent with a tombstone", () => {
    const both = merge(write(empty, "delete", 30), a);
    expect([timesOf(both), visibleValues(both)]).to.deep.equal([[10, 30], ["x"]]);
  });
});
