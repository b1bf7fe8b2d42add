import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import type { LogOrigin, LogPosition } from "../../../../../node/core/ports/change-log.ts";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";
import { MemoryDatabase } from "./memory-database.ts";
import { writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "./store-harness.ts";

describe("the change logs of data.db", () => {
  let directory: string;
  let data: SqliteDatabase;
  let harness: StoreHarness;

  const open = (): void => {
    data = new SqliteDatabase({ path: join(directory, "data.db"), role: "write", cacheBytes: 1 << 20 });
    harness = new StoreHarness({ data });
  };
  const sql = (statement: string): unknown => {
    const connection = new Sqlite(join(directory, "data.db"));
    try {
      const prepared = connection.prepare(statement);
      return prepared.reader ? prepared.pluck().get() : prepared.run();
    } finally {
      connection.close();
    }
  };

  /** Returns the sizes of the logs, once nothing is left to trim. */
  async function maintain(names: readonly string[], maxBytes = 2 ** 30): Promise<number[] | undefined> {
    const plan = {
      logs: names.map((name) => ({ name, trimBeforeMs: 0 })),
      maxBytes,
      nowMs: 1,
      monotonicMs: 0,
    };
    for (;;) {
      const result = await harness.until(harness.store.maintainChangeLogs(plan));
      if (result.kind === "failed") return undefined;
      if (result.isDone) return result.logs.map(({ bytes }) => bytes);
    }
  }

  /** In one commit. */
  async function put(keys: readonly string[], bucketName = "carts"): Promise<void> {
    const writes = keys.map((key) => {
      const name = { bucket: Buffer.from(bucketName), key: Buffer.from(key) };
      return harness.store.coordinate(
        writeOf(key, "v", { ...name, position: positionOf(name, idleRuntime.hash) }),
      );
    });
    for (const { durable } of writes) expect((await harness.until(durable)).kind).to.equal("ok");
  }

  /** Returns the keys and the position behind them, or what prevents that. */
  async function read(
    from: LogOrigin,
    limit = 10_000,
    bucket = "carts",
  ): Promise<[string[] | string, LogPosition?]> {
    const log = await harness.until(harness.store.readChangeLog({ bucket, from, limit }));
    if (log.kind !== "read") return [log.kind === "gap" ? log.cause : "no log"];
    const { tag } = log.entries.at(-1) ?? log.from;
    const keys = log.entries.map(({ name }) => Buffer.from(name.key).toString());
    return [keys, { ...log.from, offset: log.from.offset + keys.length, tag }];
  }

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-change-log-"));
    open();
  });
  afterEach(() => {
    data.close();
    rmSync(directory, { recursive: true });
  });

  it("continue beyond 2^32 entries, as do the IDs of rows", async () => {
    await put(["old"]);
    sql(`UPDATE record SET id = ${2 ** 32 - 2}`);
    sql(`INSERT INTO change_log VALUES ('carts', ${2 ** 32 - 3}, x'00')`);
    await maintain(["carts"]);
    const [, from] = await read("end");
    for (const key of "abcd") await put([key]);
    const [keys, end] = await read(from!);
    expect([keys, end?.offset]).to.deep.equal([["a", "b", "c", "d"], 2 ** 32 + 2]);
    const verified = await harness.until(harness.store.verifyFileRows({ afterId: 2 ** 32 - 1, maxRows: 10 }));
    expect(verified).to.deep.include({ rowsChecked: 3, lastId: 2 ** 32 + 2 });
  });

  it("are read in pages that end inside a large commit, and continue after a restart without being told", async () => {
    await maintain(["carts"]);
    const keys = Array.from({ length: 300 }, (_, i) => String(i).repeat(40));
    await put(keys.slice(1));
    data.close();
    open();
    await put(["unlogged"], "other");
    await put(keys.slice(0, 1));
    const listed: string[] = [];
    for (let [page, from] = await read("start", 7); page.length > 0; [page, from] = await read(from!, 7))
      listed.push(...(page as string[]));
    expect(listed).to.deep.equal([...keys.slice(1), keys[0]]);
    expect(data.changeLog.buckets()).to.deep.equal(["carts"]);
  });

  it("trim the largest when all together are too large, and leave the file when they are turned off", async () => {
    await maintain(["carts", "small"]);
    await put(["k"], "small");
    for (let i = 0; i < 600; i++) await put([`k${i}`]);
    const [, end] = await read("end");
    const [large, small] = (await maintain(["carts", "small"], 1_000))!;
    expect(large! + small!).to.be.within(900, 1_000);
    expect([await read("start"), await read(end!), (await read("start", 1, "small"))[0]]).to.deep.equal([
      ["trimmed"],
      [[], end],
      ["k"],
    ]);
    expect(sql("SELECT count(*) FROM change_log")).to.be.below(20);
    await maintain([]);
    expect(sql("SELECT count(*) FROM change_log")).to.equal(0);
  });

  for (const [damage, statement, cause] of [
    ["an entry is damaged", "UPDATE change_log SET bytes = zeroblob(20) WHERE end_offset = 2", "corrupt"],
    ["the last entry is missing", "DELETE FROM change_log WHERE end_offset = 3", "corrupt"],
    ["an entry has moved", "UPDATE change_log SET end_offset = 1000 WHERE end_offset = 2", "corrupt"],
    ["the head is damaged", "UPDATE change_log SET bytes = zeroblob(20) WHERE end_offset > 3", "restarted"],
  ] as const)
    it(`report a gap if ${damage}, and go on`, async () => {
      await maintain(["carts"]);
      const [, first] = await read("end");
      for (const key of ["a", "b", "c"]) await put([key]);
      sql(statement);
      await put(["d"]);
      const [, end] = await read("end");
      await put(["e"]);
      expect([(await read(first!))[0], (await read(end!))[0]]).to.deep.equal([cause, ["e"]]);
    });

  it("exist before the first row of a new disk, and end with their feed, even if those commits fail", async () => {
    const memory = new MemoryDatabase();
    harness = new StoreHarness({ data: memory });
    for (const names of [["carts"], []]) {
      memory.failNext = { at: "commit", error: new DatabaseError("io_error", "disk I/O error") };
      expect(await maintain(names)).to.equal(undefined);
      await put([`k${names.length}`]);
      expect((await read("start"))[0]).to.deep.equal(names.length > 0 ? ["k1"] : "no log");
    }
  });
});
