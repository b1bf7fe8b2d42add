import { type Database, DatabaseFailure, type StoredRow } from "../../ports/database.ts";
import type { Clock, Digester } from "../../ports/world.ts";
import type { MessagePipe } from "../../ports/message-pipe.ts";
import type { ReplicaQuery, ReplicaRead } from "../../ports/replica-store.ts";
import {
  type BulkAnswers,
  bulkAnswerShapes,
  type BulkKind,
  encodeAnswers,
  questionShape,
  type ReaderQuestion,
} from "../messages/reads.ts";
import { hasSoundDigest, isMarker, keyOfRecord, sameKey } from "../rows.ts";
import { decodeRecord, encodeRecord } from "../../version/record-codec.ts";
import { withoutCarried } from "../../version/replaced-attempts.ts";
import { MalformedBytes } from "../../bytes/byte-reader.ts";
import { decode, encode, type Shape } from "../../bytes/message-shape.ts";
import { answerMerkle } from "./merkle-reader.ts";
import { readHints } from "./hint-reader.ts";
import { readPage } from "./page-reader.ts";
import { merge } from "../../version/record.ts";

/**
 * The engine of a reader thread. It answers queries from committed data only. Each message is one short read
 * transaction, so that no read delays a checkpoint. Every row is checked before it is sent (rows.ts). A key
 * may be in both databases: as this node's own copy, and as a copy for other owners. Then the answer is their
 * merge.
 */
export interface ReplicaReaderParts {
  readonly data: Database;
  readonly hints: Database;
  readonly pipe: MessagePipe;
  readonly hash: Digester;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * Limit for the records that are read for one message, even if only their digests are sent. Queries that then
 * have no answer are asked again. A single record may be larger.
 */
const MESSAGE_BYTES_MAX = 1024 * 1024;

type FoundRow = StoredRow | "absent" | "corrupt" | "collision";

const COLLISION = "another key with the same MD5 is stored";

export class ReplicaReader {
  readonly #parts: ReplicaReaderParts;
  #dataRowsCorrupt = 0;
  #hintRowsCorrupt = 0;
  #bytesRead = 0;

  constructor(parts: ReplicaReaderParts) {
    this.#parts = parts;
    parts.pipe.onMessage((message) => this.#receive(message));
  }

  #receive(message: Uint8Array): void {
    const { pipe } = this.#parts;
    const question = decode(questionShape, message);
    if (question.kind === "gets") {
      this.#answer(question.queries);
      return;
    }
    const answer = this.#answerBulk(question);
    pipe.post(encode(bulkAnswerShapes[question.kind] as Shape<BulkAnswers[BulkKind]>, answer));
  }

  #answerBulk(question: Exclude<ReaderQuestion, { kind: "gets" }>): BulkAnswers[BulkKind] {
    const { data, hash } = this.#parts;
    if (question.kind === "hints") return readHints(question.query, this.#parts, hash);
    if (question.kind === "page") return readPage(question.query, this.#parts, this.#parts);
    return answerMerkle(question, data, hash);
  }

  #answer(queries: readonly ReplicaQuery[]): void {
    this.#dataRowsCorrupt = 0;
    this.#hintRowsCorrupt = 0;
    this.#bytesRead = 0;
    const reads = this.#readAll(queries);
    const facts = { dataRowsCorrupt: this.#dataRowsCorrupt, hintRowsCorrupt: this.#hintRowsCorrupt };
    this.#parts.pipe.post(encodeAnswers({ reads, ...facts }));
  }

  #readAll(queries: readonly ReplicaQuery[]): ReplicaRead[] {
    const { data, hints } = this.#parts;
    try {
      data.begin();
      hints.begin();
      const anyHints = mayHoldRows(hints);
      const reads: ReplicaRead[] = [];
      for (const query of queries) {
        reads.push(this.#read(query, anyHints));
        if (this.#bytesRead >= MESSAGE_BYTES_MAX) break;
      }
      hints.commit();
      data.commit();
      return reads;
    } catch (error) {
      data.rollback();
      hints.rollback();
      if (!(error instanceof DatabaseFailure)) throw error;
      const { message } = error;
      return queries.map(() => ({ status: "failed", message }));
    }
  }

  #read(query: ReplicaQuery, anyHints: boolean): ReplicaRead {
    const own = this.#find(this.#parts.data, query);
    const kept = anyHints ? this.#find(this.#parts.hints, query) : "absent";
    if (own === "corrupt") this.#dataRowsCorrupt += 1;
    if (kept === "corrupt") this.#hintRowsCorrupt += 1;
    if (own === "collision" || kept === "collision") return { status: "failed", message: COLLISION };
    // A damaged hint does not affect this node's own copy. A hint cannot replace a damaged own copy.
    if (own === "corrupt" || (own === "absent" && kept === "corrupt")) return { status: "corrupt" };
    if (own === "absent" && kept === "absent") return { status: "not_found" };
    if (own === "absent") return this.#foundKept(kept as StoredRow, query);
    if (kept === "absent" || kept === "corrupt") return found(own, query);
    return this.#foundBoth(own, kept, query);
  }

  #find(database: Database, query: ReplicaQuery): FoundRow {
    const row = database.read(query.position);
    if (row === undefined || isMarker(row)) return "absent";
    this.#bytesRead += row.record.length;
    if (!hasSoundDigest(row, this.#parts.hash)) return "corrupt";
    return unlessMalformed(() => (sameKey(keyOfRecord(row.record), query) ? row : "collision"));
  }

  /** Without what the hint carries: it would differ from the owners' copies, and each get would repair it. */
  #foundKept(kept: StoredRow, query: ReplicaQuery): ReplicaRead {
    const decoded = unlessMalformed(() => decodeRecord(kept.record));
    if (decoded === "corrupt") return { status: "corrupt" };
    if (decoded.replaced === undefined) return found(kept, query);
    const record = encodeRecord(withoutCarried(decoded));
    return found({ ...kept, record, digest: this.#parts.hash.md5(record) }, query);
  }

  #foundBoth(own: StoredRow, kept: StoredRow, query: ReplicaQuery): ReplicaRead {
    const record = unlessMalformed(() =>
      encodeRecord(merge(decodeRecord(own.record), decodeRecord(kept.record))),
    );
    if (record === "corrupt") return { status: "corrupt" };
    return found({ ...kept, record, digest: this.#parts.hash.md5(record) }, query);
  }
}

/** False if the database is empty, which saves a lookup for each query. True if the file is damaged. */
function mayHoldRows(database: Database): boolean {
  try {
    return database.scan(undefined, 1).length > 0;
  } catch (error) {
    if (error instanceof DatabaseFailure && error.code === "damaged") return true;
    throw error;
  }
}

function found({ record, digest, keptFor }: StoredRow, { want }: ReplicaQuery): ReplicaRead {
  return { status: "found", record: want === "record" ? record : undefined, digest, keptFor };
}

function unlessMalformed<T>(read: () => T): T | "corrupt" {
  try {
    return read();
  } catch (error) {
    if (error instanceof MalformedBytes) return "corrupt";
    throw error;
  }
}
