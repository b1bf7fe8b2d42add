import { CLUSTER_USER, TOKEN_HOLDER } from "../../common/api/credentials.ts";
import { FLUSH_REQUEST_PREFIX } from "../../common/api/http.ts";
import { percentEncode } from "../core/codec/bytes.ts";
import type { Clock, Timers } from "../core/ports/runtime.ts";
import type { RequestOutcome } from "../core/requests/admission.ts";
import { type Caller, nameOf, type RequestHead, type Result } from "../core/requests/operations.ts";
import type { AuditLog } from "./audit-log.ts";

/**
 * Counts the deletes of each user in each bucket, and writes an audit entry if they are many or belong to a flush. To a
 * node, `dynamokv bucket clear` and a bug in an application are both just ordinary deletes.
 *
 * Invariant: a count that is too low for an entry is forgotten only during a pause. So the entry's first time is never
 * later than the start of a burst, and a restore to that time undoes all of it.
 */

interface MassDeletesDeps {
  readonly audit: Pick<AuditLog, "keysDeleted">;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly timers: Pick<Timers, "after">;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
  readonly memberCount: () => number;
}

/** In the whole cluster. Clients spread their requests, so each node looks for its share of them. */
export const MIN_AUDITED_DELETES = 100;
/** In a large cluster, a smaller share would report ordinary deletes. */
const MIN_SHARE = 10;
/** Deletes that go on for longer get an entry this often. */
const WINDOW_MS = 60_000;
/** A burst has ended after this long without a delete. */
const PAUSE_MS = 1_000;
/** Beyond this, a user's deletes in all further buckets are counted together. */
export const MAX_COUNTS = 1_000;
const MAX_SOURCES = 10;

interface Count {
  readonly user: string;
  /** Percent-encoded. Undefined for several buckets. */
  readonly bucket: string | undefined;
  /** By listener and address. */
  readonly sources: Map<string, Pick<Caller, "listener" | "remote"> & { deletes: number }>;
  /** Whether it continues a burst that has had an entry. */
  readonly isSequel: boolean;
  readonly isFlush: boolean;
  deletes: number;
  /** When the first delete arrived and the last one finished, on the monotonic clock. */
  firstMs: number;
  lastMs: number;
}

export class MassDeletes {
  readonly #deps: MassDeletesDeps;
  readonly #counts = new Map<string, Count>();
  #isScheduled = false;

  constructor(deps: MassDeletesDeps) {
    this.#deps = deps;
  }

  finished(request: RequestHead, caller: Caller, { result, arrivedMs, durationMs }: RequestOutcome): void {
    const deletes = result === undefined ? 0 : countDeletes(request, result);
    if (deletes === 0) return;
    const { principal, listener, remote, requestId } = caller;
    const isFlush = requestId?.startsWith(FLUSH_REQUEST_PREFIX) === true;
    const count = this.#countFor(principal.name, percentEncode(nameOf(request).bucket!), isFlush);
    count.deletes += deletes;
    count.firstMs = Math.min(count.firstMs, arrivedMs);
    count.lastMs = arrivedMs + durationMs;
    const name = `${listener} ${remote}`;
    const source = count.sources.get(name);
    if (source !== undefined) source.deletes += deletes;
    else addSource(count.sources, name, { listener, remote, deletes });
    this.#schedule();
  }

  /** Writes the entries that are due, without waiting for a pause. Call this at shutdown. */
  flush(): void {
    for (const count of this.#counts.values()) if (this.#isAudited(count)) this.#report(count);
    this.#counts.clear();
  }

  /** A flush has a count of its own, so that its entry does not begin with an earlier, ordinary delete. */
  #countFor(user: string, bucket: string | undefined, isFlush: boolean): Count {
    const name = `${isFlush}/${bucket ?? ""}/${user}`;
    let count = this.#counts.get(name);
    if (count !== undefined) return count;
    if (bucket !== undefined && this.#counts.size >= MAX_COUNTS)
      return this.#countFor(user, undefined, isFlush);
    this.#counts.set(name, (count = newCount({ user, bucket, isFlush, isSequel: false, lastMs: 0 })));
    return count;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#counts.size === 0) return;
    this.#isScheduled = true;
    this.#deps.timers.after(PAUSE_MS / 2, () => {
      this.#isScheduled = false;
      this.#endCounts(this.#deps.clock.monotonicMs());
      this.#schedule();
    });
  }

  #endCounts(monotonicMs: number): void {
    for (const [name, count] of this.#counts) {
      const hasPaused = monotonicMs - count.lastMs >= PAUSE_MS;
      const isOld = monotonicMs - count.firstMs >= WINDOW_MS;
      if (this.#isAudited(count) && (hasPaused || isOld)) {
        this.#report(count);
        if (hasPaused) this.#counts.delete(name);
        else this.#counts.set(name, newCount({ ...count, isSequel: true }));
      } else if (hasPaused && (isOld || count.isSequel)) this.#counts.delete(name);
    }
  }

  #isAudited({ deletes, isFlush, isSequel }: Count): boolean {
    const share = Math.max(MIN_SHARE, MIN_AUDITED_DELETES / this.#deps.memberCount());
    return deletes >= (isFlush || isSequel ? 1 : share);
  }

  #report({ user, bucket, sources, isFlush, deletes, firstMs, lastMs }: Count): void {
    const { audit, clock, nowMs } = this.#deps;
    const offsetMs = nowMs() - clock.monotonicMs();
    const [main, ...others] = [...sources.values()].sort((a, b) => b.deletes - a.deletes);
    audit.keysDeleted({
      user: user === TOKEN_HOLDER ? CLUSTER_USER : user || undefined,
      listener: main!.listener,
      remote: main!.remote,
      otherRemotes: others.length === 0 ? undefined : others.map(({ remote }) => remote),
      bucket,
      deletes,
      cause: isFlush ? "flush" : undefined,
      firstDeleteAt: new Date(offsetMs + firstMs).toISOString(),
      lastDeleteAt: new Date(offsetMs + lastMs).toISOString(),
    });
  }
}

function newCount(fields: Pick<Count, "user" | "bucket" | "isFlush" | "isSequel" | "lastMs">): Count {
  return { ...fields, sources: new Map(), deletes: 0, firstMs: Infinity };
}

/** A new source replaces the one with the fewest deletes, so that a flood is named even if it starts late. */
function addSource<Source extends { deletes: number }>(
  sources: Map<string, Source>,
  name: string,
  source: Source,
): void {
  if (sources.size >= MAX_SOURCES)
    sources.delete(
      [...sources].reduce((least, each) => (each[1].deletes < least[1].deletes ? each : least))[0],
    );
  sources.set(name, source);
}

/** A failed delete counts if it may have been applied. The result of a Redis script does not show what it deleted. */
function countDeletes(request: RequestHead, result: Result): number {
  if (result.kind === "range_deleted") return result.deleted;
  if (result.kind === "applied")
    return result.outcomes.filter(({ before, after }) => before !== undefined && after === undefined).length;
  if (result.kind === "failed" && !result.maybeApplied) return 0;
  if (request.op === "conditional") return request.operations.filter(({ kind }) => kind === "delete").length;
  return Number(request.op === "delete" || request.op === "deleteRange");
}
