import { toLatin1 } from "../codec/bytes.ts";
import { InFlightMap } from "../in-flight-map.ts";
import type { IncomingRecord, ReplicaQuery, ReplicaRead, StoreResult } from "../ports/replica-store.ts";
import type { CancelTimer, Timers } from "../ports/runtime.ts";
import { decodeRecordKey, sameKey } from "./rows.ts";
import { withWriteTimeout } from "./timeouts.ts";

/** The row that an entry of the commit log will become. */
export interface LoggedRow {
  readonly record: Uint8Array;
  readonly digest: Uint8Array;
  /** Undefined if the row keeps the actor that it has in data.db. */
  readonly localActor: string | undefined;
}

/** How long entries stay in the log. Whatever else the writer does has to apply them first, so they must be few. */
const APPLY_AFTER_MS = 50;
const RETRY_AFTER_MS = 1_000;

/**
 * The main thread's view of the commit log (writer/commit-log.ts). The reader threads see only data.db, so this class
 * has the rows that are acknowledged but not there yet, and asks the writer to apply them.
 *
 * Invariant: every read sees every write that was acknowledged before it began. A read of one key gets the logged row
 * in place of the stored one (`withLoggedRow`). Any other read waits for `applied`.
 */
export class LoggedRows {
  readonly #timers: Timers;
  readonly #applyLog: () => Promise<StoreResult>;
  /** By position. The rows of an earlier process are "unknown". */
  readonly #rows = new InFlightMap<string, LoggedRow | "unknown">();
  #applying: Promise<StoreResult> | undefined;
  #cancelTimer: CancelTimer | undefined;

  /**
   * @param applyLog sends the writer a command that only applies the log
   * @param found the positions of the entries that the log had when it was opened
   */
  constructor(timers: Timers, applyLog: () => Promise<StoreResult>, found: readonly Uint8Array[]) {
    this.#timers = timers;
    this.#applyLog = applyLog;
    for (const position of found) this.#rows.set(toLatin1(position), "unknown");
    this.#schedule(0);
  }

  get isEmpty(): boolean {
    return this.#rows.size === 0;
  }

  get(position: Uint8Array): LoggedRow | "unknown" | undefined {
    return this.isEmpty ? undefined : this.#rows.get(toLatin1(position));
  }

  /** Call this before the write's caller learns that it is durable. */
  add({ position, record, ownActor }: IncomingRecord, digest: Uint8Array): void {
    const key = toLatin1(position);
    const localActor = ownActor ?? (this.#rows.get(key) as LoggedRow | undefined)?.localActor;
    this.#rows.set(key, { record, digest, localActor });
    this.#schedule(APPLY_AFTER_MS);
  }

  /** Call this when data.db has all entries, or the writer is gone. */
  clear(): void {
    this.#rows.clear();
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  /**
   * Resolves once data.db has the writes that are acknowledged by now, or to an error if the disk fails or hangs for
   * 30 s. Callers share a command, because the writer acknowledges no later write before it.
   */
  applied(): Promise<StoreResult> {
    this.#applying ??= this.#applyLog().then((result) => {
      this.#applying = undefined;
      this.#schedule(result.kind === "ok" ? APPLY_AFTER_MS : RETRY_AFTER_MS);
      return result;
    });
    return withWriteTimeout(this.#applying, this.#timers);
  }

  #schedule(delayMs: number): void {
    if (this.isEmpty) return;
    this.#cancelTimer ??= this.#timers.after(delayMs, () => {
      this.#cancelTimer = undefined;
      void this.applied();
    });
  }
}

/**
 * Returns what `query` will read once the logged row has replaced the `stored` one. Undefined if only data.db can tell,
 * as for a retry, a damaged row or a key collision.
 */
export function withLoggedRow(
  stored: ReplicaRead,
  { record, digest, localActor }: LoggedRow,
  query: ReplicaQuery,
): ReplicaRead | undefined {
  const isPlain = stored.kind === "found" && stored.hintFor.length === 0 && stored.recovering === undefined;
  if (!isPlain && stored.kind !== "not_found") return undefined;
  if (query.retry !== undefined || !sameKey(decodeRecordKey(record), query)) return undefined;
  if (query.want === "digest") return { kind: "found", record: undefined, digest, hintFor: [] };
  const actor = localActor ?? (isPlain ? stored.localActor : undefined) ?? "";
  return { kind: "found", record, digest, hintFor: [], localActor: actor };
}
