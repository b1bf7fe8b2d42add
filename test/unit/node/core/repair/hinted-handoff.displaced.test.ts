import { expect } from "chai";
import { compareBytes } from "../../../../../node/core/codec/bytes.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { withDigest } from "../../../../../node/core/ring/document.ts";
import { writeOwnersOf, computeRoutes } from "../../../../../node/core/ring/preference-list.ts";
import { partitionOf, type Ring } from "../../../../../node/core/ring/ring.ts";
import { join, leave } from "../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { keyNamed } from "../../../../support/virtual/sample-writes.ts";
import { type Handoff, INTERVAL_MS, startHandoff } from "./handoff-helpers.ts";

const MAX_PAUSE_MS = 5_000;
const SELF = nodeId(0);
const before = makeRing({ members: makeMembers(8), partitions: 64 });
const { transfer, ended } = applyChange(before, join(member(8), member(9)));

function ownersIn(ring: Ring, name: string): readonly NodeId[] {
  const routes = computeRoutes(ring);
  const state = {
    current: () => ring,
    hash: () => "",
    preferenceList: (partition: number) => routes[partition]!.read,
    routes: (partition: number) => routes[partition]!,
  };
  return writeOwnersOf(state, partitionOf(keyNamed(name).position, ring.parameters.partitions));
}

/**
 * Nodes 8 and 9 have joined and taken over partitions, while node 0 still holds hints for the previous
 * owners.
 */
