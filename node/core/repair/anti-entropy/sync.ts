import type { NodeId } from "../../node-id.ts";
import type { MerkleStore, RecordRow, ReplicaStore, RowDigest, Stored } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { RingState } from "../../ring/preference-list.ts";
import { isStale, REPLICATE } from "../../rpc/replica-endpoints.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { sleep } from "../../scheduling.ts";
import { storedWithin } from "../../storage/timeouts.ts";
import { compareBytes } from "../../version/record.ts";
import { fateOfAnswer } from "../hinted-handoff.ts";
import { ExchangeStopped, type PeerQuestions, readOrStop } from "./client.ts";
import { type Direction, directionOf, type Versions } from "./diff.ts";
import { MAX_POSITIONS } from "./messages.ts";
import { versionsOf } from "./server.ts";

/**
 * Compares rows and transfers complete records between this node and a peer. Both sides merge incoming
 * records and never overwrite, so a record that has changed in the meantime or arrives twice is harmless.
 *
 * Invariant: a record counts as transferred only after the receiver has acknowledged it from stable storage.
 */


export interface RecordMovesDeps extends Runtime {
  /** Used for writes, which must go through this node's cache if it has one. */
  readonly store: Pick<ReplicaStore, "store">;
  readonly ring: Pick<RingState, "current">;
  readonly merkle: MerkleStore;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
}

/** The result of a pull. Each position is in exactly one list. */
export interface Pulled {
  readonly stored: readonly Uint8Array[];
  /** The peer has no valid row at these positions. */
  readonly missing: readonly Uint8Array[];
  /** The local store permanently rejected the peer's record. */
  readonly refused: readonly Uint8Array[];
}

/** The positions that could not be pushed, sorted. */
export interface Pushed {
  /** The local row failed its checksum. */
  readonly corrupt: readonly Uint8Array[];
  /** The local row no longer exists. */
  readonly absent: readonly Uint8Array[];
  /** The peer permanently rejected the record. */
  readonly refused: readonly Uint8Array[];
}

/** Limits the bytes of records that are in memory and in flight at once. */
const BATCH_BYTES = 1024 * 1024;
/** The overhead of a replicate request: endpoint, call, deadline, ring, position and owner count. */
const REPLICATE_HEADER_BYTES = 28;
const MAX_PUSH_ATTEMPTS = 4;
const PUSH_PAUSE_MS = 50;

/**
 * Throws ExchangeAborted if the peer does not respond or the local store cannot accept records right now.
 * @param options see `rewrite` in IncomingRecord; by default, records are only merged
 */
export async function pullRecords(
  positions: readonly Uint8Array[],
  questions: PeerQuestions,
  parts: RecordMovesDeps,
  how: { readonly rewrite?: true } = {},
): Promise<Pulled> {
  const stored: Uint8Array[] = [];
  const missing: Uint8Array[] = [];
  const refused: Uint8Array[] = [];
  for (let at = 0; at < positions.length;) {
    const asked = positions.slice(at, at + MAX_POSITIONS);
    const { found, positionsRead } = await questions.ask({ kind: "records", positions: asked });
    const looked = asked.slice(0, positionsRead);
    const fates = await Promise.all(
      found.map(async ({ index, digest, record }) => {
        if (compareBytes(parts.hash.md5(record), digest) !== 0)
          throw new ExchangeStopped("failed", "a record of the peer does not match its digest");
        const position = looked[index]!;
        const storing = parts.store.store({ position, record, hintFor: [], ...how });
        return { position, answer: await storedWithin(storing, parts.timers) };
      }),
    );
    for (const { position, answer } of fates) {
      const fate = fateOfAnswer(answer);
      if (fate === "delivered") stored.push(position);
      if (fate === "refused") refused.push(position);
    }
    questions.tally.recordsPulled += fates.filter(({ answer }) => answer.ok).length;
    const failed = fates.find(({ answer }) => fateOfAnswer(answer) === "failed");
    if (failed !== undefined && !failed.answer.ok)
      throw new ExchangeStopped("failed", `this node could not store a record: ${failed.answer.message}`);
    const indexes = new Set(found.map(({ index }) => index));
    missing.push(...looked.filter((_, index) => !indexes.has(index)));
    at += looked.length;
  }
  return { stored, missing, refused };
}

