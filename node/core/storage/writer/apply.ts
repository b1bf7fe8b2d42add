import { ByteReader, encodeUtf8, latin1Of, unlessMalformed } from "../../codec/bytes.ts";
import type { StoredRow } from "../../ports/database.ts";
import type {
  CoordinatedWrite,
  IncomingRecord,
  StoreError,
  StoreFailureCode,
} from "../../ports/replica-store.ts";
import type { Digester } from "../../ports/runtime.ts";
import { positionOf } from "../../ring/ring.ts";
import { decodeRecord, encodeRecord, readVectorClock } from "../../version/codec.ts";
import {
  compareBytes,
  emptyRecord,
  forgetAt,
  isOfRetry,
  type KeyRecord,
  merge,
  put,
  type ReplacedAttempt,
  type Sibling,
  siblingOfWrite,
} from "../../version/record.ts";
import {
  carrying,
  hasDot,
  hasFirstAttempt,
  replacedOf,
  withoutCarried,
  withoutHiddenRetries,
} from "../../version/superseded.ts";
import {
  type ActorId,
  type ActorMint,
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  highestOf,
  sameDot,
} from "../../version/vector-clock.ts";
import { type CheckedRow, sameKey, union } from "../rows.ts";
import type { LoggedAttempt } from "./superseded-log.ts";

/**
 * The read-merge-write of Dynamo §4.4, as pure functions from a row and a command to the new row. Size limits
 * apply only to client writes that this node coordinates: rejecting records from other nodes would prevent
 * replicas from ever converging. A corrupt row is treated as absent, so the incoming record replaces it under
 * a new actor epoch.
 */
interface WriteLimits {
  /** A coordinated write is rejected if it would leave more siblings than this. */
  readonly maxSiblings: number;
  /** Like `maxSiblings`, for the size of the encoded record. */
  readonly maxRecordBytes: number;
}

export interface StorageLimits extends WriteLimits {
  /** The size of hints.db beyond which new hints are rejected (hints.ts). */
  readonly maxHintBytes: number;
}

interface Accepted {
  readonly ok: true;
  /** Undefined if nothing needs to be written. */
  readonly row: StoredRow | undefined;
  /** The resulting record, decoded. */
  readonly after: KeyRecord;
  /** Applies even if the row is unchanged. */
  readonly retries?: SettledRetries;
}

export type Coordinated = (Accepted & { readonly record: Uint8Array; readonly dot: Dot }) | StoreError;

export type MergedRow = Accepted | StoreError;

/** The error for a write that is applied after its `startDeadlineMs`. */
export const tooLate: StoreError = {
  ok: false,
  code: "deadline_exceeded",
  message: "the write waited too long for this node's disk, and another node may have it",
};

const nobody = new Uint8Array(0);

interface MergeTools extends HiddenRetryTools {
  readonly hash: Digester;
}

export interface CoordinationTools extends MergeTools {
  readonly mint: ActorMint;
  readonly limits: WriteLimits;
}

/**
 * Applies a client's write, which supersedes the versions that the client has seen and keeps the rest as
 * siblings. The write uses its preassigned dot or gets a new one. If the record already covers that dot,
 * another node executed the write first, and the record contains either the write or its successor.
 */
export function applyCoordinated(
  before: CheckedRow,
  write: CoordinatedWrite,
  tools: CoordinationTools,
): Coordinated {
  if (compareBytes(positionOf(write, tools.hash), write.position) !== 0) return misplaced();
  if (before.state === "sound" && !sameKey(before.record, write)) return collision();
  const seen = decodeSeen(write.seen);
  if (seen === undefined) return refused("invalid_record", "the context's coverage cannot be decoded");
  if (write.dot !== undefined && covers(seen, write.dot))
    return refused("invalid_record", "the context covers the write itself");
  const record = before.state === "sound" ? before.record : emptyRecord(write);
  const known = knownDot(record, seen, write);
  if (known !== undefined && before.state === "sound") {
    const row = withKeptFor(before.row, write.hintFor);
    return { ok: true, row, after: record, record: before.row.record, dot: known };
  }
  const mine = before.state === "sound" ? latin1Of(before.row.mine) : "";
  const dot = write.dot ?? tools.mint.nextDot({ mine, coverage: record.coverage, seen });
  const { seenUntilMs, isLww } = write;
  const { overMs } = tools.due;
  const written = put(record, { seen, seenUntilMs, dot, value: write, overMs, isLww });
  const { after, retries } = settleRetries(written, { row: write, before: record, dot }, tools);
  const siblings = after.siblings.length;
  if (siblings > tools.limits.maxSiblings) return tooManySiblings(siblings, tools.limits);
  // A hint's superseded attempts are sent only with its handoff, not with replication.
  const bytes = encodeRecord(withoutCarried(after));
  if (bytes.length > tools.limits.maxRecordBytes) return tooLarge(bytes.length, tools.limits);
  const hintFor = union(ownersBefore(before), write.hintFor);
  const kept = after.replaced === undefined ? bytes : encodeRecord(after);
  const minted = encodeUtf8(write.dot === undefined ? dot.actor : mine);
  return {
    ok: true,
    row: { position: write.position, record: kept, digest: tools.hash.md5(kept), mine: minted, hintFor },
    after,
    retries,
    record: bytes,
    dot,
  };
}

