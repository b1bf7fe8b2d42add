import { expect } from "chai";
import {
  TOMBSTONE_GC,
  MAX_GC_BATCH_ROWS,
  type GcRequest,
} from "../../../../../node/core/repair/gc-protocol.ts";
import { RowGroups } from "../../../../../node/core/repair/tombstone-gc.ts";
import { partitionOf } from "../../../../../node/core/ring/ring.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { MAX_PARTITION_TAGS } from "../../../../../node/core/storage/writer/row-tracker.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { join, leave } from "../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { requestOf } from "../../../../support/virtual/rpc-fixtures.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../support/virtual/sample-writes.ts";

const keys = Array.from({ length: 12 }, (_, i) => `key-${i}`);
const INTERVAL_MS = 1_000;
const GRACE_MS = 12_000;
const ROUND_MS = 3 * INTERVAL_MS + 1.1 * GRACE_MS;
/** Long enough for a request to a member to time out, including its retries. */
const TIMEOUT_MS = 32_000;
const ring = makeRing({ members: makeMembers(4), partitions: 8 });
const settings = {
  tombstoneGcIntervalMs: INTERVAL_MS,
  tombstoneGcGraceMs: GRACE_MS,
  maxRequestTimeoutMs: GRACE_MS / 2,
  // Only the failure detector is needed, because it detects stalls.
  gossipIntervalMs: 3_600_000,
  // Hints must stay where the tests put them.
  handoffIntervalMs: 3_600_000,
};

