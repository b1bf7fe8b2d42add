import { expect } from "chai";
import {
  type ActorId,
  covers,
  type Dot,
  emptyVectorClock,
  includes,
  parseActorId,
  withDot,
} from "../../node/core/version/vector-clock.ts";
import {
  emptyRecord,
  keepSiblings,
  type KeyRecord,
  merge,
  type NewValue,
  put,
} from "../../node/core/version/record.ts";

/**
 * Tests Dynamo §4.4, "Data Versioning", passage by passage. DynamoKV uses dotted vector clocks, so the clocks
 * in Figure 3 correspond to the records' vectors, and the paper's "version" of a value corresponds to its
 * dot.
 */
const [Sx, Sy, Sz] = ["aa", "bb", "cc"].map((name) => parseActorId(`${name.padStart(16, "0")}#1`)) as [
  ActorId,
  ActorId,
  ActorId,
];
const empty = emptyRecord({ bucket: text("carts"), key: text("alice") });

function text(content: string): Uint8Array {
  return new TextEncoder().encode(content);
}

function value(content: string): NewValue {
  return {
    tombstone: false,
    value: text(content),
    contentType: "text/plain",
    modifiedMs: 0,
    requestHash: "",
  };
}

/**
 * Applies a put from a client that has read `read`, coordinated by node `at`, whose local replica is `local`.
 */
function write(
  local: KeyRecord,
  { at, n, read, content }: { at: ActorId; n: number; read: KeyRecord; content: string },
) {
  return put(local, { seen: read.vectorClock, dot: { actor: at, n }, value: value(content) });
}

function visibleValues(record: KeyRecord): string[] {
  return keepSiblings.visible(record, 0).map((sibling) => new TextDecoder().decode(sibling.value));
}

/** Formats the record's vector clock in the notation of Figure 3: [(Sx,2),(Sy,1)]. */
function formatClock(record: KeyRecord): string {
  const names = new Map([
    [Sx, "Sx"],
    [Sy, "Sy"],
    [Sz, "Sz"],
  ]);
  const entries = record.vectorClock.vector.map(({ actor, n }) => `(${names.get(actor)},${n})`);
  expect(record.vectorClock.dotCloud.size).to.equal(0);
  return `[${entries.sort().join(",")}]`;
}

describe("§4.4 Figure 3: version evolution of an object over time", () => {
  const D1 = write(empty, { at: Sx, n: 1, read: empty, content: "D1" });
  const D2 = write(D1, { at: Sx, n: 2, read: D1, content: "D2" });
  const D3 = write(D2, { at: Sy, n: 1, read: D2, content: "D3" });
  const D4 = write(D2, { at: Sz, n: 1, read: D2, content: "D4" });
  const read = merge(D3, D4);
  const D5 = write(D3, { at: Sx, n: 3, read, content: "D5" });

  it("§4.4 a write handled by Sx gives D1 the clock [(Sx,1)]", () => {
    expect(formatClock(D1)).to.equal("[(Sx,1)]");
    expect(visibleValues(D1)).to.deep.equal(["D1"]);
  });

  it("§4.4 D2, written by the same node from D1, has [(Sx,2)] and overwrites D1", () => {
    expect(formatClock(D2)).to.equal("[(Sx,2)]");
    expect(visibleValues(D2)).to.deep.equal(["D2"]);
  });

  it("§4.4 a node that still holds D1 and receives D2 discards D1, in either order", () => {
    expect(visibleValues(merge(D1, D2))).to.deep.equal(["D2"]);
    expect(visibleValues(merge(D2, D1))).to.deep.equal(["D2"]);
  });

  it("§4.4 D3, written through Sy from D2, has [(Sx,2),(Sy,1)]; D4, through Sz, has [(Sx,2),(Sz,1)]", () => {
    expect(formatClock(D3)).to.equal("[(Sx,2),(Sy,1)]");
    expect(formatClock(D4)).to.equal("[(Sx,2),(Sz,1)]");
  });

  it("§4.4 a node that has D1 or D2 and receives D4 determines that they are overwritten and discards them", () => {
    for (const older of [D1, D2]) expect(visibleValues(merge(older, D4))).to.deep.equal(["D4"]);
  });

  it("§4.4 a node that holds D3 and receives D4 finds no causal relation and keeps both", () => {
    expect(visibleValues(read)).to.have.members(["D3", "D4"]);
    expect(includes(D3.vectorClock, D4.vectorClock) || includes(D4.vectorClock, D3.vectorClock)).to.equal(
      false,
    );
  });

  it("§4.4 a read of both has the context [(Sx,2),(Sy,1),(Sz,1)], the summary of their clocks", () => {
    expect(formatClock(read)).to.equal("[(Sx,2),(Sy,1),(Sz,1)]");
  });

  it("§4.4 the reconciled D5, written through Sx, has [(Sx,3),(Sy,1),(Sz,1)] and replaces both", () => {
    expect(formatClock(D5)).to.equal("[(Sx,3),(Sy,1),(Sz,1)]");
    expect(visibleValues(D5)).to.deep.equal(["D5"]);
    for (const older of [D1, D2, D3, D4, read]) expect(visibleValues(merge(older, D5))).to.deep.equal(["D5"]);
  });
});