/**
 * Returns the dot under which the record already contains the write, or undefined if it must be stored.
 *
 * In two cases it must be stored even though its first attempt may be present:
 *
 * - It has the dot that all retries share (version/record.ts). Another node may store that dot too, so a
 *   client that supersedes one of the two must cover both.
 * - It has a different preassigned dot, and its client has already seen the first attempt.
 */
function knownDot(record: KeyRecord, seen: VectorClock, write: CoordinatedWrite): Dot | undefined {
  if (write.dot !== undefined && covers(record.coverage, write.dot)) return write.dot;
  if (write.dot !== undefined && isOfRetry(write.dot)) return undefined;
  const earlier = siblingOfWrite(record, write)?.dot;
  if (write.dot !== undefined && earlier !== undefined && covers(seen, earlier)) return undefined;
  return earlier !== undefined && supersedesNothingElse(record, seen, earlier) ? earlier : undefined;
}

/**
 * A write that also supersedes other siblings is more than a retry: it is a delete that read the key again
 * and found newer siblings.
 */
function supersedesNothingElse({ siblings }: KeyRecord, seen: VectorClock, earlier: Dot): boolean {
  return siblings.every(({ dot }) => sameDot(dot, earlier) || !covers(seen, dot));
}

/**
 * Merges a record from another node into the row. A record that adds nothing is written only if `rewrite` is
 * set.
 *
 * A record that is already removable is acknowledged without being stored if this node does not have the key.
 * Nodes sweep at different moments, and would otherwise keep sending it back to each other.
 */
export function applyIncoming(
  before: CheckedRow,
  incoming: Pick<IncomingRecord, "position" | "record" | "rewrite"> & Pick<StoredRow, "hintFor">,
  tools: MergeTools,
): MergedRow {
  const { hash, due } = tools;
  const arrived = unlessMalformed(() => decodeRecord(incoming.record));
  if (arrived === undefined) return refused("invalid_record", "the record cannot be decoded");
  if (compareBytes(positionOf(arrived, hash), incoming.position) !== 0) return misplaced();
  if (before.state === "absent" && forgetAt(arrived) <= due.overMs) return unmerged(undefined, arrived);
  const { position } = incoming;
  if (before.state !== "sound") {
    const { after, retries } = settleRetries(arrived, { row: incoming, arrived }, tools);
    const record = after === arrived ? incoming.record : encodeRecord(after);
    const hintFor = union(ownersBefore(before), incoming.hintFor);
    const row = { position, record, digest: hash.md5(record), mine: nobody, hintFor };
    return { ok: true, row, after, retries };
  }
  if (!sameKey(before.record, arrived)) return collision();
  const unchanged = incoming.rewrite === true ? before.row : undefined;
  const kept = withKeptFor(before.row, incoming.hintFor) ?? unchanged;
  if (compareBytes(incoming.record, before.row.record) === 0) return unmerged(kept, before.record);
  const merged = merge(before.record, arrived);
  const { after, retries } = settleRetries(merged, { row: incoming, before: before.record, arrived }, tools);
  const record = encodeRecord(after);
  const digest = hash.md5(record);
  if (compareBytes(digest, before.row.digest) === 0) return { ...unmerged(kept, before.record), retries };
  const mine = isBehind(before, arrived) ? nobody : before.row.mine;
  const hintFor = kept?.hintFor ?? before.row.hintFor;
  return { ok: true, row: { position, record, digest, mine, hintFor }, after, retries };
}

/** Whether the row at this position belongs to another key. */
export function isCollision(applied: Coordinated | MergedRow): boolean {
  return !applied.ok && applied.code === "key_collision";
}

function unmerged(row: StoredRow | undefined, after: KeyRecord): Accepted {
  return { ok: true, row, after };
}

/**
 * Whether the incoming record has a later counter for the row's own actor, which means that the row was
 * rolled back.
 */
function isBehind(before: { row: StoredRow; record: KeyRecord }, arrived: KeyRecord): boolean {
  const actor = latin1Of(before.row.mine) as ActorId;
  return highestOf(arrived.coverage, actor) > highestOf(before.record.coverage, actor);
}

/** Returns the row with these owners added, or undefined if it already lists all of them. */
function withKeptFor(row: StoredRow, owners: readonly string[]): StoredRow | undefined {
  if (owners.every((owner) => row.hintFor.includes(owner))) return undefined;
  return { ...row, hintFor: union(row.hintFor, owners) };
}

