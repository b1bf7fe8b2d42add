import { expect } from "chai";
import { InvariantBroken } from "../../../../../node/core/errors.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import {
  compareBytes,
  dotOfRetry,
  emptyRecord,
  type KeyRecord,
  merge,
  type NewValue,
  put,
  siblingOfWrite,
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

// See docs/explanation/decisions/0002. If a client sends one write to two coordinators, the write gets two
// dots. Both are stored, and a get returns the value once.
const dotOf = (digit: string): Dot => ({ actor: parseActorId(`${digit.repeat(16)}#1`), n: 1 });
const [d1, d2, d3, d4] = ["1", "2", "3", "4"].map(dotOf) as [Dot, Dot, Dot, Dot];

const nothing = emptyRecord({ bucket: text("carts"), key: text("alice") });
const x = value("x", "request-x");
const y = value("y", "request-y");
const deletion: NewValue = { ...value("", "request-delete"), tombstone: true };

function text(from: string): Uint8Array {
  return new TextEncoder().encode(from);
}

function value(content: string, requestId: string): NewValue {
  return { tombstone: false, value: text(content), contentType: "text/plain", modifiedMs: 0, requestId };
}

function only(...dots: readonly Dot[]): VectorClock {
  return dots.reduce(withDot, emptyVectorClock);
}

