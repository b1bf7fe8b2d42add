import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { HANDOFF } from "../../../../../node/core/repair/hinted-handoff.ts";
import { computeRoutes } from "../../../../../node/core/ring/preference-list.ts";
import { partitionOf } from "../../../../../node/core/ring/ring.ts";
import { valuesOf } from "../../../../support/virtual/cluster-harness.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { keyNamed } from "../../../../support/virtual/sample-writes.ts";
import { type Handoff, INTERVAL_MS, startHandoff } from "./handoff-helpers.ts";

const SELF = nodeId(0);
const FORMER_MEMBER = nodeId(7);
/** The longest backoff, plus time for a scan. */
const LONG_MS = 60_000 + 2 * INTERVAL_MS;

const ring = makeRing({ members: makeMembers(7), partitions: 64 });
const routes = computeRoutes(ring);

function ownersOf(name: string): readonly NodeId[] {
  return routes[partitionOf(keyNamed(name).position, 64)]!.writeOwners;
}

/** Node 7 has left a ring of eight, while node 0 still holds hints for it. */
describe("orphaned hints", () => {
  let handoff: Handoff;
  /** This node owns `localKey` but not `remoteKey`. */
  let remoteKey: string;
  let localKey: string;

  beforeEach(async () => {
    handoff = await startHandoff(ring);
    const names = Array.from({ length: 200 }, (_, i) => `key-${i}`);
    remoteKey = names.find((name) => !ownersOf(name).includes(SELF))!;
    localKey = names.find((name) => ownersOf(name).includes(SELF))!;
  });

  function connectAll(...except: readonly NodeId[]): Promise<void> {
    return handoff.connect(
      ...ring.members.map(({ id }) => id).filter((id) => id !== SELF && !except.includes(id)),
    );
  }

  it("go to every current owner, and are deleted only after the last ack", async () => {
    await handoff.storeHint(remoteKey, "a", FORMER_MEMBER);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([...ownersOf(remoteKey)]);
    for (const {
      request: { body },
      priority,
    } of sent) {
      expect(body).to.include({ isHandoff: true });
      expect(body).to.deep.include({ hintFor: [], position: keyNamed(remoteKey).position });
      expect([priority, ...valuesOf(body.record)]).to.deep.equal(["bulk", "a"]);
    }
    for (const hint of sent) {
      expect(handoff.pending(), "an owner has not acknowledged it yet").to.deep.equal({ [FORMER_MEMBER]: 1 });
      await handoff.respond(hint);
    }
    expect([handoff.pending(), handoff.node.disk.hints.rows.size]).to.deep.equal([{}, 0]);
    expect(handoff.node.eventsOf("orphaned_hints_delivered")).to.deep.equal([
      { kind: "orphaned_hints_delivered", peerId: FORMER_MEMBER, delivered: 1 },
    ]);
    expect(handoff.node.eventsOf("orphaned_hints_sent")[0]).to.deep.include({
      peerId: FORMER_MEMBER,
      results: ["delivered"],
    });
    expect(handoff.node.eventsOf("handoff_completed")).to.deep.equal([]);
  });

  it("are kept if one owner cannot store them, and are then resent to all owners", async () => {
    await handoff.storeHint(remoteKey, "a", FORMER_MEMBER);
    await connectAll();
    const [first, ...more] = await handoff.sent(INTERVAL_MS);
    await handoff.respond(first!, { kind: "failed", code: "read_only", message: "the disk is full" });
    for (const hint of more) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [FORMER_MEMBER]: 1 });
    expect(handoff.node.eventsOf("orphaned_hints_pending")).to.deep.equal([
      { kind: "orphaned_hints_pending", peerId: FORMER_MEMBER, delivered: 0, waitingFor: [first!.to.id] },
    ]);
    const again = await handoff.sent(INTERVAL_MS);
    expect(again).to.have.length(3);
    for (const hint of again) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("go once to the reachable owners, and wait for those that are down", async () => {
    await handoff.storeHint(remoteKey, "a", FORMER_MEMBER);
    const [down, ...reachable] = ownersOf(remoteKey);
    await connectAll(down!);
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members(reachable);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [FORMER_MEMBER]: 1 });
    expect(await handoff.sent(LONG_MS)).to.deep.equal([]);
    expect(handoff.node.eventsOf("orphaned_hints_pending").at(-1)).to.deep.include({ waitingFor: [down] });
    await handoff.connect(down!);
    const again = await handoff.sent(LONG_MS);
    expect(again).to.have.length(3);
    for (const hint of again) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("are not blocked by hints whose owners are down", async () => {
    handoff = await startHandoff(ring, 1);
    const names = Array.from({ length: 20 }, (_, i) => `key-${i}`);
    const down = nodeId(6);
    const deliverable = names.filter((name) => !ownersOf(name).includes(down));
    for (const name of names) await handoff.storeHint(name, "a", FORMER_MEMBER);
    await connectAll(down);
    while (handoff.cluster.nowMs < 3_000 * names.length) {
      for (const hint of await handoff.sent(1_000)) await handoff.respond(hint);
    }
    expect(handoff.pending()).to.deep.equal({ [FORMER_MEMBER]: names.length - deliverable.length });
  });

  it("are stored in this node's own data if it is a current owner", async () => {
    await handoff.storeHint(localKey, "a", FORMER_MEMBER);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members(ownersOf(localKey).filter((id) => id !== SELF));
    for (const hint of sent) await handoff.respond(hint);
    expect([handoff.pending(), handoff.node.disk.hints.rows.size]).to.deep.equal([{}, 0]);
    expect(handoff.node.values(localKey)).to.deep.equal(["a"]);
  });

  it("are kept if this node is a current owner and cannot store them", async () => {
    await handoff.storeHint(localKey, "a", FORMER_MEMBER);
    await connectAll();
    handoff.node.store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
    for (const hint of await handoff.sent(INTERVAL_MS)) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [FORMER_MEMBER]: 1 });
    expect(handoff.node.eventsOf("orphaned_hints_pending")[0]).to.deep.include({ waitingFor: [SELF] });
  });

  it("are kept if they changed during delivery", async () => {
    await handoff.storeHint(remoteKey, "a", FORMER_MEMBER);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    await handoff.storeHint(remoteKey, "b", FORMER_MEMBER);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [FORMER_MEMBER]: 1 });
    const again = await handoff.sent(INTERVAL_MS);
    expect(valuesOf(again[0]!.request.body.record)).to.have.members(["a", "b"]);
    for (const hint of again) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("are kept if the ring changes during delivery, and go to their node if it is a member again", async () => {
    await handoff.storeHint(remoteKey, "a", FORMER_MEMBER);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    await handoff.cluster.install({ ...makeRing({ members: makeMembers(8), partitions: 64 }), epoch: 2 }, [
      handoff.node,
    ]);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [FORMER_MEMBER]: 1 });
    await handoff.connect(FORMER_MEMBER);
    const [hint] = await handoff.sent(HANDOFF.maxSettleMs);
    expect(hint!.to.id).to.equal(FORMER_MEMBER);
    await handoff.respond(hint!);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("deliver this node's own record if they are hint markers", async () => {
    await handoff.addHintMarker(remoteKey, "a", FORMER_MEMBER);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ request }) => valuesOf(request.body.record))).to.deep.equal([["a"], ["a"], ["a"]]);
    for (const hint of sent) await handoff.respond(hint);
    expect([handoff.pending(), handoff.node.store.rows().hintMarkers]).to.deep.equal([{}, 0]);
  });
});
