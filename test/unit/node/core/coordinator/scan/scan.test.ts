import { expect } from "chai";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import {
  findPageEnd,
  mergeLists,
  type OwnerList,
} from "../../../../../../node/core/coordinator/scan/page.ts";
import { POSITION_ORDER } from "../../../../../../node/core/coordinator/scan/scan.ts";
import type { PageResult, PageRequest, ReadResult } from "../../../../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { StoredRow } from "../../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import type { PageRow } from "../../../../../../node/core/ports/scan.ts";
import { positionOf as positionOfKey } from "../../../../../../node/core/ring/ring.ts";
import { PAGE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { readLocalPage } from "../../../../../../node/core/storage/reader/page.ts";
import { applyCoordinated } from "../../../../../../node/core/storage/writer/apply.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { merge } from "../../../../../../node/core/version/record.ts";
import { ActorAllocator } from "../../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import { SeededRandom } from "../../../../../support/seeded-random.ts";
import { MemoryDatabase } from "../../storage/memory-database.ts";
import { keyNamed, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import {
  CART,
  CoordinatorHarness,
  hash,
  noOptions,
  type SentRequest,
  SESSION,
} from "../../../../../support/virtual/coordinator-harness.ts";

const clock = { monotonicMs: () => 0 };
const NAMES = ["a", "b", "c", "d", "e", "f", "g", "h"];

let actors = 0;

function rowOf(name: string, value: string, overrides: Partial<CoordinatedWrite> = {}): StoredRow {
  const limits = { maxSiblings: 9, maxRecordBytes: 9_999_999 };
  const actor = (++actors).toString(16).padStart(16, "0");
  const deps = {
    actors: new ActorAllocator(() => actor),
    limits,
    hash,
    expiry: { expiredBeforeMs: 0 },
    findSuperseded: () => undefined,
  };
  const write = writeOf(name, value, overrides);
  const result = applyCoordinated({ state: "absent" }, write, deps);
  if (result.kind === "failed") throw new Error(result.message);
  return result.row!;
}

/**
 * Three nodes that each own every key. The first is the coordinator, and the harness responds for the others.
 */
class PageHarness extends CoordinatorHarness {
  readonly disks = new Map<NodeId, MemoryDatabase>();
  readonly unresponsive = new Set<NodeId>();
  requests: SentRequest[] = [];

  constructor(name = CART) {
    super({ at: 0, name, members: makeMembers(3) });
    for (const at of [0, 1, 2]) this.disks.set(this.node(at), new MemoryDatabase());
    this.readPage = async (query) => this.#list(this.self, query);
    this.localRead = async (query) => this.#found(this.self, query.position);
  }

  plant(row: StoredRow, ...at: number[]): void {
    for (const i of at) this.disks.get(this.node(i))!.injectRow(row);
  }

  async page(request: Partial<PageRequest> = {}): Promise<PageResult> {
    const defaults = { bucket: undefined, prefix: new Uint8Array(0), after: undefined, limit: 99 } as const;
    const pending = this.coordinator.scan({
      ...defaults,
      projection: "keys",
      options: noOptions,
      ...request,
    });
    let result: PageResult | undefined;
    void pending.then((page) => (result = page));
    for (;;) {
      const sent = await this.sent();
      if (result !== undefined) return result;
      this.requests.push(...sent);
      for (const each of sent) if (!this.unresponsive.has(each.to)) await this.#respondTo(each);
      await this.advance(10);
    }
  }

  async #respondTo(sent: SentRequest): Promise<void> {
    const { to, request } = sent;
    if (request.kind === "page") await this.respond(sent, PAGE.response, this.#list(to, request.body));
    else if (request.kind === "read") {
      const found = this.#found(to, request.body.position);
      const isDigest = found.kind === "found" && request.body.want === "digest";
      await this.respondToRead(sent, isDigest ? { ...found, record: undefined } : found);
    } else await this.ack(sent);
  }

  #list(node: NodeId, query: Parameters<typeof readLocalPage>[0]) {
    return readLocalPage(
      query,
      { data: this.disks.get(node)!, hints: new MemoryDatabase() },
      { hash, clock },
    );
  }

  #found(node: NodeId, position: Uint8Array) {
    const row = this.disks.get(node)!.read(position);
    if (row === undefined) return { kind: "not_found" } as const;
    return { kind: "found", record: row.record, digest: row.digest, hintFor: [] } as const;
  }
}

