import { expect } from "chai";
import { GOSSIP_DIGEST, GOSSIP_PUSH } from "../../../../../node/core/membership/gossip.ts";
import type { MemberCondition } from "../../../../../node/core/membership/member-table.ts";
import { HealthWatch, Membership } from "../../../../../node/core/membership/membership.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { DirectRpc, idleWorld } from "../rpc/rpc-fixtures.ts";
import { aboutNode, entryOf } from "./member-entries.ts";

const self = nodeId(0);

/** Node 0 in a ring of four, without timers. The test supplies the peers' gossip and connection events. */
function membership({ ring }: { ring: Ring | undefined } = { ring: ringOf({ members: membersOf(4) }) }) {
  const state: { condition: MemberCondition; keepsCopies: boolean; ring: Ring | undefined; nowMs: number } = {
    condition: "serving",
    keepsCopies: true,
    ring,
    nowMs: 1_000,
  };
  const clock = { monotonicMs: () => state.nowMs, wallMs: () => 1_700_000_000_000 };
  const timers = { after: () => () => undefined, soon: (run: () => void) => run() };
  const observer = { event: () => undefined };
  const health = new HealthWatch({ ...idleWorld, clock, timers, observer });
  const rpc = new DirectRpc();
  const members = new Membership({
    ...idleWorld,
    self,
    about: aboutNode(0),
    condition: () => state.condition,
    keepsCopies: () => state.keepsCopies,
    ring: {
      current: () => state.ring,
      hash: () => "aa",
      preferenceList: () => {
        throw new Error("membership asks for no preference list");
      },
      peerConnected: () => undefined,
      ringStore: () => "00".repeat(8),
    },
    access: { stamp: () => undefined, heard: () => undefined },
    rpc,
    health,
    directory: { peers: () => [], learn: () => undefined },
    settings: { ...defaultSettings, gossipIntervalMs: 1_000 },
    clock,
    timers,
    random: { bytes: (length) => new Uint8Array(length), below: () => 0 },
    observer,
  });
  const tell = (...entries: ReturnType<typeof entryOf>[]): void => {
    void rpc.serve(nodeId(1), GOSSIP_PUSH, { entries });
  };
  /** Returns the entry that the node gossips about itself to a peer with an empty table. */
  const ownWords = async (): Promise<unknown> => {
    const { response } = await rpc.serve(nodeId(1), GOSSIP_DIGEST, { stamps: [] });
    return response?.entries.find(({ id }) => id === self);
  };
  return { members, health, state, tell, ownWords };
}

describe("membership", () => {
  it("believes itself up, and nobody that it has not met", () => {
    const { members } = membership();
    expect(members.isHealthy(self)).to.equal(true);
    expect(members.isSlow(self)).to.equal(false);
    expect(members.isHealthy(nodeId(1))).to.equal(false);
    expect(members.own().incarnation).to.equal(1_700_000_000_000);
  });

  it("says of itself how it is, and which members it believes down", async () => {
    const { health, state, ownWords } = membership();
    health.detector.connected(nodeId(2));
    state.condition = "read_only";
    expect(await ownWords()).to.deep.include({
      id: self,
      address: "10.0.0.0:7080",
      condition: "read_only",
      down: [nodeId(1), nodeId(3)],
    });
  });

  it("has no state but no_ring, and misses nobody, while it is in no ring", async () => {
    const { ownWords } = membership({ ring: undefined });
    expect(await ownWords()).to.deep.include({ condition: "no_ring", down: [] });
  });

  it("shows who says that it believes a member down, as long as that one is believed up itself", () => {
    const { members, health, tell } = membership();
    for (const n of [1, 2, 3]) health.detector.connected(nodeId(n));
    tell(entryOf(2, { down: [nodeId(3)] }), entryOf(1, { down: [nodeId(3)] }));
    expect(members.view(nodeId(3))).to.deep.include({ belief: "up", suspectedBy: [nodeId(1), nodeId(2)] });
    expect(members.isHealthy(nodeId(3)), "hearsay convicts nobody").to.equal(true);
    health.detector.disconnected(nodeId(2));
    expect(members.view(nodeId(3)).suspectedBy).to.deep.equal([nodeId(1)]);
  });

  it("asks those last that say they are about to stop, or have lost data", () => {
    const { members, health, tell } = membership();
    for (const n of [1, 2, 3]) health.detector.connected(nodeId(n));
    tell(entryOf(1, { condition: "draining" }), entryOf(2, { condition: "recovering" }), entryOf(3));
    expect([1, 2, 3].map((n) => members.isSlow(nodeId(n)))).to.deep.equal([true, true, false]);
    expect([1, 2, 3].map((n) => members.isHealthy(nodeId(n)))).to.deep.equal([true, true, true]);
  });

  it("says, as long as it is no member, whether it keeps anything", async () => {
    for (const ring of [ringOf({ members: membersOf(4).slice(1) }), undefined]) {
      const other = membership({ ring });
      expect(await other.ownWords()).to.deep.include({ keepsCopies: true });
      other.state.keepsCopies = false;
      other.members.entry(self);
      expect(await other.ownWords()).to.deep.include({ keepsCopies: false });
    }
    expect(await membership().ownWords()).to.not.have.property("keepsCopies", true);
  });

  it("knows for how long others are away: one that it never met since it began itself", () => {
    const { members, health, state, tell } = membership();
    tell(entryOf(2, { down: [nodeId(1), nodeId(3)] }));
    state.nowMs = 5_000;
    health.detector.connected(nodeId(1));
    state.nowMs = 7_000;
    health.detector.disconnected(nodeId(1));
    health.detector.connected(nodeId(2));
    state.nowMs = 10_000;
    expect([0, 1, 2, 3].map((n) => members.awayMs(nodeId(n)))).to.deep.equal([0, 3_000, 0, 9_000]);
  });

  it("counts a departed node as away only when every healthy member reports it down", async () => {
    const departed = [nodeId(3)];
    const ring = { ...ringOf({ members: membersOf(3) }), departed };
    const { members, health, state, tell, ownWords } = membership({ ring });
    for (const n of [1, 2]) health.detector.connected(nodeId(n));
    state.nowMs = 10_000;
    tell(entryOf(1, { down: departed }));
    expect(members.awayMs(nodeId(3))).to.equal(0);
    tell(entryOf(2, { down: departed }));
    expect(members.awayMs(nodeId(3))).to.equal(9_000);
    members.entry(self);
    expect(await ownWords()).to.deep.include({ down: departed });
  });
});

