import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { GcEpoch } from "../../../../../node/core/ports/database.ts";
import { LEAF_COUNT } from "../../../../../node/core/ports/replica-store.ts";
import {
  TOMBSTONE_GC,
  MAX_GC_BATCH_ROWS,
  type GcRequest,
} from "../../../../../node/core/repair/gc-protocol.ts";
import {
  passRound,
  reachRound,
  CollectableScan,
  type GcClient,
  RowGroups,
} from "../../../../../node/core/repair/tombstone-gc.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { leafLowerBound } from "../../../../../node/core/storage/merkle/leaves.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { type ClusterHarness, startCluster, type TestNode } from "../cluster-harness.ts";
import { leave } from "../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../reconfig/ring-fixtures.ts";
import { requestOf } from "../rpc/rpc-fixtures.ts";
import { keyNamed, OWNER_A, seenBytes, writeOf } from "../storage/sample-writes.ts";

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

/** Nodes 0 to 3 are members, and each has a tombstone for every key. */
describe("tombstone GC", () => {
  let cluster: ClusterHarness;
  let members: readonly TestNode[];
  /** The record of key-0 before it was deleted. */
  let value: Uint8Array;

  beforeEach(async () => {
    cluster = await startCluster({ nodes: 5, ring, settings, tasks: ["membership"] });
    members = cluster.nodes.slice(0, 4);
    const first = members[0]!;
    await first.put(keys, "value");
    value = first.record("key-0")!;
    for (const key of keys)
      await first.put(key, "", {
        seen: seenBytes(decodeRecord(first.record(key)!).vectorClock),
        tombstone: true,
      });
    await first.copyTo(members.slice(1), keys);
  });

  function enableGc(nodes = members): void {
    for (const node of nodes) node.enable("tombstoneGc");
  }

  const countRows = (): number =>
    cluster.nodes.reduce((sum, { disk }) => sum + disk.data.rows.size + disk.hints.rows.size, 0);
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

  it("purges a key that is deleted on all members, but only after the grace period", async () => {
    enableGc();
    await cluster.advance(GRACE_MS);
    expect(countRows()).to.equal(4 * keys.length);
    await cluster.advance(ROUND_MS);
    expect(countRows()).to.equal(0);
    expect(statuses()).to.include("completed");
  });

  it("skips a key whose value is still in a fallback node's hint, and purges the others", async () => {
    await storeHint(cluster.nodes[3]!);
    enableGc();
    await cluster.advance(2 * ROUND_MS);
    expect(countRows()).to.equal(4 + 1);
    for (const node of members) expect(node.row("key-0")).to.not.equal(undefined);
  });

  it("skips a key that was written between the passes, even if that write is gone by the second", async () => {
    enableGc();
    await cluster.advance(2 * INTERVAL_MS);
    const fallback = cluster.nodes[3]!;
    await storeHint(fallback);
    fallback.loseRow("key-0", "hints");
    await cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
    expect(countRows()).to.equal(4);
  });

  const obstacles: readonly (readonly [string, string, (node: TestNode) => unknown])[] = [
    ["is down", "timeout", (node) => node.crash()],
    [
      "does not respond to the second pass",
      "timeout",
      (node) => dropRequests(node, (request) => request.kind === "check" && request.since !== undefined),
    ],
    ["has lost data", "recovering", (node) => node.core.recovery.beforeFirstRing(true)],
  ];
  for (const [title, status, inject] of obstacles) {
    it(`purges nothing while a member ${title}`, async () => {
      inject(members[3]!);
      enableGc(members.slice(0, 3));
      await cluster.advance(ROUND_MS + TIMEOUT_MS);
      expect(countRows()).to.equal(4 * keys.length);
      expect(new Set(statuses())).to.deep.equal(new Set([status]));
    });
  }

  it("purges nothing if a member has stalled since the first pass", async () => {
    enableGc();
    await cluster.advance(2 * INTERVAL_MS);
    members[3]!.pause(1_000);
    await cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
    expect(countRows()).to.equal(4 * keys.length);
    expect(statuses()).to.include("interrupted");
  });

  it("purges nothing if the ring has changed since the first pass", async () => {
    enableGc();
    await cluster.advance(2 * INTERVAL_MS);
    await cluster.install({ ...ring, epoch: 2 }, members);
    await cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
    expect(countRows()).to.equal(4 * keys.length);
    expect(statuses()).to.include("ring_changing");
  });

  it("includes a departed node in its rounds until that node is released", async () => {
    const departed = cluster.nodes[4]!;
    await storeHint(departed);
    const { ended } = applyChange(makeRing({ members: makeMembers(5), partitions: 8 }), leave(member(4)));
    await cluster.install(ended);
    enableGc();
    await cluster.advance(2 * ROUND_MS);
    expect(countRows()).to.equal(4 + 1);
    departed.crash();
    await cluster.advance(ROUND_MS);
    expect(statuses()).to.include("timeout");
    await cluster.install(mustApplyStep(ended, { kind: "release", node: departed.id }), members);
    departed.loseRow("key-0", "hints");
    await cluster.advance(2 * ROUND_MS);
    expect(countRows()).to.equal(0);
  });

  it("purges the rows in a later round if a member missed the purge request", async () => {
    const unreachable = cluster.nodes[3]!;
    const restore = dropRequests(unreachable, ({ kind }) => kind === "purge");
    enableGc();
    await cluster.advance(ROUND_MS);
    const remaining = unreachable.disk.data.rows.size;
    expect(remaining).to.be.greaterThan(0);
    expect(countRows()).to.be.within(remaining, remaining + 4 * keys.length - 1);
    restore();
    await cluster.advance(2 * ROUND_MS);
    for (const { disk } of members.slice(0, 3)) expect(disk.data.rows.size).to.equal(0);
  });

  it("rejects requests from non-members", async () => {
    const request = { kind: "purge", rows: [] } as const;
    const { response } = await cluster.nodes[4]!.call(members[0]!, TOMBSTONE_GC, request);
    expect(response).to.have.property("message").that.includes("is not a member of the ring");
  });

  it("splits rows into groups of bounded count and size", async () => {
    const groups = new RowGroups(MAX_GC_BATCH_ROWS);
    const row = {
      ...keyNamed("a"),
      vectorClock: emptyVectorClock,
      dots: [],
      endedMs: 0,
      consensus: undefined,
    };
    for (let n = 0; n <= MAX_GC_BATCH_ROWS; n++) groups.add(row, 100);
    groups.add({ ...row, key: new Uint8Array(600_000) }, 100);
    groups.add(row, 100);
    for (let n = 0; n < 5; n++) groups.add(row, 1024 * 1024);
    expect(groups.groups.map(({ length }) => length)).to.deep.equal([MAX_GC_BATCH_ROWS, 1, 1, 4, 2]);
  });

  it("scans only the partitions for which the node is the first owner", async () => {
    const found: string[] = [];
    for (const node of cluster.nodes.slice(0, 4)) {
      const state = {
        current: () => ring,
        hash: () => "",
        preferenceList: (partition: number) => ({
          partition,
          owners: [nodeId(partition % 4), nodeId((partition + 1) % 4)],
          fallbacks: [],
        }),
      };
      const { ports } = cluster.nodes[0]!;
      const throttle = new Throttle(ports);
      const scan = new CollectableScan({ ...ports, ring: state, self: node.id, throttle }, 0);
      while (await cluster.run(scan.hasNext()))
        found.push(...scan.next().map(({ key }) => Buffer.from(key).toString()));
    }
    expect(found.sort()).to.deep.equal([...keys].sort());
    expect(leafLowerBound(LEAF_COUNT).length).to.equal(17);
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
      const seen = seenBytes(decodeRecord(node.record(key)!).vectorClock);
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
      seen: seenBytes(decodeRecord(node.record("x")!).vectorClock),
      tombstone: true,
    });
    let throttledSteps = 0;
    const { afterStep } = Object.getOwnPropertyDescriptors(Throttle.prototype);
    Throttle.prototype.afterStep = async () => void (throttledSteps += 1);
    try {
      node.enable("tombstoneGc");
      await cluster.advance(2 * INTERVAL_MS);
      expect(throttledSteps, "in the first pass").to.be.greaterThan(0);
      await cluster.advance(603_000);
      throttledSteps = 0;
      expect(await cluster.until(() => node.core.tombstoneGc.lastRound()?.collected === 1, 10_000)).to.equal(
        true,
      );
      expect(throttledSteps, "in the second pass and the purge").to.equal(0);
    } finally {
      Object.defineProperty(Throttle.prototype, "afterStep", afterStep);
    }
  });
});

