import { expect } from "chai";
import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import { DatabaseError, type StoredRow } from "../../../../../../node/core/ports/database.ts";
import {
  CORRUPT_INDEX_POSITION,
  type HintBatch,
  type HintBatchLimits,
} from "../../../../../../node/core/ports/node-store.ts";
import { readError, type ReplicaQuery } from "../../../../../../node/core/ports/replica-store.ts";
import {
  bulkResponseCodecs,
  decodeGetsResponse,
  readerRequestCodec,
} from "../../../../../../node/core/storage/messages.ts";
import { readHints, ReplicaReader } from "../../../../../../node/core/storage/reader/reader.ts";
import { applyCoordinated } from "../../../../../../node/core/storage/writer/apply.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { ActorAllocator } from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { PipePair } from "../pipe-pair.ts";
import { placingHash, recordAt } from "../placed-records.ts";
import {
  countingRandom,
  keyNamed,
  OWNER_A,
  OWNER_B,
  writeOf,
} from "../../../../../support/virtual/sample-writes.ts";

const random = countingRandom(500);

function rowOf(name: string, text: string, hintFor: (typeof OWNER_A)[] = []): StoredRow {
  const actor = Buffer.from(random.bytes(8)).toString("hex");
  const limits = { maxSiblings: 9, maxRecordBytes: 9_999_999 };
  const deps = {
    actors: new ActorAllocator(() => actor),
    limits,
    hash,
    expiry: { expiredBeforeMs: 0 },
    findSuperseded: () => undefined,
  };
  const result = applyCoordinated({ state: "absent" }, writeOf(name, text, { hintFor }), deps);
  if (result.kind === "failed") throw new Error(result.message);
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
  let responses: ReturnType<typeof decodeGetsResponse>[];

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    pipe = new PipePair();
    responses = [];
    new ReplicaReader({ data, hints, pipe: pipe.worker, hash, clock: { monotonicMs: () => 0 } });
    pipe.main.onMessage((message) => responses.push(decodeGetsResponse(message)));
  });

  function sendGets(...queries: ReplicaQuery[]) {
    pipe.main.post(encode(readerRequestCodec, { kind: "gets", readsHints: true, queries }));
    pipe.worker.deliver();
    pipe.main.deliver();
    return responses.pop()!;
  }

  function query(name: string, want: "record" | "digest" = "record"): ReplicaQuery {
    return { ...keyNamed(name), want };
  }

  it("responds in query order, with the record or only its digest", () => {
    const row = rowOf("cart", "a");
    data.injectRow(row);
    const { record, digest } = row;
    expect(sendGets(query("cart"), query("none"), query("cart", "digest")).reads).to.deep.equal([
      { kind: "found", record, digest, hintFor: [], localActor: Buffer.from(row.localActor).toString() },
      { kind: "not_found" },
      { kind: "found", record: undefined, digest, hintFor: [] },
    ]);
  });

  it("stops serving queries once the message's byte budget is used, but always serves the first", () => {
    data.injectRow(rowOf("cart", "a".repeat(700_000)));
    for (const want of ["record", "digest"] as const)
      expect(
        sendGets(...Array.from({ length: 5 }, () => query("cart", want))).reads.filter(Boolean).length,
      ).to.equal(2);
    data.injectRow(rowOf("cart", "a".repeat(3_000_000)));
    expect(sendGets(query("cart"), query("cart")).reads.filter(Boolean).length).to.equal(1);
  });

  it("serves records that it holds as hints", () => {
    const { record, digest } = rowOf("cart", "a");
    hints.injectRow(rowOf("cart", "a", [OWNER_A]));
    const [read] = sendGets(query("cart")).reads;
    expect(read).to.deep.include({ kind: "found", hintFor: [OWNER_A] });
    expect(read).to.not.deep.include({ record, digest });
  });

  it("merges its own replica with a hint for the same key", () => {
    data.injectRow(rowOf("cart", "a"));
    hints.injectRow(rowOf("cart", "b", [OWNER_A]));
    const [read] = sendGets(query("cart")).reads;
    if (read?.kind !== "found") throw new Error("not found");
    expect(decodeRecord(read.record!).siblings).to.have.length(2);
    expect(read.digest).to.deep.equal(hash.md5(read.record!));
  });

  it("never serves a corrupt row or its digest", () => {
    data.injectRow(corrupted(rowOf("cart", "a")));
    const response = sendGets(query("cart"), query("cart", "digest"));
    expect(response.reads).to.deep.equal([{ kind: "corrupt" }, { kind: "corrupt" }]);
    expect(response.dataRowsCorrupt).to.equal(2);
  });

  it("does not let a valid hint mask a corrupt replica, or a corrupt hint invalidate a valid replica", () => {
    data.injectRow(corrupted(rowOf("one", "a")));
    hints.injectRow(rowOf("one", "b", [OWNER_A]));
    const local = rowOf("two", "a");
    data.injectRow(local);
    hints.injectRow(corrupted(rowOf("two", "b", [OWNER_A])));
    hints.injectRow(corrupted(rowOf("three", "c", [OWNER_A])));
    const response = sendGets(query("one"), query("two"), query("three"));
    expect(response.reads.map((read) => read?.kind)).to.deep.equal(["corrupt", "found", "corrupt"]);
    expect(response.reads[1]).to.deep.include({ record: local.record });
    expect([response.dataRowsCorrupt, response.hintRowsCorrupt]).to.deep.equal([1, 2]);
  });

  it("fails a query whose position holds another key", () => {
    data.injectRow({ ...rowOf("other", "a"), position: keyNamed("cart").position });
    expect(sendGets(query("cart")).reads[0]).to.include({ kind: "failed" });
  });

  it("fails every query in a message if the disk fails", () => {
    data.failNext = { at: "read", error: new DatabaseError("io_error", "bad sector") };
    expect(sendGets(query("a"), query("b")).reads).to.deep.equal([
      readError("bad sector"),
      readError("bad sector"),
    ]);
    expect(sendGets(query("a")).reads[0]).to.include({ kind: "not_found" });
  });
});

