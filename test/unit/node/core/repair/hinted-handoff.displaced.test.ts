import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { withDigest } from "../../../../../node/core/ring/document.ts";
import { keepersOf, routesOf } from "../../../../../node/core/ring/preference-list.ts";
import { partitionOf, type Ring } from "../../../../../node/core/ring/ring.ts";
import { compareBytes } from "../../../../../node/core/version/record.ts";
import { join, leave } from "../reconfig/change-scenes.ts";
import { changed, stepped } from "../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { keyNamed } from "../storage/sample-writes.ts";
import { type Handoff, INTERVAL_MS, startHandoff } from "./handoff-helpers.ts";

const MAX_PAUSE_MS = 5_000;
const SELF = nodeId(0);
const before = ringOf({ members: membersOf(8), partitions: 64 });
const { transfer, ended } = changed(before, join(member(8), member(9)));

function ownersIn(ring: Ring, name: string): readonly NodeId[] {
  const routes = routesOf(ring);
  const state = {
    current: () => ring,
    hash: () => "",
    preferenceList: (partition: number) => routes[partition]!.read,
    routes: (partition: number) => routes[partition]!,
  };
  return keepersOf(state, partitionOf(keyNamed(name).position, ring.parameters.partitions));
}

/**
 * Nodes 8 and 9 have joined and taken over partitions, while node 0 still holds hints for the previous
 * owners.
 */
describe("HintedHandoff to a member that owns the partition no more", () => {
  let handoff: Handoff;
  const keys = Array.from({ length: 2_000 }, (_, i) => `key-${i}`);
  const isOthers = (name: string): boolean => !ownersIn(ended, name).includes(SELF);
  const lost = (name: string): NodeId | undefined =>
    ownersIn(before, name).find((id) => id !== SELF && !ownersIn(ended, name).includes(id));
  const moved = keys.find((name) => isOthers(name) && lost(name) !== undefined)!;
  const owner = lost(moved)!;
  const gaining = ownersIn(ended, moved).filter((id) => !ownersIn(before, moved).includes(id));
  /** A key that `owner` still owns. */
  const kept = keys.find((name) => isOthers(name) && ownersIn(ended, name).includes(owner))!;

  beforeEach(async () => {
    handoff = await startHandoff(before);
  });

  function connectAll(...except: readonly NodeId[]): Promise<void> {
    return handoff.connect(
      ...ended.members.map(({ id }) => id).filter((id) => id !== SELF && !except.includes(id)),
    );
  }

  it("goes to all who own it now, not to the old owner, and is forgotten with the last acknowledgement", async () => {
    await handoff.cluster.install(ended, [handoff.node]);
    await handoff.keep(moved, "a", owner);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([...ownersIn(ended, moved)]);
    for (const hint of sent) {
      expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
      await handoff.respond(hint);
    }
    expect(handoff.pending()).to.deep.equal({});
  });

  it("goes there though the old owner is away, and what is the old owner's own waits for it", async () => {
    await handoff.cluster.install(ended, [handoff.node]);
    await handoff.keep(moved, "a", owner);
    await handoff.keep(kept, "b", owner);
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
    const own = await handoff.sent(1_000);
    expect(own.map(({ to }) => to.id)).to.deep.equal([owner]);
    for (const hint of own) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("waits for an owner of now that is away, the others having it", async () => {
    await handoff.cluster.install(ended, [handoff.node]);
    const [away, ...there] = ownersIn(ended, moved);
    await handoff.keep(moved, "a", owner);
    await connectAll(away!);
    const first = await handoff.sent(INTERVAL_MS);
    expect(first.map(({ to }) => to.id)).to.have.members(there);
    for (const hint of first) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
    expect(await handoff.sent(2 * INTERVAL_MS)).to.deep.equal([]);
    await handoff.connect(away!);
    const all = await handoff.sent(80_000);
    expect(all.map(({ to }) => to.id)).to.include(away);
  });

  it("goes to its owner while the change moves it, and to whoever gains it, and is forgotten when all have it", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    await handoff.keep(moved, "a", owner);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([owner, ...gaining]);
    for (const hint of sent) {
      expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
      await handoff.respond(hint);
    }
    expect(handoff.pending()).to.deep.equal({});
  });

  it("goes to an owner that stays, too, and to whoever gains it: reads may ask that one alone of those that have it", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    const staying = ownersIn(before, moved).find((id) => ownersIn(ended, moved).includes(id))!;
    await handoff.keep(moved, "a", staying);
    await connectAll();
    expect((await handoff.sent(INTERVAL_MS)).map(({ to }) => to.id)).to.have.members([staying, ...gaining]);
  });

  it("goes to its owner again and again while whoever gains it is away, and stays", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    await handoff.keep(moved, "a", owner);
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

  it("holds up no hint of its owner where whoever gains it answers, and cannot take it", async () => {
    handoff = await startHandoff(before, 1);
    await handoff.cluster.install(transfer, [handoff.node]);
    const behind = keys.find(
      (name) =>
        isOthers(name) &&
        ownersIn(before, name).includes(owner) &&
        ownersIn(ended, name).includes(owner) &&
        compareBytes(keyNamed(name).position, keyNamed(moved).position) > 0,
    )!;
    await handoff.keep(moved, "a", owner);
    await handoff.keep(behind, "b", owner);
    await connectAll();
    for (let batch = 0; batch < 2; batch++) {
      const sent = await handoff.sent(batch === 0 ? INTERVAL_MS + 1_000 : MAX_PAUSE_MS);
      expect(sent.map(({ to }) => to.id)).to.include(owner);
      for (const hint of sent) {
        const cannot = gaining.includes(hint.to.id);
        await handoff.respond(
          hint,
          cannot ? { ok: false, code: "read_only", message: "disk full" } : { ok: true },
        );
      }
    }
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
  });

  it("that is kept for whoever gains it goes to that one alone", async () => {
    await handoff.cluster.install(transfer, [handoff.node]);
    await handoff.keep(moved, "a", gaining[0]!);
    await connectAll();
    expect((await handoff.sent(INTERVAL_MS)).map(({ to }) => to.id)).to.deep.equal([gaining[0]]);
  });

  it("goes to nobody once this node's copies are given up, also what was being read when it learnt that", async () => {
    const left = changed(before, leave(member(0))).ended;
    const released = stepped(left, { kind: "release", node: SELF });
    const others = before.members.map(({ id }) => id).filter((id) => id !== SELF);
    await handoff.connect(...others);
    await handoff.cluster.advance(1_000);
    await handoff.keep(moved, "a", owner);
    await handoff.cluster.install(left, [handoff.node]);
    const read = handoff.node.store.hintsFor.bind(handoff.node.store);
    handoff.node.store.hintsFor = async (query) => {
      if (query.owner === owner)
        await handoff.node.core.ring.serve(withDigest(released, handoff.node.ports.hash), SELF);
      return read(query);
    };
    const looks = (): number =>
      handoff.node.events.filter(({ kind }) => /^(hints|orphans)_sent$/.test(kind)).length;
    expect(await handoff.sent(INTERVAL_MS)).to.deep.equal([]);
    expect(looks()).to.equal(1);
    handoff.node.store.hintsFor = read;
    expect(await handoff.sent(10 * INTERVAL_MS)).to.deep.equal([]);
    expect(looks()).to.equal(1);
    expect(handoff.pending()).to.deep.equal({ [owner]: 1 });
    await handoff.cluster.install({ ...left, epoch: released.epoch + 1 }, [handoff.node]);
    expect(await handoff.sent(10 * INTERVAL_MS)).to.not.deep.equal([]);
  });
});