/** Throws ExchangeAborted if the peer does not acknowledge a record. */
export async function pushRecords(
  positions: readonly Uint8Array[],
  questions: PeerQuestions,
  parts: RecordMovesDeps,
): Promise<Pushed> {
  const corrupt: Uint8Array[] = [];
  const absent: Uint8Array[] = [];
  const refused: Uint8Array[] = [];
  for (let at = 0; at < positions.length;) {
    const asked = positions.slice(at, at + MAX_POSITIONS);
    const read = readOrStop(await parts.merkle.recordsAt({ positions: asked, maxBytes: BATCH_BYTES }));
    const fates = await Promise.all(read.rows.map((row) => pushRecord(row, questions, parts)));
    const failed = fates.find(({ answer }) => fateOfAnswer(answer) === "failed");
    if (failed !== undefined && !failed.answer.ok)
      throw new ExchangeStopped("failed", `the peer could not store a record: ${failed.answer.message}`);
    refused.push(...fates.filter(({ answer }) => !answer.ok).map(({ position }) => position));
    corrupt.push(...read.corrupt);
    const found = new Set([...read.rows.map(({ position }) => position), ...read.corrupt].map(nameOf));
    absent.push(...asked.slice(0, read.positionsRead).filter((position) => !found.has(nameOf(position))));
    at += Math.max(1, read.positionsRead);
  }
  return { corrupt, absent, refused };
}

/** Retries if there is no response, which is safe because merging is idempotent. */
async function pushRecord(
  { position, record }: RecordRow,
  questions: PeerQuestions,
  parts: RecordMovesDeps,
) {
  for (let attempt = 1; ; attempt++) {
    const planned = parts.ring.current()!;
    const options = { timeoutMs: questions.timeoutMs(attempt), lane: "bulk" } as const;
    questions.tally.bytesSent += REPLICATE_HEADER_BYTES + record.length;
    const body = { position, record, hintFor: [] };
    const { status, response } = await parts.rpc.call(questions.peer, REPLICATE, { planned, body }, options);
    const answer: Stored =
      response === undefined || isStale(response)
        ? { ok: false, code: "storage_failed", message: response?.status ?? status }
        : response;
    if (answer.ok) questions.tally.recordsPushed += 1;
    const isSilence = status === "lost" || status === "not_sent";
    if (!isSilence || attempt === MAX_PUSH_ATTEMPTS || !parts.isReachable(questions.peer))
      return { position, answer };
    await sleep(PUSH_PAUSE_MS * attempt, parts.timers);
  }
}

function nameOf(position: Uint8Array): string {
  return position.join();
}

/** One page of a sorted list of rows. */
export interface RowPage {
  readonly rows: readonly RowDigest[];
  /** The cursor for the next page, or undefined after the last one. */
  readonly next: Uint8Array | undefined;
}

export type ReadPage = (after: Uint8Array | undefined) => Promise<RowPage>;

/** A position that only one side has, or where the digests differ. */
export interface DifferingRow {
  readonly position: Uint8Array;
  readonly side: "ours" | "theirs" | "both";
}

export class RowComparison {
  /** The number of rows examined on both sides. */
  rowsCompared = 0;
  readonly #ours: PagedRows;
  readonly #theirs: PagedRows;

  constructor(ours: ReadPage, theirs: ReadPage) {
    this.#ours = new PagedRows(ours);
    this.#theirs = new PagedRows(theirs);
  }

