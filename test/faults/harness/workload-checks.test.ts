import { expect } from "chai";
import { DynamoError } from "../../../client/errors.ts";
import { checkBackedUp, type Violation } from "../../support/load/checker.ts";
import type { SessionRead } from "../../support/load/client-session.ts";
import {
  type Call,
  checkElements,
  checkOrder,
  type ElementsRead,
  type Interval,
} from "../../support/load/elements.ts";
import { decodeFaultValue, encodeFaultValue } from "../../support/load/fault-value.ts";
import { isUnavailability } from "./feature-load.ts";
import { History, type Write } from "../../support/load/history.ts";
import { findGaps } from "./mixed-run.ts";
import { checkCounter } from "../../support/load/workloads/counter.ts";
import { counterElements, elementName } from "../../support/load/workloads/features.ts";
import { HotKeys, ReadChecker } from "../../support/load/workloads/workload.ts";

function kinds(violations: readonly Violation[]): string[] {
  return violations.map(({ kind }) => kind);
}

function call(status: Call["status"], startedMs: number): Call {
  return { status, startedMs, endedMs: startedMs + 1 };
}

function readAt(startedMs: number, names: readonly string[]): ElementsRead {
  return { key: "k", names, startedMs, endedMs: startedMs + 1 };
}

/** Returns the violations of two reads, one with and one without an element that was added at time 0. */
function violationKinds(remove: Call, readMs: number, backup?: Interval): string[] {
  const elements = [{ name: "a", add: call("ok", 0), removes: [remove] }];
  return [["a"], []].flatMap((names) => kinds(checkElements({ ...readAt(readMs, names), backup }, elements)));
}

