import "./harness/default-timeouts.ts";
import { execFileSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statfsSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import path from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { logTail, runningPid, stopNode } from "../../cli/local/process.ts";
import { DynamoClient, DynamoError } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { ClusterHealth, HealthIssue, HealthIssueCode } from "../../common/api/cluster.ts";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import { PAGE_BYTES, salvageFiles } from "../../node/adapters/sqlite/data-dir.ts";
import { IDENTITY_SEQ } from "../../node/adapters/sqlite/tables.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { flipBit, listPages, type Page, zeroBlock } from "../support/real/flip-bit.ts";
import { assertRecommends } from "./harness/firing-alerts.ts";
import { fillDisk, freeDisk, makeDiskSmall, removeSmallDisk } from "../support/real/node-disks.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { compileShim } from "../support/real/preloaded-library.ts";
import { eventually } from "../support/until.ts";

/**
 * Injects one storage fault at a time into one of three nodes, after Ganesan et al., "Redundancy Does Not
 * Imply Fault Tolerance" (FAST 2017). Throughout, the other nodes must return the right values and stay
 * unaffected. The victim must never return a wrong value, and must end up with all its data and accept writes.
 * A change feed must report all that the victim has logged, or else expire.
 */
const ENV = {
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "500",
  DYNAMOKV_SCRUB_INTERVAL_MS: "1000",
  DYNAMOKV_SHUTDOWN_DELAY_MS: "0",
};
/** Enough keys for an index with an internal page, and one value that needs overflow pages. */
const VALUES = new Map(
  Array.from({ length: 200 }, (_, i) => [`key-${i}`, `value-${i} `.repeat(i === 7 ? 2_000 : 8)]),
);
const DELETED = "deleted";

const DATABASES = ["data.db", "hints.db"];
/** What dbstat lists, and the pages that it omits. */
const STRUCTURES = [
  "bucket_index",
  "change_log",
  "expiry",
  "freelist",
  "identity_copy",
  "merkle_block",
  "merkle_changes",
  "pointer map",
  "record",
  "record_hint_for",
  "record_item",
  "record_lost",
  "record_position",
  "row_count",
  "sqlite_autoindex_bucket_index_1",
  "sqlite_autoindex_superseded_1",
  "sqlite_schema",
  "superseded",
];
const FILES = [
  ...DATABASES,
  "access.expected",
  "access.json",
  "ack-log.json",
  "ballast",
  "lock.db",
  "node.json",
  "ring-copy.json",
  "ring.json",
];
/** These exist only after a crash. */
const CRASH_FILES = DATABASES.flatMap((name) => [`${name}-shm`, `${name}-wal`]);

const FILE_FAULTS: Record<string, (file: string) => void> = {
  "flip a bit": (file) => flipBit(file, middleOf(file)),
  "zero a block": (file) => zeroBlock(file, middleOf(file) - (middleOf(file) % PAGE_BYTES)),
  truncate: (file) => truncateSync(file, middleOf(file)),
  delete: (file) => rmSync(file),
};

describe("cluster: storage faults on one of three nodes, N=3 R=2 W=2", function () {
  this.timeout(300_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, victim] = nodes as [LocalNode, LocalNode, LocalNode];
  const [healthyClient, victimClient] = [first, victim].map(
    ({ client }) => new DynamoClient({ endpoints: [`http://${client}`], retries: 0, timeoutMs: 10_000 }),
  ) as [DynamoClient, DynamoClient];
  const snapshot = path.join(harness.directory, "snapshot");
  const inVictim = (name: string): string => path.join(victim.dataDir, name);
  let writes = 0;
  /** At the start of the victim's change log and at the end of the others, which would hide a gap. */
  let cursor: string | undefined;

  before(async () => {
    mkdirSync(victim.dataDir, { recursive: true });
    makeDiskSmall(victim);
    expectCode(await harness.upWith(ENV, "--nodes", "3"), 0);
    expectCode(await harness.command(3, ["user", "anonymous", "write"]), 0);
    for (const bucket of ["carts", "scratch"])
      expectCode(await harness.command(3, ["bucket", "set", bucket, "--changes", "24h"]), 0);
    cursor = (await eventually(() => readFeed("caughtUp"))).next;
    // With a node down, the victim also stores hints. Overwrites fill the superseded log and the Merkle tree.
    await stopNode(second);
    const large = await victimClient.putBlind("carts", DELETED, "x".repeat(100_000));
    for (const [key, value] of VALUES)
      await victimClient.put(await victimClient.putBlind("carts", key, "old"), value);
    await victimClient.delete(large);
    await stopNode(victim);
    cpSync(victim.dataDir, snapshot, { recursive: true });
    harness.startOne(second, nodes, ENV);
    await eventually(async () => expect(await merkleRoots(second)).to.equal(await merkleRoots(first)));
    await eventually("the cursor is at the end of both logs", async () => {
      const { next, values } = await readFeed("responding");
      cursor = next;
      return values.size === 0;
    });
    await start();
    await expectHealed();
    expect(await expectNoGap()).to.equal("complete");
  });

  after(async () => {
    healthyClient.close();
    victimClient.close();
    await harness.local("down");
    removeSmallDisk(victim);
    await harness.remove();
  });

  it("covers every file and every table", () => {
    expect(readdirSync(snapshot)).to.have.members(FILES);
    const pages = DATABASES.flatMap((name) => pageOfEachKind(path.join(snapshot, name)));
    expect([...new Set(pages.map(({ name }) => name))]).to.have.members(STRUCTURES);
    const recordPages = pages.filter(({ name }) => name === "record").map(({ type }) => type);
    expect(recordPages).to.include.members(["internal", "leaf", "overflow"]);
  });

  for (const database of DATABASES)
    for (const structure of STRUCTURES)
      it(`${database}: each kind of page of ${structure}`, async () => {
        for (const page of pageOfEachKind(path.join(snapshot, database))) {
          if (page.name !== structure) continue;
          const file = inVictim(database);
          await withFault(`flip a bit in a ${page.type} page`, () => flipBit(file, firstCellOf(file, page)));
          await withFault(`zero a ${page.type} page`, () => zeroBlock(file, page.offset));
        }
      });

  it("a corrupt change log fails no write and costs no data, but expires the cursor", async () => {
    const pages = listPages(path.join(snapshot, "data.db")).filter(({ name }) => name === "change_log");
    const file = inVictim("data.db");
    // A write passes through the root and the last leaf. SQLite notices all of these except the last.
    const faults = {
      "zero the root": () => zeroBlock(file, pages[0]!.offset),
      "zero the first leaf": () => zeroBlock(file, pages[1]!.offset),
      "zero the last leaf": () => zeroBlock(file, pages.at(-1)!.offset),
      "flip a bit in a name": () => flipBit(file, readFileSync(file).indexOf("key-", pages[1]!.offset)),
    };
    for (const [fault, inject] of Object.entries(faults)) {
      await reset();
      inject();
      await start();
      await eventually(() => victimClient.get("carts", DELETED, { r: 3, pr: 3 }));
      for (const bucket of ["carts", "scratch"])
        await victimClient.putBlind(bucket, `written-${writes++}`, "v", { w: 3, pw: 3 });
      await expectHealed();
      expect((await status(victim)).storage.quarantined).to.deep.equal([]);
      expect(await expectNoGap(), fault).to.equal("expired");
    }
  });

  for (const name of [...FILES, ...CRASH_FILES])
    it(`${name}: the entire file`, async () => {
      for (const [fault, inject] of Object.entries(FILE_FAULTS))
        await withFault(fault, async () => {
          if (CRASH_FILES.includes(name)) await crashAfterWrites();
          // access.expected and lock.db are empty.
          if (statSync(inVictim(name)).size === 0) writeFileSync(inVictim(name), "garbage");
          inject(inVictim(name));
        });
    });

  it("a zeroed table page: salvaged once there is room, even with a replica down, and quarantined until the directory is deleted", async () => {
    await reset();
    const leaf = pageOfEachKind(inVictim("data.db")).find(
      ({ name, type }) => name === "record" && type === "leaf",
    )!;
    zeroBlock(inVictim("data.db"), leaf.offset);
    const { bavail, bsize } = statfsSync(victim.dataDir);
    writeFileSync(inVictim("filler"), Buffer.alloc(bavail * bsize - 4 * 1024 * 1024));
    await stopNode(second);
    try {
      await start();
      await eventually(async () =>
        expect((await issue("storage_failing"))?.message).to.match(
          /node-3.*data\.db is corrupt.*Expand the volume/,
        ),
      );
      assertRecommends((await issue("storage_failing"))!, /keep its files/i);
      expect((await status(victim)).storage.quarantined).to.deep.equal([]);
      freeDisk(victim);
      await eventually(async () => expect((await status(victim)).storage.quarantined).to.have.length(1));
    } finally {
      harness.startOne(second, nodes, ENV);
    }
    await expectHealed();
    const [directory] = (await status(victim)).storage.quarantined;
    expect(readdirSync(inVictim(directory!))).to.include("data.db");
    await eventually(async () => expect((await issue("data_quarantined"))?.message).to.include(directory));
    assertRecommends((await issue("data_quarantined"))!, /delete the directory/);
    rmSync(inVictim(directory!), { recursive: true });
    await eventually(async () => expect(await issue("data_quarantined")).to.equal(undefined));
  });

  for (const operation of ["read", "read-pages", "write"])
    it(`the operation "${operation}" fails with EIO for a while`, async () => {
      await reset();
      const control = path.join(harness.directory, operation);
      await start(failingDisk());
      await expectHealed();
      writeFileSync(control, "");
      try {
        await stopNode(second);
        // The victim is needed for W=2, and must not acknowledge what it could not store.
        await eventually(async () =>
          expect(await write(healthyClient).then(() => "acknowledged", String)).to.not.equal("acknowledged"),
        );
        await eventually(async () =>
          expect((await issue("storage_failing"))?.nodes).to.deep.equal(["node-3"]),
        );
      } finally {
        rmSync(control);
        harness.startOne(second, nodes, ENV);
      }
      await expectHealed();
      expect((await status(victim)).storage.quarantined).to.deep.equal([]);
    });

  it("a sync fails with EIO: acknowledges nothing more, exits, and heals at its next start", async () => {
    await reset();
    const control = path.join(harness.directory, "sync");
    await start(failingDisk());
    await expectHealed();
    writeFileSync(control, "");
    expect(await write(healthyClient, 3).then(() => "acknowledged", String)).to.not.equal("acknowledged");
    await eventually(async () => expect(await runningPid(victim)).to.equal(undefined));
    expect(logTail(victim, 3)).to.include('"event":"sync_failed"');
    rmSync(control);
    await start();
    await expectHealed();
    expect((await status(victim)).storage.quarantined).to.deep.equal([]);
  });

  it("reads beyond the first page fail with EIO at startup: says so, and keeps the file even if its salvage is due", async () => {
    await reset();
    const control = path.join(harness.directory, "read-pages");
    writeFileSync(control, "");
    await expectExit("cannot read", failingDisk());
    writeFileSync(salvageFiles(inVictim("data.db")).request, "");
    await expectExit("cannot read", failingDisk());
    rmSync(control);
    expect(readdirSync(victim.dataDir).join()).not.to.include("quarantine");
  });

  it("a bad sector at startup: salvages the other pages when it is asked to", async () => {
    await reset();
    const control = path.join(harness.directory, "read-sector");
    const env = { ...failingDisk(), FAILING_DISK_INODE: String(statSync(inVictim("data.db")).ino) };
    writeFileSync(control, "");
    try {
      await expectExit("cannot read", env);
      writeFileSync(/create the empty file (\S+)/.exec(logTail(victim, 1))![1]!, "");
      await start(env);
    } finally {
      rmSync(control);
    }
    expect(logTail(victim, 100)).to.include(`rows copied: ${VALUES.size + 1}, unreadable: 0`);
    await expectHealed();
  });

  it("a volume without free inodes: says that it is full", async () => {
    await reset();
    const { files, ffree } = statfsSync(victim.dataDir);
    const limitInodes = (count: number): unknown =>
      execFileSync("mount", ["--options-mode=ignore", "-o", `remount,nr_inodes=${count}`, victim.dataDir]);
    limitInodes(files - ffree);
    try {
      await expectExit("is full, and the node cannot start");
    } finally {
      limitInodes(files);
    }
  });

  it("a full volume: starts read-only on the space of its ballast, and otherwise says that it cannot start", async () => {
    await reset();
    fillDisk(victim);
    await start();
    await eventually(async () => expect((await status(victim)).state).to.equal("read_only"));
    await stopNode(victim);
    fillDisk(victim);
    await expectExit("is full, and the node cannot start");
    freeDisk(victim);
  });

  it("a read-only volume: says so", async () => {
    await reset();
    execFileSync("mount", ["-o", "remount,bind,ro", victim.dataDir]);
    try {
      await expectExit("is mounted read-only");
    } finally {
      execFileSync("mount", ["-o", "remount,bind,rw", victim.dataDir]);
    }
  });

  async function withFault(fault: string, inject: () => void | Promise<void>): Promise<void> {
    try {
      await reset();
      await inject();
      await start();
      expect(await readAll(healthyClient, [...VALUES.keys(), DELETED], {})).to.deep.equal([]);
      await expectHealed();
      await expectNoGap();
    } catch (error) {
      throw new Error(`${fault}: ${(error as Error).message}\n${logTail(victim, 15)}`, { cause: error });
    }
  }

  /**
   * Stops the victim and gives it the databases of the snapshot. They get its latest identity rows, because
   * the peers would otherwise detect a rollback, and that recovery would hide the effect of the fault.
   */
  async function reset(): Promise<void> {
    const isHealthy = await status(victim).then(
      ({ state }) => state === "serving",
      () => false,
    );
    await stopNode(victim);
    for (const name of isHealthy ? FILES : []) {
      if (!existsSync(inVictim(name))) continue;
      if (DATABASES.includes(name)) copyIdentity(inVictim(name), path.join(snapshot, name));
      else if (name.endsWith(".json")) cpSync(inVictim(name), path.join(snapshot, name));
    }
    for (const name of readdirSync(victim.dataDir)) rmSync(inVictim(name), { recursive: true });
    cpSync(snapshot, victim.dataDir, { recursive: true });
  }

  async function crashAfterWrites(): Promise<void> {
    await start();
    await eventually(() => write(victimClient, 3));
    await terminateNodes([victim], "SIGKILL");
  }

  function failingDisk(): Environment {
    return {
      LD_PRELOAD: compileShim("failing-disk", harness.directory),
      FAILING_DISK_ROOT: victim.dataDir,
      FAILING_DISK_CONTROL: harness.directory,
    };
  }

  function spawnVictim(env: Environment): void {
    Object.assign(process.env, env);
    harness.startOne(victim, nodes, ENV);
    for (const name of Object.keys(env)) Reflect.deleteProperty(process.env, name);
  }

  async function start(env: Environment = {}): Promise<void> {
    spawnVictim(env);
    await eventually(() => status(victim));
  }

  async function expectExit(message: string, env: Environment = {}): Promise<void> {
    spawnVictim(env);
    await eventually(async () => expect(await runningPid(victim)).to.equal(undefined));
    expect(logTail(victim, 1), logTail(victim, 5)).to.include(message);
  }

  async function expectHealed(): Promise<void> {
    let unread = [...VALUES.keys(), DELETED];
    await eventually(
      "the node has healed",
      async () => {
        expect((await status(victim)).state).to.equal("serving");
        unread = await readAll(victimClient, unread, { r: 3, pr: 3 });
        expect(unread, "keys that not all replicas return").to.deep.equal([]);
        // A put, an overwrite and a delete change every table and index.
        const written = await victimClient.putBlind("scratch", `key-${writes++}`, "v", { w: 3, pw: 3 });
        await victimClient.delete(await victimClient.put(written, "w", { w: 3, pw: 3 }), { w: 3, pw: 3 });
        const { state, storage, hints } = await status(victim);
        expect([state, hints.count]).to.deep.equal(["serving", 0]);
        expect(storage.error).to.not.match(/^\w+\.db is corrupt/);
        expect(await merkleRoots(victim), "Merkle roots").to.deep.equal(await merkleRoots(first));
      },
      { isFatal: (error) => error instanceof WrongValue },
    );
    for (const node of [first, second])
      expect(
        readFileSync(node.logFile, "utf8").match(
          /"event":"(?:recovery_started|stale_data_detected|\w*corrupt\w*)"/,
        ),
        node.name,
      ).to.equal(null);
  }

  /** Reads from `cursor` to the end of all logs, or of those that respond. Returns the last values of each key. */
  async function readFeed(
    end: "caughtUp" | "responding",
  ): Promise<{ next: string; values: Map<unknown, string> }> {
    const values = new Map<unknown, string>();
    for await (const { records, next, more, caughtUp } of healthyClient.changes("carts", { after: cursor })) {
      for (const { key, siblings } of records) values.set(key, siblings.map((each) => each.text()).join());
      if (end === "caughtUp" ? caughtUp : !more) return { next, values };
    }
    throw new Error("the client was closed");
  }

  async function expectNoGap(): Promise<"complete" | "expired"> {
    const isExpired = (error: unknown): boolean =>
      error instanceof DynamoError && error.code === "cursor_expired";
    try {
      const { values } = await eventually("the feed has caught up", () => readFeed("caughtUp"), {
        isFatal: isExpired,
      });
      const missed = [...VALUES, [DELETED, ""]].filter(([key, value]) => values.get(key) !== value);
      expect(
        missed.map(([key]) => key),
        "keys that the feed has missed",
      ).to.deep.equal([]);
      return "complete";
    } catch (error) {
      if (isExpired(error)) return "expired";
      throw error;
    }
  }

  async function write(client: DynamoClient, w = 2): Promise<void> {
    await client.putBlind("scratch", `key-${writes++}`, "v", { w, pw: w });
  }

  async function issue(code: HealthIssueCode): Promise<HealthIssue | undefined> {
    const { out } = await harness.command(1, ["doctor", "--output", "json"]);
    return (JSON.parse(out) as ClusterHealth).issues.find((each) => each.code === code);
  }
});

type Environment = Readonly<Record<string, string>>;

class WrongValue extends Error {}

/** Returns the keys whose read failed. Throws WrongValue if a read returns anything but the right value. */
async function readAll(
  client: DynamoClient,
  keys: readonly string[],
  options: { r?: number; pr?: number },
): Promise<string[]> {
  const failed: string[] = [];
  const pending = [...keys];
  const work = async (): Promise<void> => {
    for (let key = pending.pop(); key !== undefined; key = pending.pop()) {
      const read = await client.get("carts", key, options).catch(() => undefined);
      const values = read?.siblings.map((sibling) => sibling.text()).join();
      if (values === undefined) failed.push(key);
      else if (values !== (VALUES.get(key) ?? "")) throw new WrongValue(`${key} is "${values}"`);
    }
  };
  await Promise.all(Array.from({ length: 8 }, work));
  return failed;
}

function status(node: LocalNode): Promise<AdminStatus> {
  return fetchAdmin<AdminStatus>(node, "status");
}

async function merkleRoots(node: LocalNode): Promise<string> {
  return (await fetchAdmin<AdminPartitions>(node, "partitions")).partitions.map(({ root }) => root).join();
}

/** The first page of each type in each structure. */
function pageOfEachKind(file: string): Page[] {
  const pages = listPages(file).toReversed();
  const header = readFileSync(file);
  const [freelistTrunk, largestRoot] = [header.readUInt32BE(32), header.readUInt32BE(52)];
  if (freelistTrunk > 0)
    pages.push({ name: "freelist", type: "trunk", offset: (freelistTrunk - 1) * PAGE_BYTES });
  if (largestRoot > 0) pages.push({ name: "pointer map", type: "map", offset: PAGE_BYTES });
  return [...new Map(pages.map((page) => [`${page.name} ${page.type}`, page])).values()];
}

/**
 * The offset of a byte that SQLite interprets: the length or child pointer of a B-tree page's first cell, the
 * type of an empty page, or the link at the start of other pages. Checksums cover the bytes of values.
 */
function firstCellOf(file: string, { type, offset }: Page): number {
  if (type !== "leaf" && type !== "internal") return offset + 3;
  const bytes = readFileSync(file);
  // The first page starts with the file header.
  const header = offset === 0 ? 100 : offset;
  if (bytes.readUInt16BE(header + 3) === 0) return header;
  return offset + bytes.readUInt16BE(header + (type === "leaf" ? 8 : 12));
}

function middleOf(file: string): number {
  return Math.floor(statSync(file).size / 2);
}

function copyIdentity(from: string, to: string): void {
  const [source, target] = [new Sqlite(from), new Sqlite(to)];
  const where = `WHERE seq = ${IDENTITY_SEQ}`;
  const identity = source.prepare(`SELECT changes FROM merkle_changes ${where}`).pluck().get();
  target.prepare(`UPDATE merkle_changes SET changes = ? ${where}`).run(identity);
  target.prepare("UPDATE identity_copy SET identity = ?").run(identity);
  source.close();
  target.close();
}