  /**
   * Merge-joins the two paged lists and returns the next `limit` differences in order, or fewer at the end.
   * Each page is read once, and at most one page per side is in memory. Rejects if a reader rejects.
   */
  async next(most: number): Promise<DifferingRow[]> {
    const differing: DifferingRow[] = [];
    while (differing.length < most) {
      if (this.#ours.isEmpty) await this.#ours.fill();
      if (this.#theirs.isEmpty) await this.#theirs.fill();
      const our = this.#ours.peek();
      const their = this.#theirs.peek();
      if (our === undefined && their === undefined) break;
      const order = orderOf(our, their);
      if (order <= 0) this.#take(this.#ours);
      if (order >= 0) this.#take(this.#theirs);
      if (order < 0) differing.push({ position: our!.position, side: "ours" });
      else if (order > 0) differing.push({ position: their!.position, side: "theirs" });
      else if (compareBytes(our!.digest, their!.digest) !== 0)
        differing.push({ position: our!.position, side: "both" });
    }
    return differing;
  }

  #take(rows: PagedRows): void {
    rows.take();
    this.rowsCompared += 1;
  }
}

function orderOf(our: RowDigest | undefined, their: RowDigest | undefined): number {
  if (our === undefined) return 1;
  if (their === undefined) return -1;
  return compareBytes(our.position, their.position);
}

class PagedRows {
  readonly #read: ReadPage;
  #rows: readonly RowDigest[] = [];
  #at = 0;
  #next: Uint8Array | undefined;
  #hasEnded = false;

  constructor(read: ReadPage) {
    this.#read = read;
  }

  /** Whether the current page is exhausted and there may be another. */
  get isEmpty(): boolean {
    return this.#at === this.#rows.length && !this.#hasEnded;
  }

  /** Reads pages until there is a row or the list ends. */
  async fill(): Promise<void> {
    while (this.isEmpty) {
      const { rows, next } = await this.#read(this.#next);
      if (next !== undefined && this.#next !== undefined && compareBytes(next, this.#next) <= 0)
        throw new ExchangeStopped(
          "failed",
          "the peer's next list of rows does not begin where the last one ended",
        );
      this.#rows = rows;
      this.#at = 0;
      this.#next = next;
      this.#hasEnded = next === undefined;
    }
  }

  peek(): RowDigest | undefined {
    return this.#rows[this.#at];
  }

  take(): void {
    this.#at += 1;
  }
}

/** The transfer directions for positions where both sides have a row and the rows differ. */
export interface RowDirections {
  /** One per position, in order. A row that is corrupt on one side is replaced from the other. */
  readonly directions: readonly Direction[];
  /** Positions where the peer's row is unreadable. */
  readonly unreadable: readonly Uint8Array[];
  /** Positions where the local row is unreadable or no longer exists. */
  readonly ownUnreadable: readonly Uint8Array[];
}

/** Limits the bytes of local records in memory while their versions are extracted. */
const MAX_READ_BYTES = 4 * 1024 * 1024;

/** `positions` must be sorted. Throws ExchangeAborted. */
export async function directionsOf(
  positions: readonly Uint8Array[],
  questions: PeerQuestions,
  merkle: Pick<MerkleStore, "recordsAt">,
): Promise<RowDirections> {
  const directions: Direction[] = [];
  const unreadable: Uint8Array[] = [];
  const ownUnreadable: Uint8Array[] = [];
  while (directions.length < positions.length) {
    const asked = positions.slice(directions.length, directions.length + MAX_POSITIONS);
    const theirs = await questions.ask({ kind: "versions", positions: asked });
    const looked = asked.slice(0, theirs.positionsRead);
    const found = new Map(theirs.found.map((each) => [each.index, each]));
    const ours = await ownVersions(looked, merkle);
    for (let i = 0; i < looked.length; i++) {
      const our = ours[i];
      const their = found.get(i);
      if (our === undefined) {
        directions.push("pull");
        ownUnreadable.push(looked[i]!);
      } else directions.push(their === undefined ? "push" : directionOf(our, their));
    }
    unreadable.push(...theirs.corrupt.flatMap((index) => looked[index] ?? []));
  }
  return { directions, unreadable, ownUnreadable };
}

async function ownVersions(
  positions: readonly Uint8Array[],
  merkle: Pick<MerkleStore, "recordsAt">,
): Promise<(Versions | undefined)[]> {
  const versions = new Map<string, Versions | undefined>();
  for (let at = 0; at < positions.length;) {
    const asked = positions.slice(at);
    const read = readOrStop(await merkle.recordsAt({ positions: asked, maxBytes: MAX_READ_BYTES }));
    for (const { position, record } of read.rows) versions.set(position.join(), versionsOf(record));
    at += Math.max(1, read.positionsRead);
  }
  return positions.map((position) => versions.get(position.join()));
}