describe("GC epochs", () => {
  const members = [0, 1, 2].map(nodeId);
  const fromEach = (clock: GcEpoch): GcEpoch[] => members.map(() => clock);
  const reached = new Map<NodeId, number>();
  let epochs: GcEpoch[];
  let unresponsive: NodeId | undefined;

  const client: Pick<GcClient, "call"> = {
    call: async (id, request) => {
      if (request.kind !== "advance") throw new Error(`unexpected request: ${request.kind}`);
      if (unresponsive === id) return undefined;
      epochs.push(request.clock);
      const reachedBefore = reached.get(id) ?? 0;
      reached.set(id, Math.max(reachedBefore, request.clock.reached));
      return { status: "advanced", reachedBefore };
    },
  };

  beforeEach(() => {
    reached.clear();
    epochs = [];
    unresponsive = undefined;
  });

  it("are first reached by all members, using the current time, and not yet passed", async () => {
    expect(await reachRound(members, 1_000.5, client)).to.deep.equal({ round: 1_000 });
    expect(epochs).to.deep.equal(fromEach({ reached: 1_000, passed: 0 }));
  });

  it("exceed every epoch that a member has reached, regardless of the clock", async () => {
    reached.set(members[1]!, 5_000);
    expect(await reachRound(members, 1_000, client)).to.deep.equal({ round: 5_001 });
    expect([...reached.values()]).to.deep.equal([5_001, 5_001, 5_001]);
  });

  it("are passed by all members in a second step", async () => {
    expect(await passRound(members, 1_000, client)).to.equal(undefined);
    expect(epochs).to.deep.equal(fromEach({ reached: 1_000, passed: 1_000 }));
  });

  it("abort the round if a member does not acknowledge them", async () => {
    unresponsive = members[2];
    const abort = { node: unresponsive, reason: "timeout" };
    expect(await reachRound(members, 1_000, client)).to.deep.equal(abort);
    expect(await passRound(members, 1_000, client)).to.deep.equal(abort);
  });
});
