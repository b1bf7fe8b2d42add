import { expect } from "chai";
import { NO_EXPIRY, type KeyRecord, type Sibling } from "../../../node/core/version/record.ts";
import {
  type ActorId,
  type VectorClock,
  type Dot,
  parseActorId,
} from "../../../node/core/version/vector-clock.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import { findLostWrites, findResurrectedWrites } from "./final-state.ts";

const ACTOR = parseActorId("00000000000000aa#1");
const dot = (n: number): Dot => ({ actor: ACTOR, n });
const upTo = (n: number): VectorClock => ({
  vector: new Map<ActorId, number>(n > 0 ? [[ACTOR, n]] : []),
  dotCloud: new Map(),
});

/** Creates the n-th write of the only actor, acknowledged by default. */
function write(n: number, overrides: Partial<WriteOperation> = {}): WriteOperation {
  const base = {
    key: "k",
    invokedMs: n,
    settledMs: n,
    sentContext: upTo(0),
    observedIds: [],
    attempts: 1,
    ackContext: upTo(n),
  };
  const contactedNodes = new Set<never>();
  return { kind: "put", id: `w${n}`, status: "ok", contactedNodes, ...base, ...overrides };
}

function sibling(n: number, tombstone = false): Sibling {
  const bytes = new Uint8Array(0);
  const meta = { contentType: "", modifiedMs: 0, lifetime: NO_EXPIRY, unknownFields: [] };
  return { dot: dot(n), tombstone, value: bytes, requestId: `w${n}`, ...meta };
}

function state(writes: WriteOperation[], siblings: Sibling[], dots: Record<string, number[]> = {}) {
  const bytes = new Uint8Array(0);
  const record: KeyRecord = { bucket: bytes, key: bytes, vectorClock: upTo(9), siblings, unknownFields: [] };
  const dotsOf = (writeId: string): KnownDot[] =>
    (dots[writeId] ?? [Number(writeId.slice(1))]).map((n) => {
      return { dot: dot(n), writeId, tombstone: false, fingerprint: "", firstSeenMs: n };
    });
  return { key: "k", record, history: { writesOf: () => writes }, registry: { dotsOf } };
}

const kinds = (violations: readonly { kind: string; detail: string }[]): string[] =>
  violations.map(({ kind }) => kind);