function positionAt(n: number): Uint8Array {
  return new Uint8Array(16).fill(n);
}

/** Without padding, the empty record of a hint marker. */
function recordOf(n: number, paddingBytes: number): Uint8Array {
  return paddingBytes === 0 ? new Uint8Array(0) : recordAt(positionAt(n), paddingBytes);
}

function addRow(database: MemoryDatabase, n: number, owners: readonly string[], bytes = 10): void {
  const record = recordOf(n, bytes);
  database.injectRow({
    position: positionAt(n),
    record,
    digest: hash.md5(record),
    localActor: new Uint8Array(0),
    hintFor: owners,
  });
}

/** Reads hints, passing the request and the response through their codecs as between two threads. */
function requestHints(
  database: MemoryDatabase,
  after: Uint8Array | undefined,
  limits: HintBatchLimits,
  local = new MemoryDatabase(),
): HintBatch {
  const query = { owner: OWNER_A, after, limits };
  const request = { kind: "hints", query } as const;
  expect(decode(readerRequestCodec, encode(readerRequestCodec, request))).to.deep.equal(request);
  const batch = readHints(
    query,
    { hints: database, data: local },
    { hash: placingHash, clock: { monotonicMs: () => 0 } },
  );
  return decode(bulkResponseCodecs.hints, encode(bulkResponseCodecs.hints, batch));
}

/** The database of each corrupt row in the batch. */
function corruptDatabases(batch: HintBatch): string[] {
  return batch.kind === "read" ? batch.corruptHints.map(({ database }) => database) : [];
}

function positionsOf(batch: HintBatch): (number | undefined)[] {
  if (batch.kind === "failed") throw new Error(batch.message);
  return batch.hints.map(({ position }) => position[0]);
}

function nextOf(batch: HintBatch): Uint8Array | undefined {
  return batch.kind === "read" ? batch.next : undefined;
}

const largeLimits = { rows: 100, bytes: 1_000_000 };

