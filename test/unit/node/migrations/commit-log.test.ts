import { copyFileSync, existsSync, mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { writeIdentity } from "../../../../node/adapters/node-identity.ts";
import { md5Digester } from "../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../node/adapters/sqlite/database.ts";
import type { Storage } from "../../../../node/adapters/sqlite/threads.ts";
import { Volume } from "../../../../node/adapters/volume.ts";
import { encode } from "../../../../node/core/codec/codec.ts";
import { counterOrigin } from "../../../../node/core/counters.ts";
import { INITIAL_GC_EPOCH } from "../../../../node/core/ports/database.ts";
import { type LogGroup, logGroupCodec } from "../../../../node/migrations/commit-log.ts";
import { listPages, zeroBlock } from "../../../support/real/flip-bit.ts";
import { nodeId } from "../../../support/virtual/ring-fixtures.ts";
import { keyNamed, seenDots } from "../../../support/virtual/sample-writes.ts";
import { put, readValues, threadedStorage } from "../adapters/sqlite/threaded-storage.ts";

/** test/integration/stored-formats.test.ts replays the logs that an earlier version has written itself. */
describe("the commit log of an earlier version", () => {
  const { start, stop, options, dataDir } = threadedStorage();
  const file = (name: string) => join(dataDir(), name);
  /** The commit number of data.db, and the commits that follow it: an overwrite, a new key and another overwrite. */
  let sequence: number;
  let groups: LogGroup[];

  async function entryOf(storage: Storage, key: string, text: string, overrides = {}) {
    const { record, swap, dot } = await put(storage, key, text, overrides);
    return { position: keyNamed(key).position, record, swap, dot };
  }

  function editDatabase<T>(edit: (data: SqliteDatabase) => T): T {
    const data = new SqliteDatabase({ path: file("data.db"), role: "write", cacheBytes: 2 ** 20 });
    data.begin();
    const result = edit(data);
    data.commit();
    data.close();
    return result;
  }

  /** Runs the writes, and then rolls data.db back, so that only the returned groups have them. */
  async function onlyInLog(write: (storage: Storage) => Promise<LogGroup["entries"][]>) {
    copyFileSync(file("data.db"), file("copy"));
    const storage = await start();
    const { storeId, runId } = storage.store.opened();
    ({ sequence } = storage.store.opened());
    const commits = await write(storage);
    await stop(storage);
    copyFileSync(file("copy"), file("data.db"));
    return commits.map((entries, i) => ({ at: { storeId, runId, sequence: sequence + 1 + i }, entries }));
  }

  function toBlocks(group: LogGroup): Buffer {
    const body = encode(logGroupCodec, group);
    const blocks = Buffer.alloc(4_096 * Math.ceil((20 + body.length) / 4_096));
    blocks.set(md5Digester.md5(body));
    blocks.set(body, blocks.writeUInt32BE(body.length, 16));
    return blocks;
  }

  const writeLog = (blocks = groups.map((group) => toBlocks(group))) =>
    writeFileSync(file("data.db-log"), Buffer.concat(blocks));

  /** `commits` is what the node tells its peers, which notice a rollback if they have heard of more. */
  async function startAndRead() {
    const storage = await start();
    const commits = storage.store.opened().sequence - sequence;
    const found = { k: await readValues(storage, "k"), other: await readValues(storage, "other"), commits };
    await stop(storage);
    expect(existsSync(file("data.db-log")), "the log is left").to.equal(false);
    return found;
  }

  const ALL = { k: ["third"], other: ["new"], commits: 3 };
  const NONE = { k: ["first"], other: "not_found", commits: 0 };

  beforeEach(async () => {
    const storage = await start();
    const first = await put(storage, "k", "first");
    await stop(storage);
    groups = await onlyInLog(async (next) => {
      const second = await entryOf(next, "k", "second", { seen: seenDots(first.dot) });
      const third = await entryOf(next, "k", "third", { seen: seenDots(first.dot, second.dot) });
      return [[second], [await entryOf(next, "other", "new")], [third]];
    });
  });

  it("is replayed with its commit numbers, and then deleted", async () => {
    writeLog();
    expect(await startAndRead()).to.deep.equal(ALL);
  });

  it("is replayed if it is full, and its keys are counted", async () => {
    groups = await onlyInLog((storage) =>
      Promise.all(
        Array.from({ length: 256 }, async (_, i) => [await entryOf(storage, `key-${i}`, "v".repeat(3_900))]),
      ),
    );
    writeLog();
    const storage = await start();
    expect([storage.stats().dataRows, storage.store.opened().sequence]).to.deep.equal([257, sequence + 256]);
    expect(await readValues(storage, "key-255")).to.deep.equal(["v".repeat(3_900)]);
  });

  for (const [fault, damage] of Object.entries({
    torn: (blocks: Buffer[]) => [blocks[0]!, blocks[1]!.subarray(0, 40)],
    damaged: (blocks: Buffer[]) => blocks.with(1, Buffer.from(blocks[1]!.with(70, blocks[1]![70]! ^ 1))),
    "missing a commit": (blocks: Buffer[]) => blocks.toSpliced(1, 1),
    "left over from another process": (blocks: Buffer[]) =>
      blocks.with(1, toBlocks({ ...groups[1]!, at: { ...groups[1]!.at, runId: "0123456789abcdef" } })),
  }))
    it(`counts only up to a part that is ${fault}`, async () => {
      writeLog(damage(groups.map((group) => toBlocks(group))));
      expect(await startAndRead()).to.deep.equal({ k: ["second"], other: "not_found", commits: 1 });
    });

  it("does not count if it is erased", async () => {
    writeLog([Buffer.alloc(8_192)]);
    expect(await startAndRead()).to.deep.equal(NONE);
  });

  it("does not hide that data.db is older than it", async () => {
    writeLog(groups.slice(1).map((group) => toBlocks(group)));
    expect(await startAndRead()).to.deep.equal(NONE);
  });

  it("brings back no purged key if data.db has applied it before", async () => {
    writeLog();
    await startAndRead();
    editDatabase((data) => data.remove(keyNamed("other").position));
    writeLog();
    expect((await startAndRead()).other).to.equal("not_found");
  });

  it("is not replayed into a new data.db, or into another one", async () => {
    editDatabase((data) => data.writeIdentity({ ...data.identity()!, storeId: "0123456789abcdef" }));
    writeLog();
    expect(await startAndRead()).to.deep.equal(NONE);
    rmSync(file("data.db"));
    writeLog();
    expect(await startAndRead()).to.include({ k: "not_found", other: "not_found" });
  });

  it("is replayed if data.db has lost its commit number, which stays lost", async () => {
    const lost = { storeId: "0123456789abcdef", sequence: counterOrigin.value, gcEpoch: INITIAL_GC_EPOCH };
    editDatabase((data) => data.writeIdentity({ ...data.identity()!, ...lost }));
    writeLog();
    expect(await startAndRead()).to.deep.equal({ ...ALL, commits: counterOrigin.value - sequence });
  });

  it("does not count if a row refuses one of its records", async () => {
    editDatabase((data) => {
      const row = data.read(keyNamed("k").position)!;
      const record = Uint8Array.from([...row.record, 0xff]);
      data.write({ ...row, record, digest: md5Digester.md5(record) });
    });
    writeLog();
    expect(await startAndRead()).to.deep.include({ other: ["new"], commits: 0 });
  });

  it("is kept if the disk is full, and replayed once there is room", async () => {
    const large = await onlyInLog(async (storage) => [[await entryOf(storage, "large", "v".repeat(60_000))]]);
    writeLog(
      [...groups, { ...large[0]!, at: { ...groups[0]!.at, sequence: sequence + 4 } }].map((group) =>
        toBlocks(group),
      ),
    );
    const failure = await start({ maxFileBytes: statSync(file("data.db")).size }).catch((error) => error);
    expect(failure).to.include({ code: "disk_full" });
    expect(await startAndRead()).to.deep.equal({ ...ALL, commits: 4 });
  });

  it("fails the start if it cannot be read", async () => {
    mkdirSync(file("data.db-log"));
    const failure = await start().catch((error) => error);
    expect(failure)
      .to.include({ code: "io_error" })
      .and.have.property("message")
      .that.includes("data.db-log");
  });

  it("is replayed after the salvage of a damaged page that it needs", async () => {
    writeLog();
    writeIdentity(dataDir(), nodeId(0));
    zeroBlock(file("data.db"), listPages(file("data.db")).find(({ name }) => name === "record")!.offset);
    const volume = new Volume(dataDir());
    const { storage } = await volume.open(volume.openIdentity().id, options, () => undefined);
    const other = await readValues(storage, "other");
    await storage.close();
    expect(other).to.deep.equal(["new"]);
    expect(readdirSync(dataDir()).filter((name) => name.endsWith("-corrupt"))).to.have.length(1);
  });
});
