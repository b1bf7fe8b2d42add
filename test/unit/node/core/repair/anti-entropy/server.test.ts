import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { LeavesRead, MerkleStore } from "../../../../../../node/core/ports/replica-store.ts";
import { ANTI_ENTROPY, type Question } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { ExchangeServer } from "../../../../../../node/core/repair/anti-entropy/server.ts";
import { routesOf } from "../../../../../../node/core/ring/preference-list.ts";
import { membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { DirectRpc, idleWorld } from "../../rpc/rpc-fixtures.ts";

/**
 * The server is node 0 of four, and the test completes its disk reads. With N=2 it shares partitions with
 * nodes 1 and 3.
 */
const ring = ringOf({ members: membersOf(4), replicas: 2, partitions: 8, owners: [0, 1, 2, 3, 0, 1, 2, 3] });
const routes = routesOf(ring);
const STRANGER = nodeId(99);
const name = { epoch: 1, digest: "ring" };

class ServerHarness {
  readonly waiting: ((read: LeavesRead) => void)[] = [];
  mayBegin = true;
  nowMs = 0;
  readonly equal: NodeId[] = [];
  readonly #rpc = new DirectRpc();

  constructor() {
    const merkle: Partial<MerkleStore> = {
      partitionRoots: (partitions) =>
        Promise.resolve({
          status: "read",
          partitions: Array.from({ length: partitions }, () => ({ root: new Uint8Array(16), keys: 0 })),
        }),
      leafHashes: () => new Promise((resolve) => this.waiting.push(resolve)),
      recordsAt: () => Promise.resolve({ status: "failed", message: "disk" }),
    };
    new ExchangeServer({
      ...idleWorld,
      rpc: this.#rpc,
      self: nodeId(0),
      ring: {
        current: () => ring,
        hash: () => "ring",
        preferenceList: (partition) => routes[partition]!.read,
        routes: (partition) => routes[partition]!,
      },
      clock: { monotonicMs: () => this.nowMs, wallMs: () => 0 },
      merkle: merkle as MerkleStore,
      observer: { event: () => undefined },
      mayBegin: () => this.mayBegin,
      lacksOwnCopies: () => false,
      onEqual: (peer) => this.equal.push(peer),
      onCorrupt: () => undefined,
      onRootsWrong: () => undefined,
    });
  }

  async ask(from: NodeId, question: Question): Promise<string> {
    const endpoint = ANTI_ENTROPY[question.kind] as typeof ANTI_ENTROPY.roots;
    return (await this.#rpc.serve(from, endpoint, question)).response!.status;
  }
}

/** Of the partitions used here, only 0 and 4 are owned by both node 0 and node 1. */
const leavesOf = (partition: number): Question => ({
  kind: "leaves",
  ring: name,
  ranges: [{ first: partition * 32_768, count: 10 }],
});
const positionIn = (partition: number): Uint8Array => new Uint8Array(16).fill(partition << 5, 0, 1);
const roots = (count: number): Question => ({
  kind: "roots",
  ring: name,
  partitions: undefined,
  roots: Array.from({ length: count }, () => new Uint8Array(16)),
});

describe("a node that is asked in an exchange", () => {
  it("shows a co-owner what both own, and nothing else", async () => {
    const harness = new ServerHarness();
    expect(await harness.ask(nodeId(1), leavesOf(1))).to.equal("refused");
    expect(await harness.ask(nodeId(2), leavesOf(0))).to.equal("refused");
    for (const kind of ["versions", "records"] as const) {
      const positions = [positionIn(0), positionIn(1)];
      expect(await harness.ask(nodeId(1), { kind, ring: name, positions })).to.equal("refused");
      expect(await harness.ask(nodeId(1), { kind, ring: name, positions: [positionIn(4)] })).to.equal("failed");
    }
    expect(
      await harness.ask(nodeId(1), { kind: "rows", ring: name, leaves: [0, 32_768], after: undefined }),
    ).to.equal("refused");
    expect(harness.waiting.length).to.equal(0);
  });

  it("shows a node that is no member nothing, also not that all is equal", async () => {
    const harness = new ServerHarness();
    expect(await harness.ask(STRANGER, roots(0))).to.equal("refused");
    expect(await harness.ask(STRANGER, leavesOf(0))).to.equal("refused");
    expect(harness.equal).to.deep.equal([]);
  });

  it("shows everybody which rows it has, and in which versions, of what it owns: for those with misplaced copies", async () => {
    const harness = new ServerHarness();
    const versions = (partition: number): Question => ({
      kind: "versions",
      ring: name,
      positions: [positionIn(partition)],
    });
    // Record reads always fail in this harness, so `failed` shows that the request reached the disk.
    expect(await harness.ask(STRANGER, versions(0))).to.equal("failed");
    expect(await harness.ask(STRANGER, versions(1))).to.equal("refused");
    expect(await harness.ask(STRANGER, { ...versions(0), kind: "records" } as Question)).to.equal("refused");
  });

  it("compares single partitions with whoever keeps them too, with two nodes at a time", async () => {
    const harness = new ServerHarness();
    const some = (...partitions: number[]): Question => ({
      kind: "roots",
      ring: name,
      partitions,
      roots: partitions.map(() => new Uint8Array(16)),
    });
    expect(await harness.ask(nodeId(1), some(0, 1))).to.equal("refused");
    expect(await harness.ask(nodeId(1), some(8))).to.equal("refused");
    expect(await harness.ask(nodeId(1), some(4))).to.equal("ok");
    expect(harness.equal).to.deep.equal([]);
    // Partitions 3 and 7 belong to nodes 3 and 0.
    expect(await harness.ask(nodeId(3), some(3))).to.equal("ok");
    harness.mayBegin = false;
    expect(await harness.ask(nodeId(1), some(4))).to.equal("ok");
    expect(await harness.ask(nodeId(1), roots(2))).to.equal("busy");
  });

  it("refuses roots that are not one for each shared partition", async () => {
    const harness = new ServerHarness();
    expect(await harness.ask(nodeId(1), roots(1))).to.equal("refused");
    expect(await harness.ask(nodeId(1), roots(2))).to.equal("ok");
    expect(harness.equal).to.deep.equal([nodeId(1)]);
  });

  it("answers nobody with another ring", async () => {
    const harness = new ServerHarness();
    const other = { epoch: 2, digest: "other" };
    expect(await harness.ask(nodeId(1), { ...roots(2), ring: other })).to.equal("ring_mismatch");
  });

  it("begins no exchange while it repairs its own copies, but goes on with those under way", async () => {
    const harness = new ServerHarness();
    harness.mayBegin = false;
    expect(await harness.ask(nodeId(1), roots(2))).to.equal("busy");
    const answer = harness.ask(nodeId(1), leavesOf(0));
    harness.waiting.shift()!({ status: "read", leaves: [], rootsWrong: [] });
    expect(await answer).to.equal("ok");
  });

  it("works on two questions of a peer at once, and tells it so", async () => {
    const harness = new ServerHarness();
    const first = harness.ask(nodeId(1), leavesOf(0));
    const second = harness.ask(nodeId(1), leavesOf(0));
    expect(await harness.ask(nodeId(1), leavesOf(0))).to.equal("busy");
    for (const answer of harness.waiting) answer({ status: "failed", message: "disk" });
    expect(await Promise.all([first, second])).to.deep.equal(["failed", "failed"]);
    const third = harness.ask(nodeId(1), leavesOf(0));
    harness.waiting.at(-1)!({ status: "read", leaves: [], rootsWrong: [] });
    expect(await third).to.equal("ok");
  });
});