describe("readHints", () => {
  let database: MemoryDatabase;

  beforeEach(() => {
    database = new MemoryDatabase();
  });

  it("reads only the given owner's rows, in order, with their records and digests", () => {
    addRow(database, 3, [OWNER_A, OWNER_B]);
    addRow(database, 1, [OWNER_A]);
    addRow(database, 2, [OWNER_B]);
    const batch = requestHints(database, undefined, largeLimits);
    expect(positionsOf(batch)).to.deep.equal([1, 3]);
    expect(nextOf(batch)).to.equal(undefined);
    expect(corruptDatabases(batch)).to.deep.equal([]);
    const record = recordOf(1, 10);
    const first = batch.kind === "read" ? batch.hints[0] : undefined;
    expect(first).to.deep.equal({ position: positionAt(1), record, digest: hash.md5(record) });
  });

  it("returns every row exactly once across batches, whichever limit ends them", () => {
    for (let n = 1; n <= 9; n++) addRow(database, n, [OWNER_A], n * 10);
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
        const batch = requestHints(database, after, limits);
        expect(positionsOf(batch).length).to.be.at.most(limits.rows);
        seen.push(...positionsOf(batch));
        after = nextOf(batch);
      } while (after !== undefined);
      expect(seen, JSON.stringify(limits)).to.deep.equal([1, 2, 3, 4, 5, 6, 7, 8, 9]);
    }
  });

  it("returns a record that exceeds the byte limit in a batch of its own", () => {
    addRow(database, 1, [OWNER_A], 5_000);
    addRow(database, 2, [OWNER_A], 10);
    const batch = requestHints(database, undefined, { rows: 10, bytes: 1_000 });
    expect(positionsOf(batch)).to.deep.equal([1]);
    expect(nextOf(batch)).to.deep.equal(positionAt(1));
  });

  it("reads the local record for a hint marker, and returns no record if that is lost", () => {
    const local = new MemoryDatabase();
    addRow(local, 1, [], 20);
    for (const n of [1, 2]) addRow(database, n, [OWNER_A], 0);
    const batch = requestHints(database, undefined, largeLimits, local);
    const hints = batch.kind === "read" ? batch.hints : [];
    expect(hints.map(({ record }) => record)).to.deep.equal([recordOf(1, 20), undefined]);
  });

  it("omits a hint marker whose record is corrupt, and reports which database it is in", () => {
    const local = new MemoryDatabase();
    addRow(local, 1, []);
    local.injectRow({ ...local.read(positionAt(1))!, digest: new Uint8Array(16) });
    addRow(database, 1, [OWNER_A], 0);
    const batch = requestHints(database, undefined, largeLimits, local);
    expect([positionsOf(batch), corruptDatabases(batch)]).to.deep.equal([[], ["data"]]);
  });

  it("skips and reports corrupt rows, even if a batch has no valid row", () => {
    for (let n = 1; n <= 3; n++) addRow(database, n, [OWNER_A]);
    for (const n of [1, 2])
      database.injectRow({ ...database.read(positionAt(n))!, digest: new Uint8Array(16) });
    const first = requestHints(database, undefined, { rows: 2, bytes: 1_000 });
    expect([positionsOf(first), corruptDatabases(first)]).to.deep.equal([[], ["hints", "hints"]]);
    const second = requestHints(database, nextOf(first), { rows: 2, bytes: 1_000 });
    expect([positionsOf(second), corruptDatabases(second)]).to.deep.equal([[3], []]);
  });

  it("reports an index entry that has no row, and an index that cannot be read", () => {
    addRow(database, 1, [OWNER_A]);
    addRow(database, 3, [OWNER_A]);
    database.hintPositions = () => [positionAt(1), positionAt(2), positionAt(3)];
    const batch = requestHints(database, undefined, largeLimits);
    expect(positionsOf(batch)).to.deep.equal([1, 3]);
    expect(batch).to.deep.include({ corruptHints: [{ position: positionAt(2), database: "hints" }] });
    database.hintPositions = () => {
      throw new DatabaseError("corrupt", "malformed");
    };
    const corruptHints = [{ position: CORRUPT_INDEX_POSITION, database: "hints" }];
    for (const after of [undefined, positionAt(1)])
      expect(requestHints(database, after, largeLimits)).to.deep.include({
        hints: [],
        corruptHints,
        next: undefined,
      });
  });
});
