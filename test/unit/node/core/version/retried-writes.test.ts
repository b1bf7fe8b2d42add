import { expect } from "chai";
import { InvariantViolation } from "../../../../../node/core/errors.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import {
  compareBytes,
  retryDot,
  emptyRecord,
  type KeyRecord,
  merge,
  type NewValue,
  put,
  findAttempt,
  visibleSiblings,
} from "../../../../../node/core/version/record.ts";
import {
  type VectorClock,
  type Dot,
  emptyVectorClock,
  join,
  parseActorId,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";

// See docs/contributing/decisions/0002. If a client sends one write to two coordinators, the write gets two
// dots. Both are stored, and a get returns the value once.
const dotOf = (digit: string): Dot => ({ actor: parseActorId(`${digit.repeat(16)}#1`), n: 1 });
const [d1, d2, d3, d4] = ["1", "2", "3", "4"].map(dotOf) as [Dot, Dot, Dot, Dot];

const emptyCart = emptyRecord({ bucket: text("carts"), key: text("alice") });
const x = value("x", "request-x");
const y = value("y", "request-y");
const deletion: NewValue = { ...value("", "request-delete"), tombstone: true };

function text(from: string): Uint8Array {
  return new TextEncoder().encode(from);
}

function value(content: string, requestId: string): NewValue {
  return { tombstone: false, value: text(content), contentType: "text/plain", modifiedMs: 0, requestId };
}

function clockOf(...dots: readonly Dot[]): VectorClock {
  return dots.reduce(withDot, emptyVectorClock);
}

function visibleValues(record: KeyRecord): string[] {
  return visibleSiblings(record, 0).map((sibling) => new TextDecoder().decode(sibling.value));
}

/** The rejected design: if one write has two dots, merge keeps only the greater one and covers both. */
function foldingMerge(left: KeyRecord, right: KeyRecord): KeyRecord {
  const merged = merge(left, right);
  const siblings = merged.siblings.filter(
    (sibling, i) =>
      !merged.siblings.slice(i + 1).some((later) => {
        return later.requestId === sibling.requestId && compareBytes(later.value, sibling.value) === 0;
      }),
  );
  return { ...merged, siblings };
}

/**
 * Three replicas. A and B both accepted x with the same request ID. C accepted y, whose writer had read x
 * from B.
 */
const a = put(emptyCart, { seen: emptyVectorClock, dot: d1, value: x });
const b = put(emptyCart, { seen: emptyVectorClock, dot: d2, value: x });
const c = put(b, { seen: b.vectorClock, dot: d3, value: y });
const bothAttempts = merge(a, b);

describe("a write that a client sent twice", () => {
  it("would make merge order-dependent if merge folded its two dots into one", () => {
    expect(visibleValues(foldingMerge(foldingMerge(a, b), c))).to.deep.equal(["y"]);
    expect(visibleValues(foldingMerge(a, foldingMerge(b, c)))).to.deep.equal(["x", "y"]);
  });

  it("leaves the production merge associative", () => {
    expect(encodeRecord(merge(merge(a, b), c))).to.deep.equal(encodeRecord(merge(a, merge(b, c))));
  });

  it("is returned once, although both dots are stored", () => {
    expect(bothAttempts.siblings.map(({ dot }) => dot)).to.deep.equal([d1, d2]);
    expect(visibleValues(bothAttempts)).to.deep.equal(["x"]);
  });

  it("is deleted under both dots with the context of a get", () => {
    const deleted = put(bothAttempts, { seen: bothAttempts.vectorClock, dot: d4, value: deletion });
    expect(deleted.siblings.map(({ dot }) => dot)).to.deep.equal([d4]);
    for (const late of [a, b, bothAttempts]) expect(visibleValues(merge(deleted, late))).to.deep.equal([]);
  });

  it("is superseded under both dots with a put's context that covers only one", () => {
    for (const dot of [d1, d2]) {
      const after = put(bothAttempts, { seen: clockOf(dot), dot: d4, value: y });
      expect(visibleValues(after)).to.deep.equal(["y"]);
      for (const late of [a, b, bothAttempts]) expect(visibleValues(merge(after, late))).to.deep.equal(["y"]);
    }
  });

  it("is superseded under both dots if the retry carried the context of the unfinished first attempt", () => {
    const retried = put(emptyCart, { seen: clockOf(d1), dot: d2, value: x });
    const after = put(retried, { seen: clockOf(d1, d2), dot: d4, value: y });
    expect(visibleValues(merge(after, a))).to.deep.equal(["y"]);
  });

  it("reappears next to its successor if its first dot arrives only afterward, whether or not merge folds", () => {
    expect(visibleValues(merge(c, a))).to.deep.equal(["x", "y"]);
    expect(visibleValues(foldingMerge(c, a))).to.deep.equal(["x", "y"]);
  });

  it("is found by its retry", () => {
    expect(findAttempt(a, x)?.dot).to.deep.equal(d1);
    expect(findAttempt(b, x)?.dot).to.deep.equal(d2);
    expect(findAttempt(c, x)?.dot).to.equal(undefined);
  });
});

describe("a write that its client marks as a retry", () => {
  const retry = retryDot(x);
  const first = put(emptyCart, { seen: emptyVectorClock, dot: d1, value: x });
  const second = put(emptyCart, { seen: emptyVectorClock, dot: retry, value: x });

  it("has the same dot on every node, which no other write has", () => {
    expect(retryDot({ ...x })).to.deep.equal(retry);
    for (const other of [y, { ...x, value: text("z") }, { ...x, contentType: "" }, { ...x, tombstone: true }])
      expect(retryDot(other).actor).to.not.equal(retry.actor);
  });

  it("stays superseded or deleted if its first attempt arrives later", () => {
    for (const next of [y, deletion]) {
      const after = put(second, { seen: clockOf(retry), dot: d3, value: next });
      expect(merge(after, first).siblings.map(({ dot }) => dot)).to.deep.equal([d3]);
      expect(merge(first, after).siblings.map(({ dot }) => dot)).to.deep.equal([d3]);
    }
  });

  it("is superseded entirely by a client that has read either attempt", () => {
    const both = merge(first, second);
    expect(visibleValues(both)).to.deep.equal(["x"]);
    for (const seen of [clockOf(d1), clockOf(retry)])
      expect(visibleValues(put(both, { seen, dot: d3, value: y }))).to.deep.equal(["y"]);
  });

  it("leaves merge order-independent", () => {
    const supersededFirst = put(first, { seen: clockOf(d1), dot: d3, value: y });
    const supersededSecond = put(second, { seen: clockOf(retry), dot: d4, value: deletion });
    const later = { ...second, siblings: second.siblings.map((sibling) => ({ ...sibling, modifiedMs: 9 })) };
    const records = [first, second, later, supersededFirst, supersededSecond];
    const results = new Set<string>();
    for (const order of permutations(records)) {
      const [one, two, ...rest] = order as [KeyRecord, KeyRecord, KeyRecord, KeyRecord, KeyRecord];
      for (const merged of [
        rest.reduce(merge2, merge(one, two)),
        merge(merge(one, two), rest.reduce(merge2)),
      ])
        results.add(Buffer.from(encodeRecord(merged)).toString("hex"));
    }
    expect(results.size).to.equal(1);
  });
});

const merge2 = (left: KeyRecord, right: KeyRecord): KeyRecord => merge(left, right);

function permutations<T>(items: readonly T[]): T[][] {
  if (items.length < 2) return [[...items]];
  return items.flatMap((first, i) =>
    permutations(items.filter((_, j) => j !== i)).map((rest) => [first, ...rest]),
  );
}

describe("a request ID", () => {
  it("identifies a different write if it is reused with another value, and neither write is dropped", () => {
    for (const other of [
      { ...x, value: text("z") },
      { ...x, contentType: "application/json" },
      { ...x, value: text(""), tombstone: true },
    ]) {
      expect(findAttempt(a, other)?.dot).to.equal(undefined);
      const both = put(a, { seen: emptyVectorClock, dot: d2, value: other });
      expect(both.siblings).to.have.lengthOf(2);
      const after = put(both, { seen: clockOf(d2), dot: d3, value: y });
      expect(after.siblings.map(({ dot }) => dot)).to.deep.equal([d1, d3]);
    }
  });

  it("does not match a delete with the put of an empty value", () => {
    const empty = { ...deletion, tombstone: false };
    const live = put(emptyCart, { seen: emptyVectorClock, dot: d1, value: empty });
    expect(findAttempt(live, empty)?.dot).to.deep.equal(d1);
    expect(findAttempt(live, deletion)?.dot).to.equal(undefined);
  });

  it("identifies no write if it is empty", () => {
    const withoutId = { ...x, requestId: "" };
    const both = [d1, d2].reduce(
      (record, dot) => put(record, { seen: emptyVectorClock, dot, value: withoutId }),
      emptyCart,
    );
    expect(visibleValues(both)).to.deep.equal(["x", "x"]);
    expect(findAttempt(both, withoutId)?.dot).to.equal(undefined);
  });
});

describe("put", () => {
  it("throws on a dot that the record or the client's context already covers", () => {
    expect(() => put(a, { seen: emptyVectorClock, dot: d1, value: y })).to.throw(
      InvariantViolation,
      "was allocated twice",
    );
    expect(() => put(emptyCart, { seen: clockOf(d1), dot: d1, value: y })).to.throw(InvariantViolation);
  });

  it("covers what the client has seen, even if this replica has not received it", () => {
    const behind = put(emptyCart, { seen: bothAttempts.vectorClock, dot: d3, value: y });
    expect(behind.vectorClock).to.deep.equal(join(bothAttempts.vectorClock, clockOf(d3)));
    expect(visibleValues(merge(behind, bothAttempts))).to.deep.equal(["y"]);
  });

  it("returns only the live value if it is concurrent with a tombstone", () => {
    const deleted = put(emptyCart, { seen: emptyVectorClock, dot: d4, value: deletion });
    expect(merge(deleted, a).siblings).to.have.lengthOf(2);
    expect(visibleValues(merge(deleted, a))).to.deep.equal(["x"]);
  });
});
