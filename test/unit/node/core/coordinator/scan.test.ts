import { expect } from "chai";
import { endOfPage, mergeLists, type OwnerList } from "../../../../../node/core/coordinator/scan.ts";
import type { PageResult, PageRequest, ReadResult } from "../../../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { StoredRow } from "../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import type { PageRow } from "../../../../../node/core/ports/scan.ts";
import type { BucketSettings } from "../../../../../node/core/ring/ring.ts";
import { PAGE } from "../../../../../node/core/rpc/replica-endpoints.ts";
import { readPage } from "../../../../../node/core/storage/reader/reader.ts";
import { applyCoordinated } from "../../../../../node/core/storage/writer/apply.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { compareBytes, merge } from "../../../../../node/core/version/record.ts";
import { ActorMint } from "../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../property-defaults.ts";
import { membersOf, ringOf } from "../reconfig/made-ring.ts";
import { mulberry } from "../ring/seeded.ts";
import { MemoryDatabase } from "../storage/memory-database.ts";
import { keyNamed, writeOf } from "../storage/sample-writes.ts";
import { CART, CoordinatorHarness, hash, noOptions, type SentRequest } from "./coordinator-harness.ts";

const clock = { monotonicMs: () => 0 };
const NAMES = ["a", "b", "c", "d", "e", "f", "g", "h"];

let actors = 0;

function rowOf(name: string, value: string, more: Partial<CoordinatedWrite> = {}): StoredRow {
  const limits = { maxSiblings: 9, maxRecordBytes: 9_999_999 };
  const actor = (++actors).toString(16).padStart(16, "0");
  const tools = { mint: new ActorMint(actor), limits, hash, due: { overMs: 0 }, wasReplaced: () => false };
  const write = writeOf(name, value, { requestId: value, ...more });
  const result = applyCoordinated({ state: "absent" }, write, tools);
  if (!result.ok) throw new Error(result.message);
  return result.row!;
}

/**
 * Three nodes that each own every key. The first is the coordinator, and the harness responds for the others.
 */
class PageHarness extends CoordinatorHarness {
  readonly disks = new Map<NodeId, MemoryDatabase>();
  readonly silent = new Set<NodeId>();
  asked: SentRequest[] = [];

  constructor(buckets: readonly BucketSettings[] = []) {
    super({ at: 0, ring: { ...ringOf({ members: membersOf(3) }), buckets } });
    for (const at of [0, 1, 2]) this.disks.set(this.node(at), new MemoryDatabase());
    this.readPage = async (query) => this.#list(this.self, query);
    this.ownRead = async (query) => this.#found(this.self, query.position);
  }

  plant(row: StoredRow, ...at: number[]): void {
    for (const i of at) this.disks.get(this.node(i))!.plant(row);
  }

  async page(request: Partial<PageRequest> = {}): Promise<PageResult> {
    const asked = { bucket: undefined, prefix: new Uint8Array(0), after: undefined, limit: 99 } as const;
    const answer = this.coordinator.page({ ...asked, shows: "keys", options: noOptions, ...request });
    let outcome: PageResult | undefined;
    void answer.then((page) => (outcome = page));
    for (;;) {
      const sent = await this.sent();
      if (outcome !== undefined) return outcome;
      this.asked.push(...sent);
      for (const each of sent) if (!this.silent.has(each.to)) await this.#answer(each);
      await this.advance(10);
    }
  }

  async #answer(sent: SentRequest): Promise<void> {
    const { to, request } = sent;
    if (request.kind === "page") await this.respond(sent, PAGE.response, this.#list(to, request.body));
    else if (request.kind === "read") {
      const found = this.#found(to, request.body.position);
      const isDigest = found.status === "found" && request.body.want === "digest";
      await this.show(sent, isDigest ? { ...found, record: undefined } : found);
    } else await this.ack(sent);
  }

  #list(node: NodeId, query: Parameters<typeof readPage>[0]) {
    return readPage(query, { data: this.disks.get(node)!, hints: new MemoryDatabase() }, { hash, clock });
  }

  #found(node: NodeId, position: Uint8Array) {
    const row = this.disks.get(node)!.read(position);
    if (row === undefined) return { status: "not_found" } as const;
    return { status: "found", record: row.record, digest: row.digest, hintFor: [] } as const;
  }
}