describe("a hint whose partition has moved", () => {
  let handoff: Handoff;
  const keys = Array.from({ length: 2_000 }, (_, i) => `key-${i}`);
  const isRemote = (name: string): boolean => !ownersIn(ended, name).includes(SELF);
  const formerOwner = (name: string): NodeId | undefined =>
    ownersIn(before, name).find((id) => id !== SELF && !ownersIn(ended, name).includes(id));
  const moved = keys.find((name) => isRemote(name) && formerOwner(name) !== undefined)!;
  const owner = formerOwner(moved)!;
  const gaining = ownersIn(ended, moved).filter((id) => !ownersIn(before, moved).includes(id));
  /** A key that `owner` still owns. */
  const unmoved = keys.find((name) => isRemote(name) && ownersIn(ended, name).includes(owner))!;

  beforeEach(async () => {
    handoff = await startHandoff(before);
  });

  function connectAll(...except: readonly NodeId[]): Promise<void> {
    return handoff.connect(
      ...ended.members.map(({ id }) => id).filter((id) => id !== SELF && !except.includes(id)),
    );
  }

  it("goes to all current owners instead of the previous one, and is deleted after the last ack", async () => {
    await handoff.cluster.install(ended, [handoff.node]);
    await handoff.storeHint(moved, "a", owner);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([...ownersIn(ended, moved)]);
    for (const hint of sent) {
      expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
      await handoff.respond(hint);
    }
    expect(handoff.pending()).to.deep.equal({});
  });

  it("is delivered while the previous owner is down, whose other hints wait for it", async () => {
    await handoff.cluster.install(ended, [handoff.node]);
    await handoff.storeHint(moved, "a", owner);
    await handoff.storeHint(unmoved, "b", owner);
    await connectAll(owner);
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([...ownersIn(ended, moved)]);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
    // The hints are not reread while the owner is down.
    const reads = handoff.node.events.filter(({ kind }) => kind === "hints_sent").length;
    await handoff.cluster.advance(5 * INTERVAL_MS);
    expect(handoff.node.events.filter(({ kind }) => kind === "hints_sent").length).to.equal(reads);
    await handoff.connect(owner);
    const remaining = await handoff.sent(1_000);
    expect(remaining.map(({ to }) => to.id)).to.deep.equal([owner]);
    for (const hint of remaining) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("waits for a current owner that is down, after delivery to the others", async () => {
    await handoff.cluster.install(ended, [handoff.node]);
    const [down, ...reachable] = ownersIn(ended, moved);
    await handoff.storeHint(moved, "a", owner);
    await connectAll(down!);
    const first = await handoff.sent(INTERVAL_MS);
    expect(first.map(({ to }) => to.id)).to.have.members(reachable);
    for (const hint of first) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
    expect(await handoff.sent(2 * INTERVAL_MS)).to.deep.equal([]);
    await handoff.connect(down!);
    const all = await handoff.sent(80_000);
    expect(all.map(({ to }) => to.id)).to.include(down);
  });

  it("goes to its owner and the gaining nodes during the change, and is deleted once all have it", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    await handoff.storeHint(moved, "a", owner);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([owner, ...gaining]);
    for (const hint of sent) {
      expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
      await handoff.respond(hint);
    }
    expect(handoff.pending()).to.deep.equal({});
  });

  it("also goes to the gaining nodes if its owner keeps the partition, because reads might reach no other replica that has it", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    const staying = ownersIn(before, moved).find((id) => ownersIn(ended, moved).includes(id))!;
    await handoff.storeHint(moved, "a", staying);
    await connectAll();
    expect((await handoff.sent(INTERVAL_MS)).map(({ to }) => to.id)).to.have.members([staying, ...gaining]);
  });

  it("is kept and redelivered to its owner while a gaining node is down", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    await handoff.storeHint(moved, "a", owner);
    await connectAll(...gaining);
    for (let round = 0; round < 2; round++) {
      const sent = await handoff.sent(60_000);
      expect(sent.map(({ to }) => to.id))
        .to.include(owner)
        .and.not.include(gaining[0]);
      for (const hint of sent) await handoff.respond(hint);
      expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
    }
    await handoff.connect(...gaining);
    const last = await handoff.sent(80_000);
    expect(last.map(({ to }) => to.id)).to.include(gaining[0]);
  });

  it("does not block its owner's other hints if a gaining node rejects it", async () => {
    handoff = await startHandoff(before, 1);
    await handoff.cluster.install(transfer, [handoff.node]);
    const laterKey = keys.find(
      (name) =>
        isRemote(name) &&
        ownersIn(before, name).includes(owner) &&
        ownersIn(ended, name).includes(owner) &&
        compareBytes(keyNamed(name).position, keyNamed(moved).position) > 0,
    )!;
    await handoff.storeHint(moved, "a", owner);
    await handoff.storeHint(laterKey, "b", owner);
    await connectAll();
    for (let batch = 0; batch < 2; batch++) {
      const sent = await handoff.sent(batch === 0 ? INTERVAL_MS + 1_000 : MAX_PAUSE_MS);
      expect(sent.map(({ to }) => to.id)).to.include(owner);
      for (const hint of sent) {
        const isFull = gaining.includes(hint.to.id);
        await handoff.respond(
          hint,
          isFull ? { kind: "failed", code: "read_only", message: "disk full" } : { kind: "ok" },
        );
      }
    }
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
  });

  it("goes only to the gaining node if it is held for that node", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    await handoff.storeHint(moved, "a", gaining[0]!);
    await connectAll();
    expect((await handoff.sent(INTERVAL_MS)).map(({ to }) => to.id)).to.deep.equal([gaining[0]]);
  });

  it("is not delivered once this node is evicted, even if it was already being read", async () => {
    const afterLeave = applyChange(before, leave(member(0))).ended;
    const released = mustApplyStep(afterLeave, { kind: "release", node: SELF });
    const others = before.members.map(({ id }) => id).filter((id) => id !== SELF);
    await handoff.connect(...others);
    await handoff.cluster.advance(1_000);
    await handoff.storeHint(moved, "a", owner);
    await handoff.cluster.install(afterLeave, [handoff.node]);
    const read = handoff.node.store.hintsFor.bind(handoff.node.store);
    handoff.node.store.hintsFor = async (query) => {
      if (query.owner === owner)
        await handoff.node.core.ring.activate(withDigest(released, handoff.node.ports.hash), SELF);
      return read(query);
    };
    const countBatches = (): number =>
      handoff.node.events.filter(({ kind }) => /^(hints|orphaned_hints)_sent$/.test(kind)).length;
    expect(await handoff.sent(INTERVAL_MS)).to.deep.equal([]);
    expect(countBatches()).to.equal(1);
    handoff.node.store.hintsFor = read;
    expect(await handoff.sent(10 * INTERVAL_MS)).to.deep.equal([]);
    expect(countBatches()).to.equal(1);
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
    await handoff.cluster.install({ ...afterLeave, epoch: released.epoch + 1 }, [handoff.node]);
    expect(await handoff.sent(10 * INTERVAL_MS)).to.not.deep.equal([]);
  });
});
