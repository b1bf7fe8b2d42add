import type { Violation } from "../violation.ts";
import type { Allows, Excuse } from "./excuses.ts";

/**
 * What the clients of one key have sent and received, and what follows from that for any kind of bucket. It knows
 * nothing of records, dots or contexts' contents. values.ts, lww.ts and documents.ts have the rules of each kind.
 *
 * Times are virtual, and taken at the node, because a client could be that fast. Names that end in `ClockMs`, and
 * expiry times, are cluster time.
 */

export interface KeyHistory {
  readonly writes: Write[];
  readonly reads: Read[];
  readonly causes: Causes;
}

/** What has really happened to the key, as far as an excuse depends on it. */
export interface Causes {
  /** N, or the number of nodes if that is less. */
  readonly replicas: number;
  /** An event after which even quorums that overlap can miss a write (exemptions.ts). */
  damage: { readonly reason: Excuse; readonly sinceMs: number } | undefined;
  /** By ID, the writes that a disaster has taken from all owners (lost-nodes.ts). */
  lostWrites?: ReadonlyMap<string, LostWrite>;
  /** When a node last lost data, or -1. */
  lastLossMs: number;
  /** Whether its version vector can have been too long for a context. */
  hasLongVector: boolean;
  /** Whether tombstone GC has purged a record of it, or the sweep can have. */
  wasPurged: boolean;
  /** When cluster time first went back by so much that it can have passed what nodes had removed. */
  setBackMs?: number | undefined;
  /** How many requests and removed counters it remembers, and for how long. */
  readonly memory: { readonly requests: number; readonly markers: number; readonly idleMs: number };
}

export interface LostWrite {
  readonly sinceMs: number;
  /** Otherwise a survivor that is not an owner has it, so it is missing only until the cluster has converged. */
  readonly isGone: boolean;
}

export interface Request {
  readonly id: string;
  readonly kind: "put" | "delete" | "renewal" | "update" | "if_exists" | "if_new";
  /** The paths of a document at and below which it removes or overwrites what it finds, such as "/tags/". */
  readonly removes: readonly string[];
  readonly effects: readonly Effect[];
  readonly ttlMs?: number | undefined;
  readonly maxAgeMs?: number | undefined;
  /** Undefined if it has none, so that the node reads the key. */
  readonly context?: Context | undefined;
  /** Its stamp, if that can date it. */
  readonly firstSentMs?: number | undefined;
}

/** Something that a read can show. The *signature* of a write is its value, or a field that no other write sets. */
export interface Effect {
  readonly kind: "signature" | "member" | "value" | "increment" | "take";
  readonly path: string;
  /** Unique within its key. */
  readonly token: string;
}

/** All that a client knows about a context is where it came from. */
export interface Context {
  /** The writes that were shown with it, and those that have returned it since. */
  readonly ids: readonly string[];
  /** When the read that it stems from ended, if there was one. */
  readonly readMs?: number | undefined;
  /** That read, if the context comes directly from a get. */
  readonly read?: Read | undefined;
  /** If the last write wins, the put or delete whose response or error it comes from. */
  readonly writer?: Write | undefined;
}

export interface Write extends Request {
  readonly startMs: number;
  /** Those that reached a node, in that order. */
  readonly attempts: Attempt[];
  /** When nodes really executed it, unless it is a renewal. That only limits excuses: a write that ran once gets none for having run twice. */
  readonly runs: Run[];
}

export interface Run extends Span {
  /** If the stamp dates it, identifies the puts and deletes that it has read and that can be later than the stamp. */
  readonly laterWrites?: string | undefined;
  /** Whether it has changed a document that existed, and so has not created one. */
  readonly hasBase?: boolean;
}

/** The time that a node spent on a request, and by how much its cluster time was ahead of virtual time meanwhile. */
export interface Span {
  readonly startMs: number;
  readonly endMs: number;
  readonly minOffsetMs: number;
  readonly maxOffsetMs: number;
}

export interface Reader extends Pick<Span, "startMs" | "endMs"> {
  /** How many of the key's owners it has certainly heard from. Infinity for the final read of a converged cluster. */
  readonly readOwners: number;
  /** Whether it has reported that the key has no record, without an owner's word or `pr=0`. That is not merely stale. */
  readonly isUnconfirmedMiss?: boolean;
}