function keysOf(result: PageResult): string[] {
  if (result.kind === "failed") throw new Error(result.message);
  return result.records.map(({ key }) => new TextDecoder().decode(key));
}

describe("scan page", () => {
  const positionHex = (name: string): string => Buffer.from(keyNamed(name).position).toString("hex");
  const sortedNames = [...NAMES].sort((a, b) => (positionHex(a) < positionHex(b) ? -1 : 1));
  let harness: PageHarness;
  beforeEach(() => (harness = new PageHarness()));

  it("returns every key exactly once, in position order", async () => {
    for (const name of NAMES) harness.plant(rowOf(name, name), 0, 1, 2);
    const found: string[] = [];
    let after: Uint8Array | undefined;
    do {
      const page = await harness.page({ limit: 3, after });
      found.push(...keysOf(page));
      after = page.kind === "page" ? page.next : undefined;
    } while (after !== undefined);
    expect(found).to.deep.equal(sortedNames);
    expect(
      harness.requests.every(({ request }) => request.kind === "page"),
      "no gets",
    ).to.equal(true);
  });

  it("resolves a record with a get if the owners differ, so that deleted keys are not returned", async () => {
    harness.plant(rowOf("a", "one"), 0, 1, 2);
    harness.plant(rowOf("b", "missed by the first"), 1, 2);
    harness.plant(rowOf("c", "", { tombstone: true }), 0, 1, 2);
    expect(keysOf(await harness.page())).to.deep.equal(sortedNames.filter((name) => "ab".includes(name)));
    expect(harness.storedRecords.length, "the get repaired it").to.equal(1);
  });

  it("queries the next owner if one is unresponsive, and fails if fewer than R respond", async () => {
    for (const name of NAMES) harness.plant(rowOf(name, name), 0, 1, 2);
    harness.unresponsive.add(harness.node(1));
    expect(keysOf(await harness.page())).to.deep.equal(sortedNames);
    harness.unresponsive.add(harness.node(2));
    expect(await harness.page()).to.include({ kind: "failed", code: "quorum_unreachable" });
    expect(keysOf(await harness.page({ options: { ...noOptions, r: 1 } }))).to.deep.equal(sortedNames);
  });

  it("returns records as a get does, and splits the keys into disjoint segments", async () => {
    for (const name of NAMES) harness.plant(rowOf(name, name), 0, 1, 2);
    const keys: string[] = [];
    for (const index of [0, 1, 2]) {
      const page = await harness.page({ projection: "records", segment: { index, of: 3 } });
      keys.push(...keysOf(page));
      if (page.kind === "page")
        for (const { key, context, siblings } of page.records) {
          const response = await harness.page({ projection: "records", prefix: key });
          expect(response).to.deep.include({
            records: [{ bucket: keyNamed("a").bucket, key, context, siblings }],
          });
        }
    }
    expect(keys).to.deep.equal(sortedNames);
  });

  it("returns what a get returns in a last-write-wins bucket: one value, or none if a delete is concurrent", async () => {
    harness = new PageHarness(SESSION);
    const name = { ...SESSION, position: positionOfKey(SESSION, hash) };
    const rows = ["older", "newer", ""].map((text, i) =>
      rowOf("", text, { ...name, tombstone: text === "", modifiedMs: i + 1 }),
    );
    for (const [count, expected] of [
      [2, ["newer"]],
      [3, []],
    ] as const) {
      const records = rows.slice(0, count).map(({ record }) => decodeRecord(record));
      const record = encodeRecord(records.reduce(merge));
      harness.plant({ ...rows[0]!, record, digest: hash.md5(record) }, 0, 1, 2);
      const page = await harness.page({ projection: "records" });
      const response = harness.get();
      for (const sent of await harness.sent())
        await harness.respondToRead(sent, {
          kind: "found",
          record: undefined,
          digest: hash.md5(record),
          hintFor: [],
        });
      const { siblings, context } = (await response) as Extract<ReadResult, { kind: "read" }>;
      expect(siblings.map(({ value }) => new TextDecoder().decode(value))).to.deep.equal(expected);
      const expectedRecords = expected.length === 0 ? [] : [{ ...SESSION, siblings, context }];
      expect(page).to.deep.include({ records: expectedRecords });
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
const EMPTY = new Uint8Array(0);

function positionOf(key: number): Uint8Array {
  return new Uint8Array(16).fill(key + 1);
}

function keyAt(position: Uint8Array): number {
  return position[0]! - 1;
}

interface Rules {
  readonly end: typeof findPageEnd;
  /** Whether a record is returned based on a single owner's list. */
  readonly trustsAnyList: boolean;
}

function isScanCorrect(seed: number, rules: Rules): boolean {
  const random = SeededRandom.fromSeed(seed);
  const below = (n: number): number => random.below(n);
  const pickOwners = (count: number): number[] => {
    const remaining = [...OWNERS];
    return Array.from({ length: count }, () => remaining.splice(below(remaining.length), 1)[0]!);
  };
  const stored = OWNERS.map(() => new Map<number, Write>());
  const latest = new Map<number, Write>();
  for (let version = 1; version <= 40; version++) {
    const key = below(KEYS);
    const write = { version, isLive: random.unit() < 0.6 };
    latest.set(key, write);
    for (const owner of pickOwners(random.unit() < 0.4 ? 2 : 3)) stored[owner]!.set(key, write);
  }
  const get = (key: number): Write | undefined =>
    pickOwners(R)
      .flatMap((owner) => stored[owner]!.get(key) ?? [])
      .sort((a, b) => b.version - a.version)[0];

  const returned: [number, number][] = [];
  for (let after = new Uint8Array(16) as Uint8Array; compareBytes(after, END) < 0;) {
    const lists = pickOwners(R).map((owner) => listOf(stored[owner]!, after, 1 + below(6)));
    const end = rules.end(lists, END, POSITION_ORDER);
    for (const { position, record } of mergeLists(lists, { end, r: R, order: POSITION_ORDER })) {
      const key = keyAt(position);
      const listed = rules.trustsAnyList ? firstOf(lists, position) : record;
      const version = listed === undefined ? get(key)?.version : listed[0];
      const write = stored.map((each) => each.get(key)).find((each) => each?.version === version);
      if (write?.isLive === true) returned.push([key, write.version]);
    }
    after = end;
  }
  const expected = [...latest].filter(([, { isLive }]) => isLive).sort(([a], [b]) => a - b);
  return JSON.stringify(returned) === JSON.stringify(expected.map(([key, { version }]) => [key, version]));
}

function firstOf(lists: readonly OwnerList[], position: Uint8Array): Uint8Array | undefined {
  const rows = lists.flatMap((list) => list.rows);
  return rows.find((row) => compareBytes(row.position, position) === 0)?.record;
}

function listOf(stored: ReadonlyMap<number, Write>, after: Uint8Array, limit: number): OwnerList {
  const rows: PageRow[] = [...stored]
    .sort(([a], [b]) => a - b)
    .map(([key, { version }]) => ({
      position: positionOf(key),
      digest: new Uint8Array(16).fill(version),
      bucket: EMPTY,
      key: EMPTY,
      record: Uint8Array.of(version),
    }))
    .filter(({ position }) => compareBytes(position, after) > 0);
  return { rows: rows.slice(0, limit), through: rows.length > limit ? rows[limit - 1]!.position : undefined };
}

const endAtGreatest: typeof findPageEnd = (lists, limit) => {
  const ends = lists.map(({ through }) => through ?? limit).sort(compareBytes);
  return ends.at(-1)!;
};

describe("scan pages from R owners that differ", () => {
  const countFailures = (rules: Rules, schedules: number): number => {
    let count = 0;
    for (let seed = 1; seed <= schedules; seed++) if (!isScanCorrect(seed, rules)) count += 1;
    return count;
  };

  it("return each key once and in order, as a get would", () => {
    expect(countFailures({ end: findPageEnd, trustsAnyList: false }, scaled(500))).to.equal(0);
  });

  it("miss keys if a page ends at the greatest `through`, and return stale values if a single list is trusted", () => {
    expect(countFailures({ end: endAtGreatest, trustsAnyList: false }, 200)).to.be.greaterThan(20);
    expect(countFailures({ end: findPageEnd, trustsAnyList: true }, 200)).to.be.greaterThan(50);
  });
});
