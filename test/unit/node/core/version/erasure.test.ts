import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { decodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { isCollectable } from "../../../../../node/core/version/gc.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient, NONE } from "../../../../support/virtual/key-client.ts";
import { keyNamed, seenDots, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../storage/store-harness.ts";

const MINUTE_MS = 60_000;
const SESSION = { ttlMs: 10_000, maxAgeMs: 720 * MINUTE_MS };
/** By then, a sweep has passed the expiry of a session. */
const SWEPT_MS = 130_000;
const ONE_OWNER = { ...noOptions, r: 1, w: 1 };

async function saveTwice(bucket: string): Promise<KeyClient> {
  const client = await connect(bucket, 3, ["membership"]);
  for (const text of ["1", "2"]) expect(await client.write({ text, timeToLive: SESSION })).to.equal("ok");
  return client;
}

/** Cuts off the last owner, which then renews what it has for an hour. */
async function renewOnOneOwner(client: KeyClient): Promise<void> {
  const { cluster, owners } = client;
  await cluster.partition(owners[2]);
  const renewal = { ...client.request(), options: ONE_OWNER, ttlMs: 60 * MINUTE_MS };
  expect((await cluster.run(execute(owners[2].core, { op: "renew", ...renewal }))).kind).to.equal("renewed");
}

/** The values on each disk, sorted. */
function onDisk(client: KeyClient): string[] {
  return client
    .stored()
    .map(({ siblings }) => siblings.map(({ value }) => decodeUtf8(value)).join(""))
    .sort();
}

for (const bucket of ["sessions", "sessions.lww"])
  describe(`an expired value in ${bucket} that has replaced another`, () => {
    it("leaves the disks, is not copied back, and stays missing if the clocks are set back", async () => {
      const client = await saveTwice(bucket);
      const { cluster, owners } = client;
      const [row] = owners[0].disk.data.rows.values();
      await cluster.advance(SWEPT_MS);
      expect(onDisk(client)).to.deep.equal(["", "", ""]);
      await cluster.run(owners[0].store.store({ ...row!, hintFor: [] }));
      expect(onDisk(client)).to.deep.equal(["", "", ""]);

      for (const { hardwareClock } of owners) hardwareClock.wallOffsetMs -= 60 * MINUTE_MS;
      await cluster.advance(5_000);
      expect([await client.values(), await client.renew(MINUTE_MS)]).to.deep.equal([[], "key_not_found"]);
      const read = execute(owners[0].core, { op: "get", ...client.request(), isConsistent: true });
      expect(await cluster.run(read)).to.deep.include({ siblings: [] });
    });

    it("leaves them at its own expiry if that is earlier than the other's", async () => {
      const client = await connect(bucket, 3, ["membership"]);
      await client.write({ text: "1", timeToLive: { ttlMs: 60 * MINUTE_MS } });
      await client.write({ text: "2", timeToLive: SESSION });
      await client.cluster.advance(SWEPT_MS);
      expect(onDisk(client)).to.deep.equal(["", "", ""]);
    });

    it("returns to all owners if one of them has renewed it", async () => {
      const client = await saveTwice(bucket);
      await renewOnOneOwner(client);
      await client.cluster.advance(SWEPT_MS);
      expect(onDisk(client)).to.deep.equal(["", "", "2"]);
      await client.cluster.heal();
      expect(await client.values()).to.deep.equal(["2"]);
      await client.cluster.settle();
      expect(onDisk(client)).to.deep.equal(["2", "2", "2"]);
    });

    it("does not return once a consistent get has found it missing", async () => {
      const client = await saveTwice(bucket);
      const { cluster, owners } = client;
      await renewOnOneOwner(client);
      await cluster.advance(SWEPT_MS);
      const read = execute(owners[0].core, { op: "get", ...client.request(), isConsistent: true });
      expect(await cluster.run(read)).to.deep.include({ siblings: [] });
      await cluster.heal();
      expect(await client.values()).to.deep.equal([]);
    });

    it("survives a consistent get on owners that have erased it by wrong clocks", async () => {
      const client = await connect(bucket, 3, ["membership"]);
      const { cluster, owners } = client;
      const [a, b, c] = owners;
      for (const text of ["1", "2"])
        await client.write({ text, timeToLive: { ...SESSION, ttlMs: 30 * MINUTE_MS } });
      for (const offsetMs of [60 * MINUTE_MS, 0]) {
        for (const node of owners) node.crash();
        for (const { hardwareClock } of [a, b]) hardwareClock.wallOffsetMs = offsetMs;
        for (const node of [a, b]) await node.restart();
        await cluster.advance(SWEPT_MS);
      }
      expect(onDisk(client)).to.deep.equal(["", "", "2"]);
      const read = execute(a.core, { op: "get", ...client.request(), isConsistent: true });
      expect(await cluster.run(read)).to.include({ code: "quorum_unreachable" });
      await c.restart();
      await cluster.advance(5_000);
      expect(await client.values()).to.deep.equal(["2"]);
    });

    it("still replaces the version that an owner has renewed instead", async () => {
      const client = await saveTwice(bucket);
      await renewOnOneOwner(client);
      await client.write({ text: "3", timeToLive: SESSION });
      await client.cluster.advance(SWEPT_MS);
      expect(onDisk(client)).to.deep.equal(["", "", "2"]);
      await client.cluster.heal();
      expect(await client.values()).to.deep.equal([]);
    });

    it("is not collected before its maximum age", async () => {
      const client = await connect(bucket, 3, ["membership"]);
      await client.write({ text: "permanent" });
      await client.write({ text: "2", timeToLive: SESSION });
      await client.cluster.advance(SWEPT_MS);
      expect(onDisk(client)).to.deep.equal(["", "", ""]);
      const [record, nowMs] = [client.stored()[0]!, client.owners[0].core.clusterClock.nowMs()];
      expect([nowMs, nowMs + SESSION.maxAgeMs].map((ms) => isCollectable(record, ms))).to.deep.equal([
        false,
        true,
      ]);
    });
  });

describe("erasure", () => {
  it("spares a sibling that has not expired", async () => {
    const client = await connect("carts", 3, ["membership"]);
    await client.write({ text: "1", context: NONE });
    await client.write({ text: "2", context: NONE, timeToLive: SESSION });
    await client.cluster.advance(SWEPT_MS);
    expect([onDisk(client), await client.values()]).to.deep.equal([["1", "1", "1"], ["1"]]);
  });

  it("is neither undone nor spread by anti-entropy with a node that has not swept, and ends with equal rows", async () => {
    const client = await connect("sessions.lww", 3, ["membership", "antiEntropy"], {
      antiEntropyIntervalMs: 5_000,
    });
    const { cluster, owners } = client;
    for (const text of ["1", "2"]) await client.write({ text, timeToLive: SESSION });
    owners[2].crash();
    await cluster.advance(SWEPT_MS);
    await owners[2].restart();
    await cluster.advance(30_000);
    expect(onDisk(client)).to.deep.equal(["", "", "2"]);
    await cluster.advance(MINUTE_MS);
    expect(onDisk(client)).to.deep.equal(["", "", ""]);
    for (const node of owners)
      expect(node.eventsOf("anti_entropy_exchange_finished").at(-1)!.result).to.equal("in_sync");
  });

  it("spares a document, whose record still keeps a restore from bringing back what it replaced", async () => {
    const client = await connect("sessions.doc", 3, ["membership", "tombstoneGc"], {
      tombstoneGcIntervalMs: 10_000,
    });
    for (const text of ["1", "2"]) expect(await client.write({ text, timeToLive: SESSION })).to.equal("ok");
    await client.cluster.advance(5 * MINUTE_MS);
    expect(await client.write({ text: "1", ifNew: true })).to.equal("precondition_failed");
  });

  it("frees the pages of SQLite, takes items out of their index, and counts the rows as tombstones", async () => {
    const directory = mkdtempSync(join(tmpdir(), "erasure-"));
    const data = new SqliteDatabase({ path: join(directory, "data.db"), role: "write", cacheBytes: 1 << 20 });
    try {
      const harness = new StoreHarness({ data });
      const emptyBytes = data.usedBytes();
      const writes = Array.from({ length: 500 }, (_, i) => {
        const name = toStoredName({ ...keyNamed("k"), sort: Buffer.from(`${i}`) });
        const write = writeOf("k", "x".repeat(1_024), {
          ...name,
          position: positionOf(name, md5Digester),
          seen: seenDots({ actor: parseActorId("00000000000000aa#1"), n: 1 }),
          seenUntilMs: SESSION.maxAgeMs,
          expiry: { expiresAtMs: SESSION.ttlMs, renewableUntilMs: SESSION.maxAgeMs },
        });
        return harness.store.coordinate(write).durable;
      });
      await harness.until(Promise.all(writes));
      const liveBytes = data.usedBytes() - emptyBytes;
      const everyItem = { from: Uint8Array.of(0), to: Uint8Array.of(255), isReverse: false };
      expect(data.itemKeys(everyItem, 1)).to.have.length(1);

      await harness.until(harness.store.sweep({ expiredBeforeMs: MINUTE_MS, maxRows: 1_000 }));
      expect(data.usedBytes() - emptyBytes).to.be.below(liveBytes / 3);
      expect([data.count(), data.countTombstones(), data.itemKeys(everyItem, 1)]).to.deep.equal([
        500,
        500,
        [],
      ]);
    } finally {
      data.close();
      rmSync(directory, { recursive: true });
    }
  });
});