export interface Attempt extends Span, Reader {
  /** Starts at 1. A shipped client repeats a number after it was told that the attempt was not applied. */
  readonly number: number;
  readonly outcome: "acknowledged" | "rejected" | "unknown";
  /** How many of the owners have certainly stored it, if it was acknowledged. */
  readonly writeOwners: number;
  /** If fallback nodes took part: by when their hints had been delivered, and how many owners had it then. */
  readonly handoff?: { doneMs: number; readonly owners: number } | undefined;
  /** The expiry that it was told, or undefined if it was told none. */
  readonly expiresAtMs: number | undefined;
}

export interface Read extends Span, Reader {
  /** How often it shows each token. */
  readonly shown: ReadonlyMap<string, number>;
  /** The highest cluster time that any node has read since each of these times, which are ascending. */
  readonly peaks: readonly { readonly atMs: number; readonly readingMs: number }[];
}

export type Finding = Omit<Violation, "atMs">;

/** The rules of one kind of bucket. Returns the first one that the read breaks. */
export type Rules = (view: View) => Finding | undefined;

/** A renewal adds a sixteenth to its TTL. */
export const RENEWAL_FACTOR = 17 / 16;

/** Nothing that is deleted or has expired leaves a disk sooner than this. */
export const MIN_RETENTION_MS = 30_000;

/** The history as it bears on one read. Each excuse that is allowed makes it certain of less. */
export class View {
  readonly read: Read;
  readonly causes: Causes;
  readonly allows: Allows;
  /** The writes that can have affected the read, in the order in which they began. */
  readonly writes: readonly Write[];
  /** Those of them that it must reflect. */
  readonly due: readonly Write[];
  readonly #history: KeyHistory;
  readonly #latestClocksMs = new Map<number, number>();

  constructor(history: KeyHistory, read: Read, allows: Allows) {
    this.#history = history;
    this.read = read;
    this.causes = history.causes;
    this.allows = allows;
    const hasFailedAndRun = ({ kind, attempts, runs }: Write): boolean =>
      (runs.length > 0 || kind === "renewal") && attempts.some(({ outcome }) => outcome === "unknown");
    this.writes = history.writes.filter(
      (write) =>
        write.startMs < read.endMs &&
        (isAcknowledged(write) || (hasFailedAndRun(write) && allows("failed write"))),
    );
    this.due = this.writes.filter((write) => this.mustSee(read, write));
  }

  get isFinal(): boolean {
    return this.read.readOwners === Infinity;
  }

  shows({ effects }: Write): boolean {
    return effects.some(({ kind, token }) => kind === "signature" && this.read.shown.has(token));
  }

  /** A read sees every write that was acknowledged before it began, or a successor. */
  mustSee({ startMs, endMs, readOwners, isUnconfirmedMiss = false }: Reader, write: Write): boolean {
    const { replicas, damage, lastLossMs } = this.causes;
    const isSeen = write.attempts.some(({ outcome, endMs: ackedMs, writeOwners, handoff }) => {
      if (outcome !== "acknowledged" || ackedMs >= startMs) return false;
      const owners = handoff !== undefined && handoff.doneMs <= startMs ? handoff.owners : writeOwners;
      return owners + readOwners > replicas || isUnconfirmedMiss || !this.allows("stale read");
    });
    if (isSeen && this.#isLost(write, { endMs, readOwners })) return false;
    if (!isSeen || damage === undefined || damage.sinceMs >= endMs || readOwners === Infinity) return isSeen;
    return !(write.startMs <= lastLossMs && this.allows(damage.reason));
  }

  #isLost({ id }: Write, { endMs, readOwners }: Pick<Reader, "endMs" | "readOwners">): boolean {
    const lost = this.causes.lostWrites?.get(id);
    if (lost === undefined || endMs <= lost.sinceMs) return false;
    return (lost.isGone || readOwners < Infinity) && this.allows("lost nodes");
  }

