import { TOMBSTONE_GC_GRACE_MS } from "../scenario.ts";
import type { Violation } from "../violation.ts";

/**
 * The oracle for a document that is put, updated, renewed and deleted at once. It uses only what clients can
 * observe: requests, responses and their times. Times are in virtual milliseconds.
 */
export interface KeyHistory {
  readonly isLww: boolean;
  /** Whether every request sees the writes that were acknowledged before it started. */
  readonly quorumsOverlap: boolean;
  /** How far a node's cluster time can be from virtual time. */
  readonly clockErrorMs: number;
  /** The node settings on which the limits in docs/concepts/documents.md depend. */
  readonly busyCounterIncrements: number;
  readonly maxLoggedRequests: number;
  /** In the order in which they started. */
  readonly writes: readonly Write[];
  readonly reads: readonly Read[];
}

/** A part of a document that only one write adds, such as "increment 3". Every write adds its `field`. */
export type Element = `${"field" | "increment" | "member" | "status"} ${string}`;

export interface Write {
  readonly id: string;
  readonly kind: "put" | "update" | "renew" | "delete";
  /** The read whose context a put or delete carries. */
  readonly context?: Read | undefined;
  readonly adds: readonly Element[];
  /** The member that an update removes. */
  readonly removes?: Element | undefined;
  readonly ttlMs?: number | undefined;
  readonly maxAgeMs?: number | undefined;
  /** Whether an update may not create the document. */
  readonly ifExists?: boolean | undefined;
  /** Whether the TTL of an update applies only if it creates the document. */
  readonly keepsTtl?: boolean | undefined;
  /** Whether its attempts carry the time of the first. */
  readonly isStamped: boolean;
  readonly startMs: number;
  /** In the order in which they were sent. */
  readonly attempts: Attempt[];
}

export interface Attempt {
  /** Starts at 1. */
  readonly number: number;
  readonly startMs: number;
  /** Infinity without a response. A response counts even if the client had given up and retried. */
  endMs: number;
  outcome: "applied" | "refused" | "unknown";
  /** The expiry time in the response to a put or a renewal. */
  expiresAtMs?: number | undefined;
}

/** The response to a get or an update. Siblings are combined. */
export interface Read {
  readonly label: string;
  readonly startMs: number;
  readonly endMs: number;
  /** Whether it read all owners after the cluster had converged. */
  readonly isFinal: boolean;
  /** The update that returned it. */
  readonly update: Write | undefined;
  /** Whether an update has made the value a document. */
  readonly isDocument: boolean;
  /** An increment that counts twice is listed twice. */
  readonly elements: readonly Element[];
  /** Whether it has the content that every put writes and no update removes. */
  readonly hasCommonContent: boolean;
  /** Describes JSON that differs from what was written, if there is any. */
  readonly alteredJson: string | undefined;
  /** -Infinity if there is no value. */
  readonly expiresAtMs: number;
  readonly renewableUntilMs: number;
}

type Finding = Omit<Violation, "atMs">;

/** Returns the first violation of each kind. */
export function checkMixedWrites(history: KeyHistory): Finding[] {
  const findings = history.reads.flatMap((read) =>
    new ReadChecker(history, read)
      .check()
      .map(({ kind, detail }) => ({ kind, detail: `${read.label}: ${detail}` })),
  );
  return findings.filter(({ kind }, i) => findings.findIndex((each) => each.kind === kind) === i);
}

/** How long after its first attempt a retry needs no stamp, less the time for delivering it. */
const MAX_RETRY_DELAY_MS = 50_000;
/** A renewal may add this share of its TTL. */
const RENEWAL_SLACK = 1 / 16;

class ReadChecker {
  readonly #history: KeyHistory;
  readonly #read: Read;
  /** The writes that can have affected the read. */
  readonly #writes: readonly Write[];
  readonly #isRenewed: boolean;
  readonly #mayHaveExpired: boolean;
  readonly #mayBeDeleted: boolean;

