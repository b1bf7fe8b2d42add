import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { SealClock } from "../../../../../node/core/ports/database.ts";
import { LEAF_COUNT } from "../../../../../node/core/ports/replica-store.ts";
import { SEAL, MAX_SEALED_AT_ONCE, type SealRequest } from "../../../../../node/core/repair/gc-protocol.ts";
import {
  passRound,
  reachRound,
  SealableSweep,
  type SealCalls,
  SealGroups,
} from "../../../../../node/core/repair/tombstone-gc.ts";
import { boundOf } from "../../../../../node/core/storage/merkle/leaves.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { type ClusterHarness, startCluster, type TestNode } from "../cluster-harness.ts";
import { leave } from "../reconfig/change-scenes.ts";
import { changed, stepped } from "../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { requestOf } from "../rpc/rpc-fixtures.ts";
import { keyNamed, OWNER_A, seenBytes } from "../storage/sample-writes.ts";

const keys = Array.from({ length: 12 }, (_, i) => `key-${i}`);
const INTERVAL_MS = 1_000;
const PAUSE_MS = 12_000;
const ROUND_MS = 3 * INTERVAL_MS + 1.1 * PAUSE_MS;
/** Long enough for a request to a member to time out, including its retries. */
const TIMEOUT_MS = 32_000;
const ring = ringOf({ members: membersOf(4), partitions: 8 });
const settings = {
  tombstoneGcIntervalMs: INTERVAL_MS,
  tombstoneGcGraceMs: PAUSE_MS,
  maxRequestTimeoutMs: PAUSE_MS / 2,
  // Only the failure detector is needed, because it detects stalls.
  gossipIntervalMs: 3_600_000,
  // Hints must stay where the tests put them.
  handoffIntervalMs: 3_600_000,
};

/** Nodes 0 to 3 are members, and each has a tombstone for every key. */
describe("seals", () => {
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
        seen: seenBytes(decodeRecord(first.record(key)!).coverage),
        tombstone: true,
      });
    await first.copyTo(members.slice(1), keys);
  });

  function begin(nodes = members): void {
    for (const node of nodes) node.enable("tombstoneGc");
  }

  const left = (): number =>
    cluster.nodes.reduce((sum, { disk }) => sum + disk.data.rows.size + disk.hints.rows.size, 0);
  const outcomes = (): string[] =>
    members.flatMap((node) => (node.isUp ? (node.core.seals.lastRound()?.outcome ?? []) : []));

  async function keepHint({ store }: TestNode): Promise<void> {
    await cluster.run(
      store.store({ position: keyNamed("key-0").position, record: value, hintFor: [OWNER_A] }),
    );
  }

  function dropRequests(node: TestNode, matches: (request: SealRequest) => boolean): () => void {
    return cluster.drop(
      ({ to, endpoint, isResponse, bytes }) =>
        to === node && endpoint === "seal" && !isResponse && matches(requestOf(SEAL, bytes)),
    );
  }

  it("forget everywhere what is deleted everywhere, and not before the pause is over", async () => {
    begin();
    await cluster.advance(PAUSE_MS);
    expect(left()).to.equal(4 * keys.length);
    await cluster.advance(ROUND_MS);
    expect(left()).to.equal(0);
    expect(outcomes()).to.include("sealed");
  });

  it("leave a key alone of which a stand-in keeps the value, and forget the others", async () => {
    await keepHint(cluster.nodes[3]!);
    begin();
    await cluster.advance(2 * ROUND_MS);
    expect(left()).to.equal(4 + 1);
    for (const node of members) expect(node.row("key-0")).to.not.equal(undefined);
  });

  it("leave a key alone to which something came between the passes, though it is gone by the second", async () => {
    begin();
    await cluster.advance(2 * INTERVAL_MS);
    const standIn = cluster.nodes[3]!;
    await keepHint(standIn);
    standIn.loseRow("key-0", "hints");
    await cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
    expect(left()).to.equal(4);
  });

  const hindrances: readonly (readonly [string, string, (node: TestNode) => unknown])[] = [
    ["is away", "silent", (node) => node.crash()],
    [
      "does not answer the second time",
      "silent",
      (node) => dropRequests(node, (request) => request.kind === "ask" && request.since !== undefined),
    ],
    ["has lost data", "recovering", (node) => node.core.recovery.beforeFirstRing(true)],
  ];
  for (const [title, outcome, hinder] of hindrances) {
    it(`forget nothing while a member ${title}`, async () => {
      hinder(members[3]!);
      begin(members.slice(0, 3));
      await cluster.advance(ROUND_MS + TIMEOUT_MS);
      expect(left()).to.equal(4 * keys.length);
      expect(new Set(outcomes())).to.deep.equal(new Set([outcome]));
    });
  }

  it("forget nothing where a member stood still since the first pass", async () => {
    begin();
    await cluster.advance(2 * INTERVAL_MS);
    members[3]!.pause(1_000);
    await cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
    expect(left()).to.equal(4 * keys.length);
    expect(outcomes()).to.include("unsteady");
  });

  it("forget nothing where the ring has changed since the first pass", async () => {
    begin();
    await cluster.advance(2 * INTERVAL_MS);
    await cluster.install({ ...ring, epoch: 2 }, members);
    await cluster.advance(ROUND_MS - 3 * INTERVAL_MS);
    expect(left()).to.equal(4 * keys.length);
    expect(outcomes()).to.include("changing");
  });

  it("ask nodes that have left and still keep copies; not for ever, and not once those are gone", async () => {
    const gone = cluster.nodes[4]!;
    await keepHint(gone);
    const { ended } = changed(ringOf({ members: membersOf(5), partitions: 8 }), leave(member(4)));
    await cluster.install(ended);
    begin();
    await cluster.advance(2 * ROUND_MS);
    expect(left()).to.equal(4 + 1);
    gone.crash();
    await cluster.advance(ROUND_MS);
    expect(outcomes()).to.include("silent");
    await cluster.install(stepped(ended, { kind: "release", node: gone.id }), members);
    gone.loseRow("key-0", "hints");
    await cluster.advance(2 * ROUND_MS);
    expect(left()).to.equal(0);
  });

  it("leave it to a later round where a member was not told", async () => {
    const deaf = cluster.nodes[3]!;
    const restore = dropRequests(deaf, ({ kind }) => kind === "seal");
    begin();
    await cluster.advance(ROUND_MS);
    const kept = deaf.disk.data.rows.size;
    expect(kept).to.be.greaterThan(0);
    expect(left()).to.be.within(kept, kept + 4 * keys.length - 1);
    restore();
    await cluster.advance(2 * ROUND_MS);
    for (const { disk } of members.slice(0, 3)) expect(disk.data.rows.size).to.equal(0);
  });

  it("decline what nodes ask that are no members", async () => {
    const request = { kind: "seal", rows: [] } as const;
    const { response } = await cluster.nodes[4]!.call(members[0]!, SEAL, request);
    expect(response).to.have.property("message").that.includes("is not in the ring");
  });

  it("ask about groups of a bounded size, whatever the rows", async () => {
    const groups = new SealGroups();
    const row = { ...keyNamed("a"), coverage: emptyVectorClock, dots: [], endedMs: 0 };
    for (let n = 0; n <= MAX_SEALED_AT_ONCE; n++) groups.add(row);
    groups.add({ ...row, key: new Uint8Array(600_000) });
    groups.add(row);
    expect(groups.groups.map(({ length }) => length)).to.deep.equal([MAX_SEALED_AT_ONCE, 1, 1, 1]);
  });

  it("walk over the partitions of which the node is the first owner, and no others", async () => {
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
      const sweep = new SealableSweep(cluster.nodes[0]!.store, state, node.id, 0);
      while (!sweep.isDone) {
        const read = await cluster.run(sweep.step());
        if (read.status === "read") found.push(...read.rows.map(({ key }) => Buffer.from(key).toString()));
      }
    }
    expect(found.sort()).to.deep.equal([...keys].sort());
    expect(boundOf(LEAF_COUNT).length).to.equal(17);
  });
});