  /** Whether `later` was certainly based on a state that included `earlier`. Any of its attempts may be the one that ran. */
  hasSeen(later: Write, earlier: Write): boolean {
    const { context, attempts } = later;
    if (context === undefined)
      return attempts.every((each) => each.outcome === "rejected" || this.mustSee(each, earlier));
    const { ids, read, writer } = context;
    if (ids.includes(earlier.id) || (read !== undefined && this.mustSee(read, earlier))) return true;
    // The context that a retry returns need not cover what a write without a context has found.
    return writer?.context !== undefined && this.hasSeen(writer, earlier);
  }

  /** Whether `later` certainly comes after `earlier` where writes are ordered by time. */
  follows(later: Write, earlier: Write): boolean {
    if (later === earlier) return false;
    if (this.hasSeen(later, earlier) && !this.mayHaveTwoDates(earlier)) return true;
    // Any attempt removes the updates that it finds, without getting another date for that.
    const isUpdate = later.kind !== "put" && later.kind !== "delete";
    const endMs = isUpdate ? this.actsUntilMs(earlier) : this.datedByMs(earlier);
    if (later.startMs <= endMs) return false;
    return this.latestClockMs(endMs) < earliestDateMs(later) || !this.allows("clock skew");
  }

  /** A write has taken effect by the time that it is first acknowledged. */
  actsUntilMs(write: Write): number {
    return this.#endMs(write, () => this.mayActTwice(write));
  }

  /** By when a write had its place in the order of time. */
  datedByMs(write: Write): number {
    return this.#endMs(write, () => this.mayHaveTwoDates(write));
  }

  /** The executions of a put or delete are one write, unless they lack the stamp or have read different later ones. */
  mayHaveTwoDates(write: Write): boolean {
    return !haveOneDate(write.runs) && this.mayActTwice(write);
  }

  #endMs(write: Write, isRepeated: () => boolean): number {
    const { attempts, runs } = write;
    let ackedMs = Infinity;
    for (const { outcome, endMs } of attempts)
      if (outcome === "acknowledged") ackedMs = Math.min(ackedMs, endMs);
    if (ackedMs < Infinity && !isRepeated()) return ackedMs;
    return Math.max(...[...attempts, ...runs].map(({ endMs }) => endMs));
  }

  /**
   * Exception 1. For values, it does not apply if every other attempt had to find the first, and the key has room for
   * all retries. On a document, whose writes are those that remove paths, even one attempt runs twice if it fails over.
   */
  mayActTwice(write: Write): boolean {
    const [first, ...others] = write.attempts;
    if (write.runs.length < 2 || !this.allows("repeated retry")) return false;
    const retried = this.#history.writes.filter(({ attempts }) => attempts.some(({ number }) => number > 1));
    if (write.removes.length > 0 || retried.length > this.causes.memory.requests) return true;
    const firstOnly = { ...write, attempts: [first!] };
    const isOnTime = (each: Span): boolean => Math.abs(each.maxOffsetMs - first!.minOffsetMs) < MAX_SKEW_MS;
    return !others.every(
      (each) => this.mustSee(each, firstOnly) && (isOnTime(each) || !this.allows("clock skew")),
    );
  }

  /** The latest timestamp that a write can have had at this time. It is later than all that it has read, by 1 ms each. */
  latestClockMs(atMs: number): number {
    let latestMs = this.#latestClocksMs.get(atMs);
    if (latestMs !== undefined) return latestMs;
    const { writes, reads } = this.#history;
    const spans = [...reads, ...writes.flatMap(({ attempts, runs }) => [...attempts, ...runs])].filter(
      ({ startMs }) => startMs < atMs,
    );
    const stamps = writes.flatMap(({ startMs, firstSentMs }) => (startMs < atMs ? (firstSentMs ?? []) : []));
    latestMs =
      spans.length +
      Math.max(...stamps, ...spans.map((each) => Math.min(each.endMs, atMs) + each.maxOffsetMs));
    this.#latestClocksMs.set(atMs, latestMs);
    return latestMs;
  }

  /** Whether what this write was promised until `untilMs` can have expired by the time of the read. */
  mayHaveExpired(
    write: Write,
    untilMs = earliestClockMs(write) + (write.ttlMs ?? Infinity),
    read = this.read,
  ): boolean {
    if (untilMs <= read.endMs + read.maxOffsetMs) return true;
    const peak = read.peaks.find(({ atMs }) => atMs >= write.startMs);
    return peak !== undefined && untilMs <= peak.readingMs && this.allows("clock skew");
  }

  /** Whether a value must have expired before the read, even with all renewals. */
  mustHaveExpired(write: Write): boolean {
    const { ttlMs = Infinity, maxAgeMs = ttlMs, attempts } = write;
    const renewals = this.writes.filter(
      (each) => each.kind === "renewal" && this.actsUntilMs(each) > write.startMs,
    );
    if (ttlMs === Infinity) return false;
    const untilMs = Math.max(...attempts.map(({ endMs, maxOffsetMs }) => endMs + maxOffsetMs));
    const lifeMs = renewals.length === 0 ? ttlMs : maxAgeMs;
    return untilMs + lifeMs < this.read.startMs + this.read.minOffsetMs;
  }

  /** What was gone stays gone: finds an earlier read that had to see this write, but lacked what the final one shows. */
  findReadWithout(write: Write, { token }: Effect): Read | undefined {
    if (!this.isFinal || this.mayActTwice(write)) return undefined;
    return this.#history.reads.find(
      (each) =>
        !each.shown.has(token) &&
        this.mustSee(each, write) &&
        !this.#history.writes.some((other) => other.startMs < each.endMs && this.#isLost(other, this.read)) &&
        !(
          this.causes.lastLossMs >= each.startMs &&
          this.#hasFailedWrite(each) &&
          this.allows("failed write lost")
        ),
    );
  }

  #hasFailedWrite({ endMs }: Read): boolean {
    return this.#history.writes.some(
      (each) => each.startMs < endMs && each.runs.length > 0 && !isAcknowledged(each),
    );
  }
}

