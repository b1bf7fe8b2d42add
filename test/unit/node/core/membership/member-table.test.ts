import { expect } from "chai";
import * as fc from "fast-check";
import { InvalidField, validator } from "../../../../../node/core/codec/schema.ts";
import {
  compareEntryVersions,
  type MemberEntry,
  MemberTable,
  entrySchema,
  entryVersionOf,
  MAX_NON_MEMBERS,
} from "../../../../../node/core/membership/member-table.ts";
import { MAX_CHANGED_NODES } from "../../../../../node/core/reconfig/plan.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { describeNode, makeEntry, makeTable } from "./member-entries.ts";

/** One push-pull exchange, after which both tables have the newer entry of every node. */
function pushPull(a: MemberTable, b: MemberTable): void {
  const { newer, wanted } = b.compare(a.versions());
  a.merge(newer);
  b.merge(wanted.map((id) => a.get(id)!));
}

function sorted(table: MemberTable): MemberEntry[] {
  return table.entries().sort((x, y) => (x.id < y.id ? -1 : 1));
}

const parseEntry = validator(entrySchema);

describe("member table", () => {
  it("increments its own version only when its description changes", () => {
    const table = makeTable(0, { incarnation: 1_700_000_000_123.7 });
    expect(table.own()).to.include({ incarnation: 1_700_000_000_123, version: 1 });
    table.describeSelf(describeNode(0));
    expect(table.own().version).to.equal(1);
    table.describeSelf(describeNode(0, { down: [nodeId(3)] }));
    expect(table.own()).to.deep.include({ version: 2, down: [nodeId(3)] });
  });

  it("recognizes a node that restarts at a different address", () => {
    const table = makeTable(0);
    table.merge([makeEntry(1, { incarnation: 5, address: "10.0.0.1:7080" })]);
    table.merge([makeEntry(1, { incarnation: 9, address: "10.9.9.9:7080" })]);
    expect(table.entries()).to.have.lengthOf(2);
    expect(table.get(nodeId(1))).to.include({ address: "10.9.9.9:7080", incarnation: 9 });
  });

  it("never adopts a peer's entry about this node, and supersedes one that is newer", () => {
    const table = makeTable(0, { incarnation: 50 });
    const peerCopy = makeEntry(0, { incarnation: 70, version: 12, address: "6.6.6.6:6", down: [nodeId(4)] });
    expect(table.merge([peerCopy])).to.deep.equal([]);
    expect(table.own()).to.deep.equal({ ...makeEntry(0), incarnation: 71 });
    const { wanted } = table.compare([[nodeId(0), 90, 1]]);
    expect(wanted).to.deep.equal([]);
    expect(table.own().incarnation).to.equal(91);
    table.compare([[nodeId(0), 91, 1]]);
    expect(table.own().incarnation, "its own current entry has no effect").to.equal(91);
  });

  it("still propagates its entry after a faulty peer claims the maximum incarnation for it", () => {
    const [table, peer] = [makeTable(0), makeTable(1)];
    table.compare([[nodeId(0), 2 ** 52, 1]]);
    expect(parseEntry(table.own())).to.deep.equal(table.own());
    pushPull(table, peer);
    expect(peer.get(nodeId(0))).to.deep.equal(table.own());
  });

  it("supersedes the entry of its previous process, even if that process's clock was ahead", () => {
    const before = makeTable(0, { incarnation: 9_000 });
    const peer = makeTable(1);
    pushPull(before, peer);
    const after = new MemberTable(
      { self: nodeId(0), incarnation: 500, isMember: () => true },
      describeNode(0, { address: "10.7.7.7:7080" }),
    );
    pushPull(after, peer);
    pushPull(after, peer);
    expect(peer.get(nodeId(0))).to.include({ address: "10.7.7.7:7080", incarnation: 9_001 });
  });

  it("keeps the newest entry regardless of arrival order", async () => {
    const states = fc.array(
      fc.record({ incarnation: fc.integer({ min: 1, max: 4 }), version: fc.integer({ min: 1, max: 4 }) }),
      { minLength: 1, maxLength: 30 },
    );
    await fc.assert(
      fc.property(states, (order) => {
        const table = makeTable(0);
        let newest: MemberEntry | undefined;
        for (const state of order) {
          const entry = makeEntry(1, { ...state, zone: `${state.incarnation}.${state.version}` });
          table.merge([entry]);
          if (newest === undefined || compareEntryVersions(entryVersionOf(entry), entryVersionOf(newest)) > 0)
            newest = entry;
          expect(table.get(nodeId(1))).to.deep.equal(newest);
        }
      }),
    );
  });

  it("converges after a full exchange, for any history", async () => {
    const steps = fc.array(
      fc.record({
        kind: fc.constantFrom("gossip", "gossip", "change", "restart"),
        a: fc.integer({ min: 0, max: 4 }),
        b: fc.integer({ min: 0, max: 4 }),
        incarnation: fc.integer({ min: 1, max: 20 }),
      }),
      { maxLength: 60 },
    );
    await fc.assert(
      fc.property(steps, (order) => {
        const tables = [0, 1, 2, 3, 4].map((n) => makeTable(n));
        order.forEach(({ kind, a, b, incarnation }, step) => {
          if (kind === "gossip" && a !== b) pushPull(tables[a]!, tables[b]!);
          if (kind === "change") tables[a]!.describeSelf(describeNode(a, { zone: `step ${step}` }));
          // The clock that supplies the incarnation can go backward, but never returns the same time twice.
          if (kind === "restart") tables[a] = makeTable(a, { incarnation: 100 * incarnation + step });
        });
        for (let round = 0; round < 3; round++)
          for (const a of tables) for (const b of tables) if (a !== b) pushPull(a, b);
        for (const table of tables) {
          expect(sorted(table)).to.deep.equal(sorted(tables[0]!));
          expect(table.get(table.own().id)).to.deep.equal(table.own());
        }
      }),
      { numRuns: scaled(200) },
    );
  });

  it("spreads an update to 100 nodes within 12 rounds of random gossip", function () {
    const nodes = 100;
    let worst = 0;
    for (let seed = 1; seed <= 20; seed++) {
      let state = seed;
      const below = (limit: number): number => {
        state = (Math.imul(state, 1_103_515_245) + 12_345) >>> 0;
        return Math.floor((state / 2 ** 32) * limit);
      };
      const tables = Array.from({ length: nodes }, (_, n) => makeTable(n));
      for (const a of tables) a.merge(tables.map((b) => b.own()));
      tables[7]!.describeSelf(describeNode(7, { condition: "draining" }));
      let rounds = 0;
      const countUpdated = (): number =>
        tables.filter((table) => table.get(nodeId(7))?.condition === "draining").length;
      while (countUpdated() < nodes && rounds < 100) {
        rounds += 1;
        tables.forEach((table, n) => pushPull(table, tables[(n + 1 + below(nodes - 1)) % nodes]!));
      }
      worst = Math.max(worst, rounds);
    }
    expect(worst).to.be.within(4, 12);
  });

  it("keeps all members, but only the most recently started non-members", () => {
    const table = makeTable(0, { isMember: (id) => id < nodeId(10) });
    const members = Array.from({ length: 9 }, (_, i) => makeEntry(i + 1));
    const nonMembers = Array.from({ length: MAX_NON_MEMBERS + 20 }, (_, i) =>
      makeEntry(100 + i, { incarnation: 1_000 + i }),
    );
    table.merge([...nonMembers, ...members]);
    table.merge(nonMembers);
    const ids = table.entries().map(({ id }) => id);
    expect(ids).to.have.lengthOf(1 + members.length + MAX_NON_MEMBERS);
    expect(ids).to.include(members[8]!.id).and.to.include(nonMembers.at(-1)!.id);
    expect(ids).to.not.include(nonMembers[0]!.id);
    expect(
      table.compare([entryVersionOf(nonMembers[0]!)]).wanted,
      "does not request an evicted entry again",
    ).to.deep.equal([]);
  });
});

