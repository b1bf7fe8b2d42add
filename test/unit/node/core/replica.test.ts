import { expect } from "chai";
import { MemoryBudget } from "../../../../node/core/memory-budget.ts";
import type { CoreEvent } from "../../../../node/core/ports/events.ts";
import type { ReplicaRead, ReplicaStore, Stored } from "../../../../node/core/ports/replica-store.ts";
import { Replica } from "../../../../node/core/replica.ts";
import { FORMED, type Ring, type RingNumber } from "../../../../node/core/ring/ring.ts";
import { PAGE, READ, REPLICATE } from "../../../../node/core/rpc/replica-endpoints.ts";
import { emptyPage } from "./coordinator/coordinator-harness.ts";
import { join } from "./reconfig/change-scenes.ts";
import { changed } from "./reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "./reconfig/made-ring.ts";
import { DirectRpc, idleWorld } from "./rpc/rpc-fixtures.ts";

const settled = ringOf({ members: membersOf(4), partitions: 64 });
const { transfer, flipped, ended } = changed(settled, join(member(4)));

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
  readonly asked: string[] = [];
  /** The newer ring that can be fetched from a peer. */
  later: Ring | undefined;
  isMember = true;
  mayAcknowledge = true;
  isVoter = true;
  onDisk: () => void = () => undefined;
  ring: Ring | undefined;
  found: ReplicaRead = { status: "not_found" };
  readonly rpc = new DirectRpc(undefined, { budget: new MemoryBudget(1_000) });

  constructor(ring: Ring | undefined) {
    this.ring = ring;
    new Replica({
      ...idleWorld,
      rpc: this.rpc,
      ring: {
        current: () => this.ring,
        isMember: () => this.isMember,
        mayAcknowledge: () => this.mayAcknowledge,
        catchUp: async (peer) => {
          this.asked.push(peer);
          this.ring = this.later ?? this.ring;
        },
      },
      store: this as unknown as ReplicaStore,
      pages: { readPage: async () => emptyPage },
      observer: { event: (event) => void this.events.push(event) },
      isVoter: () => this.isVoter,
      onCorrupt: () => undefined,
    });
  }

  async store(incoming: unknown): Promise<Stored> {
    this.stored.push(incoming);
    this.onDisk();
    return { ok: true };
  }

  async read(): Promise<ReplicaRead> {
    this.onDisk();
    return this.found;
  }

  /** The responses to a write and to a read that were planned with this ring. */
  async answers(planned: RingNumber): Promise<unknown[]> {
    return [await this.toWrite(planned), await this.toRead(planned)];
  }

  async toWrite(planned: RingNumber) {
    return (await this.rpc.serve(FROM, REPLICATE, { planned, body: write })).response;
  }

  async toRead(planned: RingNumber) {
    return (await this.rpc.serve(FROM, READ, { planned, body: query })).response;
  }
}

const SERVED = [{ ok: true }, { status: "not_found" }];

function stale({ generation, epoch }: RingNumber): unknown[] {
  const response = { status: "stale", theirs: { generation, epoch } };
  return [response, response];
}

describe("replica", () => {
  it("serves what was planned by its own ring, or by an older one that goes to the same owners", async () => {
    expect(await new ReplicaHarness(settled).answers(FORMED)).to.deep.equal(SERVED);
    expect(await new ReplicaHarness(transfer).answers(transfer)).to.deep.equal(SERVED);
    expect(await new ReplicaHarness(ended).answers(flipped)).to.deep.equal(SERVED);
  });

  it("refuses what was planned before a begin or a flip, stores nothing of it and says which ring it has", async () => {
    const harness = new ReplicaHarness(transfer);
    expect(await harness.answers(settled)).to.deep.equal(stale(transfer));
    expect(harness.stored).to.deep.equal([]);
    expect(harness.events).to.deep.include({ kind: "stale_epoch_rejected", peerId: FROM });
    expect(await new ReplicaHarness(flipped).answers(transfer)).to.deep.equal(stale(flipped));
  });

  it("refuses what an older generation planned", async () => {
    expect(await new ReplicaHarness({ ...settled, generation: 1, epoch: 1 }).answers(settled)).to.deep.equal(
      stale({ generation: 1, epoch: 1 }),
    );
  });

  it("takes a later ring over from who planned by it, before it answers", async () => {
    const harness = new ReplicaHarness(settled);
    harness.later = transfer;
    expect(await harness.answers(transfer)).to.deep.equal(SERVED);
    expect(harness.asked).to.deep.equal([FROM]);
  });

  it("fails where that ring is not to be had: it may own nothing by it", async () => {
    const harness = new ReplicaHarness(settled);
    const [toWrite, toRead] = await harness.answers(transfer);
    expect(toWrite).to.include({ ok: false, code: "storage_failed" });
    expect(toRead).to.include({ status: "failed" });
    expect(harness.stored).to.deep.equal([]);
  });

  it("acknowledges and shows nothing by a ring that it stopped to accept while the disk was busy", async () => {
    const harness = new ReplicaHarness(settled);
    harness.onDisk = () => (harness.ring = transfer);
    expect(await harness.toWrite(settled)).to.deep.equal(stale(transfer)[0]);
    harness.onDisk = () => (harness.ring = flipped);
    expect(await harness.toRead(transfer)).to.deep.equal(stale(flipped)[0]);
  });

  it("lists rows for a scan by the same rules, and none while it recovers", async () => {
    const harness = new ReplicaHarness(transfer);
    const asked = { ranges: [], bucket: undefined, prefix: new Uint8Array(0), maxRows: 1, maxBytes: 1 };
    const list = async (planned: Ring) =>
      (await harness.rpc.serve(FROM, PAGE, { planned, body: asked })).response;
    expect(await list(settled)).to.deep.equal(stale(transfer)[0]);
    expect(await list(transfer)).to.deep.equal(emptyPage);
    harness.isVoter = false;
    expect(await list(transfer)).to.include({ status: "failed" });
  });

  it("gives no record for which it has no room until the reply has left", async () => {
    const harness = new ReplicaHarness(settled);
    harness.found = { status: "found", record: new Uint8Array(300), digest: new Uint8Array(16), hintFor: [] };
    const read = async () => (await harness.toRead(FORMED))?.status;
    const answers = await Promise.all(Array.from({ length: 5 }, read));
    expect(answers).to.deep.equal(["found", "found", "found", "failed", "failed"]);
    expect(await read()).to.equal("found");
  });

  it("refuses once it has left the ring", async () => {
    const harness = new ReplicaHarness(ended);
    harness.isMember = false;
    expect(await harness.answers(flipped)).to.deep.equal(stale(ended));
  });

  it("acknowledges no write while its ring store is another than the one that is listed", async () => {
    const harness = new ReplicaHarness(settled);
    harness.mayAcknowledge = false;
    const [toWrite, toRead] = await harness.answers(settled);
    expect(toWrite).to.include({ ok: false, code: "storage_failed" });
    expect(harness.stored).to.deep.equal([]);
    expect(toRead, "who asks is told that it recovers").to.deep.equal({ status: "not_found" });
  });

  it("gets its first ring before it answers", async () => {
    const harness = new ReplicaHarness(undefined);
    const [toWrite, toRead] = await harness.answers(settled);
    expect(toWrite).to.include({ ok: false, code: "storage_failed" });
    expect(toRead).to.include({ status: "failed" });
    expect(harness.stored).to.deep.equal([]);
    harness.later = settled;
    expect(await harness.answers(settled)).to.deep.equal(SERVED);
  });
});