describe("cluster: the workload checkers", () => {
  it("an acknowledged element must be present once, and none that failed or was never added", () => {
    const elements = (["ok", "info", "fail"] as const).map((status) => ({
      name: status,
      add: call(status, 0),
      removes: [],
    }));
    const check = (...names: string[]): string[] => kinds(checkElements(readAt(10, names), elements));
    expect(check("ok")).to.deep.equal([]);
    expect(check("ok", "info")).to.deep.equal([]);
    expect(check("info")).to.deep.equal(["lost"]);
    expect(check("ok", "fail")).to.deep.equal(["rejected"]);
    expect(check("ok", "z")).to.deep.equal(["unknown"]);
    expect(check("ok", "ok")).to.deep.equal(["duplicate"]);
  });

  it("an element must be present before its remove starts, and absent once that is acknowledged", () => {
    expect(violationKinds(call("ok", 20), 0.5)).to.deep.equal([]);
    expect(violationKinds(call("ok", 20), 10)).to.deep.equal(["lost"]);
    expect(violationKinds(call("ok", 20), 20.5)).to.deep.equal([]);
    expect(violationKinds(call("ok", 20), 30)).to.deep.equal(["resurrected"]);
    expect(violationKinds(call("info", 20), 30)).to.deep.equal([]);
    expect(violationKinds(call("fail", 20), 30)).to.deep.equal(["lost"]);
  });

  it("an element must be present until its TTL ends, and absent from then on", () => {
    const expire = { ...call("ok", 20), ttlMs: 5_000 };
    expect(violationKinds(expire, 3_000)).to.deep.equal(["lost"]);
    expect(violationKinds(expire, 5_020)).to.deep.equal([]);
    expect(violationKinds(expire, 7_000)).to.deep.equal(["resurrected"]);
  });

  it("a restored element must reflect the calls before its backup and no later ones, but still expire", () => {
    const backup = { startedMs: 100, endedMs: 200 };
    expect(violationKinds(call("ok", 20), 7_000, backup)).to.deep.equal(["resurrected"]);
    expect(violationKinds(call("ok", 150), 7_000, backup)).to.deep.equal([]);
    expect(violationKinds(call("ok", 300), 7_000, backup)).to.deep.equal(["lost"]);
    expect(violationKinds({ ...call("ok", 20), ttlMs: 5_000 }, 3_000, backup)).to.deep.equal(["lost"]);
    expect(violationKinds({ ...call("ok", 20), ttlMs: 5_000 }, 7_000, backup)).to.deep.equal(["resurrected"]);
  });

  it("a backup must reflect the puts and deletes before it, and a later delete excuses nothing", () => {
    const put: Write = { ...call("ok", 0), kind: "put", id: "a", key: "k", seenIds: [], attempts: 1 };
    const check = (deletedMs: number, ...ids: string[]): string[] => {
      const writes: Write[] = [
        put,
        { ...put, ...call("ok", deletedMs), kind: "delete", id: "b", seenIds: ["a"] },
      ];
      return kinds(checkBackedUp({ key: "k", ids, corrupt: 0 }, writes, { startedMs: 100, endedMs: 200 }));
    };
    expect([check(20), check(20, "a")]).to.deep.equal([[], ["resurrected"]]);
    expect([check(150), check(150, "a")]).to.deep.equal([[], []]);
    expect([check(300), check(300, "a")]).to.deep.equal([["lost"], []]);
  });

  it("the total of a counter shows which increments were lost or counted twice", () => {
    const elements = [0, 1, 2].map((i) => ({ name: elementName("k", i), add: call("ok", 0), removes: [] }));
    const check = (total: unknown): string[] =>
      kinds(checkElements(readAt(10, counterElements(total, "k")), elements));
    expect(check(1 + 4 + 16)).to.deep.equal([]);
    expect(check(1 + 16)).to.deep.equal(["lost"]);
    expect(check(1 + 4 + 4 + 16)).to.deep.equal(["duplicate"]);
    expect(check(1 + 4 + 16 + 64)).to.deep.equal(["unknown"]);
    expect(check("21")).to.include("unknown");
  });

  it("a range must be in order", () => {
    expect(kinds(checkOrder({ key: "k", names: ["1", "10", "2"] }))).to.deep.equal([]);
    expect(kinds(checkOrder({ key: "k", names: ["1", "2", "10"] }))).to.deep.equal(["unordered"]);
  });

  it("a fault explains unavailability, but not a wrong type or an exceeded quota", () => {
    const httpError = (code: string, status: number): Error => new DynamoError(code, { code, status });
    const explained = [
      httpError("quorum_unreachable", 503),
      new Error("LOADING"),
      new Error("OOM disk full"),
    ];
    const others = [
      httpError("quota_exceeded", 403),
      new Error("WRONGTYPE"),
      new Error("OOM over its quota"),
    ];
    expect([...explained, ...others].filter(isUnavailability)).to.deep.equal(explained);
  });

  it("a mixed run is invalid if some kind of operation or check never happened", () => {
    expect(findGaps({ items: { adds: 3, removes: 0 } })).to.deep.equal(["invalid run: items: 0 removes"]);
  });

  it("a counter must include every acknowledged increment, and none that was not attempted", () => {
    const counters = [{ key: "k", name: "c", acknowledged: 2, attempted: 3 }];
    const check = (counts: Record<string, number>): string[] =>
      kinds(checkCounter({ key: "k", counts }, counters));
    expect(check({ c: 2 })).to.deep.equal([]);
    expect(check({ c: 3 })).to.deep.equal([]);
    expect(check({ c: 1 })).to.deep.equal(["lost"]);
    expect(check({})).to.deep.equal(["lost"]);
    expect(check({ c: 4 })).to.deep.equal(["rejected"]);
    expect(check({ c: 2, d: 1 })).to.deep.equal(["unknown"]);
  });

  it("the checksum detects any single flipped bit in a value", () => {
    const value = { id: "w1", key: "k", seenIds: ["w0"], elements: ["a"] };
    const bytes = encodeFaultValue(value, 10);
    expect(decodeFaultValue(bytes)).to.deep.include(value);
    for (let bit = 0; bit < 8 * bytes.length; bit++) {
      const flipped = Uint8Array.from(bytes);
      flipped[bit >> 3]! ^= 1 << (bit & 7);
      expect(decodeFaultValue(flipped), `bit ${bit}`).to.equal(undefined);
    }
  });

  it("a missing write is a stale read during the run and a lost write at the end", async () => {
    const history = new History();
    const checker = new ReadChecker(history);
    history.end(history.begin({ kind: "put", id: "a", key: "k", seenIds: [] }), "ok");
    const emptyRead: SessionRead = { key: "k", values: [], seenIds: [], corrupt: 0, context: "" };
    const session = { read: () => Promise.resolve(emptyRead) };
    await checker.read(session, "k");
    expect([checker.reads, checker.staleReads, checker.violations]).to.deep.equal([1, 1, []]);
    expect(kinds(checker.checkFinal(new Map([["k", emptyRead]])))).to.deep.equal(["lost"]);
    expect(kinds(checker.checkFinal(new Map()))).to.deep.equal(["lost"]);
  });

  it("a missing write is always a violation if all quorums consist of owners", async () => {
    const history = new History();
    const checker = new ReadChecker(history, { mayBeStale: false });
    const emptyRead: SessionRead = { key: "k", values: [], seenIds: [], corrupt: 0, context: "" };
    history.begin({ kind: "put", id: "a", key: "k", seenIds: [] });
    await checker.read({ read: () => Promise.resolve(emptyRead) }, "k");
    expect(checker.violations).to.deep.equal([]);
    history.end(history.write("a")!, "ok");
    await checker.read({ read: () => Promise.resolve(emptyRead) }, "k");
    expect(kinds(checker.violations)).to.deep.equal(["stale"]);
  });

  it("corrupt, unknown and duplicate values are always violations", async () => {
    const history = new History();
    const checker = new ReadChecker(history);
    history.end(history.begin({ kind: "put", id: "a", key: "k", seenIds: [] }), "ok");
    const read = async (overrides: Partial<SessionRead>): Promise<void> => {
      const all: SessionRead = {
        key: "k",
        values: [],
        seenIds: ["a"],
        corrupt: 0,
        context: "",
        ...overrides,
      };
      await checker.read({ read: () => Promise.resolve(all) }, "k");
    };
    await read({});
    expect(checker.violations).to.deep.equal([]);
    await read({ corrupt: 1 });
    await read({ seenIds: ["a", "nobody"] });
    await read({ seenIds: ["a", "a"] });
    expect(kinds(checker.violations)).to.deep.equal(["corrupt", "unknown", "duplicate"]);
    expect(checker.maxSiblings).to.equal(2);
  });

  it("a hot key is replaced once its history is long", () => {
    const history = new History();
    const hot = new HotKeys(history, { prefix: "k", keys: 2, maxWrites: 2 });
    expect([hot.pick(0), hot.pick(0.99)]).to.deep.equal(["k-0-0", "k-1-0"]);
    for (const id of ["a", "b"]) history.begin({ kind: "put", id, key: "k-0-0", seenIds: [] });
    expect([hot.pick(0), hot.pick(0.99)]).to.deep.equal(["k-0-1", "k-1-0"]);
  });
});
