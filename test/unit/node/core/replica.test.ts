import { expect } from "chai";
import { MemoryBudget } from "../../../../node/core/memory-budget.ts";
import type { CoreEvent } from "../../../../node/core/ports/events.ts";
import type { ReplicaRead, ReplicaStore, StoreResult } from "../../../../node/core/ports/replica-store.ts";
import { Replica } from "../../../../node/core/replica.ts";
import { FIRST_RING_VERSION, type Ring, type RingVersion } from "../../../../node/core/ring/ring.ts";
import { PAGE, READ, REPLICATE } from "../../../../node/core/rpc/replica-endpoints.ts";
import { emptyPage } from "../../../support/virtual/coordinator-harness.ts";
import { join } from "./reconfig/change-fixtures.ts";
import { applyChange } from "./reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../support/virtual/ring-fixtures.ts";
import { DirectRpc, idleRuntime } from "../../../support/virtual/rpc-fixtures.ts";

const stable = makeRing({ members: makeMembers(4), partitions: 64 });
const { transfer, cutover, ended: completed } = applyChange(stable, join(member(4)));

const FROM = nodeId(1);
const write = { position: new Uint8Array(16), record: new Uint8Array(1), hintFor: [] };
const query = {
  position: new Uint8Array(16),
  bucket: new Uint8Array(1),
  key: new Uint8Array(1),
  want: "digest",
} as const;

/** A replica with an active ring. The test simulates its disk and the peers that have a newer ring. */
class ReplicaHarness implements Pick<ReplicaStore, "store" | "read"> {
  readonly events: CoreEvent[] = [];
  readonly stored: unknown[] = [];
  readonly fetchedFrom: string[] = [];
  /** The newer ring that can be fetched from a peer. */
  newerRing: Ring | undefined;
  isMember = true;
  mayAcknowledge = true;
  countsForQuorum = true;
  onDiskAccess: () => void = () => undefined;
  ring: Ring | undefined;
  readResult: ReplicaRead = { kind: "not_found" };
  readonly budget = new MemoryBudget(1_000);
  readonly rpc = new DirectRpc(undefined, { budget: this.budget });

  constructor(ring: Ring | undefined) {
    this.ring = ring;
    new Replica({
      ...idleRuntime,
      rpc: this.rpc,
      budget: this.budget,
      ring: {
        current: () => this.ring,
        isMember: () => this.isMember,
        mayAcknowledge: () => this.mayAcknowledge,
        catchUp: async (peer) => {
          this.fetchedFrom.push(peer);
          this.ring = this.newerRing ?? this.ring;
        },
      },
      store: this as unknown as ReplicaStore,
      pages: {
        readPage: async () => emptyPage,
        readRange: async () => emptyPage,
        readBuckets: async () => emptyPage,
      },
      observer: { event: (event) => void this.events.push(event) },
      countsForQuorum: () => this.countsForQuorum,
      onCorrupt: () => undefined,
    });
  }

  async store(incoming: unknown): Promise<StoreResult> {
    this.stored.push(incoming);
    this.onDiskAccess();
    return { kind: "ok" };
  }

  async read(): Promise<ReplicaRead> {
    this.onDiskAccess();
    return this.readResult;
  }

  /** The responses to a write and to a read that were planned with this ring. */
  async writeAndRead(senderRing: RingVersion): Promise<unknown[]> {
    return [await this.sendWrite(senderRing), await this.sendRead(senderRing)];
  }

  async sendWrite(senderRing: RingVersion) {
    return (await this.rpc.serve(FROM, REPLICATE, { ringVersion: senderRing, body: write })).response;
  }

  async sendRead(senderRing: RingVersion) {
    const { response } = await this.rpc.serve(FROM, READ, [{ ringVersion: senderRing, body: query }]);
    return response?.[0]?.response;
  }
}

const SERVED = [{ kind: "ok" }, { kind: "not_found" }];

function stale({ generation, epoch }: RingVersion): unknown[] {
  const response = { kind: "outdated", replicaRing: { generation, epoch } };
  return [response, response];
}