function keysOf(outcome: PageResult): string[] {
  if (outcome.kind === "failed") throw new Error(outcome.message);
  return outcome.records.map(({ key }) => new TextDecoder().decode(key));
}

describe("a page of a scan", () => {
  const place = (name: string): string => Buffer.from(keyNamed(name).position).toString("hex");
  const inOrder = [...NAMES].sort((a, b) => (place(a) < place(b) ? -1 : 1));
  let harness: PageHarness;
  beforeEach(() => (harness = new PageHarness()));

  it("walks through all keys in the order of positions, each of them once", async () => {
    for (const name of NAMES) harness.plant(rowOf(name, name), 0, 1, 2);
    const found: string[] = [];
    let after: Uint8Array | undefined;
    do {
      const page = await harness.page({ limit: 3, after });
      found.push(...keysOf(page));
      after = page.kind === "page" ? page.next : undefined;
    } while (after !== undefined);
    expect(found).to.deep.equal(inOrder);
    expect(
      harness.asked.every(({ request }) => request.kind === "page"),
      "no gets",
    ).to.equal(true);
  });

  it("reads a record by a get where owners differ, so it shows no deleted one", async () => {
    harness.plant(rowOf("a", "one"), 0, 1, 2);
    harness.plant(rowOf("b", "missed by the first"), 1, 2);
    harness.plant(rowOf("c", "", { tombstone: true }), 0, 1, 2);
    expect(keysOf(await harness.page())).to.deep.equal(inOrder.filter((name) => "ab".includes(name)));
    expect(harness.ownStored.length, "the get repaired it").to.equal(1);
  });

  it("asks the next owner if one is silent, and fails if R cannot answer", async () => {
    for (const name of NAMES) harness.plant(rowOf(name, name), 0, 1, 2);
    harness.silent.add(harness.node(1));
    expect(keysOf(await harness.page())).to.deep.equal(inOrder);
    harness.silent.add(harness.node(2));
    expect(await harness.page()).to.include({ kind: "failed", code: "quorum_unreachable" });
    expect(keysOf(await harness.page({ options: { ...noOptions, r: 1 } }))).to.deep.equal(inOrder);
  });

  it("shows a record as a get does, and keeps a segment apart from the others", async () => {
    for (const name of NAMES) harness.plant(rowOf(name, name), 0, 1, 2);
    const parts: string[] = [];
    for (const index of [0, 1, 2]) {
      const page = await harness.page({ shows: "records", segment: { index, of: 3 } });
      parts.push(...keysOf(page));
      if (page.kind === "page")
        for (const { key, context, siblings } of page.records) {
          const got = await harness.page({ shows: "records", prefix: key });
          expect(got).to.deep.include({
            records: [{ bucket: keyNamed("a").bucket, key, context, siblings }],
          });
        }
    }
    expect(parts).to.deep.equal(inOrder);
  });

  it("shows what a get shows in a bucket with the latest value: one, or none beside a delete", async () => {
    harness = new PageHarness([{ name: "carts", conflicts: "latest" }]);
    const cart = new TextDecoder().decode(CART.key);
    const rows = ["older", "newer", ""].map((text, i) =>
      rowOf(cart, text, { tombstone: text === "", modifiedMs: i + 1 }),
    );
    for (const [count, expected] of [
      [2, ["newer"]],
      [3, []],
    ] as const) {
      const records = rows.slice(0, count).map(({ record }) => decodeRecord(record));
      const record = encodeRecord(records.reduce(merge));
      harness.plant({ ...rows[0]!, record, digest: hash.md5(record) }, 0, 1, 2);
      const page = await harness.page({ shows: "records" });
      const got = harness.get();
      for (const sent of await harness.sent())
        await harness.show(sent, { status: "found", record: undefined, digest: hash.md5(record), hintFor: [] });
      const { siblings, context } = (await got) as Extract<ReadResult, { kind: "read" }>;
      expect(siblings.map(({ value }) => new TextDecoder().decode(value))).to.deep.equal(expected);
      const shown = expected.length === 0 ? [] : [{ ...CART, siblings, context }];
      expect(page).to.deep.include({ records: shown });
      expect(keysOf(await harness.page())).to.have.length(expected.length);
    }
  });
});

