import { expect } from "chai";
import { NO_EXPIRY } from "../../../node/core/version/lifetime.ts";
import { NO_RANK } from "../../../node/core/version/rank.ts";
import type { KeyRecord, Sibling } from "../../../node/core/version/record.ts";
import { type VectorClock, type Dot, parseActorId } from "../../../node/core/version/vector-clock.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import { findLostWrites, findResurrectedWrites } from "./final-state.ts";

const ACTOR = parseActorId("00000000000000aa#1");
const dot = (n: number): Dot => ({ actor: ACTOR, n });
const upTo = (n: number): VectorClock => ({
  vector: n > 0 ? [{ actor: ACTOR, n }] : [],
  dotCloud: new Map(),
});

/** Creates the n-th write of the only actor, acknowledged by default. */
function write(n: number, overrides: Partial<WriteOperation> = {}): WriteOperation {
  const base = {
    key: "k",
    invokedMs: n,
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
  return { dot: dot(n), tombstone, value: bytes, requestHash: `w${n}`, ...meta };
}

function state(writes: WriteOperation[], siblings: Sibling[], dots: Record<string, number[]> = {}) {
  const bytes = new Uint8Array(0);
  const record: KeyRecord = { bucket: bytes, key: bytes, vectorClock: upTo(9), siblings, unknownFields: [] };
  const dotsOf = (writeId: string): KnownDot[] =>
    (dots[writeId] ?? [Number(writeId.slice(1))]).map((n) => {
      return { dot: dot(n), writeId, tombstone: false, modifiedMs: n, fingerprint: "", firstSeenMs: n };
    });
  const registry = { dotsOf, writeIdOf: ({ requestHash }: Pick<Sibling, "requestHash">) => requestHash };
  const history = { writesOf: () => writes };
  const executions = { foundBy: () => upTo(0), hasTwoDates: () => false, isRemembered: () => true };
  return { key: "k", record, history, registry, ...executions };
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

  it("accept that a write without a context replaces what it found, and nothing else", () => {
    const replaced = state([write(1), write(2, { sentContext: undefined })], [sibling(2)]);
    expect(findLostWrites({ ...replaced, foundBy: () => upTo(1) })).to.deep.equal([]);
    expect(kinds(findLostWrites(replaced))).to.deep.equal(["acknowledged_write_lost"]);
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

  it("accept a delete without a tombstone only if the vector clock covers it", () => {
    const deletion = (n: number) => write(n, { kind: "delete", observedIds: ["w1"], sentContext: upTo(1) });
    expect(findLostWrites(state([write(1), deletion(2), write(3)], [sibling(3)]))).to.deep.equal([]);
    expect(findLostWrites(state([write(1), deletion(10), write(3)], [sibling(3)]))).to.have.length(2);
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
    const onlySecond: VectorClock = { vector: [], dotCloud: new Map([[ACTOR, [2]]]) };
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

  it("accept a second execution of a replaced write only if it has found a later write, or the first is forgotten", () => {
    const check = (rankMs: number | undefined, hasTwoDates: boolean, isRemembered = true): number => {
      const rankAt = (ms: number) => (rankMs === undefined ? {} : { rank: { ...NO_RANK, ms } });
      const writes = [
        write(1, { attempts: 2, sentContext: rankMs === undefined ? upTo(0) : undefined }),
        write(2, { observedIds: ["w1"], sentContext: upTo(1) }),
      ];
      const second = { ...sibling(1), dot: dot(5), ...rankAt(rankMs ?? 0) };
      const final = state(writes, [sibling(2), second], { w1: [1, 5] });
      const dotsOf = (id: string) => final.registry.dotsOf(id).map((each) => ({ ...each, ...rankAt(10) }));
      return findResurrectedWrites({
        ...final,
        registry: { ...final.registry, dotsOf },
        hasTwoDates: () => hasTwoDates,
        isRemembered: () => isRemembered,
      }).length;
    };
    expect([check(20, true), check(10, false, false)]).to.deep.equal([0, 0]);
    expect([check(20, false), check(5, true), check(undefined, true)]).to.not.include(0);
  });

  it("report a rejected write that was applied", () => {
    const rejected = write(1, { status: "rejected" });
    expect(kinds(findResurrectedWrites(state([rejected], [sibling(1)])))).to.deep.equal([
      "rejected_write_applied",
    ]);
  });
});