/** Applies the rules of a kind of bucket, after those that all kinds share. */
export function checkRead(view: View, rules: Rules): Finding | undefined {
  for (const [token, times] of view.read.shown) {
    const effect = view.writes.flatMap(({ effects }) => effects).find((each) => each.token === token);
    if (effect === undefined)
      return {
        kind: "rejected_write_applied",
        detail: `${token} is shown, but no request can have written it`,
      };
    if (effect.kind === "signature" && times > 1)
      return { kind: "duplicate_sibling", detail: `${token} is shown twice` };
  }
  return rules(view);
}

/** Whether `write` can have left the disks before it met `winner`, which it had not seen. */
export function mayHaveBeenPurged(view: View, write: Write, winner: Write): boolean {
  const { endMs, maxOffsetMs } = view.read;
  const isOld = endMs + maxOffsetMs >= earliestClockMs(write) + MIN_RETENTION_MS;
  if (!isOld || (view.hasSeen(write, winner) && !view.mayActTwice(winner))) return false;
  const hasFailed = !isAcknowledged(winner) || !isAcknowledged(write);
  if (write.kind === "delete" && hasFailed && view.allows("failed write")) return true;
  // Exception 3 for the write itself. A delete is forgotten with a later value that has taken its place.
  const expired = view.writes.filter((each) => view.mayHaveExpired(each) && !view.follows(write, each));
  return expired.length > 0 && view.allows(write.kind === "delete" ? "forgotten removal" : "local expiry");
}

/** By how much two nodes' cluster time may differ before that counts as clock skew for retries and misses. */
export const MAX_SKEW_MS = 1_000;

export function haveOneDate(runs: readonly Pick<Run, "laterWrites">[]): boolean {
  return runs.every(({ laterWrites }) => laterWrites !== undefined && laterWrites === runs[0]!.laterWrites);
}

export function isAcknowledged({ attempts }: Write): boolean {
  return attempts.some(({ outcome }) => outcome === "acknowledged");
}

/** The earliest timestamp that a write can have. */
export function earliestClockMs({ attempts, runs }: Write): number {
  return Math.min(...[...attempts, ...runs].map(({ startMs, minOffsetMs }) => startMs + minOffsetMs));
}

/** The earliest time by which a write can be ordered. */
export function earliestDateMs(write: Write): number {
  return Math.min(earliestClockMs(write), write.firstSentMs ?? Infinity);
}

/** The effects of a put of a value. */
export function valueEffects(id: string): Effect[] {
  return [{ kind: "signature", path: "/", token: id }];
}
