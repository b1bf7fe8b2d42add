import { expect } from "chai";
import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import { DatabaseFailure, type StoredRow } from "../../../../../../node/core/ports/database.ts";
import {
  FIRST_PLACE,
  type HintBatch,
  type HintBatchLimits,
} from "../../../../../../node/core/ports/node-store.ts";
import type { ReplicaQuery } from "../../../../../../node/core/ports/replica-store.ts";
import {
  bulkAnswerShapes,
  decodeAnswers,
  questionShape,
} from "../../../../../../node/core/storage/messages.ts";
import { readHints, ReplicaReader } from "../../../../../../node/core/storage/reader/reader.ts";
import { applyCoordinated } from "../../../../../../node/core/storage/writer/apply.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { ActorMint } from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { PipePair } from "../pipe-pair.ts";
import { countingRandom, keyNamed, OWNER_A, OWNER_B, writeOf } from "../sample-writes.ts";

const random = countingRandom(500);

function rowOf(name: string, text: string, hintFor: (typeof OWNER_A)[] = []): StoredRow {
  const actor = Buffer.from(random.bytes(8)).toString("hex");
  const limits = { maxSiblings: 9, maxRecordBytes: 9_999_999 };
  const tools = { mint: new ActorMint(actor), limits, hash, due: { overMs: 0 }, wasReplaced: () => false };
  const result = applyCoordinated({ state: "absent" }, writeOf(name, text, { hintFor }), tools);
  if (!result.ok) throw new Error(result.message);
  return result.row!;
}

function corrupted(row: StoredRow): StoredRow {
  const record = row.record.slice();
  record[record.length >> 1]! ^= 4;
  return { ...row, record };
}

describe("ReplicaReader", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let pipe: PipePair;
  let answers: ReturnType<typeof decodeAnswers>[];

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    pipe = new PipePair();
    answers = [];
    new ReplicaReader({ data, hints, pipe: pipe.far, hash, clock: { monotonicMs: () => 0 } });
    pipe.near.onMessage((message) => answers.push(decodeAnswers(message)));
  });

  function ask(...queries: ReplicaQuery[]) {
    pipe.near.post(encode(questionShape, { kind: "gets", queries }));
    pipe.far.deliver();
    pipe.near.deliver();
    return answers.pop()!;
  }

  function query(name: string, want: "record" | "digest" = "record"): ReplicaQuery {
    return { ...keyNamed(name), want };
  }

  it("answers in the order of the queries, with the record or with its digest alone", () => {
    const row = rowOf("cart", "a");
    data.plant(row);
    const { record, digest } = row;
    expect(ask(query("cart"), query("none"), query("cart", "digest")).reads).to.deep.equal([
      { status: "found", record, digest, hintFor: [] },
      { status: "not_found" },
      { status: "found", record: undefined, digest, hintFor: [] },
    ]);
  });

  it("answers no more queries once it has read as much as one message is worth, the first in any case", () => {
    data.plant(rowOf("cart", "a".repeat(700_000)));
    for (const want of ["record", "digest"] as const)
      expect(ask(...Array.from({ length: 5 }, () => query("cart", want))).reads.length).to.equal(2);
    data.plant(rowOf("cart", "a".repeat(3_000_000)));
    expect(ask(query("cart"), query("cart")).reads.length).to.equal(1);
  });

  it("serves what it keeps for others", () => {
    const { record, digest } = rowOf("cart", "a");
    hints.plant(rowOf("cart", "a", [OWNER_A]));
    const [read] = ask(query("cart")).reads;
    expect(read).to.deep.include({ status: "found", hintFor: [OWNER_A] });
    expect(read).to.not.deep.include({ record, digest });
  });

  it("merges its own copy with one that it keeps for others", () => {
    data.plant(rowOf("cart", "a"));
    hints.plant(rowOf("cart", "b", [OWNER_A]));
    const [read] = ask(query("cart")).reads;
    if (read?.status !== "found") throw new Error("not found");
    expect(decodeRecord(read.record!).siblings).to.have.length(2);
    expect(read.digest).to.deep.equal(hash.md5(read.record!));
  });

  it("never serves a corrupt row, nor its digest", () => {
    data.plant(corrupted(rowOf("cart", "a")));
    const answer = ask(query("cart"), query("cart", "digest"));
    expect(answer.reads).to.deep.equal([{ status: "corrupt" }, { status: "corrupt" }]);
    expect(answer.dataRowsCorrupt).to.equal(2);
  });

  it("does not let a sound hint vouch for a corrupt copy, nor a corrupt hint spoil a sound one", () => {
    data.plant(corrupted(rowOf("one", "a")));
    hints.plant(rowOf("one", "b", [OWNER_A]));
    const own = rowOf("two", "a");
    data.plant(own);
    hints.plant(corrupted(rowOf("two", "b", [OWNER_A])));
    hints.plant(corrupted(rowOf("three", "c", [OWNER_A])));
    const answer = ask(query("one"), query("two"), query("three"));
    expect(answer.reads.map(({ status }) => status)).to.deep.equal(["corrupt", "found", "corrupt"]);
    expect(answer.reads[1]).to.deep.include({ record: own.record });
    expect([answer.dataRowsCorrupt, answer.hintRowsCorrupt]).to.deep.equal([1, 2]);
  });

  it("fails a query whose position holds another key", () => {
    data.plant({ ...rowOf("other", "a"), position: keyNamed("cart").position });
    expect(ask(query("cart")).reads[0]).to.include({ status: "failed" });
  });

  it("fails every query of a message where the disk does", () => {
    data.failNext = { at: "read", failure: new DatabaseFailure("io_error", "bad sector") };
    expect(ask(query("a"), query("b")).reads).to.deep.equal([
      { status: "failed", message: "bad sector" },
      { status: "failed", message: "bad sector" },
    ]);
    expect(ask(query("a")).reads[0]).to.include({ status: "not_found" });
  });
});