describe("member table capacity", () => {
  it("is sufficient for all nodes of the largest ring change", () => {
    expect(MAX_NON_MEMBERS).to.be.at.least(MAX_CHANGED_NODES);
  });
});

describe("member entry", () => {
  it("is rejected if a field is missing, too long or of the wrong type", () => {
    expect(parseEntry(makeEntry(1))).to.deep.equal(makeEntry(1));
    const invalid = [
      undefined,
      7,
      { ...makeEntry(1), id: "node-1" },
      { ...makeEntry(1), name: undefined },
      { ...makeEntry(1), name: "\u001b[2J" },
      { ...makeEntry(1), incarnation: -1 },
      { ...makeEntry(1), incarnation: 1.5 },
      { ...makeEntry(1), version: 2 ** 52 + 1 },
      { ...makeEntry(1), address: 9 },
      { ...makeEntry(1), zone: "z".repeat(257) },
      { ...makeEntry(1), down: "everybody" },
      { ...makeEntry(1), down: ["x"] },
      { ...makeEntry(1), down: new Array(33).fill(nodeId(2)) },
      { ...makeEntry(1), later: "x".repeat(4_096) },
    ];
    for (const value of invalid)
      expect(() => parseEntry(value), JSON.stringify(value)).to.throw(InvalidField);
  });

  it("preserves data from a newer release when it passes through an older one", () => {
    const table = makeTable(0);
    const newer = { ...makeEntry(1), features: ["later"] };
    table.merge([parseEntry(JSON.parse(JSON.stringify(newer)))]);
    expect(table.get(nodeId(1))).to.deep.equal(newer);
  });
});
