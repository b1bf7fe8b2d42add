import { expect } from "chai";
import type { Violation } from "./checker.ts";
import type { SessionRead } from "./client-session.ts";
import { decodeFaultValue, encodeFaultValue } from "./fault-value.ts";
import { History } from "./history.ts";
import { checkCounter } from "./workloads/counter.ts";
import { checkSet } from "./workloads/set.ts";
import { HotKeys, ReadChecker } from "./workloads/workload.ts";

function kinds(violations: readonly Violation[]): string[] {
  return violations.map(({ kind }) => kind);
}

describe("cluster: the workload checkers", () => {
  it("a set must contain every acknowledged element, and none that failed or was never added", () => {
    const adds = [
      { element: "a", status: "ok" },
      { element: "b", status: "info" },
      { element: "c", status: "fail" },
    ] as const;
    const check = (...elements: string[]): string[] => kinds(checkSet({ key: "k", elements }, adds));
    expect(check("a")).to.deep.equal([]);
    expect(check("a", "b")).to.deep.equal([]);
    expect(check("b")).to.deep.equal(["lost"]);
    expect(check("a", "c")).to.deep.equal(["rejected"]);
    expect(check("a", "z")).to.deep.equal(["unknown"]);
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
