import { expect } from "chai";
import { GOSSIP_DIGEST, GOSSIP_PUSH } from "../../../../../node/core/membership/gossip.ts";
import type { MemberCondition } from "../../../../../node/core/membership/member-table.ts";
import { HealthMonitor, Membership } from "../../../../../node/core/membership/membership.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { DirectRpc, idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";
import { describeNode, makeEntry } from "./member-entries.ts";

const self = nodeId(0);

/** Node 0 in a ring of four, without timers. The test supplies the peers' gossip and connection events. */
function createMembership(
  { ring }: { ring: Ring | undefined } = { ring: makeRing({ members: makeMembers(4) }) },
) {
  const state: {
    condition: MemberCondition;
    holdsData: boolean;
    ring: Ring | undefined;
    monotonicMs: number;
  } = {
    condition: "serving",
    holdsData: true,
    ring,
    monotonicMs: 1_000,
  };
  const clock = { monotonicMs: () => state.monotonicMs, wallMs: () => 1_700_000_000_000 };
  const timers = { after: () => () => undefined, soon: (run: () => void) => run() };
  const observer = { event: () => undefined };
  const health = new HealthMonitor({ ...idleRuntime, clock, timers, observer, oldestWriteAgeMs: () => 0 });
  const rpc = new DirectRpc();
  const members = new Membership({
    ...idleRuntime,
    self,
    about: describeNode(0),
    condition: () => state.condition,
    holdsData: () => state.holdsData,
    isSettled: () => true,
    ring: {
      current: () => state.ring,
      hash: () => "aa",
      preferenceList: () => {
        throw new Error("membership must not need a preference list");
      },
      peerConnected: () => undefined,
      ringStore: () => "00".repeat(8),
    },
    access: { version: () => undefined, onGossip: () => undefined },
    rpc,
    health,
    directory: { peers: () => [], addAddress: () => undefined },
    settings: { ...defaultSettings, gossipIntervalMs: 1_000 },
    clock,
    timers,
    random: { bytes: (length) => new Uint8Array(length), below: () => 0 },
    observer,
  });
  const pushEntries = (...entries: ReturnType<typeof makeEntry>[]): void => {
    void rpc.serve(nodeId(1), GOSSIP_PUSH, { entries });
  };
  /** Returns the entry that the node gossips about itself to a peer with an empty table. */
  const ownEntry = async (): Promise<unknown> => {
    const { response } = await rpc.serve(nodeId(1), GOSSIP_DIGEST, { versions: [] });
    return response?.entries.find(({ id }) => id === self);
  };
  return { members, health, state, pushEntries, ownEntry };
}

describe("membership", () => {
  it("treats itself as healthy, and peers that never connected as unhealthy", () => {
    const { members } = createMembership();
    expect(members.isHealthy(self)).to.equal(true);
    expect(members.isSlow(self)).to.equal(false);
    expect(members.isHealthy(nodeId(1))).to.equal(false);
    expect(members.own().incarnation).to.equal(1_700_000_000_000);
  });

  it("gossips its own state and the members that it has marked down", async () => {
    const { health, state, ownEntry } = createMembership();
    health.detector.connected(nodeId(2));
    state.condition = "read_only";
    expect(await ownEntry()).to.deep.include({
      id: self,
      address: "10.0.0.0:7080",
      condition: "read_only",
      down: [nodeId(1), nodeId(3)],
    });
  });

  it("reports no_ring and no down members while it has no ring", async () => {
    const { ownEntry } = createMembership({ ring: undefined });
    expect(await ownEntry()).to.deep.include({ condition: "no_ring", down: [] });
  });

  it("lists the peers that suspect a member, as long as they are up themselves", () => {
    const { members, health, pushEntries } = createMembership();
    for (const n of [1, 2, 3]) health.detector.connected(nodeId(n));
    pushEntries(makeEntry(2, { down: [nodeId(3)] }), makeEntry(1, { down: [nodeId(3)] }));
    expect(members.view(nodeId(3))).to.deep.include({ status: "up", suspectedBy: [nodeId(1), nodeId(2)] });
    expect(members.isHealthy(nodeId(3)), "a peer's suspicion does not mark a member down").to.equal(true);
    health.detector.disconnected(nodeId(2));
    expect(members.view(nodeId(3)).suspectedBy).to.deep.equal([nodeId(1)]);
  });

  it("deprioritizes peers that report draining or recovering", () => {
    const { members, health, pushEntries } = createMembership();
    for (const n of [1, 2, 3]) health.detector.connected(nodeId(n));
    pushEntries(
      makeEntry(1, { condition: "draining" }),
      makeEntry(2, { condition: "recovering" }),
      makeEntry(3),
    );
    expect([1, 2, 3].map((n) => members.isSlow(nodeId(n)))).to.deep.equal([true, true, false]);
    expect([1, 2, 3].map((n) => members.isHealthy(nodeId(n)))).to.deep.equal([true, true, true]);
  });

  it("reports whether it has data only while it is not a member", async () => {
    for (const ring of [makeRing({ members: makeMembers(4).slice(1) }), undefined]) {
      const other = createMembership({ ring });
      expect(await other.ownEntry()).to.deep.include({ holdsData: true });
      other.state.holdsData = false;
      other.members.entry(self);
      expect(await other.ownEntry()).to.deep.include({ holdsData: false });
    }
    expect(await createMembership().ownEntry()).to.not.have.property("holdsData", true);
  });

  it("tracks how long each peer has been down, counting from startup if it never connected", () => {
    const { members, health, state, pushEntries } = createMembership();
    pushEntries(makeEntry(2, { down: [nodeId(1), nodeId(3)] }));
    state.monotonicMs = 5_000;
    health.detector.connected(nodeId(1));
    state.monotonicMs = 7_000;
    health.detector.disconnected(nodeId(1));
    health.detector.connected(nodeId(2));
    state.monotonicMs = 10_000;
    expect([0, 1, 2, 3].map((n) => members.downMs(nodeId(n)))).to.deep.equal([0, 3_000, 0, 9_000]);
  });

  it("counts a departed node as down only when every healthy member reports it down", async () => {
    const departed = [nodeId(3)];
    const ring = { ...makeRing({ members: makeMembers(3) }), departed };
    const { members, health, state, pushEntries, ownEntry } = createMembership({ ring });
    for (const n of [1, 2]) health.detector.connected(nodeId(n));
    state.monotonicMs = 10_000;
    pushEntries(makeEntry(1, { down: departed }));
    expect(members.downMs(nodeId(3))).to.equal(0);
    pushEntries(makeEntry(2, { down: departed }));
    expect(members.downMs(nodeId(3))).to.equal(9_000);
    members.entry(self);
    expect(await ownEntry()).to.deep.include({ down: departed });
  });
});