  constructor(history: KeyHistory, read: Read) {
    this.#history = history;
    this.#read = read;
    this.#writes = history.writes.filter(
      ({ startMs, attempts }) =>
        startMs <= read.endMs && attempts.some(({ outcome }) => outcome !== "refused"),
    );
    this.#isRenewed = this.#wasRenewedInTime();
    this.#mayHaveExpired =
      !this.#isRenewed &&
      this.#writes.some(
        ({ kind, startMs, ttlMs }) =>
          kind !== "renew" && ttlMs !== undefined && startMs + ttlMs <= read.endMs + 2 * history.clockErrorMs,
      );
    this.#mayBeDeleted = this.#writes.some(({ kind }) => kind === "delete");
  }

  check(): Finding[] {
    const { alteredJson } = this.#read;
    return [
      ...this.#checkCommonContent(),
      ...this.#checkShownElements(),
      ...this.#checkMissingElements(),
      ...this.#checkRenewals(),
      ...this.#checkLifetime(),
      ...this.#checkCreation(),
      ...(alteredJson === undefined ? [] : [{ kind: "json_altered", detail: alteredJson } as const]),
    ];
  }

  /** A put beside an update never yields less than both kept. */
  *#checkCommonContent(): Iterable<Finding> {
    if (this.#read.hasCommonContent) return;
    const put = this.#writes.find(({ kind, id }) => kind === "put" && this.#shows(`field ${id}`));
    const keptBy = this.#history.reads.find(
      ({ update, hasCommonContent, endMs }) => update && hasCommonContent && this.#seesAll(endMs),
    )?.update;
    const keeper = put ?? (this.#mayBeDeleted || this.#mayHaveExpired ? undefined : keptBy);
    if (keeper !== undefined)
      yield { kind: "kept_content_lost", detail: `it lacks what every put and ${nameOf(keeper)} kept` };
  }

  /** A write takes effect at most once, and no attempt of it brings back what a later write has removed. */
  *#checkShownElements(): Iterable<Finding> {
    const { elements, isFinal } = this.#read;
    for (const element of new Set(elements)) {
      const write = this.#writes.find(({ adds }) => adds.includes(element));
      if (write === undefined) {
        yield {
          kind: "rejected_write_applied",
          detail: `it shows ${element}, which no accepted write added`,
        };
        continue;
      }
      if (this.#mayBeForgotten(write)) continue;
      if (elements.indexOf(element) !== elements.lastIndexOf(element))
        yield { kind: "retry_applied_again", detail: `${element} counts twice` };
      // Until the replicas meet, a read can show a duplicate. A remove is forgotten when its document expires.
      if (!isFinal || this.#mayHaveExpired) continue;
      const remover = this.#writes.find((each) => this.#mustRemove(each, write, element));
      if (remover !== undefined)
        yield { kind: "retry_applied_again", detail: `${element} is back after ${nameOf(remover)}` };
    }
  }

  /** What an acknowledged write added stays until a write that may have seen it removes it. */
  *#checkMissingElements(): Iterable<Finding> {
    if (this.#mayHaveExpired) return;
    for (const write of this.#writes.filter((each) => this.#seesAll(appliedMs(each))))
      for (const element of write.adds) {
        if (element.startsWith("status") || this.#shows(element)) continue;
        const others = this.#writes.filter((each) => each !== write);
        if (others.some((each) => this.#mayRemove(each, write, element))) continue;
        const retried = others.find((each) => each.attempts.length > 1 && this.#replacesAll(each));
        const stale = others.find(({ context }) => context !== undefined);
        const missing = `${element} of ${nameOf(write)} is missing`;
        if (this.#isRenewed) yield { kind: "lifetime_altered", detail: `${missing} after a renewal` };
        else if (retried !== undefined)
          yield { kind: "retry_applied_again", detail: `${missing} after the earlier ${nameOf(retried)}` };
        else if (this.#history.isLww && write.kind === "put" && this.#count("update") > 0)
          yield { kind: "kept_content_lost", detail: `${missing} beside an update` };
        else if (stale !== undefined)
          yield { kind: "unseen_write_replaced", detail: `${missing}, but no context has shown it` };
        else yield { kind: "acknowledged_write_lost", detail: `${missing}, but nothing removed it` };
      }
  }

  /** An acknowledged renewal holds, unless a write that may follow it ends the value or sets another TTL. */
  *#checkRenewals(): Iterable<Finding> {
    const { expiresAtMs, endMs } = this.#read;
    const { clockErrorMs, quorumsOverlap, writes } = this.#history;
    for (const renewal of this.#writes.filter(({ kind }) => kind === "renew"))
      for (const attempt of renewal.attempts) {
        const promisedMs = attempt.expiresAtMs;
        if (promisedMs === undefined || promisedMs <= expiresAtMs || !this.#seesAll(attempt.endMs)) continue;
        const mayOverride = (write: Write): boolean =>
          setsLifetime(write) &&
          !this.#precedes(write, renewal) &&
          // Whatever the renewal found, the key's first write did not replace it.
          // It may have found only a retry, though, which an update of the first attempt supersedes (limit 2).
          !(
            write === writes[0] &&
            appliedMs(write) <= writes[1]!.startMs &&
            (quorumsOverlap || write.attempts.length === 1)
          );
        if (promisedMs <= endMs + clockErrorMs || this.#writes.some(mayOverride)) continue;
        const detail = `it expires at ${expiresAtMs}, but ${nameOf(renewal)} promised ${promisedMs}`;
        yield { kind: "lifetime_altered", detail };
      }
  }

  /** The expiry time and the maximum age are ones that a request has asked for. */
  *#checkLifetime(): Iterable<Finding> {
    const { expiresAtMs, renewableUntilMs, endMs, elements } = this.#read;
    if (elements.length === 0) return;
    const { clockErrorMs } = this.#history;
    const creators = this.#writes.filter((each) => each.kind === "put" || this.#mayCreate(each));
    const latestMs = ({ kind, attempts, ttlMs }: Write, durationMs = Infinity): number => {
      const exactMs = kind === "put" && attempts.length === 1 ? attempts[0]!.expiresAtMs : undefined;
      return (
        durationMs + (exactMs === undefined || ttlMs === undefined ? endMs + clockErrorMs : exactMs - ttlMs)
      );
    };
    const setters = this.#writes.filter(
      (each) => creators.includes(each) || (each.ttlMs !== undefined && !each.keepsTtl),
    );
    const expiries = setters.map((each) =>
      latestMs(each, each.kind === "renew" ? each.ttlMs! * (1 + RENEWAL_SLACK) : each.ttlMs),
    );
    const limits = setters.flatMap((each) => (each.kind === "renew" ? [] : latestMs(each, maxAgeOf(each))));
    const earliestLimitMs = Math.min(...creators.map((each) => each.startMs + maxAgeOf(each))) - clockErrorMs;
    if (expiresAtMs > Math.max(...expiries))
      yield { kind: "lifetime_altered", detail: `its expiry was extended to ${expiresAtMs}` };
    else if (renewableUntilMs > Math.max(...limits))
      yield { kind: "lifetime_altered", detail: `its maximum age was extended to ${renewableUntilMs}` };
    // A TTL gives a document that had none a maximum age too.
    else if (renewableUntilMs < earliestLimitMs && creators.every(({ ttlMs }) => ttlMs !== undefined))
      yield { kind: "lifetime_altered", detail: `its maximum age was shortened to ${renewableUntilMs}` };
  }

  /** An update that requires a value does not create one. Every other value has the field of another write. */
  *#checkCreation(): Iterable<Finding> {
    const { update, elements } = this.#read;
    if (update?.ifExists !== true || update.attempts.length > 1 || this.#mayHaveExpired) return;
    const isSettled = (each: Write): boolean =>
      each.kind !== "delete" || (each.attempts.length === 1 && this.#precedes(each, update));
    if (this.#writes.every(isSettled) && elements.every((each) => update.adds.includes(each)))
      yield { kind: "lifetime_altered", detail: `${nameOf(update)} created the document` };
  }

  /** Whether all writes continue the value of the first put, and a renewal has extended it beyond the read. */
  #wasRenewedInTime(): boolean {
    const [put, ...others] = this.#writes;
    if (put?.kind !== "put" || others.some((each) => setsLifetime(each) || !this.#precedes(put, each)))
      return false;
    const { clockErrorMs } = this.#history;
    const attempts = others.flatMap((each) => each.attempts);
    return attempts.some(
      ({ endMs, expiresAtMs = 0 }) =>
        this.#seesAll(endMs) &&
        endMs + 2 * clockErrorMs < put.startMs + (put.ttlMs ?? Infinity) &&
        this.#read.endMs + clockErrorMs < expiresAtMs,
    );
  }

  #mayCreate(update: Write): boolean {
    if (update.kind !== "update" || update.ifExists === true) return false;
    const existed = this.#writes.some((each) => each.kind === "put" && this.#precedes(each, update));
    return !existed || this.#mayBeDeleted || this.#mayHaveExpired;
  }

  /** Whether `remover` was acknowledged, and is known to have seen and removed what `write` added. */
  #mustRemove(remover: Write, write: Write, element: Element): boolean {
    if (remover === write || appliedMs(remover) === Infinity) return false;
    // A retried put is a new write if it cannot read its first attempt, or if that was replaced as a plain value.
    const isRetriedPut = write.kind === "put" && write.attempts.length > 1;
    if (isRetriedPut && !(this.#history.quorumsOverlap && this.#wasConverted(write, remover))) return false;
    if (remover.context !== undefined) return remover.context.elements.includes(element);
    const setsStatus = remover.kind === "update" && remover.adds.includes(`status ${remover.id}`);
    const addresses =
      this.#replacesAll(remover) ||
      remover.removes === element ||
      (setsStatus && element.startsWith("status"));
    return addresses && this.#precedes(write, remover);
  }

  /** Whether the value of `put` was a part of a document when `remover`, a write or an attempt, saw it. */
  #wasConverted(put: Write, remover: Pick<Write, "startMs" | "context">): boolean {
    return (remover.context === undefined ? this.#history.reads : [remover.context]).some(
      ({ isDocument, elements, endMs, update }) =>
        isDocument &&
        elements.includes(`field ${put.id}`) &&
        (update === remover || endMs <= remover.startMs),
    );
  }

  #mayRemove(remover: Write, write: Write, element: Element): boolean {
    if (remover.kind === "renew") return false;
    if (remover.kind === "update") return remover.removes === element && !this.#hasEnded(remover, write);
    // Until an update converts it, a value has only the guarantees of a plain one against retries.
    const retry = remover.attempts[1];
    if (retry && write.kind === "put" && this.#replacesAll(remover) && !this.#wasConverted(write, retry))
      return true;
    // Of concurrent puts the latest wins, and a delete also defeats a put whose context predates it.
    if (this.#history.isLww && (write.kind === "put" || remover.context === undefined))
      return write.context === undefined
        ? !this.#hasEnded(remover, write)
        : remover.kind === "delete" || !this.#hasEnded(remover, write.context);
    if (remover.context === undefined) return remover.kind === "delete" && !this.#hasEnded(remover, write);
    if (remover.context.elements.includes(element)) return true;
    // On a busy counter, a remove wins over the increments that its coordinator cannot know of.
    const isBusy = this.#count("update") > this.#history.busyCounterIncrements;
    const isConcurrent = !this.#precedes(write, remover) && !this.#precedes(remover, write);
    return element.startsWith("increment") && isBusy && isConcurrent;
  }

  /** Whether no attempt of `write` may affect what starts with `later`. */
  #hasEnded(write: Write, later: { readonly startMs: number }): boolean {
    return this.#precedes(write, later) && !this.#mayBeForgotten(write);
  }

  /**
   * Two nodes can execute a request without knowing of each other, and the document remembers only so many
   * requests until they meet. That is no excuse if the attempts reached overlapping quorums one after another.
   */
  #mayBeForgotten({ attempts, isStamped, startMs }: Write): boolean {
    // Without a stamp, only the nodes' clocks and the attempt's number say how old a request is.
    const isAgeUnknown = (each: Attempt, i: number): boolean =>
      i > 0 &&
      (each.number === 1 || each.startMs + 2 * this.#history.clockErrorMs > startMs + MAX_RETRY_DELAY_MS);
    if (!isStamped && attempts.some(isAgeUnknown)) return true;
    // Tombstone GC purges the log together with a deleted or emptied document.
    if (this.#mayBeDeleted && attempts.some((each) => each.startMs > startMs + TOMBSTONE_GC_GRACE_MS))
      return true;
    const isSequential =
      this.#history.quorumsOverlap &&
      attempts.every(
        ({ outcome, endMs }, i) => outcome !== "unknown" && endMs <= (attempts[i + 1]?.startMs ?? endMs),
      );
    // The log also drops what is older than a day, which a clock that jumps can make of anything.
    const { maxLoggedRequests, clockErrorMs } = this.#history;
    return !isSequential && (this.#writes.length > maxLoggedRequests || clockErrorMs === Infinity);
  }

  /** Whether the write replaces whatever its coordinator finds. */
  #replacesAll({ kind, context }: Write): boolean {
    return context === undefined && (kind === "delete" || (kind === "put" && this.#history.isLww));
  }

  #precedes(write: Write, later: { readonly startMs: number }): boolean {
    return this.#history.quorumsOverlap && appliedMs(write) <= later.startMs;
  }

  /** Whether the read must reflect everything that was acknowledged by this time. */
  #seesAll(acknowledgedMs: number): boolean {
    return (this.#read.isFinal || this.#history.quorumsOverlap) && acknowledgedMs <= this.#read.startMs;
  }

  #shows(element: Element): boolean {
    return this.#read.elements.includes(element);
  }

  #count(kind: Write["kind"]): number {
    return this.#writes.filter((each) => each.kind === kind).length;
  }
}

/** When the first attempt was acknowledged, or Infinity. */
function appliedMs({ attempts }: Write): number {
  return Math.min(...attempts.map(({ outcome, endMs }) => (outcome === "applied" ? endMs : Infinity)));
}

/** Whether the write ends the life of an existing value, or gives it another TTL. */
function setsLifetime({ kind, ttlMs, keepsTtl }: Write): boolean {
  return kind === "update" ? ttlMs !== undefined && keepsTtl !== true : kind !== "renew";
}

function maxAgeOf({ maxAgeMs, ttlMs }: Write): number {
  return maxAgeMs ?? ttlMs ?? Infinity;
}

function nameOf({ kind, id }: Write): string {
  return `${kind} ${id}`;
}