const peer = nodeId(1);

/** Creates a health monitor with a manual clock. Probes are recorded and get no response. */
function watching() {
  const events: CoreEvent[] = [];
  const probes: string[] = [];
  const recovered: string[] = [];
  let nowMs = 0;
  let tick: () => void = () => undefined;
  const watch = new HealthWatch({
    ...idleWorld,
    clock: { monotonicMs: () => nowMs, wallMs: () => 1_000_000 + nowMs },
    timers: {
      after: (_delayMs, run) => {
        tick = run;
        return () => undefined;
      },
      soon: (run) => run(),
    },
    observer: { event: (event) => void events.push(event) },
  });
  watch.onRecovered((id) => void recovered.push(id));
  watch.start(
    new DirectRpc((to) => {
      probes.push(to);
      watch.detector.sent(to);
      return undefined;
    }),
  );
  const pass = (ms: number): void => {
    nowMs += ms;
    tick();
  };
  pass(200);
  return { watch, events, probes, recovered, pass };
}

describe("health watch", () => {
  it("probes who is silent, and says when it is believed down, why, and when it is back", () => {
    const { watch, events, probes, recovered, pass } = watching();
    watch.detector.connected(peer);
    watch.detector.sent(peer);
    for (let i = 0; i < 4; i++) pass(200);
    expect(probes[0]).to.equal(peer);
    expect(watch.describe(peer)).to.deep.equal({
      belief: "down",
      reason: "silent",
      sinceMs: 1_000,
      sinceWallMs: 1_001_000,
    });
    pass(200);
    watch.detector.heard(peer);
    expect(events).to.deep.equal([
      { kind: "peer_up", peerId: peer, reason: "heard", before: "never_connected", previousStateMs: 0 },
      { kind: "peer_down", peerId: peer, reason: "silent", before: "heard", previousStateMs: 800 },
      { kind: "peer_up", peerId: peer, reason: "heard", before: "silent", previousStateMs: 200 },
    ]);
    expect(recovered).to.deep.equal([peer]);
  });

  it("leaves connections to those who hear of them anyway", () => {
    const { watch, events, recovered } = watching();
    watch.detector.connected(peer);
    watch.detector.disconnected(peer);
    watch.detector.connected(peer);
    expect(events.map(({ kind }) => kind)).to.deep.equal(["peer_up", "peer_down", "peer_up"]);
    expect(recovered).to.deep.equal([]);
  });

  it("says when this node itself was stopped, and not that it started slowly", () => {
    const { events, pass } = watching();
    pass(200);
    expect(events).to.deep.equal([]);
    pass(3_200);
    expect(events).to.deep.equal([{ kind: "node_stalled", durationMs: 3_000 }]);
  });

  it("knows nothing of a peer that it never met", () => {
    const { watch } = watching();
    expect(watch.describe(peer)).to.include({
      belief: "down",
      reason: "never_connected",
      sinceWallMs: undefined,
    });
  });
});