/** Nodes 0 to 3 are members, and the three owners of each key have its tombstone. */
describe("tombstone GC", () => {
  const ALL_ROWS = 3 * keys.length;
  let cluster: ClusterHarness;
  let members: readonly TestNode[];
  /** The first owner of key-0, another one, and the member that does not own it. */
  let initiator: TestNode, owner: TestNode, fallback: TestNode;
  /** The record of key-0 before it was deleted. */
  let value: Uint8Array;

  function ownersOf(key: string): TestNode[] {
    const { owners } = cluster.nodes[0]!.core.ring.preferenceList(partitionOf(keyNamed(key).position, 8));
    return owners.map((id) => cluster.nodes.find((node) => node.id === id)!);
  }

  async function deleteKeys(): Promise<void> {
    members = cluster.nodes.slice(0, 4);
    for (const key of keys) {
      const [first, ...others] = ownersOf(key) as [TestNode, ...TestNode[]];
      await first.put(key, "value");
      if (key === "key-0") value = first.record(key)!;
      await first.put(key, "", {
        seen: decodeRecord(first.record(key)!).vectorClock,
        tombstone: true,
      });
      await first.copyTo(others, key);
    }
    [initiator, owner] = ownersOf("key-0") as [TestNode, TestNode];
    fallback = members.find((node) => !ownersOf("key-0").includes(node))!;
  }

  beforeEach(async () => {
    cluster = await startCluster({ nodes: 5, ring, settings, tasks: ["membership"] });
    await deleteKeys();
  });

  function enableGc(nodes = members): void {
    for (const node of nodes) node.enable("tombstoneGc");
  }

  /** Starts the rounds, and advances to their grace period. */
  async function beginRounds(nodes = members): Promise<void> {
    enableGc(nodes);
    await cluster.advance(2 * INTERVAL_MS);
  }

  /** Advances to the end of the rounds of `beginRounds`, but not to that of later ones. */
  const endRounds = () => cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
  const countRows = (): number => cluster.nodes.reduce((sum, { disk }) => sum + disk.data.rows.size, 0);
  const statuses = (): string[] =>
    members.flatMap((node) => (node.isUp ? (node.core.tombstoneGc.lastRound()?.status ?? []) : []));

  async function storeHint({ store }: TestNode): Promise<void> {
    await cluster.run(
      store.store({ position: keyNamed("key-0").position, record: value, hintFor: [OWNER_A] }),
    );
  }

  function dropRequests(node: TestNode, matches: (request: GcRequest) => boolean): () => void {
    return cluster.drop(
      ({ to, endpoint, isResponse, bytes }) =>
        to === node && endpoint === "tombstone_gc" && !isResponse && matches(requestOf(TOMBSTONE_GC, bytes)),
    );
  }

  it("purges a key that is deleted on all owners, but only after the grace period", async () => {
    enableGc();
    await cluster.advance(GRACE_MS);
    expect(countRows()).to.equal(ALL_ROWS);
    await cluster.advance(ROUND_MS);
    expect(countRows()).to.equal(0);
    expect(statuses()).to.include("completed");
  });

  it("sends a key only to its owners, and only from the first", async () => {
    const links = new Set<string>();
    cluster.drop(({ from, to, endpoint, isResponse, bytes }) => {
      const request = endpoint === "tombstone_gc" && !isResponse ? requestOf(TOMBSTONE_GC, bytes) : {};
      const { rows = [] } = request as Partial<Extract<GcRequest, { kind: "purge" }>>;
      if (rows.some(({ key }) => Buffer.from(key).toString() === "key-0")) links.add(`${from.id} ${to.id}`);
      return false;
    });
    enableGc();
    await cluster.advance(ROUND_MS);
    expect([...links]).to.have.members(
      ownersOf("key-0")
        .slice(1)
        .map(({ id }) => `${initiator.id} ${id}`),
    );
  });

  for (const [role, choose] of Object.entries({
    "an owner": () => owner,
    "a fallback node": () => fallback,
  })) {
    it(`skips a key whose value is still in a hint on ${role}, and purges the others`, async () => {
      await storeHint(choose());
      enableGc();
      await cluster.advance(2 * ROUND_MS);
      expect(countRows()).to.equal(3);
      expect(initiator.row("key-0")).to.not.equal(undefined);
    });

    it(`skips a key that was written on ${role} in the grace period, even if that write is gone again`, async () => {
      await beginRounds();
      await storeHint(choose());
      choose().loseRow("key-0", "hints");
      await endRounds();
      expect(countRows()).to.equal(3);
    });
  }

  it("skips a key that a former owner still has", async () => {
    await cluster.run(
      fallback.store.store({ position: keyNamed("key-0").position, record: value, hintFor: [] }),
    );
    enableGc([initiator]);
    await cluster.advance(2 * ROUND_MS);
    expect(statuses()).to.deep.equal(["completed"]);
    expect(initiator.row("key-0")).to.not.equal(undefined);
  });

  const obstacles: readonly (readonly [string, string, (node: TestNode) => unknown])[] = [
    ["is down", "timeout", (node) => node.crash()],
    [
      "does not respond to the second survey",
      "timeout",
      (node) => dropRequests(node, (request) => request.kind === "survey" && request.since !== undefined),
    ],
    [
      "does not advance its GC epoch",
      "timeout",
      (node) => dropRequests(node, ({ kind }) => kind === "advance"),
    ],
    ["has lost data", "recovering", (node) => node.core.recovery.beforeFirstRing(true)],
  ];
  for (const [title, status, inject] of obstacles) {
    it(`purges nothing while a member ${title}`, async () => {
      inject(fallback);
      enableGc(members.filter((node) => node !== fallback));
      await cluster.advance(ROUND_MS + TIMEOUT_MS);
      expect(countRows()).to.equal(ALL_ROWS);
      expect(new Set(statuses())).to.deep.equal(new Set([status]));
    });
  }

  it("purges nothing while a member has another ring", async () => {
    cluster.drop(({ endpoint }) => endpoint.startsWith("ring.") || endpoint.startsWith("gossip"));
    await cluster.install({ ...ring, epoch: 2 }, [fallback]);
    enableGc([initiator]);
    await cluster.advance(ROUND_MS);
    expect(countRows()).to.equal(ALL_ROWS);
    expect(statuses()).to.deep.equal(["ring_mismatch"]);
  });

  it("purges nothing while the ring is changing", async () => {
    await cluster.install(applyChange(ring, join(member(4))).transfer);
    enableGc();
    await cluster.advance(ROUND_MS);
    expect(new Set(statuses())).to.deep.equal(new Set(["ring_changing"]));
  });

  it("reports for how long it has been blocked, until a round completes", async () => {
    fallback.crash();
    enableGc([initiator]);
    await cluster.advance(60_000);
    expect(initiator.core.tombstoneGc.blockedMs()).to.be.above(20_000);
    await fallback.restart();
    await cluster.advance(TIMEOUT_MS + ROUND_MS);
    expect(initiator.core.tombstoneGc.blockedMs()).to.equal(0);
  });

  it("counts as blocked while a fallback node has too many hints in a partition", async () => {
    await storeHint(fallback);
    const hint = fallback.row("key-0", "hints")!;
    for (let n = 0; n < MAX_PARTITION_TAGS; n++) {
      const position = Uint8Array.from(hint.position);
      position.set([n >> 8, n], 11);
      fallback.disk.hints.putRow({ ...hint, position });
    }
    enableGc([initiator]);
    await cluster.advance(2 * ROUND_MS);
    expect(initiator.core.tombstoneGc.lastRound()).to.include({
      status: "too_many_hints",
      node: fallback.id,
    });
    expect(initiator.core.tombstoneGc.blockedMs()).to.be.above(GRACE_MS);
    expect(initiator.row("key-0")).to.not.equal(undefined);
  });

  it("extends the grace period by the stalls of all members", async () => {
    await beginRounds();
    for (const node of [owner, fallback]) node.pause(GRACE_MS / 4);
    await cluster.advance(1.5 * GRACE_MS - 2 * INTERVAL_MS);
    expect(countRows()).to.equal(ALL_ROWS);
    // A member that was marked down counts from its last message, which an idle one sends every two seconds.
    await cluster.advance(3 * INTERVAL_MS + 2 * 2_000);
    expect(countRows()).to.equal(0);
  });

  for (const { machine, stopsWallClock } of [
    { machine: "a laptop, whose wall clock keeps running", stopsWallClock: false },
    { machine: "a virtual machine whose clocks all stop", stopsWallClock: true },
  ])
    it(`extends the grace period by the suspension of ${machine}`, async () => {
      await beginRounds([initiator]);
      fallback.suspend(GRACE_MS / 2);
      if (stopsWallClock) fallback.hardwareClock.wallOffsetMs -= GRACE_MS / 2;
      await cluster.advance(1.5 * GRACE_MS - 2 * INTERVAL_MS);
      expect(countRows()).to.equal(ALL_ROWS);
      await cluster.advance(6 * INTERVAL_MS);
      expect(initiator.row("key-0")).to.equal(undefined);
    });

  it("aborts a round whose members stall for longer than its grace period", async () => {
    await beginRounds();
    fallback.pause(GRACE_MS + 500);
    await cluster.until(() => initiator.core.tombstoneGc.lastRound() !== undefined, ROUND_MS);
    expect(initiator.core.tombstoneGc.lastRound()).to.include({ status: "interrupted", node: fallback.id });
    expect(countRows()).to.equal(ALL_ROWS);
  });

  it("purges nothing if a member has restarted in the grace period", async () => {
    await beginRounds([initiator]);
    await fallback.restart();
    await endRounds();
    expect(countRows()).to.equal(ALL_ROWS);
    expect(statuses()).to.include("interrupted");
  });

  it("waits for the longest grace period that any member requires", async () => {
    fallback.configure({ maxRequestTimeoutMs: GRACE_MS });
    await fallback.restart();
    await cluster.advance(INTERVAL_MS);
    enableGc();
    await cluster.advance(2 * GRACE_MS);
    expect(countRows()).to.equal(ALL_ROWS);
    await cluster.advance(ROUND_MS);
    expect(countRows()).to.equal(0);
  });

  it("has all members reach a GC epoch above their own, whatever the clock, and pass it after the grace period", async () => {
    const future = 2 ** 50;
    await cluster.run(fallback.core.recovery.staleData.advanceGcEpoch({ reached: future, passed: 0 }));
    const epochs: unknown[] = [];
    dropRequests(owner, (request) => request.kind === "advance" && epochs.push(request.gcEpoch) < 0);
    enableGc([initiator]);
    await cluster.advance(GRACE_MS);
    expect(epochs.at(-1)).to.deep.equal({ reached: future + 1, passed: 0 });
    await cluster.advance(3 * INTERVAL_MS);
    expect(epochs.at(-1)).to.deep.equal({ reached: future + 1, passed: future + 1 });
  });

  it("purges nothing if the ring has changed in the grace period", async () => {
    await beginRounds();
    await cluster.install({ ...ring, epoch: 2 }, members);
    await endRounds();
    expect(countRows()).to.equal(ALL_ROWS);
    expect(statuses()).to.include("ring_changing");
  });

  it("includes a departed node in its rounds until that node is released", async () => {
    const { ended } = applyChange(makeRing({ members: makeMembers(5), partitions: 8 }), leave(member(4)));
    cluster = await startCluster({ nodes: 5, ring: ended, settings, tasks: ["membership"] });
    await deleteKeys();
    const departed = cluster.nodes[4]!;
    await storeHint(departed);
    enableGc();
    await cluster.advance(2 * ROUND_MS);
    expect(countRows()).to.equal(3);
    departed.crash();
    await cluster.advance(ROUND_MS + TIMEOUT_MS);
    expect(statuses()).to.include("timeout");
    await cluster.install(mustApplyStep(ended, { kind: "release", node: departed.id }), members);
    await cluster.advance(2 * ROUND_MS);
    expect(countRows()).to.equal(0);
  });

  it("purges the rows on the other owners if one misses the request", async () => {
    dropRequests(owner, ({ kind }) => kind === "purge");
    enableGc([initiator]);
    await cluster.advance(ROUND_MS);
    expect(ownersOf("key-0").filter((node) => node.row("key-0") !== undefined)).to.deep.equal([owner]);
  });

  it("rejects requests from non-members", async () => {
    const request = { kind: "purge", rows: [] } as const;
    const { response } = await cluster.nodes[4]!.call(members[0]!, TOMBSTONE_GC, request);
    expect(response).to.deep.equal({ status: "rejected" });
  });

  it("splits rows into groups of bounded count and size", async () => {
    const groups = new RowGroups();
    const row = {
      ...keyNamed("a"),
      vectorClock: emptyVectorClock,
      dots: [],
      endedMs: 0,
      consensus: undefined,
      rank: undefined,
    };
    for (let n = 0; n <= MAX_GC_BATCH_ROWS; n++) groups.add(row, 100);
    groups.add({ ...row, key: new Uint8Array(600_000) }, 100);
    groups.add(row, 100);
    for (let n = 0; n < 5; n++) groups.add(row, 1024 * 1024);
    expect(groups.groups.map(({ length }) => length)).to.deep.equal([MAX_GC_BATCH_ROWS, 1, 1, 4, 2]);
  });
});

