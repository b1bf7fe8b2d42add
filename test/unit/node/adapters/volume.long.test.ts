import {
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { FileRingStore } from "../../../../node/adapters/files.ts";
import { writeIdentity } from "../../../../node/adapters/node-identity.ts";
import { md5Digester, nodeTimers, wallClock } from "../../../../node/adapters/runtime.ts";
import { PAGE_BYTES, salvageFiles } from "../../../../node/adapters/sqlite/data-dir.ts";
import { salvageDatabase } from "../../../../node/adapters/sqlite/salvage.ts";
import { SCHEMA_VERSION } from "../../../../node/adapters/sqlite/schema.ts";
import type { Storage } from "../../../../node/adapters/sqlite/threads.ts";
import { Volume } from "../../../../node/adapters/volume.ts";
import { serving } from "../../../../node/core/reconfig/ring-state.ts";
import { decodeRingState, encodeRingState } from "../../../../node/core/reconfig/ring-store.ts";
import { withDigest } from "../../../../node/core/ring/document.ts";
import { until } from "../../../support/until.ts";
import { makeMembers, makeRing, nodeId, ringStoreId } from "../../../support/virtual/ring-fixtures.ts";
import { keyNamed, writeOf } from "../../../support/virtual/sample-writes.ts";
import { findOffset, flipBit, listPages, zeroBlock } from "../../../support/real/flip-bit.ts";
import { MEBIBYTE, put, readValues } from "./sqlite/threaded-storage.ts";

const SELF = nodeId(0);
const KEYS = Array.from({ length: 400 }, (_, i) => `key-${i}`);

/** test/faults/corruption.test.ts shows that a cluster then repairs the unreadable rows. */
describe("Volume with corrupt files", () => {
  let root: string;
  let dataDir: string;
  let storage: Storage | undefined;
  const file = (name: string): string => join(dataDir, name);

  before(async () => {
    root = mkdtempSync(join(tmpdir(), "dynamokv-volume-"));
    dataDir = join(root, "data");
    const opened = await open();
    await Promise.all(KEYS.map((key) => put(opened, key, key)));
    await close();
    writeIdentity(dataDir, SELF);
    await writeRing(3);
    cpSync(dataDir, join(root, "intact"), { recursive: true });
  });
  beforeEach(() => {
    rmSync(dataDir, { recursive: true });
    cpSync(join(root, "intact"), dataDir, { recursive: true });
  });
  afterEach(close);
  after(() => rmSync(root, { recursive: true }));

  async function open(volume = new Volume(dataDir)): Promise<Storage> {
    const options = {
      readers: 1,
      limits: { maxSiblings: 100, maxRecordBytes: MEBIBYTE, maxHintBytes: MEBIBYTE },
      clock: wallClock,
      timers: nodeTimers,
      observer: { event: () => undefined },
      onFatal: (error: Error) => expect.fail(error.message),
      ballastBytes: 0,
      minFreeBytes: 0,
    };
    ({ storage } = await volume.open(SELF, options, () => undefined));
    return storage;
  }

  async function close(): Promise<void> {
    await storage?.close();
    storage = undefined;
  }

  const openError = (): Promise<string> => open().then(() => "it opened", String);

  async function writeRing(members: number): Promise<void> {
    const active = withDigest(makeRing({ members: makeMembers(members), partitions: 8 }), md5Digester);
    const state = serving({ active, store: ringStoreId(SELF), promised: undefined, accepted: undefined });
    await new FileRingStore(file("ring.json")).save(encodeRingState(state));
  }

  function quarantined(): string[] {
    return readdirSync(dataDir)
      .filter((name) => name.startsWith("quarantine-"))
      .flatMap((name) => readdirSync(file(name)))
      .filter((name) => !/-(?:wal|shm)$/.test(name));
  }

  function zeroLastLeaf(table: string): void {
    const pages = listPages(file("data.db"));
    zeroBlock(file("data.db"), pages.findLast(({ name, type }) => name === table && type === "leaf")!.offset);
  }

  const UNOPENABLE: Record<string, [name: string, corrupt: (path: string) => void]> = {
    "its first page is zeroed": ["data.db", (path) => zeroBlock(path, 0)],
    "its last page is cut off": ["data.db", (path) => truncateSync(path, statSync(path).size - PAGE_BYTES)],
    "the page with its identity is zeroed": ["data.db", () => zeroLastLeaf("merkle_changes")],
    "a column name has a flipped bit": ["data.db", (path) => flipBit(path, findOffset(path, "local_actor"))],
    "a column type has a flipped bit": ["data.db", (path) => flipBit(path, findOffset(path, "KEY,"), 0x20)],
    "its schema format has a flipped bit": ["data.db", (path) => flipBit(path, 47)],
    "its write version has a flipped bit": ["data.db", (path) => flipBit(path, 18)],
    "its header is zeroed": ["hints.db", (path) => zeroBlock(path, 0)],
    "it has a flipped bit": ["ring.json", (path) => flipBit(path, 200)],
  };
  for (const [what, [name, corrupt]] of Object.entries(UNOPENABLE))
    it(`quarantines ${name} and keeps the rows if ${what}`, async () => {
      corrupt(file(name));
      const opened = await open();
      expect(quarantined()).to.deep.equal([name]);
      expect(opened.stats().dataRows).to.equal(KEYS.length);
      await put(opened, "new", "value");
    });

  it("rebuilds an index once a read has hit its zeroed page, even on an only replica", async () => {
    await writeRing(1);
    zeroLastLeaf("record_position");
    const opened = await open();
    const readAll = () => Promise.all(KEYS.map((key) => readValues(opened, key)));
    await until(async () => !(await readAll()).includes("corrupt"));
    expect(await readAll()).to.deep.equal(KEYS.map((key) => [key]));
    await put(opened, "new", "value");
    await close();
    expect((await open()).stats().dataRows).to.equal(KEYS.length + 1);
    expect(quarantined()).to.deep.equal([]);
  });

  it("reports a zeroed table page as beyond repair, and keeps serving the other rows", async () => {
    zeroLastLeaf("record");
    const opened = await open();
    const reported: string[] = [];
    opened.onBeyondRepair((database) => reported.push(database));
    expect(await readValues(opened, KEYS.at(-1)!)).to.equal("corrupt");
    expect((await opened.store.coordinate(writeOf(KEYS.at(-1)!, "again")).durable).kind).to.equal("failed");
    await until(() => reported.includes("data"));
    expect(await readValues(opened, KEYS[0]!)).to.deep.equal([KEYS[0]]);
  });

  it("salvages an only replica at the restart after a listing has met a zeroed table page", async () => {
    await writeRing(1);
    zeroLastLeaf("record");
    const volume = new Volume(dataDir);
    const corrupt = await open(volume);
    await corrupt.store.verifyRows({ after: undefined, maxRows: KEYS.length });
    await new Promise<void>((restart) =>
      corrupt.onBeyondRepair((database) => volume.scheduleSalvage(database, nodeTimers, restart)),
    );
    await close();
    const opened = await open();
    expect(await readValues(opened, KEYS[0]!)).to.deep.equal([KEYS[0]]);
    expect(await readValues(opened, KEYS.at(-1)!)).to.equal("corrupt");
    await put(opened, KEYS.at(-1)!, "again");
  });

  it("does not tell a peer that a row below a zeroed page is corrupt, because a salvage finds it", async () => {
    zeroBlock(file("data.db"), listPages(file("data.db")).find(({ name }) => name === "record")!.offset);
    const { store } = await open();
    const read = await store.recordsAt({ positions: [keyNamed(KEYS[0]!).position], maxBytes: MEBIBYTE });
    expect(read.kind).to.equal("failed");
  });

  const CRASHES: Record<string, (files: ReturnType<typeof salvageFiles>) => void> = {
    "while it writes the new file": ({ complete, partial }) => {
      renameSync(complete, partial);
      truncateSync(partial, 2 * PAGE_BYTES);
    },
    "before it has quarantined the old file": () => undefined,
    "after it has quarantined the old file": ({ request }) => {
      rmSync(request);
      new Volume(dataDir).quarantine(["data"], "corrupt", () => undefined);
    },
  };
  for (const [when, crash] of Object.entries(CRASHES))
    it(`finishes a salvage that crashed ${when}`, async () => {
      await writeRing(1);
      writeFileSync(salvageFiles(file("data.db")).request, "");
      await salvageDatabase(dataDir, "data", () => undefined);
      crash(salvageFiles(file("data.db")));
      expect((await open()).stats().dataRows).to.equal(KEYS.length);
      expect(quarantined()).to.deep.equal(["data.db"]);
      expect(readdirSync(dataDir).join()).to.not.include("salvag");
    });

  const LOST: Record<string, (path: string) => void> = {
    "is empty": (path) => truncateSync(path),
    "has one byte left": (path) => truncateSync(path, 1),
    "is missing": (path) => rmSync(path),
  };
  for (const [what, corrupt] of Object.entries(LOST))
    it(`never starts an only replica whose data.db ${what}`, async () => {
      await writeRing(1);
      corrupt(file("data.db"));
      for (let start = 0; start < 2; start++)
        expect(await openError()).to.match(/data\.db .*no other replica/);
      expect(quarantined()).to.deep.equal([]);
    });

  it("takes the ring, but no vote, from the copy of a lost ring.json, unless the data is gone too", async () => {
    const stored = () => decodeRingState(new FileRingStore(file("ring.json")).load(), md5Digester);
    const reopenWithout = async (...names: string[]): Promise<void> => {
      for (const name of names) rmSync(file(name));
      await open();
      await close();
    };
    await reopenWithout();
    await reopenWithout("ring.json");
    expect(stored().state).to.equal("serving");
    expect(stored().store).to.not.equal(ringStoreId(SELF));
    await reopenWithout("ring.json", "data.db");
    expect(stored().state).to.equal("none");
  });

  it("stops if the replacement is corrupt too", async () => {
    zeroBlock(file("data.db"), 0);
    await open();
    await close();
    zeroBlock(file("data.db"), 0);
    expect(await openError()).to.include("the disk is probably failing");
    expect(quarantined()).to.deep.equal(["data.db"]);
  });

  for (const [field, offset] of [
    ["application ID", 71],
    ["schema version", 63],
  ] as const)
    it(`leaves a file with another ${field} alone, until it is asked to salvage it`, async () => {
      flipBit(file("data.db"), offset, 0x40);
      const [, request] = /its header is corrupt: create the empty file (\S+)/.exec(await openError())!;
      expect(quarantined()).to.deep.equal([]);
      writeFileSync(request!, "");
      const volume = new Volume(dataDir);
      volume.openIdentity();
      expect((await open(volume)).stats().dataRows).to.equal(KEYS.length);
    });

  it("restores a corrupt or missing node.json from the ring", async () => {
    const intact = readFileSync(file("node.json"), "utf8");
    for (const corrupt of [(path: string) => flipBit(path, findOffset(path, SELF)), rmSync]) {
      corrupt(file("node.json"));
      const volume = new Volume(dataDir);
      expect(volume.openIdentity()).to.deep.equal({ id: SELF, origin: "restored" });
      await open(volume);
      await close();
      expect(readFileSync(file("node.json"), "utf8")).to.equal(intact);
    }
  });

  it("leaves the node.json of a release with an older schema version alone", async () => {
    flipBit(file("data.db"), 63, SCHEMA_VERSION);
    writeFileSync(file("node.json"), "another format");
    const volume = new Volume(dataDir);
    volume.openIdentity();
    expect(await open(volume).catch(String)).to.include("has schema version");
    expect(readFileSync(file("node.json"), "utf8")).to.equal("another format");
  });
});
