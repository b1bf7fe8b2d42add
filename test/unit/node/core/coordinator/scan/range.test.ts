import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import * as fc from "fast-check";
import { SqliteDatabase } from "../../../../../../node/adapters/sqlite/database.ts";
import type { RangeRequest } from "../../../../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { IncomingRecord } from "../../../../../../node/core/ports/replica-store.ts";
import { MAX_PARTITIONS, partitionOf, positionOf } from "../../../../../../node/core/ring/ring.ts";
import { RANGE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { toClientName, toStoredName } from "../../../../../../node/core/version/item-name.ts";
import { emptyRecord, put } from "../../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../../node/core/version/vector-clock.ts";
import { makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import { StoreHarness } from "../../storage/store-harness.ts";
import { remove, set, update } from "../../version/document-writes.ts";
import {
  CART,
  CoordinatorHarness,
  DOCUMENT,
  hash,
  noOptions,
  NOW_MS,
  type SentRequest,
} from "../../../../../support/virtual/coordinator-harness.ts";

const ACTOR = parseActorId("00000000000000aa#1");
const EVERYWHERE = [0, 1, 2];

const numbered = (from: number, to: number): string[] =>
  Array.from({ length: to - from }, (_, i) => String(from + i).padStart(5, "0"));
const bytesOf = (text: string): Uint8Array => Buffer.from(text, "latin1");
const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("latin1");

type ItemState = "live" | "large" | "expired" | "deleted";

/** The record of an item after its put, or after the delete that follows it. */
function itemRecord(sort: string, state: ItemState, key: Uint8Array = CART.key): IncomingRecord {
  const name = toStoredName({ ...CART, key, sort: bytesOf(sort) });
  const value = {
    tombstone: false,
    value: state === "large" ? new Uint8Array(600_000) : bytesOf(sort),
    contentType: "",
    modifiedMs: NOW_MS,
    requestHash: "",
    expiry: state === "expired" ? { expiresAtMs: NOW_MS, renewableUntilMs: NOW_MS } : undefined,
  };
  let record = put(emptyRecord(name), { seen: emptyVectorClock, dot: { actor: ACTOR, n: 1 }, value });
  if (state === "deleted") {
    const tombstone = { ...value, tombstone: true, value: new Uint8Array(0) };
    record = put(record, { seen: record.vectorClock, dot: { actor: ACTOR, n: 2 }, value: tombstone });
  }
  return { position: positionOf(name, hash), record: encodeRecord(record), hintFor: [] };
}

/** Three owners with the real storage engine on SQLite files. The first is the coordinator. */
class RangeHarness extends CoordinatorHarness {
  readonly directory = mkdtempSync(join(tmpdir(), "dynamokv-range-"));
  readonly silent = new Set<NodeId>();
  readonly #databases: SqliteDatabase[] = [];
  readonly #stores = new Map<NodeId, StoreHarness>();
  /** The records and index entries that the readers of all nodes have read. */
  rowsRead = 0;

  constructor() {
    super({ at: 0, members: makeMembers(3) });
    for (const at of EVERYWHERE) {
      const options = { path: join(this.directory, `${at}.db`), cacheBytes: 1 << 20 };
      const data = new SqliteDatabase({ ...options, role: "write" });
      const reader = new SqliteDatabase({ ...options, role: "read" });
      const [read, itemKeys] = [reader.read.bind(reader), reader.itemKeys.bind(reader)];
      reader.read = (position) => (++this.rowsRead, read(position));
      reader.itemKeys = (range, limit) => {
        const keys = itemKeys(range, limit);
        this.rowsRead += keys.length;
        return keys;
      };
      this.#databases.push(reader, data);
      this.#stores.set(this.node(at), new StoreHarness({ data, readerData: reader, changesPerFold: 1_000 }));
    }
    this.readRange = (query) => this.on(this.self, (store) => store.readRange(query));
    this.localRead = (query) => this.on(this.self, (store) => store.read(query));
  }

  on<T>(node: NodeId, call: (store: StoreHarness["store"]) => Promise<T>): Promise<T> {
    const harness = this.#stores.get(node)!;
    return harness.until(call(harness.store));
  }

  async plant(records: readonly IncomingRecord[], owners: readonly number[]): Promise<void> {
    for (const at of owners)
      await this.on(this.node(at), (store) => Promise.all(records.map((record) => store.store(record))));
  }

  /** Reads one page, and lets the read repairs finish. Time passes only while a node is silent. */
  async page(request: Partial<RangeRequest> = {}) {
    const defaults = {
      ...CART,
      isReverse: false,
      limit: 100,
      projection: "records",
      options: noOptions,
    } as const;
    const pending = this.coordinator.range({ ...defaults, ...request });
    let isDone = false;
    void pending.then(() => (isDone = true));
    for (;;) {
      const sent = await this.sent();
      if (isDone && sent.length === 0) break;
      await Promise.all(sent.filter(({ to }) => !this.silent.has(to)).map((each) => this.#respondTo(each)));
      if (this.silent.size > 0) await this.advance(5);
    }
    await this.plant(this.storedRecords.splice(0), [0]);
    const result = await pending;
    if (result.kind === "failed") throw new Error(result.code);
    return { sorts: result.items.map(({ sort }) => textOf(sort)), next: result.next };
  }

  async all(request: Partial<RangeRequest> = {}): Promise<string[]> {
    const { sorts, next } = await this.page(request);
    return next === undefined ? sorts : [...sorts, ...(await this.all({ ...request, after: next }))];
  }

  close(): void {
    for (const database of this.#databases) database.close();
    rmSync(this.directory, { recursive: true });
  }

  async #respondTo(sent: SentRequest): Promise<void> {
    const { to, request } = sent;
    if (request.kind === "range")
      await this.respond(sent, RANGE.response, await this.on(to, (store) => store.readRange(request.body)));
    if (request.kind === "read")
      await this.respondToRead(sent, await this.on(to, (store) => store.read(request.body)));
    if (request.kind !== "replicate") return;
    await this.on(to, (store) => store.store(request.body));
    await this.ack(sent);
  }
}

describe("the name of an item", () => {
  const part = fc.uint8Array({ minLength: 1, maxLength: 255, size: "max" });

  it("survives storage, and puts the item in the partition of its key", async () => {
    await fc.assert(
      fc.property(part, part, part, (bucket, key, sort) => {
        const stored = toStoredName({ bucket, key, sort });
        expect(toClientName(stored)).to.deep.equal({ bucket, key, sort });
        const [own, ofKey] = [positionOf(stored, hash), positionOf({ bucket, key }, hash)];
        expect(partitionOf(own, MAX_PARTITIONS)).to.equal(partitionOf(ofKey, MAX_PARTITIONS));
      }),
    );
  });
});

describe("a range read", () => {
  let cluster: RangeHarness;
  beforeEach(() => (cluster = new RangeHarness()));
  afterEach(() => cluster.close());

  const plant = (sorts: readonly string[], state: ItemState, owners = EVERYWHERE): Promise<void> =>
    cluster.plant(
      sorts.map((sort) => itemRecord(sort, state)),
      owners,
    );

  it("applies bounds, prefix and cursor together to unsigned bytes, in both directions", async () => {
    const letters = ["\x00", "a", "\xff"];
    const sorts = letters.flatMap((first) => [first, ...letters.map((second) => first + second)]);
    await plant(sorts, "live");
    await cluster.plant(
      ["cars", "caru", "cart\x00"].map((key) => itemRecord("a", "live", bytesOf(key))),
      EVERYWHERE,
    );
    const bound = fc.option(fc.constantFrom(...sorts, "b"), { nil: undefined, freq: 2 });
    const bounds = { from: bound, to: bound, prefix: bound, after: bound };
    const query = fc.record({ ...bounds, isReverse: fc.boolean(), limit: fc.integer({ min: 1, max: 13 }) });
    await fc.assert(
      fc.property(query, async ({ isReverse, limit, ...texts }) => {
        const { from = "", to = "\u0100", prefix = "", after } = texts;
        const expected = sorts
          .filter((sort) => sort >= from && sort < to && sort.startsWith(prefix))
          .filter((sort) => after === undefined || (isReverse ? sort < after : sort > after));
        const names = Object.fromEntries(
          Object.entries(texts).map(([name, text]) => [name, text && bytesOf(text)]),
        );
        expect(await cluster.all({ ...names, isReverse, limit })).to.deep.equal(
          isReverse ? expected.reverse() : expected,
        );
      }),
    );
  });

  it("includes an item that an owner holds as a hint, and omits one whose delete it holds as a hint", async () => {
    await plant(["a", "b"], "live", [0]);
    const hints = [itemRecord("b", "deleted"), itemRecord("c", "live")];
    await cluster.plant(
      hints.map((hint) => ({ ...hint, hintFor: [cluster.node(1)] })),
      [0],
    );
    expect(await cluster.all({ options: { ...noOptions, r: 1 } })).to.deep.equal(["a", "c"]);
  });

  it("fills a page with the items behind a run of expired ones, since a watch covers only one page", async () => {
    await plant([...numbered(0, 500), ...numbered(502, 1_000)], "expired");
    await plant(numbered(500, 502), "live");
    for (const isReverse of [false, true]) {
      const { sorts, next } = await cluster.page({ isReverse, limit: 3 });
      expect([sorts.sort(), next]).to.deep.equal([numbered(500, 502), undefined]);
    }
  });

  it("ends a page at its size limit, with a cursor only if items remain", async () => {
    await plant(["a", "b", "c"], "large");
    expect(await cluster.page()).to.deep.equal({ sorts: ["a", "b"], next: bytesOf("b") });
    expect(await cluster.page({ from: bytesOf("b") })).to.deep.equal({ sorts: ["b", "c"], next: undefined });
  });

  it("includes an item that has expired on one owner, which missed its renewal", async () => {
    await plant(["a"], "expired", [0]);
    await plant(["a"], "live", [1, 2]);
    expect(await cluster.all()).to.deep.equal(["a"]);
  });

  it("does not skip an item that lies beyond the end of one owner's list, and that another owner lacks", async () => {
    await plant([...numbered(0, 300), "z"], "live");
    await plant(numbered(0, 300), "deleted", [0]);
    await plant(["y"], "live", [1, 2]);
    expect(await cluster.all({ limit: 10 })).to.deep.equal(["y", "z"]);
  });

  it("hedges instead of waiting for a silent owner, and fails without R owners", async () => {
    await plant(["a"], "live");
    for (const at of [1, 2]) {
      const startedMs = cluster.monotonicMs;
      cluster.silent.clear();
      cluster.silent.add(cluster.node(at));
      expect(await cluster.all()).to.deep.equal(["a"]);
      expect(cluster.monotonicMs - startedMs, "virtual time").to.be.below(100);
    }
    cluster.unreachable.add(cluster.node(1));
    expect(await cluster.all().catch(String)).to.equal("Error: quorum_unreachable");
  });

  describe("of the head of a queue", () => {
    async function readHead(): Promise<{ sorts: string[]; rows: number }> {
      cluster.rowsRead = 0;
      const { sorts } = await cluster.page({ limit: 10 });
      return { sorts, rows: cluster.rowsRead };
    }

    it("reads no more rows as deleted items pile up", async () => {
      await plant(numbered(0, 1_100), "live");
      const { rows } = await readHead();
      await plant(numbered(0, 1_000), "deleted");
      expect(await readHead()).to.deep.equal({ sorts: numbered(1_000, 1_010), rows });
    });

    it("reads no more rows as emptied documents pile up", async () => {
      const apply = async (sorts: string[], isEmptied: boolean): Promise<number> => {
        const records = sorts.map((sort) => {
          const name = toStoredName({ ...DOCUMENT, sort: bytesOf(sort) });
          const created = update(emptyRecord(name), [set(["a"], 1)]);
          const record = encodeRecord(isEmptied ? update(created, [remove(["a"])]) : created);
          return { position: positionOf(name, hash), record, hintFor: [] };
        });
        await cluster.plant(records, EVERYWHERE);
        cluster.rowsRead = 0;
        expect((await cluster.page({ ...DOCUMENT, limit: 10 })).sorts[0]).to.equal(
          isEmptied ? "00200" : "00000",
        );
        return cluster.rowsRead;
      };
      const rows = await apply(numbered(0, 300), false);
      expect(await apply(numbered(0, 200), true)).to.equal(rows);
    });

    for (const behind of EVERYWHERE)
      it(`fills the page if owner ${behind} has missed many deletes, and repairs it`, async () => {
        const others = EVERYWHERE.filter((at) => at !== behind);
        await plant(numbered(0, 700), "live");
        const { rows } = await readHead();
        await plant(numbered(0, 600), "deleted", others);
        expect((await readHead()).sorts).to.deep.equal(numbered(600, 610));
        expect(await readHead()).to.deep.equal({ sorts: numbered(600, 610), rows });
      });
  });

  it("finds an item that one owner's index has lost, and the scrub restores the entry", async () => {
    await plant(["a", "b", "c"], "live");
    const file = new Sqlite(join(cluster.directory, "0.db"));
    file.exec("UPDATE record SET item = NULL WHERE id = 2");
    file.close();
    const ownList = (): Promise<string[]> => cluster.all({ options: { ...noOptions, r: 1 } });
    expect([await ownList(), await cluster.all()]).to.deep.equal([
      ["a", "c"],
      ["a", "b", "c"],
    ]);
    await cluster.on(cluster.self, async (store) => {
      const read = await store.verifyRows({ after: undefined, maxRows: 10 });
      if (read.kind === "read") await store.reindexExpiry(read.misindexed);
    });
    expect(await ownList()).to.deep.equal(["a", "b", "c"]);
  });
});