/** The owners for which the row is a hint. They are preserved even if the row is corrupt. */
function ownersBefore(before: CheckedRow): readonly string[] {
  if (before.state === "corrupt") return before.owners;
  return before.state === "absent" ? [] : before.row.hintFor;
}

function decodeSeen(bytes: Uint8Array): VectorClock | undefined {
  if (bytes.length === 0) return emptyVectorClock;
  return unlessMalformed(() => {
    const reader = new ByteReader(bytes);
    const seen = readVectorClock(reader);
    reader.end();
    return seen;
  });
}

function tooManySiblings(siblings: number, { maxSiblings }: WriteLimits): StoreError {
  const advice = "Get the key, merge its siblings, and put the result with the context of that get.";
  return refused(
    "too_many_siblings",
    `the key would have ${siblings} siblings, more than ${maxSiblings}. ${advice}`,
  );
}

function tooLarge(bytes: number, { maxRecordBytes }: WriteLimits): StoreError {
  const advice = "Put a smaller value, or merge the siblings and put the result with the context of a get.";
  return refused(
    "record_too_large",
    `all siblings of the key would have ${bytes} bytes, more than ${maxRecordBytes}. ${advice}`,
  );
}

function misplaced(): StoreError {
  return refused("invalid_record", "the position is not the hash of bucket and key");
}

function collision(): StoreError {
  return refused("key_collision", "another key with the same MD5 is stored: choose another key");
}

function refused(code: StoreFailureCode, message: string): StoreError {
  return { ok: false, code, message };
}

interface HiddenRetryTools {
  /** `expiredBeforeMs` is the cluster time of the last sweep, up to which values count as expired (gc.ts). */
  readonly due: { readonly overMs: number };
  /** Searches the log of superseded attempts in data.db (`SupersededLog.has`). */
  readonly wasReplaced: (position: Uint8Array, retry: Sibling, coverage: VectorClock) => boolean;
}

interface SettledRetries {
  /** The entries to add to the log of superseded attempts. */
  readonly toLog: readonly LoggedAttempt[];
  /** The number of siblings dropped. */
  readonly dropped: number;
}

/** The inputs from which a changed record was produced. */
interface Change {
  /** The row is a hint if `hintFor` is not empty. */
  readonly row: Pick<StoredRow, "position" | "hintFor">;
  readonly before?: KeyRecord;
  /** The record received from another node. */
  readonly arrived?: KeyRecord;
  /**
   * The dot of a client's write. A retry can supersede its own first attempt, and must not be dropped for
   * that.
   */
  readonly dot?: Dot;
}

/**
 * The final step of every change to a record: drops delayed retries of superseded attempts, and collects the
 * attempts that this change supersedes (version/superseded.ts). A hint carries those in its record. An owner
 * logs them instead, so that the owners' records stay identical.
 */
function settleRetries(
  changed: KeyRecord,
  { row, before, arrived, dot }: Change,
  { due, wasReplaced }: HiddenRetryTools,
): { readonly after: KeyRecord; readonly retries: SettledRetries } {
  const attempts: ReplacedAttempt[] = [];
  for (const copy of [before, arrived]) {
    for (const attempt of copy === undefined ? [] : replacedOf(copy, changed, due.overMs))
      if (attempt.retry !== dot?.actor) attempts.push(attempt);
  }
  const isHint = row.hintFor.length > 0;
  // Searching a full log takes about 50 ms, so a retry is looked up only once, when it first reaches the row.
  // A new row cannot have superseded anything here. If the first attempt has reappeared, its successor was
  // lost.
  const isLogged = (retry: Sibling): boolean =>
    before !== undefined &&
    !hasDot(before, retry) &&
    wasReplaced(row.position, retry, changed.coverage) &&
    !hasFirstAttempt(changed, retry);
  const after = isHint
    ? carrying(
        withoutHiddenRetries(changed, attempts, () => false),
        attempts,
      )
    : withoutHiddenRetries(withoutCarried(changed), attempts, isLogged);
  const dropped = changed.siblings.length - after.siblings.length;
  const toLog = isHint ? [] : attempts.flatMap((attempt) => witnessed(attempt, arrived ?? after));
  return { after, retries: { toLog, dropped } };
}

/**
 * Chooses the witness of a log entry. A row contains the superseding write if it covers the attempt's dot but
 * lacks its sibling. A hint does not carry that dot, so the dot of its latest write is used instead.
 */
function witnessed({ retry, replacedMs, dot }: ReplacedAttempt, { siblings }: KeyRecord): LoggedAttempt[] {
  const witness = dot ?? siblings.toSorted((a, b) => b.modifiedMs - a.modifiedMs)[0]?.dot;
  return witness === undefined ? [] : [{ retry, replacedMs, witness }];
}