function place(n: number): Uint8Array {
  return new Uint8Array(16).fill(n);
}

/** These records have no decodable key, so they are valid at any position. */
function recordOf(n: number, bytes: number): Uint8Array {
  return new Uint8Array(bytes).fill(0x40 + n);
}

function plant(database: MemoryDatabase, n: number, owners: readonly string[], bytes = 10): void {
  const record = recordOf(n, bytes);
  database.plant({
    position: place(n),
    record,
    digest: hash.md5(record),
    mine: new Uint8Array(0),
    hintFor: owners,
  });
}

/** Reads hints, passing the request and the response through their codecs as between two threads. */
function askHints(
  database: MemoryDatabase,
  after: Uint8Array | undefined,
  limits: HintBatchLimits,
  own = new MemoryDatabase(),
): HintBatch {
  const query = { owner: OWNER_A, after, limits };
  const question = { kind: "hints", query } as const;
  expect(decode(questionShape, encode(questionShape, question))).to.deep.equal(question);
  const batch = readHints(query, { hints: database, data: own }, hash);
  return decode(bulkAnswerShapes.hints, encode(bulkAnswerShapes.hints, batch));
}

/** The database of each corrupt row in the batch. */
function rottenOf(batch: HintBatch): string[] {
  return batch.status === "read" ? batch.rotten.map(({ database }) => database) : [];
}

function placesOf(batch: HintBatch): (number | undefined)[] {
  if (batch.status === "failed") throw new Error(batch.message);
  return batch.hints.map(({ position }) => position[0]);
}

function nextOf(batch: HintBatch): Uint8Array | undefined {
  return batch.status === "read" ? batch.next : undefined;
}

const roomy = { rows: 100, bytes: 1_000_000 };