describe("stamps of a seal round", () => {
  const members = [0, 1, 2].map(nodeId);
  const fromEach = (clock: SealClock): SealClock[] => members.map(() => clock);
  const reached = new Map<NodeId, number>();
  let stamps: SealClock[];
  let silent: NodeId | undefined;

  const calls: Pick<SealCalls, "ask"> = {
    ask: async (id, request) => {
      if (request.kind !== "stamp") throw new Error(`asked for ${request.kind}`);
      if (silent === id) return undefined;
      stamps.push(request.clock);
      const reachedBefore = reached.get(id) ?? 0;
      reached.set(id, Math.max(reachedBefore, request.clock.reached));
      return { status: "stamped", reachedBefore };
    },
  };

  beforeEach(() => {
    reached.clear();
    stamps = [];
    silent = undefined;
  });

  it("have all members reach it by the time of day, and none pass it yet", async () => {
    expect(await reachRound(members, 1_000.5, calls)).to.deep.equal({ round: 1_000 });
    expect(stamps).to.deep.equal(fromEach({ reached: 1_000, passed: 0 }));
  });

  it("have a greater number than any member had reached, whatever the clock says", async () => {
    reached.set(members[1]!, 5_000);
    expect(await reachRound(members, 1_000, calls)).to.deep.equal({ round: 5_001 });
    expect([...reached.values()]).to.deep.equal([5_001, 5_001, 5_001]);
  });

  it("have all members pass it later", async () => {
    expect(await passRound(members, 1_000, calls)).to.equal(undefined);
    expect(stamps).to.deep.equal(fromEach({ reached: 1_000, passed: 1_000 }));
  });

  it("are no round where one member has not said that it took them", async () => {
    silent = members[2];
    const unstamped = { node: silent, reason: "silent" };
    expect(await reachRound(members, 1_000, calls)).to.deep.equal(unstamped);
    expect(await passRound(members, 1_000, calls)).to.deep.equal(unstamped);
  });
});
