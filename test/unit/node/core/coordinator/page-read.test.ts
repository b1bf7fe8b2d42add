import { expect } from "chai";
import { decode, encode } from "../../../../../node/core/bytes/message-shape.ts";
import { pageQueryShape, pageReadShape } from "../../../../../node/core/bytes/page-shapes.ts";
import type { PageOutcome, PageRequest, ReadOutcome } from "../../../../../node/core/coordinator/requests.ts";
import type { StoredRow } from "../../../../../node/core/ports/database.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import type { BucketSettings } from "../../../../../node/core/ring/bucket-settings.ts";
import { readPage } from "../../../../../node/core/storage/reader/page-reader.ts";
import { applyCoordinated } from "../../../../../node/core/storage/writer/apply-write.ts";
import { ActorMint } from "../../../../../node/core/version/actor.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/record-codec.ts";
import { merge } from "../../../../../node/core/version/record.ts";
import { membersOf, ringOf } from "../ring-change/made-ring.ts";
import { MemoryDatabase } from "../storage/memory-database.ts";
import { keyNamed, writeOf } from "../storage/sample-writes.ts";
import { CART, CoordinatorRig, hash, noOptions, type SentRequest } from "./coordinator-rig.ts";

const clock = { monotonicMs: () => 0 };
const NAMES = ["a", "b", "c", "d", "e", "f", "g", "h"];

let actors = 0;

function rowOf(name: string, value: string, more: Partial<CoordinatedWrite> = {}): StoredRow {
  const limits = { siblingsMax: 9, recordBytesMax: 9_999_999 };
  const actor = (++actors).toString(16).padStart(16, "0");
  const tools = { mint: new ActorMint(actor), limits, hash, due: { overMs: 0 }, wasReplaced: () => false };
  const write = writeOf(name, value, { requestId: value, ...more });
  const result = applyCoordinated({ state: "absent" }, write, tools);
  if (result.outcome === "refused") throw new Error(result.message);
  return result.row!;
}

/** Three owners of everything. The coordinator is the first, and the test answers for the others. */
class PageRig extends CoordinatorRig {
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

  async page(request: Partial<PageRequest> = {}): Promise<PageOutcome> {
    const asked = { bucket: undefined, prefix: new Uint8Array(0), after: undefined, limit: 99 } as const;
    const answer = this.coordinator.page({ ...asked, shows: "keys", options: noOptions, ...request });
    let outcome: PageOutcome | undefined;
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
    if (request.kind === "page")
      await this.reply(sent, encode(pageReadShape, this.#list(to, decode(pageQueryShape, request.body))));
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
    return { status: "found", record: row.record, digest: row.digest, keptFor: [] } as const;
  }
}

function keysOf(outcome: PageOutcome): string[] {
  if (outcome.kind === "failed") throw new Error(outcome.message);
  return outcome.records.map(({ key }) => new TextDecoder().decode(key));
}

describe("a page of a scan", () => {
  const place = (name: string): string => Buffer.from(keyNamed(name).position).toString("hex");
  const inOrder = [...NAMES].sort((a, b) => (place(a) < place(b) ? -1 : 1));
  let rig: PageRig;
  beforeEach(() => (rig = new PageRig()));

  it("walks through all keys in the order of positions, each of them once", async () => {
    for (const name of NAMES) rig.plant(rowOf(name, name), 0, 1, 2);
    const found: string[] = [];
    let after: Uint8Array | undefined;
    do {
      const page = await rig.page({ limit: 3, after });
      found.push(...keysOf(page));
      after = page.kind === "page" ? page.next : undefined;
    } while (after !== undefined);
    expect(found).to.deep.equal(inOrder);
    expect(
      rig.asked.every(({ request }) => request.kind === "page"),
      "no gets",
    ).to.equal(true);
  });

  it("reads a record by a get where owners differ, so it shows no deleted one", async () => {
    rig.plant(rowOf("a", "one"), 0, 1, 2);
    rig.plant(rowOf("b", "missed by the first"), 1, 2);
    rig.plant(rowOf("c", "", { tombstone: true }), 0, 1, 2);
    expect(keysOf(await rig.page())).to.deep.equal(inOrder.filter((name) => "ab".includes(name)));
    expect(rig.ownStored.length, "the get repaired it").to.equal(1);
  });

  it("asks the next owner if one is silent, and fails if R cannot answer", async () => {
    for (const name of NAMES) rig.plant(rowOf(name, name), 0, 1, 2);
    rig.silent.add(rig.node(1));
    expect(keysOf(await rig.page())).to.deep.equal(inOrder);
    rig.silent.add(rig.node(2));
    expect(await rig.page()).to.include({ kind: "failed", code: "quorum_unreachable" });
    expect(keysOf(await rig.page({ options: { ...noOptions, r: 1 } }))).to.deep.equal(inOrder);
  });

  it("shows a record as a get does, and keeps a segment apart from the others", async () => {
    for (const name of NAMES) rig.plant(rowOf(name, name), 0, 1, 2);
    const parts: string[] = [];
    for (const index of [0, 1, 2]) {
      const page = await rig.page({ shows: "records", segment: { index, of: 3 } });
      parts.push(...keysOf(page));
      if (page.kind === "page")
        for (const { key, context, siblings } of page.records) {
          const got = await rig.page({ shows: "records", prefix: key });
          expect(got).to.deep.include({
            records: [{ bucket: keyNamed("a").bucket, key, context, siblings }],
          });
        }
    }
    expect(parts).to.deep.equal(inOrder);
  });

  it("shows what a get shows in a bucket with the latest value: one, or none beside a delete", async () => {
    rig = new PageRig([{ name: "carts", conflicts: "latest" }]);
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
      rig.plant({ ...rows[0]!, record, digest: hash.md5(record) }, 0, 1, 2);
      const page = await rig.page({ shows: "records" });
      const got = rig.get();
      for (const sent of await rig.sent())
        await rig.show(sent, { status: "found", record: undefined, digest: hash.md5(record), keptFor: [] });
      const { siblings, context } = (await got) as Extract<ReadOutcome, { kind: "read" }>;
      expect(siblings.map(({ value }) => new TextDecoder().decode(value))).to.deep.equal(expected);
      const shown = expected.length === 0 ? [] : [{ ...CART, siblings, context }];
      expect(page).to.deep.include({ records: shown });
      expect(keysOf(await rig.page())).to.have.length(expected.length);
    }
  });
});