describe("Replica", () => {
  it("serves requests planned with its own ring, or with an older ring that has the same owners", async () => {
    expect(await new ReplicaHarness(stable).writeAndRead(FIRST_RING_VERSION)).to.deep.equal(SERVED);
    expect(await new ReplicaHarness(transfer).writeAndRead(transfer)).to.deep.equal(SERVED);
    expect(await new ReplicaHarness(completed).writeAndRead(cutover)).to.deep.equal(SERVED);
  });

  it("rejects requests planned before a ring change began or cut over, stores nothing, and reports its ring", async () => {
    const harness = new ReplicaHarness(transfer);
    expect(await harness.writeAndRead(stable)).to.deep.equal(stale(transfer));
    expect(harness.stored).to.deep.equal([]);
    expect(harness.events).to.deep.include({ kind: "stale_epoch_rejected", peerId: FROM });
    expect(await new ReplicaHarness(cutover).writeAndRead(transfer)).to.deep.equal(stale(cutover));
  });

  it("rejects requests planned with an older generation", async () => {
    expect(
      await new ReplicaHarness({ ...stable, generation: 1, epoch: 1 }).writeAndRead(stable),
    ).to.deep.equal(stale({ generation: 1, epoch: 1 }));
  });

  it("fetches a newer ring from the sender before it responds", async () => {
    const harness = new ReplicaHarness(stable);
    harness.newerRing = transfer;
    expect(await harness.writeAndRead(transfer)).to.deep.equal(SERVED);
    expect(harness.fetchedFrom).to.deep.equal([FROM]);
  });

  it("fails if it cannot fetch the sender's newer ring, in which it might not own the key", async () => {
    const harness = new ReplicaHarness(stable);
    const [writeResponse, readResponse] = await harness.writeAndRead(transfer);
    expect(writeResponse).to.include({ kind: "failed", code: "storage_failed" });
    expect(readResponse).to.include({ kind: "failed" });
    expect(harness.stored).to.deep.equal([]);
  });

  it("rejects a request whose ring became stale during the disk operation", async () => {
    const harness = new ReplicaHarness(stable);
    harness.onDiskAccess = () => (harness.ring = transfer);
    expect(await harness.sendWrite(stable)).to.deep.equal(stale(transfer)[0]);
    harness.onDiskAccess = () => (harness.ring = cutover);
    expect(await harness.sendRead(transfer)).to.deep.equal(stale(cutover)[0]);
  });

  it("applies the same rules to scan pages, and fails them while it is recovering", async () => {
    const harness = new ReplicaHarness(transfer);
    const pageQuery = {
      ranges: [],
      bucket: undefined,
      prefix: new Uint8Array(0),
      withItems: false,
      maxRows: 1,
      maxBytes: 1,
    };
    const readPage = async (senderRing: Ring) =>
      (await harness.rpc.serve(FROM, PAGE, { ringVersion: senderRing, body: pageQuery })).response;
    expect(await readPage(stable)).to.deep.equal(stale(transfer)[0]);
    expect(await readPage(transfer)).to.deep.equal(emptyPage);
    harness.countsForQuorum = false;
    expect(await readPage(transfer)).to.include({ kind: "failed" });
  });

  it("fails reads that would exceed the memory budget until earlier responses have been sent", async () => {
    const harness = new ReplicaHarness(stable);
    harness.readResult = {
      kind: "found",
      record: new Uint8Array(300),
      digest: new Uint8Array(16),
      hintFor: [],
    };
    const read = async () => (await harness.sendRead(FIRST_RING_VERSION))?.kind;
    const statuses = await Promise.all(Array.from({ length: 5 }, read));
    expect(statuses).to.deep.equal(["found", "found", "found", "failed", "failed"]);
    expect(await read()).to.equal("found");
  });

  it("rejects requests after it has left the ring", async () => {
    const harness = new ReplicaHarness(completed);
    harness.isMember = false;
    expect(await harness.writeAndRead(cutover)).to.deep.equal(stale(completed));
  });

  it("acknowledges no writes while its ring store is not the one listed in the ring", async () => {
    const harness = new ReplicaHarness(stable);
    harness.mayAcknowledge = false;
    const [writeResponse, readResponse] = await harness.writeAndRead(stable);
    expect(writeResponse).to.include({ kind: "failed", code: "storage_failed" });
    expect(harness.stored).to.deep.equal([]);
    expect(
      readResponse,
      "reads are still served; the coordinator is notified that the node is recovering",
    ).to.deep.equal({ kind: "not_found" });
  });

  it("fetches its first ring before it responds", async () => {
    const harness = new ReplicaHarness(undefined);
    const [writeResponse, readResponse] = await harness.writeAndRead(stable);
    expect(writeResponse).to.include({ kind: "failed", code: "storage_failed" });
    expect(readResponse).to.include({ kind: "failed" });
    expect(harness.stored).to.deep.equal([]);
    harness.newerRing = stable;
    expect(await harness.writeAndRead(stable)).to.deep.equal(SERVED);
  });
});
