import { expect } from "chai";
import { checkDocument } from "./documents.ts";
import { judge } from "./excuses.ts";
import {
  type Attempt,
  checkRead,
  type Read,
  type Request,
  type Rules,
  valueEffects,
  View,
  type Write,
} from "./key-history.ts";
import { checkLww } from "./lww.ts";
import { checkValues } from "./values.ts";

const span = (startMs: number, offsetMs = 0) => ({
  startMs,
  endMs: startMs + 10,
  minOffsetMs: offsetMs,
  maxOffsetMs: offsetMs,
});

/** A put on a healthy cluster of three, unless `fields` or `attempts` say otherwise. Each attempt runs. */
function write(
  id: string,
  startMs: number,
  fields: Partial<Request> = {},
  attempts: Partial<Attempt>[] = [{}],
): Write {
  const healthy = { outcome: "acknowledged", readOwners: 2, writeOwners: 2, expiresAtMs: undefined } as const;
  const all = attempts.map((each, i) => ({ number: i + 1, ...span(startMs), ...healthy, ...each }));
  const effects = fields.kind === "delete" ? [] : valueEffects(id);
  return { id, kind: "put", removes: [], effects, ...fields, startMs, attempts: all, runs: all };
}

function read(startMs: number, tokens: string[], readOwners = Infinity): Read {
  const shown = new Map(tokens.map((token) => [token, tokens.filter((each) => each === token).length]));
  return { ...span(startMs), readOwners, shown, peaks: [] };
}

/** Returns the kind of violation, or else the excuses that were needed. */
function verdict(rules: Rules, writes: Write[], response: Read, wasPurged = false): string {
  const memory = { requests: 128, markers: 1_000, idleMs: 86_400_000 };
  const causes = { replicas: 3, damage: undefined, lastLossMs: -1, hasLongVector: false, wasPurged, memory };
  const { finding, excuses } = judge((allows) =>
    checkRead(new View({ writes, reads: [], causes }, response, allows), rules),
  );
  return finding?.kind ?? excuses.toSorted().join(", ");
}