/**
 * A write in a model of paging. Three owners hold the keys, and each has missed different writes, but every
 * write is on at least two of them. Each page queries two owners, which stop at arbitrary positions. A
 * correct scan returns every key whose latest write is a value exactly once and in order, and no deleted key.
 */
interface Write {
  readonly version: number;
  readonly isLive: boolean;
}

const OWNERS = [0, 1, 2];
const R = 2;
const KEYS = 25;
const END = positionOf(KEYS);
const nothing = new Uint8Array(0);

function positionOf(key: number): Uint8Array {
  return new Uint8Array(16).fill(key + 1);
}

function keyAt(position: Uint8Array): number {
  return position[0]! - 1;
}

interface Rules {
  readonly end: typeof endOfPage;
  /** Whether a record is returned based on a single owner's list. */
  readonly takesAny: boolean;
}

function isRight(seed: number, rules: Rules): boolean {
  const random = mulberry(seed);
  const below = (n: number): number => Math.floor(random() * n);
  const some = (count: number): number[] => {
    const left = [...OWNERS];
    return Array.from({ length: count }, () => left.splice(below(left.length), 1)[0]!);
  };
  const held = OWNERS.map(() => new Map<number, Write>());
  const latest = new Map<number, Write>();
  for (let version = 1; version <= 40; version++) {
    const key = below(KEYS);
    const write = { version, isLive: random() < 0.6 };
    latest.set(key, write);
    for (const owner of some(random() < 0.4 ? 2 : 3)) held[owner]!.set(key, write);
  }
  const get = (key: number): Write | undefined =>
    some(R)
      .flatMap((owner) => held[owner]!.get(key) ?? [])
      .sort((a, b) => b.version - a.version)[0];

  const shown: [number, number][] = [];
  for (let after = new Uint8Array(16) as Uint8Array; compareBytes(after, END) < 0;) {
    const lists = some(R).map((owner) => listOf(held[owner]!, after, 1 + below(6)));
    const end = rules.end(lists, END);
    for (const { position, record } of mergeLists(lists, { end, r: R })) {
      const key = keyAt(position);
      const listed = rules.takesAny ? firstOf(lists, position) : record;
      const version = listed === undefined ? get(key)?.version : listed[0];
      const write = held.map((each) => each.get(key)).find((each) => each?.version === version);
      if (write?.isLive === true) shown.push([key, write.version]);
    }
    after = end;
  }
  const wanted = [...latest].filter(([, { isLive }]) => isLive).sort(([a], [b]) => a - b);
  return JSON.stringify(shown) === JSON.stringify(wanted.map(([key, { version }]) => [key, version]));
}

function firstOf(lists: readonly OwnerList[], position: Uint8Array): Uint8Array | undefined {
  const rows = lists.flatMap((list) => list.rows);
  return rows.find((row) => compareBytes(row.position, position) === 0)?.record;
}

function listOf(held: ReadonlyMap<number, Write>, after: Uint8Array, limit: number): OwnerList {
  const rows: PageRow[] = [...held]
    .sort(([a], [b]) => a - b)
    .map(([key, { version }]) => ({
      position: positionOf(key),
      digest: new Uint8Array(16).fill(version),
      bucket: nothing,
      key: nothing,
      record: Uint8Array.of(version),
    }))
    .filter(({ position }) => compareBytes(position, after) > 0);
  return { rows: rows.slice(0, limit), through: rows.length > limit ? rows[limit - 1]!.position : undefined };
}

const greatest: typeof endOfPage = (lists, most) => {
  const ends = lists.map(({ through }) => through ?? most).sort(compareBytes);
  return ends.at(-1)!;
};

describe("pages of R owners that differ", () => {
  const wrong = (rules: Rules, schedules: number): number => {
    let count = 0;
    for (let seed = 1; seed <= schedules; seed++) if (!isRight(seed, rules)) count += 1;
    return count;
  };

  it("show each key once, in order, as a get would", () => {
    expect(wrong({ end: endOfPage, takesAny: false }, scaled(500))).to.equal(0);
  });

  it("miss keys if a page ends at the greatest `through`, and show old ones if any list is believed", () => {
    expect(wrong({ end: greatest, takesAny: false }, 200)).to.be.greaterThan(20);
    expect(wrong({ end: endOfPage, takesAny: true }, 200)).to.be.greaterThan(50);
  });
});
