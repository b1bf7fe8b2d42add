import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import type { HintBatch, PendingHint } from "../../../../../node/core/ports/node-store.ts";
import { partitionOf } from "../../../../../node/core/ring/ring.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { keyNamed, OWNER_A, OWNER_B, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../../core/storage/store-harness.ts";
import { flipBit, findOffset } from "../../../../support/real/flip-bit.ts";

const NAMES = ["first", "cart", "third"];
const PAGE_BYTES = 4_096;
const limits = { rows: 10, bytes: 1_000_000 };

/**
 * The order of a position's occurrences in a file with three rows, where each table and index is one page.
 */
const OCCURRENCES = { row: 0, positions: 1, owners: 2 } as const;

/** Flips a bit in one of the two indexes of a real file, or in an indexed column of a row. */
describe("SqliteDatabase: corrupt indexes", () => {
  let directory: string;
  let databases: SqliteDatabase[];
  let harness: StoreHarness;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-index-"));
    open();
  });
  afterEach(() => {
    close();
    rmSync(directory, { recursive: true });
  });

  function open(): void {
    const connection = (name: string, role: "write" | "read") =>
      new SqliteDatabase({ path: join(directory, name), role, cacheBytes: 1 << 20 });
    const [data, hints] = ["data.db", "hints.db"].map((name) => connection(name, "write"));
    const [readerData, readerHints] = ["data.db", "hints.db"].map((name) => connection(name, "read"));
    databases = [readerData!, readerHints!, data!, hints!];
    harness = new StoreHarness({
      data: data!,
      hints: hints!,
      readerData: readerData!,
      readerHints: readerHints!,
    });
  }

  /** The writers close last, and thereby checkpoint the rest of the WAL. */
  function close(): void {
    for (const database of databases.splice(0)) database.close();
  }

  async function put(name: string, value: string, ...hintFor: (typeof OWNER_A)[]): Promise<string> {
    const durable = await harness.until(harness.store.coordinate(writeOf(name, value, { hintFor })).durable);
    return durable.kind === "ok" ? "ok" : durable.code;
  }

  async function putThree(...owners: (typeof OWNER_A)[]): Promise<void> {
    for (const name of NAMES) expect(await put(name, `value of ${name}`, ...owners)).to.equal("ok");
  }

  /** @param at offset from the first byte of the position; in an index, 16 is the rowid */
  function corrupt(file: string, occurrence: keyof typeof OCCURRENCES, at: number, mask = 1): void {
    close();
    const path = join(directory, file);
    const bytes = readFileSync(path);
    const { position } = keyNamed("cart");
    const found: number[] = [];
    for (let i = bytes.indexOf(position); i >= 0; i = bytes.indexOf(position, i + 1)) found.push(i);
    expect(new Set(found.map((each) => Math.floor(each / PAGE_BYTES))).size).to.equal(found.length);
    flipBit(path, found[OCCURRENCES[occurrence]]! + at, mask);
    open();
  }

  /** @param needle must occur exactly once in data.db */
  function flipBitOf(needle: string): void {
    close();
    const path = join(directory, "data.db");
    flipBit(path, findOffset(path, needle));
    open();
  }

  async function readStatus(name: string): Promise<string> {
    return (await harness.until(harness.store.read({ ...keyNamed(name), want: "record" }))).kind;
  }

  async function batchFor(owner: typeof OWNER_A): Promise<Extract<HintBatch, { kind: "read" }>> {
    const batch = await harness.until(harness.store.hintsFor({ owner, after: undefined, limits }));
    if (batch.kind !== "read") throw new Error(batch.message);
    return batch;
  }

  function nameOf({ record }: PendingHint): string {
    return Buffer.from(decodeRecord(record!).key).toString();
  }

  /**
   * Delivers hints as the handoff does, to an owner that accepts each hint at its correct position. Returns
   * the keys of the delivered hints and the number of lost hints.
   */
  async function deliverAll(owner: typeof OWNER_A): Promise<{ delivered: string[]; lost: number }> {
    const delivered: string[] = [];
    let lost = 0;
    for (let rounds = 0; rounds < 3; rounds++) {
      const { hints, corruptHints } = await batchFor(owner);
      for (const { position } of corruptHints) {
        const repaired = await harness.until(harness.store.repairHint({ position, owner }));
        if (repaired.kind === "failed" && repaired.code === "hint_lost") lost += 1;
        else expect(repaired.kind === "ok", JSON.stringify(repaired)).to.equal(true);
      }
      for (const hint of hints) {
        expect(hint.position).to.deep.equal(keyNamed(nameOf(hint)).position);
        delivered.push(nameOf(hint));
        const { position, digest } = hint;
        expect((await harness.until(harness.store.deleteHint({ position, digest, owner }))).kind).to.equal(
          "ok",
        );
      }
    }
    return { delivered: [...new Set(delivered)].sort(), lost };
  }

  function eventsOf(kind: string) {
    return harness.events.filter((event) => event.kind === kind);
  }

  const cases = [
    { occurrence: "positions", at: 0, mask: 1, what: "a position in the position index" },
    { occurrence: "positions", at: 15, mask: 1, what: "the last byte of a position in the position index" },
    {
      occurrence: "positions",
      at: 16,
      mask: 1,
      what: "a rowid in the position index, pointing to another row",
    },
    { occurrence: "positions", at: 16, mask: 64, what: "a rowid in the position index, pointing to no row" },
    { occurrence: "owners", at: 0, mask: 1, what: "a position in the owner index" },
    { occurrence: "owners", at: 15, mask: 1, what: "the last byte of a position in the owner index" },
    { occurrence: "owners", at: 16, mask: 1, what: "a rowid in the owner index" },
    { occurrence: "row", at: 0, mask: 1, what: "a row's position" },
    { occurrence: "row", at: 15, mask: 1, what: "the last byte of a row's position" },
  ] as const;
  for (const { occurrence, at, mask, what } of cases) {
    it(`loses no hint and keeps correct counts after a bit flip in ${what}`, async () => {
      await putThree(OWNER_A, OWNER_B);
      corrupt("hints.db", occurrence, at, mask);
      expect(await deliverAll(OWNER_A)).to.deep.equal({ delivered: [...NAMES].sort(), lost: 0 });
      expect([...harness.store.rows().hintsByOwner]).to.deep.equal([[OWNER_B, 3]]);
      expect(await deliverAll(OWNER_B)).to.deep.equal({ delivered: [...NAMES].sort(), lost: 0 });
      expect(harness.store.rows()).to.deep.include({ hints: 0, hintMarkers: 0, hintsByOwner: new Map() });
    });
  }

  it("loses no hint when an entry of the owner index has a 17-byte position", async () => {
    await putThree(OWNER_A);
    // The position is preceded by 46 bytes of owners and checksum, and by the types of the position and the
    // rowid.
    corrupt("hints.db", "owners", -48, 2);
    expect(await deliverAll(OWNER_A)).to.deep.equal({ delivered: [...NAMES].sort(), lost: 0 });
    expect(harness.store.rows().hints).to.equal(0);
  });

  for (const at of [0, 15]) {
    it(`detects and reports an owner index entry whose position has no row: byte ${at}`, async () => {
      await putThree(OWNER_A);
      corrupt("hints.db", "owners", at);
      expect((await batchFor(OWNER_A)).corruptHints).to.have.length(1);
      expect(eventsOf("row_corrupt")).to.deep.equal([{ kind: "row_corrupt", database: "hints" }]);
      await deliverAll(OWNER_A);
      expect(eventsOf("indexes_rebuilt")).to.deep.equal([
        { kind: "indexes_rebuilt", database: "hints", rowsDisplaced: 0 },
      ]);
    });
  }

  it("rebuilds the indexes at most once a minute for reported positions that have no row", async () => {
    await putThree(OWNER_A);
    for (const name of ["not", "kept"]) {
      const { position } = keyNamed(name);
      expect((await harness.until(harness.store.repairHint({ position, owner: OWNER_A }))).kind).to.equal(
        "ok",
      );
    }
    expect(eventsOf("indexes_rebuilt")).to.have.length(1);
  });

  it("restores a valid hint to its correct position when the row's position is corrupt and the indexes are rebuilt", async () => {
    await putThree(OWNER_A);
    corrupt("hints.db", "row", 15);
    const hints = databases[3]!;
    hints.begin();
    hints.rebuildIndexes();
    hints.commit();
    hints.takeRebuilt();
    expect((await batchFor(OWNER_A)).corruptHints).to.have.length(1);
    expect(await deliverAll(OWNER_A)).to.deep.equal({ delivered: [...NAMES].sort(), lost: 0 });
    expect(harness.store.rows().hints).to.equal(0);
  });

  for (const file of ["data.db", "hints.db"]) {
    const hintFor = file === "hints.db" ? [OWNER_A] : [];
    for (const mask of [1, 64]) {
      it(`accepts a put when the key's index entry points to another row: ${file}, bit ${mask}`, async () => {
        await putThree(...hintFor);
        corrupt(file, "positions", 16, mask);
        expect(await put("cart", "newer", ...hintFor)).to.equal("ok");
        for (const name of NAMES) {
          const read = await harness.until(harness.store.read({ ...keyNamed(name), want: "record" }));
          if (read.kind !== "found") throw new Error(`${name}: ${read.kind}`);
          const values = decodeRecord(read.record!).siblings.map(({ value }) =>
            Buffer.from(value).toString(),
          );
          expect(values).to.have.members(name === "cart" ? ["value of cart", "newer"] : [`value of ${name}`]);
        }
        expect(eventsOf("indexes_rebuilt")).to.have.length(1);
      });
    }
  }

  for (const rewrite of [undefined, true] as const) {
    it(`does not overwrite the wrong row when that row is corrupt too: ${rewrite ? "repair" : "put"}`, async () => {
      await putThree();
      const cart = await harness.until(harness.store.read({ ...keyNamed("cart"), want: "record" }));
      if (cart.kind !== "found") throw new Error(cart.kind);
      const record = cart.record!.slice();
      corrupt("data.db", "positions", 16);
      flipBitOf("value of third");
      expect([await readStatus("cart"), await readStatus("third")]).to.deep.equal(["corrupt", "corrupt"]);
      const { position } = keyNamed("cart");
      if (rewrite === undefined) expect(await put("cart", "newer")).to.equal("ok");
      else {
        const stored = await harness.until(harness.store.store({ position, record, hintFor: [], rewrite }));
        expect(stored.kind).to.equal("ok");
      }
      expect([await readStatus("cart"), await readStatus("third")]).to.deep.equal(["found", "corrupt"]);
      expect(harness.store.rows().data).to.equal(3);
      expect(eventsOf("indexes_rebuilt")).to.have.length(1);
    });
  }

  it("does not mistake another row for the one that an owner missed", async () => {
    await putThree(OWNER_A);
    corrupt("hints.db", "positions", 16);
    const { position } = keyNamed("cart");
    expect((await harness.until(harness.store.addHintMarker({ position, owners: [OWNER_B] }))).kind).to.equal(
      "ok",
    );
    expect((await deliverAll(OWNER_B)).delivered).to.deep.equal(["cart"]);
    expect((await deliverAll(OWNER_A)).delivered).to.deep.equal([...NAMES].sort());
  });

  it("stops counting a hint for both of its owners when its owner list is corrupt", async () => {
    await putThree(OWNER_A, OWNER_B);
    close();
    const path = join(directory, "hints.db");
    flipBit(path, findOffset(path, OWNER_A, findOffset(path, keyNamed("cart").position)));
    open();
    expect((await deliverAll(OWNER_A)).lost).to.equal(1);
    expect([...harness.store.rows().hintsByOwner]).to.deep.equal([[OWNER_B, 2]]);
    expect(harness.store.rows().hints).to.equal(2);
  });

  describe("records in file order", () => {
    async function streamed(partitions: number[], partitionCount: number): Promise<string[]> {
      const query = { partitions, partitionCount, afterId: 0, maxRows: 10, maxBytes: limits.bytes };
      const read = await harness.until(harness.store.fileRecords(query));
      if (read.kind !== "read") throw new Error(read.message);
      return read.rows.map(({ record }) => Buffer.from(decodeRecord(record).key).toString());
    }

    beforeEach(() => putThree());

    it("are those of the requested partition, for any number of partitions", async () => {
      for (const count of [8, 256, 4_096]) {
        const partitionOfName = (name: string): number => partitionOf(keyNamed(name).position, count);
        for (const partition of NAMES.map(partitionOfName).flatMap((each) => [each, each ^ 1]))
          expect(await streamed([partition], count)).to.deep.equal(
            NAMES.filter((name) => partitionOfName(name) === partition),
          );
      }
    });

    it("leave out a corrupt row, and one that the index hides", async () => {
      expect(await streamed([0], 1)).to.deep.equal(NAMES);
      flipBitOf("value of first");
      corrupt("data.db", "positions", 15);
      expect(await streamed([0], 1)).to.deep.equal(["third"]);
    });
  });
});
