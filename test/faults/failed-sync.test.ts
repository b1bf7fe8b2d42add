import { randomBytes } from "node:crypto";
import { closeSync, existsSync, openSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { LogLine } from "../../common/log.ts";
import { compileShim } from "../support/real/preloaded-library.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { ThinDisk } from "../support/real/thin-disk.ts";
import { eventually } from "../support/until.ts";

const KIB = 1024;

/** The node has no peers, which would repair what it loses. */
describe("a node whose disk fails", function () {
  this.timeout(120_000);
  let node: SingleNode;
  let disk: ThinDisk | undefined;
  let acknowledged: Map<string, string>;
  const logFile = (): string => path.join(node.directory, "log");
  const inDataDir = (name: string): string => path.join(node.dataDir, name);

  beforeEach(() => {
    [node, disk, acknowledged] = [new SingleNode(), undefined, new Map<string, string>()];
  });

  afterEach(async () => {
    await node.terminate("SIGKILL");
    disk?.remove();
    await node.remove();
  });

  async function spawn(env: Record<string, string> = {}): Promise<void> {
    const log = openSync(logFile(), "a");
    await node.spawn({ env, stdio: ["ignore", log, log] });
    closeSync(log);
  }

  async function start(env: Record<string, string> = {}): Promise<void> {
    await spawn(env);
    await node.waitUntilServing().catch((cause: unknown) => {
      throw new Error(`the node did not start:\n${readFileSync(logFile(), "utf8").slice(-2_000)}`, { cause });
    });
  }

  function logged(name: string): string[] {
    const lines = readFileSync(logFile(), "utf8").trimEnd().split("\n");
    return lines
      .map((line) => JSON.parse(line) as LogLine)
      .flatMap(({ event, message }) => (event === name ? message : []));
  }

  /** Puts new keys from eight clients, and records those that are acknowledged. */
  async function putKeys(prefix: string, count: number, bytes: number): Promise<void> {
    let next = 0;
    const run = async (): Promise<void> => {
      while (next < count) {
        const [key, value] = [`${prefix}-${next++}`, randomBytes(bytes / 2).toString("hex")];
        await node.client.putBlind("carts", key, value).then(
          () => acknowledged.set(key, value),
          () => undefined,
        );
      }
    };
    await Promise.all(Array.from({ length: 8 }, run));
  }

  async function expectNothingLost(): Promise<void> {
    let lost = 0;
    for (const [key, value] of acknowledged) {
      const read = await node.client.get("carts", key).catch(() => undefined);
      if (read?.siblings[0]?.text() !== value) lost += 1;
    }
    expect(lost, `lost puts, of ${acknowledged.size} that were acknowledged`).to.equal(0);
  }

  /** The environment in which failing-disk.c fails an operation on the paths that begin with `name`. */
  function failing(operation: string, name: string): Record<string, string> {
    writeFileSync(path.join(node.directory, operation), "");
    return {
      LD_PRELOAD: compileShim("failing-disk", node.directory),
      FAILING_DISK_ROOT: inDataDir(name),
      FAILING_DISK_CONTROL: node.directory,
      // Syncs through io_uring would bypass the shim.
      UV_USE_IO_URING: "0",
    };
  }

  it("loses no put if the pages of a checkpoint do not reach the disk", async () => {
    disk = new ThinDisk(node.dataDir);
    await start();
    // Once the WAL has its full size, commits need no new blocks, so that only checkpoints fail.
    const reader = holdWal();
    await putKeys("early", 80, 512 * KIB);
    expect(statSync(inDataDir("data.db-wal")).size).to.be.above(40 * KIB * KIB);
    reader.close();
    await sleep(2_000);
    await node.client.putBlind("carts", "restarts-the-wal", "");
    await sleep(500);

    disk.exhaustPool();
    // SQLite does not sync a checkpoint that ends before the WAL does. Under load, most do. Here, a reader ensures it.
    const before = holdWal();
    // This exceeds the 8 MiB that ext4 may have preallocated for the file, which stay writable.
    await putKeys("first", 400, 32 * KIB);
    const between = holdWal();
    await putKeys("second", 8, 32 * KIB);
    expect(acknowledged.size).to.equal(488);
    before.close();
    await sleep(2_000);
    between.close();
    await sleep(1_000);
    disk.growPool();
    await putKeys("recovered", 50, 32 * KIB);
    const exit = await node.terminate();
    // This start repeats the checkpoint while the failed pages are still cached, and its shutdown deletes the WAL.
    await start();
    await node.terminate();
    disk.remount();
    await start();
    await expectNothingLost();
    expect(exit).to.equal("SIGKILL");
    expect(logged("sync_failed").join()).to.include(inDataDir("data.db"));
  });

  it("loses no put after a restart that finds a failed commit in the page cache", async () => {
    /** Returns how many of 20 puts are acknowledged before one fails. */
    const putInTurn = async (prefix: string): Promise<number> => {
      const before = acknowledged.size;
      for (let i = 0; i < 20 && acknowledged.size === before + i; i++)
        await putKeys(`${prefix}-${i}`, 1, 900 * KIB);
      return acknowledged.size - before;
    };
    disk = new ThinDisk(node.dataDir);
    await start();
    await putKeys("early", 8, KIB);
    // After the checkpoint of an idle node, the first sync to fail is that of the next commit.
    await sleep(1_000);
    disk.exhaustPool();
    expect(await putInTurn("failing"), "puts before the first failure").to.be.below(20);
    expect(logged("sync_failed").join()).to.include(inDataDir("data.db"));
    await node.terminate("SIGKILL");
    // A supervisor restarts the node before anyone has repaired the disk. Whether that works depends on the kernel.
    await start().catch(() => undefined);
    await node.terminate("SIGKILL");
    disk.growPool();

    await start();
    const reader = holdWal();
    expect(await putInTurn("late")).to.equal(20);
    await node.terminate("SIGKILL");
    reader.close();
    disk.remount();
    await start();
    await expectNothingLost();
  });

  /** Until the result is closed, no checkpoint of data.db copies a later commit, so the WAL does not restart. */
  function holdWal(): Sqlite.Database {
    const reader = new Sqlite(inDataDir("data.db"), { readonly: true });
    return reader.exec("BEGIN; SELECT count(*) FROM record");
  }

  for (const name of ["hints.db-wal", "ring.json", "ballast"])
    it(`logs a failed sync of ${name}, is killed, and starts once the disk works`, async () => {
      if (name === "hints.db-wal") {
        await start();
        await node.terminate("SIGKILL");
      }
      await spawn(failing("sync", name));
      await node.waitUntilServing().catch(() => undefined);
      expect(await node.terminate()).to.equal("SIGKILL");
      expect(logged("sync_failed").join()).to.include(inDataDir(name));
      if (name === "ballast") expect(existsSync(inDataDir(name)), "it reserves nothing").to.equal(false);
      await start();
      expect(await node.roundTrips("apples")).to.equal(true);
    });

  for (const operation of ["write", "sync"])
    it(`loses no put if a ${operation} of the write-ahead log fails`, async () => {
      const env = failing(operation, "data.db-wal");
      rmSync(path.join(node.directory, operation));
      await start(env);
      await putKeys("before", 50, KIB);
      writeFileSync(path.join(node.directory, operation), "");
      await putKeys("during", 16, KIB);
      expect(logged(operation === "sync" ? "sync_failed" : "commit_failed").join()).to.include(
        inDataDir("data.db"),
      );
      await node.terminate("SIGKILL");
      await start();
      await expectNothingLost();
    });

  it("reports a checkpoint that cannot write, keeps serving, and repeats it", async () => {
    await start();
    await node.terminate();
    await start(failing("write-database", "data.db"));
    await putKeys("key", 8, 64 * KIB);
    await eventually(async () => {
      const { storage } = (await (await fetch(`${node.admin}/admin/v1/status`)).json()) as AdminStatus;
      expect(storage.error).to.include("SQLITE_IOERR_WRITE");
    });
    expect(logged("disk_error").join()).to.include(inDataDir("data.db"));
    rmSync(path.join(node.directory, "write-database"));
    await eventually(() => expect(statSync(inDataDir("data.db")).size).to.be.above(8 * 64 * KIB));
    expect(acknowledged.size).to.equal(8);
    await expectNothingLost();
  });
});