describe("tombstone GC with a backlog", () => {
  it("purges many groups of rows after a single grace period", async () => {
    const single = makeRing({ members: makeMembers(1), replicas: 1, partitions: 8 });
    const cluster = await startCluster({ nodes: 1, ring: single, settings, tasks: ["membership"] });
    const node = cluster.nodes[0]!;
    const backlog = Array.from({ length: 9 * MAX_GC_BATCH_ROWS }, (_, i) => `key-${i}`);
    await node.put(backlog, "value");
    const deletes = backlog.map((key) => {
      const seen = decodeRecord(node.record(key)!).vectorClock;
      return node.store.coordinate(writeOf(key, "", { seen, tombstone: true })).durable;
    });
    await cluster.run(Promise.all(deletes));
    node.enable("tombstoneGc");
    await cluster.advance(ROUND_MS);
    expect(node.disk.data.rows.size).to.equal(0);
  }).timeout(30_000);

  it("stops pausing for clients once a scan has lasted ten minutes", async () => {
    const single = makeRing({ members: makeMembers(1), replicas: 1, partitions: 8 });
    const longGrace = { ...settings, tombstoneGcGraceMs: 600_000 };
    const cluster = await startCluster({
      nodes: 1,
      ring: single,
      settings: longGrace,
      tasks: ["membership"],
    });
    const node = cluster.nodes[0]!;
    await node.put("x", "value");
    await node.put("x", "", {
      seen: decodeRecord(node.record("x")!).vectorClock,
      tombstone: true,
    });
    let throttledSteps = 0;
    const { afterStep } = Object.getOwnPropertyDescriptors(Throttle.prototype);
    Throttle.prototype.afterStep = async () => void (throttledSteps += 1);
    try {
      node.enable("tombstoneGc");
      await cluster.advance(2 * INTERVAL_MS);
      expect(throttledSteps, "in the first check").to.be.greaterThan(0);
      await cluster.advance(603_000);
      throttledSteps = 0;
      expect(await cluster.until(() => node.core.tombstoneGc.lastRound()?.collected === 1, 10_000)).to.equal(
        true,
      );
      expect(throttledSteps, "in the second check and the purge").to.equal(0);
    } finally {
      Object.defineProperty(Throttle.prototype, "afterStep", afterStep);
    }
  });
});