const peer = nodeId(1);

/** Creates a health monitor with a manual clock. Probes are recorded and get no response. */
function createMonitor() {
  const events: CoreEvent[] = [];
  const probes: string[] = [];
  const recovered: string[] = [];
  let monotonicMs = 0;
  let tick: () => void = () => undefined;
  const monitor = new HealthMonitor({
    oldestWriteAgeMs: () => 0,
    ...idleRuntime,
    clock: { monotonicMs: () => monotonicMs, wallMs: () => 1_000_000 + monotonicMs },
    timers: {
      after: (_delayMs, run) => {
        tick = run;
        return () => undefined;
      },
      soon: (run) => run(),
    },
    observer: { event: (event) => void events.push(event) },
  });
  monitor.onRecovered((id) => void recovered.push(id));
  monitor.start(
    new DirectRpc((to) => {
      probes.push(to);
      monitor.detector.sent(to);
      return undefined;
    }),
  );
  const advance = (ms: number): void => {
    monotonicMs += ms;
    tick();
  };
  advance(200);
  return { monitor, events, probes, recovered, advance };
}

describe("health monitor", () => {
  it("probes an unresponsive peer, and reports when and why it goes down and comes back up", () => {
    const { monitor, events, probes, recovered, advance } = createMonitor();
    monitor.detector.connected(peer);
    monitor.detector.sent(peer);
    for (let i = 0; i < 4; i++) advance(200);
    expect(probes[0]).to.equal(peer);
    expect(monitor.describe(peer)).to.deep.equal({
      status: "down",
      reason: "timeout",
      sinceMs: 1_000,
      sinceWallMs: 1_001_000,
    });
    advance(200);
    monitor.detector.received(peer);
    expect(events).to.deep.equal([
      {
        kind: "peer_up",
        peerId: peer,
        reason: "responsive",
        previousReason: "never_connected",
        previousStateMs: 0,
      },
      {
        kind: "peer_down",
        peerId: peer,
        reason: "timeout",
        previousReason: "responsive",
        previousStateMs: 800,
      },
      {
        kind: "peer_up",
        peerId: peer,
        reason: "responsive",
        previousReason: "timeout",
        previousStateMs: 200,
      },
    ]);
    expect(recovered).to.deep.equal([peer]);
  });

  it("does not report a reconnect as a recovery, because connections have their own listeners", () => {
    const { monitor, events, recovered } = createMonitor();
    monitor.detector.connected(peer);
    monitor.detector.disconnected(peer);
    monitor.detector.connected(peer);
    expect(events.map(({ kind }) => kind)).to.deep.equal(["peer_up", "peer_down", "peer_up"]);
    expect(recovered).to.deep.equal([]);
  });

  it("reports a stall of this node, but not a slow start", () => {
    const { events, advance } = createMonitor();
    advance(200);
    expect(events).to.deep.equal([]);
    advance(3_200);
    expect(events).to.deep.equal([{ kind: "node_stalled", durationMs: 3_000 }]);
  });

  it("describes a peer that never connected as down", () => {
    const { monitor } = createMonitor();
    expect(monitor.describe(peer)).to.include({
      status: "down",
      reason: "never_connected",
      sinceWallMs: undefined,
    });
  });
});
