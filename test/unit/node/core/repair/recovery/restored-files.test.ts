import { expect } from "chai";
import type { ClusterHarness, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { RING_VOTE, toVoteRequest } from "../../../../../../node/core/reconfig/messages.ts";
import { baseRingOf } from "../../../../../../node/core/reconfig/paxos.ts";
import { KeyClient, startNodes } from "../../../../../support/virtual/key-client.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";

type VolumeFile = "data" | "hints" | "ring" | "acknowledgments";
const VOLUME: readonly VolumeFile[] = ["data", "hints", "ring", "acknowledgments"];

/** Copies these files of the node, and returns the function that restores them. */
function copyFiles({ disk }: TestNode, files: readonly VolumeFile[]): () => void {
  const [data, hints, { ring, acknowledgments }] = [disk.data.snapshot(), disk.hints.snapshot(), disk];
  return () => {
    if (files.includes("data")) disk.data.restore(data);
    if (files.includes("hints")) disk.hints.restore(hints);
    if (files.includes("ring")) disk.ring = ring;
    if (files.includes("acknowledgments")) disk.acknowledgments = acknowledgments;
  };
}

describe("a node with files from before a delete", () => {
  let cluster: ClusterHarness;
  let client: KeyClient;
  let node: TestNode;

  beforeEach(async () => {
    const settings = { tombstoneGcIntervalMs: 5_000, tombstoneGcGraceMs: 5_000 };
    cluster = await startNodes(3, ["membership", "antiEntropy", "reconfiguration", "tombstoneGc"], settings);
    client = new KeyClient(cluster, "carts");
    node = client.owners[1];
  });

  async function deleteAndCollect(): Promise<void> {
    expect(await client.write({ text: undefined })).to.equal("ok");
    expect(await cluster.until(() => client.stored().length === 0, 600_000), "collected").to.equal(true);
  }

  /** Runs the cluster, and restarts the node without the files that it asks to quarantine. */
  async function expectStillDeleted(): Promise<void> {
    for (let round = 0; round < 3; round++) {
      const parts = node.quarantined.splice(0).flat();
      await node.restart(() => {
        if (parts.includes("data")) node.disk.data.restore(emptyFile);
        if (parts.includes("hints")) node.disk.hints.restore(emptyFile);
        if (parts.includes("ring")) node.disk.ring = undefined;
      });
      await cluster.advance(30_000);
    }
    expect(await client.values()).to.deep.equal([]);
  }

  for (const files of [["data"] as const, VOLUME])
    for (const isOnlyKey of [false, true]) {
      const name = `${files.join(", ")}${isOnlyKey ? "; no other key" : ""}`;
      it(`does not bring back a put that was acknowledged just before the copy: ${name}`, async () => {
        if (!isOnlyKey) await new KeyClient(cluster, "carts", "other").write({ text: "other" });
        await cluster.run(client.send({ text: "deleted" }));
        await cluster.until(() => node.values("k").length > 0, 1_000);
        const restore = copyFiles(node, files);
        await deleteAndCollect();
        await node.restart(restore);
        await cluster.advance(10_000);
        await expectStillDeleted();
      });
    }

  it("does not bring back a value that it held as a hint for a former member", async () => {
    await node.put("k", "deleted", { hintFor: [nodeId(7)] });
    const restore = copyFiles(node, ["hints"]);
    await cluster.advance(30_000);
    expect(await client.values()).to.deep.equal(["deleted"]);
    await deleteAndCollect();
    await node.restart(restore);
    await cluster.advance(30_000);
    await expectStillDeleted();
  });
});

describe("the vote of a node that is rolled back", () => {
  let cluster: ClusterHarness;
  let proposer: TestNode;
  let node: TestNode;

  beforeEach(async () => {
    cluster = await startNodes(3, ["membership", "antiEntropy"]);
    [proposer, node] = cluster.nodes as [TestNode, TestNode];
    await write();
  });

  /** Ends when every node has saved what the others have acknowledged. */
  async function write(): Promise<void> {
    await new KeyClient(cluster, "carts").write({ text: `${cluster.nowMs}` });
    await cluster.advance(7_000);
  }

  async function prepare(round: number): Promise<string | undefined> {
    const { ring } = proposer.core;
    const base = baseRingOf({ ring: ring.current()!, digest: ring.hash() });
    const request = toVoteRequest({ kind: "prepare", base, ballot: { round, node: proposer.id } });
    return (await proposer.call(node, RING_VOTE, request)).response?.kind;
  }

  /** Returns the function that restores files from before the node promised round 5. */
  async function promiseAfterCopy(files: readonly VolumeFile[]): Promise<() => void> {
    const restore = copyFiles(node, files);
    expect(await prepare(5)).to.equal("promised");
    await write();
    return restore;
  }

  for (const files of [VOLUME, ["data", "ring"] as const])
    it(`breaks no promise, even after a restart, and returns with its readmission: ${files.join(", ")}`, async () => {
      await node.restart(await promiseAfterCopy(files));
      expect(await prepare(4)).to.equal("abstained");
      await cluster.advance(30_000);
      await node.restart();
      expect(await prepare(4)).to.equal("abstained");
      for (const each of cluster.nodes) each.enable("reconfiguration");
      await cluster.advance(30_000);
      expect([await prepare(1), node.core.recovery.isRecovering]).to.deep.equal(["promised", false]);
    });

  it("breaks no promise if the snapshot has a database that was lost since", async () => {
    const restore = await promiseAfterCopy(VOLUME);
    await node.restart(() => node.disk.data.restore(emptyFile));
    await cluster.advance(30_000);
    await node.restart(restore);
    expect(await prepare(4)).to.equal("abstained");
  });

  it("breaks no promise while ring.json cannot be saved, nor after a crash in that state", async () => {
    const restore = await promiseAfterCopy(VOLUME);
    const { ringStore } = node.ports;
    const save = (): Promise<void> => Promise.reject(new Error("the disk is full"));
    node.overrides = { ringStore: { load: () => ringStore.load(), save } };
    await node.restart(restore);
    await cluster.advance(30_000);
    expect(node.core.ring.mayAcknowledge()).to.equal(false);
    node.overrides = {};
    await node.restart();
    expect(await prepare(4)).to.equal("abstained");
  });

  for (const [fault, damage] of Object.entries({
    "is emptied": () => node.disk.data.restore(emptyFile),
    "loses only its commit number": () => node.disk.data.replaceIdentity(undefined),
  }))
    it(`stays if data.db ${fault}, which does not cast doubt on ring.json`, async () => {
      await promiseAfterCopy([]);
      await node.restart(damage);
      await cluster.advance(30_000);
      expect([await prepare(4), await prepare(6)]).to.deep.equal(["preempted", "promised"]);
    });
});