describe("§4.4 versions", () => {
  it("§4.4 each modification is a new and immutable version: a put does not mutate existing records", () => {
    const first = write(empty, { at: Sx, n: 1, read: empty, content: "first" });
    const before = structuredClone(first);
    write(first, { at: Sx, n: 2, read: first, content: "second" });
    merge(first, write(empty, { at: Sy, n: 1, read: empty, content: "other" }));
    expect(first).to.deep.equal(before);
  });

  it("§4.4 new versions usually subsume the old ones, and the store reconciles them itself (syntactic reconciliation)", () => {
    let record = empty;
    const replicas = [empty, empty, empty];
    for (let n = 1; n <= 9; n++) {
      record = write(record, { at: Sx, n, read: record, content: `version ${n}` });
      replicas[n % 3] = merge(replicas[n % 3]!, record);
    }
    expect(visibleValues(replicas.reduce(merge))).to.deep.equal(["version 9"]);
  });

  it("§4.4 a put specifies the version it updates with the context of an earlier read, and updates none with an empty context", () => {
    const first = write(empty, { at: Sx, n: 1, read: empty, content: "first" });
    expect(visibleValues(write(first, { at: Sx, n: 2, read: first, content: "second" }))).to.deep.equal([
      "second",
    ]);
    expect(visibleValues(write(first, { at: Sx, n: 2, read: empty, content: "second" }))).to.deep.equal([
      "first",
      "second",
    ]);
  });

  it("§4.4 a write with an older context branches from the newer version instead of overwriting it", () => {
    const D1 = write(empty, { at: Sx, n: 1, read: empty, content: "D1" });
    const D2 = write(D1, { at: Sx, n: 2, read: D1, content: "D2" });
    const late = write(D2, { at: Sx, n: 3, read: D1, content: "late" });
    expect(visibleValues(late)).to.deep.equal(["D2", "late"]);
  });

  it("two clients that write with the same context through the same node create siblings, which the paper's clocks cannot distinguish", () => {
    const D1 = write(empty, { at: Sx, n: 1, read: empty, content: "D1" });
    const left = write(D1, { at: Sx, n: 2, read: D1, content: "left" });
    const both = write(left, { at: Sx, n: 3, read: D1, content: "right" });
    expect(visibleValues(both)).to.deep.equal(["left", "right"]);
    const dots: Dot[] = both.siblings.map(({ dot }) => dot);
    expect(dots.map(({ n }) => n)).to.deep.equal([2, 3]);
  });

  it("the context of a put covers the new version and what the client had read, but no concurrent version", () => {
    const D1 = write(empty, { at: Sx, n: 1, read: empty, content: "D1" });
    const left = write(D1, { at: Sx, n: 2, read: D1, content: "left" });
    const right = write(left, { at: Sx, n: 3, read: D1, content: "right" });
    const context = withDot(D1.vectorClock, { actor: Sx, n: 3 });
    expect(covers(context, { actor: Sx, n: 2 })).to.equal(false);
    const next = put(right, { seen: context, dot: { actor: Sx, n: 4 }, value: value("next") });
    expect(visibleValues(next)).to.deep.equal(["left", "next"]);
  });

  it("deviates from the clock truncation of §4.4: an eleventh coordinator removes no clock entry", () => {
    let record = empty;
    for (let i = 1; i <= 11; i++) {
      const at = parseActorId(`${i.toString(16).padStart(16, "0")}#1`);
      record = write(record, { at, n: 1, read: record, content: `through ${i}` });
    }
    expect(record.vectorClock.vector.length).to.equal(11);
    expect(visibleValues(record)).to.deep.equal(["through 11"]);
  });

  it("a client has an empty context before its first read", () => {
    expect(empty.vectorClock).to.deep.equal(emptyVectorClock);
  });
});