function shownBy(record: KeyRecord): string[] {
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
const a = put(nothing, { seen: emptyVectorClock, dot: d1, value: x });
const b = put(nothing, { seen: emptyVectorClock, dot: d2, value: x });
const c = put(b, { seen: b.coverage, dot: d3, value: y });
const twins = merge(a, b);

describe("a write that a client sent twice", () => {
  it("would make merge depend on its order if merge folded it", () => {
    expect(shownBy(foldingMerge(foldingMerge(a, b), c))).to.deep.equal(["y"]);
    expect(shownBy(foldingMerge(a, foldingMerge(b, c)))).to.deep.equal(["x", "y"]);
  });

  it("leaves the shipped merge associative", () => {
    expect(encodeRecord(merge(merge(a, b), c))).to.deep.equal(encodeRecord(merge(a, merge(b, c))));
  });

  it("is shown once, though both dots are kept", () => {
    expect(twins.siblings.map(({ dot }) => dot)).to.deep.equal([d1, d2]);
    expect(shownBy(twins)).to.deep.equal(["x"]);
  });

  it("is deleted under both dots with the context of a get", () => {
    const deleted = put(twins, { seen: twins.coverage, dot: d4, value: deletion });
    expect(deleted.siblings.map(({ dot }) => dot)).to.deep.equal([d4]);
    for (const late of [a, b, twins]) expect(shownBy(merge(deleted, late))).to.deep.equal([]);
  });

  it("is superseded under both dots with a put's context that covers only one", () => {
    for (const dot of [d1, d2]) {
      const after = put(twins, { seen: only(dot), dot: d4, value: y });
      expect(shownBy(after)).to.deep.equal(["y"]);
      for (const late of [a, b, twins]) expect(shownBy(merge(after, late))).to.deep.equal(["y"]);
    }
  });

  it("is superseded under both dots where the retry carried the context of the unfinished first attempt", () => {
    const retried = put(nothing, { seen: only(d1), dot: d2, value: x });
    const after = put(retried, { seen: only(d1, d2), dot: d4, value: y });
    expect(shownBy(merge(after, a))).to.deep.equal(["y"]);
  });

  it("comes back beside its successor where its lost first dot turns up only then, whether merge folds or not", () => {
    expect(shownBy(merge(c, a))).to.deep.equal(["x", "y"]);
    expect(shownBy(foldingMerge(c, a))).to.deep.equal(["x", "y"]);
  });

  it("is found by its retry", () => {
    expect(siblingOfWrite(a, x)?.dot).to.deep.equal(d1);
    expect(siblingOfWrite(b, x)?.dot).to.deep.equal(d2);
    expect(siblingOfWrite(c, x)?.dot).to.equal(undefined);
  });
});

describe("a write that its client says it has sent before", () => {
  const retry = dotOfRetry(x);
  const first = put(nothing, { seen: emptyVectorClock, dot: d1, value: x });
  const second = put(nothing, { seen: emptyVectorClock, dot: retry, value: x });

  it("has the same dot at every node, which no other write has", () => {
    expect(dotOfRetry({ ...x })).to.deep.equal(retry);
    for (const other of [y, { ...x, value: text("z") }, { ...x, contentType: "" }, { ...x, tombstone: true }])
      expect(dotOfRetry(other).actor).to.not.equal(retry.actor);
  });

  it("stays replaced and deleted where its first attempt turns up later", () => {
    for (const next of [y, deletion]) {
      const after = put(second, { seen: only(retry), dot: d3, value: next });
      expect(merge(after, first).siblings.map(({ dot }) => dot)).to.deep.equal([d3]);
      expect(merge(first, after).siblings.map(({ dot }) => dot)).to.deep.equal([d3]);
    }
  });

  it("is replaced whole by who was shown either attempt", () => {
    const both = merge(first, second);
    expect(shownBy(both)).to.deep.equal(["x"]);
    for (const seen of [only(d1), only(retry)])
      expect(shownBy(put(both, { seen, dot: d3, value: y }))).to.deep.equal(["y"]);
  });

  it("leaves merge independent of its order", () => {
    const replacedFirst = put(first, { seen: only(d1), dot: d3, value: y });
    const replacedSecond = put(second, { seen: only(retry), dot: d4, value: deletion });
    const later = { ...second, siblings: second.siblings.map((sibling) => ({ ...sibling, modifiedMs: 9 })) };
    const copies = [first, second, later, replacedFirst, replacedSecond];
    const results = new Set<string>();
    for (const order of permutations(copies)) {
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

function permutations<T>(of: readonly T[]): T[][] {
  if (of.length < 2) return [[...of]];
  return of.flatMap((first, i) => permutations(of.filter((_, j) => j !== i)).map((rest) => [first, ...rest]));
}

describe("a request id", () => {
  it("that comes back with another value names another write, of which none is dropped", () => {
    for (const other of [
      { ...x, value: text("z") },
      { ...x, contentType: "application/json" },
      { ...x, value: text(""), tombstone: true },
    ]) {
      expect(siblingOfWrite(a, other)?.dot).to.equal(undefined);
      const both = put(a, { seen: emptyVectorClock, dot: d2, value: other });
      expect(both.siblings).to.have.lengthOf(2);
      const after = put(both, { seen: only(d2), dot: d3, value: y });
      expect(after.siblings.map(({ dot }) => dot)).to.deep.equal([d1, d3]);
    }
  });

  it("does not make a delete of the put of an empty value", () => {
    const empty = { ...deletion, tombstone: false };
    const live = put(nothing, { seen: emptyVectorClock, dot: d1, value: empty });
    expect(siblingOfWrite(live, empty)?.dot).to.deep.equal(d1);
    expect(siblingOfWrite(live, deletion)?.dot).to.equal(undefined);
  });

  it("that is empty names no write", () => {
    const nameless = { ...x, requestId: "" };
    const both = [d1, d2].reduce(
      (record, dot) => put(record, { seen: emptyVectorClock, dot, value: nameless }),
      nothing,
    );
    expect(shownBy(both)).to.deep.equal(["x", "x"]);
    expect(siblingOfWrite(both, nameless)?.dot).to.equal(undefined);
  });
});

describe("put", () => {
  it("breaks on a dot that the record or the client knows already", () => {
    expect(() => put(a, { seen: emptyVectorClock, dot: d1, value: y })).to.throw(
      InvariantBroken,
      "minted a second time",
    );
    expect(() => put(nothing, { seen: only(d1), dot: d1, value: y })).to.throw(InvariantBroken);
  });

  it("covers what the client saw, also where this replica had not received it", () => {
    const behind = put(nothing, { seen: twins.coverage, dot: d3, value: y });
    expect(behind.coverage).to.deep.equal(join(twins.coverage, only(d3)));
    expect(shownBy(merge(behind, twins))).to.deep.equal(["y"]);
  });

  it("shows one live value beside a tombstone alone", () => {
    const deleted = put(nothing, { seen: emptyVectorClock, dot: d4, value: deletion });
    expect(merge(deleted, a).siblings).to.have.lengthOf(2);
    expect(shownBy(merge(deleted, a))).to.deep.equal(["x"]);
  });
});
