import { expect } from "chai";
import { checkObservation, type Observation, type Violation } from "../../support/load/checker.ts";
import type { Write } from "../../support/load/history.ts";

function write(id: string, fields: Partial<Write> = {}): Write {
  return {
    kind: "put",
    id,
    key: "k",
    seenIds: [],
    startedMs: 0,
    endedMs: 1,
    status: "ok",
    attempts: 1,
    ...fields,
  };
}

function kinds(observation: Partial<Observation>, writes: readonly Write[]): Violation["kind"][] {
  return checkObservation({ key: "k", ids: [], corrupt: 0, ...observation }, writes).map(({ kind }) => kind);
}

describe("cluster: the history checker", () => {
  it("accepts a visible acknowledged write, siblings, and an indeterminate write whether visible or not", () => {
    expect(kinds({ ids: ["a"] }, [write("a")])).to.deep.equal([]);
    expect(kinds({ ids: ["a", "b"] }, [write("a"), write("b")])).to.deep.equal([]);
    for (const status of ["info", "pending"] as const) {
      expect(kinds({ ids: ["a"] }, [write("a", { status })])).to.deep.equal([]);
      expect(kinds({ ids: [] }, [write("a", { status })])).to.deep.equal([]);
    }
    expect(kinds({ ids: [] }, [write("a", { status: "fail" })])).to.deep.equal([]);
  });

  it("accepts a write that was transitively superseded by a put or a delete", () => {
    const chain = [
      write("a"),
      write("b", { seenIds: ["a"], status: "info" }),
      write("c", { seenIds: ["b"], status: "info" }),
    ];
    expect(kinds({ ids: ["c"] }, chain)).to.deep.equal([]);
    for (const status of ["ok", "info"] as const) {
      const deleted = [write("a"), write("d", { kind: "delete", seenIds: ["a"], status })];
      expect(kinds({ ids: [] }, deleted)).to.deep.equal([]);
    }
  });

  it("reports a missing acknowledged write as lost", () => {
    expect(kinds({ ids: [] }, [write("a")])).to.deep.equal(["lost"]);
    expect(kinds({ ids: ["b"] }, [write("a"), write("b")])).to.deep.equal(["lost"]);
  });

  it("reports a write as lost if its successor is missing too or is a failed delete", () => {
    expect(kinds({ ids: [] }, [write("a"), write("b", { seenIds: ["a"], status: "info" })])).to.deep.equal([
      "lost",
    ]);
    const failedDelete = [write("a"), write("d", { kind: "delete", seenIds: ["a"], status: "fail" })];
    expect(kinds({ ids: [] }, failedDelete)).to.deep.equal(["lost"]);
  });

  it("reports a value as resurrected if it is visible after a delete or next to its successor", () => {
    const deleted = [write("a"), write("d", { kind: "delete", seenIds: ["a"] })];
    expect(kinds({ ids: ["a"] }, deleted)).to.deep.equal(["resurrected"]);
    const superseded = [write("a"), write("b", { seenIds: ["a"], status: "info" })];
    expect(kinds({ ids: ["a", "b"] }, superseded)).to.deep.equal(["resurrected"]);
    expect(kinds({ ids: ["a"] }, superseded)).to.deep.equal([]);
  });

  it("tolerates a resurrected value only if its write was retried", () => {
    const deleted = [write("a", { attempts: 2 }), write("d", { kind: "delete", seenIds: ["a"] })];
    expect(kinds({ ids: ["a"] }, deleted)).to.deep.equal([]);
  });

  it("reports the value of a failed write, a value that was never written, and a checksum mismatch", () => {
    expect(kinds({ ids: ["a"] }, [write("a", { status: "fail" })])).to.deep.equal(["rejected"]);
    expect(kinds({ ids: ["x"] }, [])).to.deep.equal(["unknown"]);
    expect(kinds({ ids: ["d"] }, [write("d", { kind: "delete" })])).to.deep.equal(["unknown"]);
    expect(kinds({ corrupt: 1 }, [])).to.deep.equal(["corrupt"]);
  });

  it("reports a write that is returned twice", () => {
    expect(kinds({ ids: ["a", "a"] }, [write("a")])).to.deep.equal(["duplicate"]);
  });

  it("checks a read only against the writes acknowledged before it started", () => {
    const [before, after] = [write("a"), write("b")];
    const observation = { key: "k", ids: ["a"], corrupt: 0 };
    expect(checkObservation(observation, [before, after], [before])).to.deep.equal([]);
    expect(checkObservation({ ...observation, ids: ["b"] }, [before, after], [before])).to.have.length(1);
  });
});