describe("readHints", () => {
  let database: MemoryDatabase;

  beforeEach(() => {
    database = new MemoryDatabase();
  });

  it("reads one owner's rows only, in order, with record and digest", () => {
    plant(database, 3, [OWNER_A, OWNER_B]);
    plant(database, 1, [OWNER_A]);
    plant(database, 2, [OWNER_B]);
    const batch = askHints(database, undefined, roomy);
    expect(placesOf(batch)).to.deep.equal([1, 3]);
    expect(nextOf(batch)).to.equal(undefined);
    expect(rottenOf(batch)).to.deep.equal([]);
    const record = recordOf(1, 10);
    const first = batch.status === "read" ? batch.hints[0] : undefined;
    expect(first).to.deep.equal({ position: place(1), record, digest: hash.md5(record) });
  });

  it("shows every row once over several batches, whatever ends them", () => {
    for (let n = 1; n <= 9; n++) plant(database, n, [OWNER_A], n * 10);
    for (const limits of [
      { rows: 1, bytes: 1_000 },
      { rows: 2, bytes: 1_000 },
      { rows: 3, bytes: 1_000 },
      { rows: 100, bytes: 100 },
      { rows: 100, bytes: 1 },
      { rows: 9, bytes: 1_000 },
    ]) {
      const seen: (number | undefined)[] = [];
      let after: Uint8Array | undefined;
      do {
        const batch = askHints(database, after, limits);
        expect(placesOf(batch).length).to.be.at.most(limits.rows);
        seen.push(...placesOf(batch));
        after = nextOf(batch);
      } while (after !== undefined);
      expect(seen, JSON.stringify(limits)).to.deep.equal([1, 2, 3, 4, 5, 6, 7, 8, 9]);
    }
  });

  it("gives a record that is larger than a batch in a batch of its own", () => {
    plant(database, 1, [OWNER_A], 5_000);
    plant(database, 2, [OWNER_A], 10);
    const batch = askHints(database, undefined, { rows: 10, bytes: 1_000 });
    expect(placesOf(batch)).to.deep.equal([1]);
    expect(nextOf(batch)).to.deep.equal(place(1));
  });

  it("reads this node's own record for a marker, and none where that is lost", () => {
    const own = new MemoryDatabase();
    plant(own, 1, [], 20);
    for (const n of [1, 2]) plant(database, n, [OWNER_A], 0);
    const batch = askHints(database, undefined, roomy, own);
    const hints = batch.status === "read" ? batch.hints : [];
    expect(hints.map(({ record }) => record?.length)).to.deep.equal([20, undefined]);
  });

  it("leaves out a marker whose record is rotten, and says in which database", () => {
    const own = new MemoryDatabase();
    plant(own, 1, []);
    own.plant({ ...own.read(place(1))!, digest: new Uint8Array(16) });
    plant(database, 1, [OWNER_A], 0);
    const batch = askHints(database, undefined, roomy, own);
    expect([placesOf(batch), rottenOf(batch)]).to.deep.equal([[], ["data"]]);
  });

  it("passes over rows that fail their check and counts them, also where a batch has no other", () => {
    for (let n = 1; n <= 3; n++) plant(database, n, [OWNER_A]);
    for (const n of [1, 2]) database.plant({ ...database.read(place(n))!, digest: new Uint8Array(16) });
    const first = askHints(database, undefined, { rows: 2, bytes: 1_000 });
    expect([placesOf(first), rottenOf(first)]).to.deep.equal([[], ["hints", "hints"]]);
    const second = askHints(database, nextOf(first), { rows: 2, bytes: 1_000 });
    expect([placesOf(second), rottenOf(second)]).to.deep.equal([[3], []]);
  });

  it("names a place of the index where no row is found, and one where the index itself cannot be read", () => {
    plant(database, 1, [OWNER_A]);
    plant(database, 3, [OWNER_A]);
    database.positionsKeptFor = () => [place(1), place(2), place(3)];
    const batch = askHints(database, undefined, roomy);
    expect(placesOf(batch)).to.deep.equal([1, 3]);
    expect(batch).to.deep.include({ rotten: [{ position: place(2), database: "hints" }] });
    database.positionsKeptFor = () => {
      throw new DatabaseFailure("damaged", "malformed");
    };
    const rotten = [{ position: FIRST_PLACE, database: "hints" }];
    for (const after of [undefined, place(1)])
      expect(askHints(database, after, roomy)).to.deep.include({ hints: [], rotten, next: undefined });
  });
});
