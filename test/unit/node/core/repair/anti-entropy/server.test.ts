import { expect } from "chai";
import { MemoryBudget } from "../../../../../../node/core/memory-budget.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import {
  type LeavesRead,
  type MerkleStore,
  readError,
} from "../../../../../../node/core/ports/replica-store.ts";
import {
  ANTI_ENTROPY,
  type ExchangeRequest,
} from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { ExchangeServer, OutgoingTransfers } from "../../../../../../node/core/repair/anti-entropy/server.ts";
import { computeRoutes } from "../../../../../../node/core/ring/preference-list.ts";
import { makeMembers, makeRing, nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { DirectRpc, idleRuntime } from "../../../../../support/virtual/rpc-fixtures.ts";

/**
 * The server is node 0 of four, and the test completes its disk reads. With N=2 it shares partitions with
 * nodes 1 and 3.
 */
const ring = makeRing({
  members: makeMembers(4),
  replicas: 2,
  partitions: 8,
  owners: [0, 1, 2, 3, 0, 1, 2, 3],
});
const routes = computeRoutes(ring);
const NON_MEMBER = nodeId(99);
const ringId = { epoch: 1, digest: "ring" };

class ServerHarness {
  readonly pendingReads: ((read: LeavesRead) => void)[] = [];
  mayBegin = true;
  monotonicMs = 0;
  readonly inSync: NodeId[] = [];
  readonly budget = new MemoryBudget(1_000);
  records: Awaited<ReturnType<MerkleStore["recordsAt"]>> = readError("disk");
  readonly #rpc = new DirectRpc(undefined, { budget: this.budget });

  constructor() {
    const merkle: Partial<MerkleStore> = {
      partitionRoots: (partitions) =>
        Promise.resolve({
          kind: "read",
          partitions: Array.from({ length: partitions }, () => ({ root: new Uint8Array(16), keys: 0 })),
        }),
      leafHashes: () => new Promise((resolve) => this.pendingReads.push(resolve)),
      recordsAt: () => Promise.resolve(this.records),
    };
    new ExchangeServer({
      ...idleRuntime,
      rpc: this.#rpc,
      self: nodeId(0),
      ring: {
        current: () => ring,
        hash: () => "ring",
        preferenceList: (partition) => routes[partition]!.read,
        routes: (partition) => routes[partition]!,
      },
      clock: { monotonicMs: () => this.monotonicMs, wallMs: () => 0 },
      merkle: merkle as MerkleStore,
      observer: { event: () => undefined },
      mayBegin: () => this.mayBegin,
      lacksOwnedData: () => false,
      onInSync: (peer) => this.inSync.push(peer),
      onCorrupt: () => undefined,
      onRootsWrong: () => undefined,
    });
  }

  async send(from: NodeId, request: ExchangeRequest): Promise<string> {
    const endpoint = ANTI_ENTROPY[request.kind] as typeof ANTI_ENTROPY.roots;
    return (await this.#rpc.serve(from, endpoint, request)).response!.kind;
  }
}

/** Of the partitions used here, only 0 and 4 are owned by both node 0 and node 1. */
const leavesRequest = (partition: number): ExchangeRequest => ({
  kind: "leaves",
  ring: ringId,
  ranges: [{ first: partition * 32_768, count: 10 }],
});
const positionIn = (partition: number): Uint8Array => new Uint8Array(16).fill(partition << 5, 0, 1);
const rootsRequest = (count: number): ExchangeRequest => ({
  kind: "roots",
  ring: ringId,
  partitions: undefined,
  roots: Array.from({ length: count }, () => new Uint8Array(16)),
});

describe("anti-entropy server", () => {
  it("is busy while the requested records do not fit into the memory budget", async () => {
    const server = new ServerHarness();
    const row = {
      position: positionIn(0),
      bucket: Uint8Array.of(1),
      key: Uint8Array.of(2),
      record: new Uint8Array(600),
      digest: new Uint8Array(16),
    };
    server.records = { kind: "read", rows: [row], corrupt: [], positionsRead: 1 };
    const request: ExchangeRequest = { kind: "records", ring: ringId, positions: [row.position] };
    const clients = server.budget.createReservation();
    clients.grow(600);
    expect(await server.send(nodeId(1), request)).to.equal("busy");
    clients.release();
    expect(await server.send(nodeId(1), request)).to.equal("ok");
  });

  it("serves a peer replica only the partitions that both own", async () => {
    const harness = new ServerHarness();
    expect(await harness.send(nodeId(1), leavesRequest(1))).to.equal("rejected");
    expect(await harness.send(nodeId(2), leavesRequest(0))).to.equal("rejected");
    for (const kind of ["versions", "records"] as const) {
      const positions = [positionIn(0), positionIn(1)];
      expect(await harness.send(nodeId(1), { kind, ring: ringId, positions })).to.equal("rejected");
      expect(await harness.send(nodeId(1), { kind, ring: ringId, positions: [positionIn(4)] })).to.equal(
        "failed",
      );
    }
    expect(
      await harness.send(nodeId(1), { kind: "rows", ring: ringId, leaves: [0, 32_768], after: undefined }),
    ).to.equal("rejected");
    expect(harness.pendingReads.length).to.equal(0);
  });

  it("reveals nothing to a non-member, not even that they are in sync", async () => {
    const harness = new ServerHarness();
    expect(await harness.send(NON_MEMBER, rootsRequest(0))).to.equal("rejected");
    expect(await harness.send(NON_MEMBER, leavesRequest(0))).to.equal("rejected");
    expect(harness.inSync).to.deep.equal([]);
  });

  it("lets any node read the versions in its own partitions, which a node with misplaced data needs", async () => {
    const harness = new ServerHarness();
    const versions = (partition: number): ExchangeRequest => ({
      kind: "versions",
      ring: ringId,
      positions: [positionIn(partition)],
    });
    // Record reads always fail in this harness, so `failed` shows that the request reached the disk.
    expect(await harness.send(NON_MEMBER, versions(0))).to.equal("failed");
    expect(await harness.send(NON_MEMBER, versions(1))).to.equal("rejected");
    expect(await harness.send(NON_MEMBER, { ...versions(0), kind: "records" } as ExchangeRequest)).to.equal(
      "rejected",
    );
  });

  it("compares individual partitions with any other owner, for two nodes at a time", async () => {
    const harness = new ServerHarness();
    const partialRoots = (...partitions: number[]): ExchangeRequest => ({
      kind: "roots",
      ring: ringId,
      partitions,
      roots: partitions.map(() => new Uint8Array(16)),
    });
    expect(await harness.send(nodeId(1), partialRoots(0, 1))).to.equal("rejected");
    expect(await harness.send(nodeId(1), partialRoots(8))).to.equal("rejected");
    expect(await harness.send(nodeId(1), partialRoots(4))).to.equal("ok");
    expect(harness.inSync).to.deep.equal([]);
    // Partitions 3 and 7 belong to nodes 3 and 0.
    expect(await harness.send(nodeId(3), partialRoots(3))).to.equal("ok");
    harness.mayBegin = false;
    expect(await harness.send(nodeId(1), partialRoots(4))).to.equal("ok");
    expect(await harness.send(nodeId(1), rootsRequest(2))).to.equal("busy");
  });

  it("rejects a request without exactly one root per shared partition", async () => {
    const harness = new ServerHarness();
    expect(await harness.send(nodeId(1), rootsRequest(1))).to.equal("rejected");
    expect(await harness.send(nodeId(1), rootsRequest(2))).to.equal("ok");
    expect(harness.inSync).to.deep.equal([nodeId(1)]);
  });

  it("rejects a request for a different ring", async () => {
    const harness = new ServerHarness();
    const other = { epoch: 2, digest: "other" };
    expect(await harness.send(nodeId(1), { ...rootsRequest(2), ring: other })).to.equal("ring_mismatch");
  });

  it("starts no exchange while it is repairing its own data, but continues those in progress", async () => {
    const harness = new ServerHarness();
    harness.mayBegin = false;
    expect(await harness.send(nodeId(1), rootsRequest(2))).to.equal("busy");
    const response = harness.send(nodeId(1), leavesRequest(0));
    harness.pendingReads.shift()!({ kind: "read", leaves: [], invalidRoots: [] });
    expect(await response).to.equal("ok");
  });

  it("handles ten concurrent requests per peer, and responds busy to more", async () => {
    const harness = new ServerHarness();
    const admitted = Array.from({ length: 10 }, () => harness.send(nodeId(1), leavesRequest(0)));
    expect(await harness.send(nodeId(1), leavesRequest(0))).to.equal("busy");
    for (const completeRead of harness.pendingReads) completeRead(readError("disk"));
    expect(await Promise.all(admitted)).to.deep.equal(admitted.map(() => "failed"));
    const later = harness.send(nodeId(1), leavesRequest(0));
    harness.pendingReads.at(-1)!({ kind: "read", leaves: [], invalidRoots: [] });
    expect(await later).to.equal("ok");
  });
});

describe("outgoing transfers", () => {
  it("are limited to two nodes, and a slot is freed after ten seconds without a request", () => {
    const transfers = new OutgoingTransfers();
    expect(transfers.admit(nodeId(1), 0)).to.equal(true);
    expect(transfers.admit(nodeId(2), 1_000)).to.equal(true);
    expect(transfers.admit(nodeId(3), 2_000)).to.equal(false);
    expect(transfers.admit(nodeId(1), 9_000)).to.equal(true);
    transfers.renew(nodeId(2), 9_000);
    transfers.renew(nodeId(3), 9_000);
    expect(transfers.admit(nodeId(3), 18_000)).to.equal(false);
    transfers.renew(nodeId(2), 18_000);
    expect(transfers.admit(nodeId(3), 20_000)).to.equal(true);
    expect(transfers.admit(nodeId(1), 20_000)).to.equal(false);
  });

  it("free a slot immediately when a transfer ends", () => {
    const transfers = new OutgoingTransfers();
    transfers.admit(nodeId(1), 0);
    transfers.admit(nodeId(2), 0);
    transfers.release(nodeId(1));
    expect(transfers.admit(nodeId(3), 0)).to.equal(true);
    expect(transfers.admit(nodeId(1), 0)).to.equal(false);
  });
});
