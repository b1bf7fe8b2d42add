import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { HANDOFF } from "../../../../../node/core/repair/hinted-handoff.ts";
import { routesOf } from "../../../../../node/core/ring/preference-list.ts";
import { partitionOf } from "../../../../../node/core/ring/ring.ts";
import { valuesOf } from "../cluster-harness.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { keyNamed } from "../storage/sample-writes.ts";
import { type Handoff, INTERVAL_MS, startHandoff } from "./handoff-helpers.ts";

const SELF = nodeId(0);
const GONE = nodeId(7);
/** The longest backoff, plus time for a scan. */
const LONG_MS = 60_000 + 2 * INTERVAL_MS;

const ring = ringOf({ members: membersOf(7), partitions: 64 });
const routes = routesOf(ring);

function ownersOf(name: string): readonly NodeId[] {
  return routes[partitionOf(keyNamed(name).position, 64)]!.writeOwners;
}

/** Node 7 has left a ring of eight, while node 0 still holds hints for it. */
describe("HintedHandoff of orphans", () => {
  let handoff: Handoff;
  /** This node owns `localKey` but not `remoteKey`. */
  let others: string;
  let mine: string;

  beforeEach(async () => {
    handoff = await startHandoff(ring);
    const names = Array.from({ length: 200 }, (_, i) => `key-${i}`);
    others = names.find((name) => !ownersOf(name).includes(SELF))!;
    mine = names.find((name) => ownersOf(name).includes(SELF))!;
  });

  function connectAll(...except: readonly NodeId[]): Promise<void> {
    return handoff.connect(
      ...ring.members.map(({ id }) => id).filter((id) => id !== SELF && !except.includes(id)),
    );
  }

  it("go to every current owner, and are forgotten only when the last of them has acknowledged", async () => {
    await handoff.keep(others, "a", GONE);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members([...ownersOf(others)]);
    for (const {
      request: { body },
      lane,
    } of sent) {
      expect(body).to.include({ handedOver: true });
      expect(body).to.deep.include({ hintFor: [], position: keyNamed(others).position });
      expect([lane, ...valuesOf(body.record)]).to.deep.equal(["bulk", "a"]);
    }
    for (const hint of sent) {
      expect(handoff.pending(), "some owner has not acknowledged it").to.deep.equal({ [GONE]: 1 });
      await handoff.respond(hint);
    }
    expect([handoff.pending(), handoff.node.disk.hints.rows.size]).to.deep.equal([{}, 0]);
    expect(handoff.node.eventsOf("orphaned_hints_delivered")).to.deep.equal([
      { kind: "orphaned_hints_delivered", peerId: GONE, delivered: 1 },
    ]);
    expect(handoff.node.eventsOf("orphaned_hints_sent")[0]).to.deep.include({ peerId: GONE, fates: ["delivered"] });
    expect(handoff.node.eventsOf("handoff_completed")).to.deep.equal([]);
  });

  it("stay where one of them could not store it, and all are given it again", async () => {
    await handoff.keep(others, "a", GONE);
    await connectAll();
    const [first, ...more] = await handoff.sent(INTERVAL_MS);
    await handoff.respond(first!, { ok: false, code: "read_only", message: "the disk is full" });
    for (const hint of more) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [GONE]: 1 });
    expect(handoff.node.eventsOf("orphaned_hints_pending")).to.deep.equal([
      { kind: "orphaned_hints_pending", peerId: GONE, delivered: 0, waitingFor: [first!.to.id] },
    ]);
    const again = await handoff.sent(INTERVAL_MS);
    expect(again).to.have.length(3);
    for (const hint of again) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("go once to those that are there while others are away, and wait for these", async () => {
    await handoff.keep(others, "a", GONE);
    const [away, ...there] = ownersOf(others);
    await connectAll(away!);
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members(there);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [GONE]: 1 });
    expect(await handoff.sent(LONG_MS)).to.deep.equal([]);
    expect(handoff.node.eventsOf("orphaned_hints_pending").at(-1)).to.deep.include({ waitingFor: [away] });
    await handoff.connect(away!);
    const again = await handoff.sent(LONG_MS);
    expect(again).to.have.length(3);
    for (const hint of again) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("do not wait behind those whose owners are away", async () => {
    handoff = await startHandoff(ring, 1);
    const names = Array.from({ length: 20 }, (_, i) => `key-${i}`);
    const away = nodeId(6);
    const free = names.filter((name) => !ownersOf(name).includes(away));
    for (const name of names) await handoff.keep(name, "a", GONE);
    await connectAll(away);
    while (handoff.cluster.nowMs < 3_000 * names.length) {
      for (const hint of await handoff.sent(1_000)) await handoff.respond(hint);
    }
    expect(handoff.pending()).to.deep.equal({ [GONE]: names.length - free.length });
  });

  it("are stored here where this node is a current owner, in its own data", async () => {
    await handoff.keep(mine, "a", GONE);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ to }) => to.id)).to.have.members(ownersOf(mine).filter((id) => id !== SELF));
    for (const hint of sent) await handoff.respond(hint);
    expect([handoff.pending(), handoff.node.disk.hints.rows.size]).to.deep.equal([{}, 0]);
    expect(handoff.node.values(mine)).to.deep.equal(["a"]);
  });

  it("stay where this node is a current owner and cannot store it", async () => {
    await handoff.keep(mine, "a", GONE);
    await connectAll();
    handoff.node.store.refuseWrites({ ok: false, code: "read_only", message: "the disk is full" });
    for (const hint of await handoff.sent(INTERVAL_MS)) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [GONE]: 1 });
    expect(handoff.node.eventsOf("orphaned_hints_pending")[0]).to.deep.include({ waitingFor: [SELF] });
  });

  it("stay where they changed while they were delivered", async () => {
    await handoff.keep(others, "a", GONE);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    await handoff.keep(others, "b", GONE);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [GONE]: 1 });
    const again = await handoff.sent(INTERVAL_MS);
    expect(valuesOf(again[0]!.request.body.record)).to.have.members(["a", "b"]);
    for (const hint of again) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("stay where the ring gives the partition to others meanwhile, or the node is a member again", async () => {
    await handoff.keep(others, "a", GONE);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    await handoff.cluster.install({ ...ringOf({ members: membersOf(8), partitions: 64 }), epoch: 2 }, [
      handoff.node,
    ]);
    for (const hint of sent) await handoff.respond(hint);
    expect(handoff.pending()).to.deep.equal({ [GONE]: 1 });
    await handoff.connect(GONE);
    const [hint] = await handoff.sent(HANDOFF.maxSettleMs);
    expect(hint!.to.id).to.equal(GONE);
    await handoff.respond(hint!);
    expect(handoff.pending()).to.deep.equal({});
  });

  it("that are markers give the owners what this node has of the key", async () => {
    await handoff.mark(others, "a", GONE);
    await connectAll();
    const sent = await handoff.sent(INTERVAL_MS);
    expect(sent.map(({ request }) => valuesOf(request.body.record))).to.deep.equal([["a"], ["a"], ["a"]]);
    for (const hint of sent) await handoff.respond(hint);
    expect([handoff.pending(), handoff.node.store.rows().markers]).to.deep.equal([{}, 0]);
  });
});