describe("simulator: final state checkers", () => {
  it("report an acknowledged write that no replica contains", () => {
    expect(kinds(findLostWrites(state([write(1), write(2)], [sibling(2)])))).to.deep.equal([
      "acknowledged_write_lost",
    ]);
    const withoutRecord = { ...state([write(1)], []), record: undefined };
    expect(kinds(findLostWrites(withoutRecord))).to.deep.equal(["acknowledged_write_lost"]);
  });

  it("accept a write that was superseded by a chain of writes, acknowledged or not", () => {
    const chain = [
      write(1),
      write(2, { observedIds: ["w1"], sentContext: upTo(1), status: "unknown" }),
      write(3, { observedIds: ["w2"], sentContext: upTo(2) }),
    ];
    expect(findLostWrites(state(chain, [sibling(3)]))).to.deep.equal([]);
  });

  it("accept that a delete that found nothing leaves no tombstone, even if an earlier attempt wrote one", () => {
    const deletion = write(1, { kind: "delete", sentContext: undefined, attempts: 2 });
    expect(findLostWrites(state([{ ...deletion, ackContext: upTo(0) }], []))).to.deep.equal([]);
    expect(kinds(findLostWrites(state([deletion], [])))).to.deep.equal(["acknowledged_write_lost"]);
  });

  it("accept that a delete that found another delete's tombstone leaves none of its own, even after a failed attempt", () => {
    const [first, deletion] = [
      write(1, { kind: "delete" }),
      write(2, { kind: "delete", ackContext: upTo(1) }),
    ];
    expect(findLostWrites(state([first, deletion], [sibling(1, true)]))).to.deep.equal([]);
    const violations = findLostWrites(
      state([first, { ...deletion, ackContext: upTo(2) }], [sibling(1, true)]),
    );
    expect(kinds(violations)).to.deep.equal(["acknowledged_write_lost"]);
  });

  it("accept that a slow attempt of a delete reads a value written after another attempt was acknowledged", () => {
    const deletion = write(1, { kind: "delete", sentContext: undefined, attempts: 2 });
    const later = write(2);
    const lateDots = { w1: [1, 3] };
    expect(findLostWrites(state([deletion, later], [sibling(1, true)], lateDots))).to.deep.equal([]);
    const violations = findLostWrites(state([deletion, later], [sibling(1, true)]));
    expect(kinds(violations)).to.deep.equal(["acknowledged_write_lost"]);
  });

  it("report a write whose superseding write was never applied", () => {
    const writes = [
      write(1),
      write(2, { observedIds: ["w1"], sentContext: upTo(1), status: "unknown" }),
      write(3),
    ];
    expect(kinds(findLostWrites(state(writes, [sibling(3)])))).to.deep.equal(["acknowledged_write_lost"]);
  });

  it("accept the absence of a write that was rejected or has an unknown result", () => {
    const writes = [write(1, { status: "rejected" }), write(2, { status: "unknown" })];
    expect(findLostWrites(state(writes, []))).to.deep.equal([]);
  });

  it("track deletes, which reads do not return, through the contexts of later writes", () => {
    const deleted = write(2, { kind: "delete", observedIds: ["w1"], sentContext: upTo(1) });
    expect(findLostWrites(state([write(1), deleted], [sibling(2, true)]))).to.deep.equal([]);
    expect(
      findLostWrites(state([write(1), deleted, write(3, { sentContext: upTo(2) })], [sibling(3)])),
    ).to.deep.equal([]);
    const blind = state([write(1), deleted, write(3)], [sibling(3)]);
    expect(kinds(findLostWrites(blind))).to.deep.equal([
      "acknowledged_write_lost",
      "acknowledged_write_lost",
    ]);
  });

  it("report a value that survives a write that had observed it", () => {
    const writes = [write(1), write(2, { observedIds: ["w1"], sentContext: upTo(1) })];
    expect(kinds(findResurrectedWrites(state(writes, [sibling(1), sibling(2)])))).to.deep.equal([
      "superseded_value_resurrected",
    ]);
    expect(kinds(findResurrectedWrites(state(writes, [sibling(1)])))).to.deep.equal([
      "superseded_value_resurrected",
    ]);
    expect(findResurrectedWrites(state(writes, [sibling(2)]))).to.deep.equal([]);
  });

  it("report a value that survives a write that had observed it transitively", () => {
    const onlySecond: VectorClock = { vector: new Map(), dotCloud: new Map([[ACTOR, [2]]]) };
    const writes = [
      write(1),
      write(2, { observedIds: ["w1"], sentContext: upTo(1), status: "unknown" }),
      write(3, { observedIds: ["w2"], sentContext: onlySecond }),
    ];
    expect(kinds(findResurrectedWrites(state(writes, [sibling(1), sibling(3)])))).to.deep.equal([
      "superseded_value_resurrected",
    ]);
  });

  it("accept a value whose superseding write was neither acknowledged nor applied", () => {
    const writes = [write(1), write(2, { observedIds: ["w1"], sentContext: upTo(1), status: "unknown" })];
    expect(findResurrectedWrites(state(writes, [sibling(1)]))).to.deep.equal([]);
  });

  it("accept a second dot of a retried write until a later writer has observed the acknowledged dot", () => {
    const secondDot = { ...sibling(1), dot: dot(5) };
    const check = (first: Partial<WriteOperation>): string[] => {
      const writes = [write(1, first), write(2, { observedIds: ["w1"], sentContext: upTo(1) })];
      return kinds(findResurrectedWrites(state(writes, [sibling(2), secondDot], { w1: [1, 5], w2: [2] })));
    };
    const onlyOther: VectorClock = { vector: new Map(), dotCloud: new Map([[ACTOR, [5]]]) };
    expect(check({ attempts: 2, ackContext: onlyOther })).to.deep.equal([]);
    expect(check({ attempts: 2, ackContext: upTo(1) })).to.deep.equal(["superseded_value_resurrected"]);
    expect(check({ attempts: 1, ackContext: onlyOther })).to.deep.equal(["superseded_value_resurrected"]);
  });

  it("evaluate a second dot by when the value itself was read, not by later reads in the chain", () => {
    const secondDot = { ...sibling(1), dot: dot(5) };
    const ackContext: VectorClock = { vector: new Map(), dotCloud: new Map([[ACTOR, [5]]]) };
    const check = (readMs: number): string[] => {
      const writes = [
        write(1, { attempts: 2, ackContext, ackedMs: 10 }),
        write(2, { observedIds: ["w1"], sentContext: upTo(1), readMs, status: "unknown" }),
        write(3, { observedIds: ["w2"], sentContext: upTo(2), readMs: 20 }),
      ];
      return kinds(
        findResurrectedWrites(state(writes, [sibling(3), secondDot], { w1: [1, 5], w2: [2], w3: [3] })),
      );
    };
    expect(check(5)).to.deep.equal([]);
    expect(check(15)).to.deep.equal(["superseded_value_resurrected"]);
  });

  it("report a rejected write that was applied", () => {
    const rejected = write(1, { status: "rejected" });
    expect(kinds(findResurrectedWrites(state([rejected], [sibling(1)])))).to.deep.equal([
      "rejected_write_applied",
    ]);
  });
});