describe("simulator: what a client would accept", () => {
  const DELETE = { kind: "delete" } as const;

  it("does not let two puts that have both vanished explain each other", () => {
    const writes = [write("a", 100), write("b", 105)];
    expect(verdict(checkValues, writes, read(900, ["b"]))).to.equal("");
    expect(verdict(checkValues, writes, read(900, []))).to.equal("acknowledged_write_lost");
    const documents = writes.map((each) => ({ ...each, removes: ["/"] }));
    expect(verdict(checkDocument, documents, read(900, []))).to.equal("acknowledged_write_lost");
  });

  it("excuses a stale read only if its quorum can have missed that of the write", () => {
    const writes = [write("a", 100)];
    expect(verdict(checkValues, writes, read(900, [], 1))).to.equal("stale read");
    expect(verdict(checkValues, writes, read(900, [], 2))).to.equal("acknowledged_write_lost");
  });

  it("does not excuse a miss that only fallback nodes have reported", () => {
    const miss = { ...read(900, [], 0), isUnconfirmedMiss: true };
    expect(verdict(checkValues, [write("a", 100)], miss)).to.equal("acknowledged_write_lost");
  });

  it("excuses a stale read only until the hints have been delivered", () => {
    const writes = [write("a", 100, {}, [{ writeOwners: 0, handoff: { doneMs: 500, owners: 2 } }])];
    expect(verdict(checkValues, writes, read(400, [], 2))).to.equal("stale read");
    expect(verdict(checkValues, writes, read(900, [], 2))).to.equal("acknowledged_write_lost");
  });

  it("accepts no value that was rejected", () => {
    const writes = [write("a", 100, {}, [{ outcome: "rejected" }])];
    expect(verdict(checkLww, writes, read(900, ["a"]))).to.equal("rejected_write_applied");
  });

  it("excuses a loss by a failed delete only if that really ran", () => {
    const failed = write("d", 200, DELETE, [{ outcome: "unknown" }]);
    expect(verdict(checkValues, [write("a", 100), failed], read(900, []))).to.equal("failed write");
    expect(verdict(checkValues, [write("a", 100), { ...failed, runs: [] }], read(900, []))).to.equal(
      "acknowledged_write_lost",
    );
  });

  it("excuses a repeated put only if its retry could miss the first attempt", () => {
    const history = (readOwners: number) => [
      write("a", 100, {}, [{}, { ...span(300), readOwners }]),
      write("x", 200),
    ];
    expect(verdict(checkValues, history(0), read(900, ["a"]))).to.equal("repeated retry, stale read");
    expect(verdict(checkValues, history(2), read(900, ["a"]))).to.equal("acknowledged_write_lost");
  });

  it("lets a delayed first attempt win against a later put, but not remove it in favor of an earlier one", () => {
    const writes = [
      write("a", 50, {}, [
        { ...span(100), number: 2 },
        { ...span(400), number: 1, readOwners: 0 },
      ]),
      write("y", 200),
      write("x", 300, {}, [{ readOwners: 0 }]),
    ];
    for (const rules of [checkValues, checkLww]) {
      expect(verdict(rules, writes, read(900, ["a"]))).to.equal("repeated retry, stale read");
      expect(verdict(rules, writes, read(900, ["y"]))).to.equal("later_write_hidden");
    }
  });

  it("lets a value with a TTL be missing only after it, and be shown only before", () => {
    const writes = [write("a", 100, { ttlMs: 1_000 })];
    for (const rules of [checkValues, checkLww]) {
      expect(verdict(rules, writes, read(900, []))).to.equal("acknowledged_write_lost");
      expect(verdict(rules, writes, read(2_000, []))).to.equal("");
      expect(verdict(rules, writes, read(2_000, ["a"]))).to.equal("expired_value_returned");
    }
  });

  it("lets an earlier last-write-wins put win only if its clock was ahead and the later one could miss it", () => {
    const history = (offsetMs: number, readOwners: number) => [
      write("a", 100, {}, [span(100, offsetMs)]),
      write("b", 200, {}, [{ readOwners }]),
    ];
    expect(verdict(checkLww, history(500, 0), read(900, ["a"]))).to.equal("clock skew, stale read");
    expect(verdict(checkLww, history(500, 2), read(900, ["a"]))).to.equal("later_write_hidden");
    expect(verdict(checkLww, history(0, 0), read(900, ["a"]))).to.equal("later_write_hidden");
  });

  it("keeps a logout final until its tombstone has gone", () => {
    const context = { ids: ["a"], read: read(200, ["a"], 2) };
    const history = (savedMs: number) => [
      write("a", 100),
      write("d", 300, DELETE),
      write("b", savedMs, { context }),
    ];
    expect(verdict(checkLww, history(400), read(90_000, []))).to.equal("");
    expect(verdict(checkLww, history(400), read(90_000, ["b"]))).to.equal("delete_undone");
    expect(verdict(checkLww, history(80_000), read(90_000, ["b"]))).to.equal("delete_undone");
    expect(verdict(checkLww, history(80_000), read(90_000, ["b"]), true)).to.equal("forgotten removal");
  });

  it("keeps a logout final against the context of any earlier write, and of no later one", () => {
    const after = (writer: Write, id: string, startMs: number): Write =>
      write(id, startMs, { context: { ids: [writer.id], writer } });
    const [login, logout] = [write("a", 100), write("d", 300, DELETE)];
    const save = after(login, "b", 400);
    const saves = [login, logout, save, after(save, "c", 500)];
    expect(verdict(checkLww, saves, read(900, []))).to.equal("");
    expect(verdict(checkLww, saves, read(900, ["c"]))).to.equal("delete_undone");
    const newLogin = [login, logout, after(logout, "b", 400)];
    expect(verdict(checkLww, newLogin, read(900, ["b"]))).to.equal("");
    expect(verdict(checkLww, newLogin, read(900, []))).to.equal("acknowledged_write_lost");
  });

  it("lets only one of two concurrent puts of a document win", () => {
    const puts = [write("a", 100, { removes: ["/"] }), write("b", 105, { removes: ["/"] })];
    expect(verdict(checkDocument, puts, read(900, ["a"]))).to.equal("");
    expect(verdict(checkDocument, puts, read(900, ["a", "b"]))).to.equal("delete_undone");
  });

  it("lets a fast clock end a later document early only by creating one", () => {
    const history = (hasBase: boolean) => {
      const fast = write("a", 100, { kind: "update" }, [{ ...span(100, 9_000), writeOwners: 0 }]);
      const runs = fast.runs.map((run) => ({ ...run, hasBase }));
      return [{ ...fast, runs }, write("b", 200, { kind: "update" }, [{ expiresAtMs: 5_000 }])];
    };
    expect(verdict(checkDocument, history(false), read(900, ["a"]))).to.equal("clock skew, stale read");
    expect(verdict(checkDocument, history(true), read(900, ["a"]))).to.equal("acknowledged_write_lost");
  });

  it("lets a delete take a later update along only if that could miss it", () => {
    const update = (id: string, startMs: number, readOwners = 2): Write =>
      write(id, startMs, { kind: "update", effects: [{ kind: "increment", path: "/n/", token: id }] }, [
        { readOwners },
      ]);
    const before = [update("a", 100), write("d", 200, { ...DELETE, removes: ["/"] })];
    expect(verdict(checkDocument, [...before, update("b", 300, 0)], read(900, []))).to.equal(
      "built on a deleted base, stale read",
    );
    const healthy = [...before, update("b", 300)];
    expect(verdict(checkDocument, healthy, read(900, []))).to.equal("increment_lost");
    expect(verdict(checkDocument, healthy, read(900, ["a", "b"]))).to.equal("delete_undone");
    expect(verdict(checkDocument, healthy, read(900, ["b", "b"]))).to.equal("update_applied_twice");
  });

  it("lets a retry remove what followed its first attempt only if it lacks the stamp or has read a later put", () => {
    const verdicts = (rules: Rules, kind: Request["kind"]): string[] =>
      [["", ""], ["", "x"], []].map((laterWrites) => {
        const put = write("a", 100, { removes: ["/"] }, [{}, { ...span(300), readOwners: 0 }]);
        const runs = put.runs.map((run, i) => ({ ...run, laterWrites: laterWrites[i] }));
        return verdict(rules, [{ ...put, runs }, write("b", 200, { kind })], read(900, ["a"]));
      });
    const excused = ["repeated retry", "repeated retry"];
    expect(verdicts(checkDocument, "update")).to.deep.equal(["acknowledged_write_lost", ...excused]);
    expect(verdicts(checkLww, "put")).to.deep.equal(["later_write_hidden", ...excused]);
  });
});
