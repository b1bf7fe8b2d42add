import { SourceError } from "./connection.ts";
import type { Info } from "./info.ts";
import { adviseRoom, EvictionError } from "./room.ts";

/** Follows one shard through the connections and failovers of an import, to notice if it loses keys. */

/** A database may shrink to this part of the keys that have not expired. Less looks like a flush. */
const MIN_REMAINING = 0.5;

/** A moment in a shard's history. */
export interface Snapshot {
  readonly info: Info;
  /** How many keys have expired since the import began, in all databases. */
  readonly expiredKeys: number;
}

export class ShardHistory {
  readonly first: Snapshot;
  #latest: Snapshot;

  constructor(info: Info) {
    this.first = this.#latest = { info, expiredKeys: 0 };
  }

  get latest(): Snapshot {
    return this.#latest;
  }

  /** Whether this primary is the same process as before, or has taken over with every write that was seen there. */
  isContinuedBy(info: Info): boolean {
    const before = this.#latest.info;
    return (
      processOf(info) === processOf(before) ||
      (info.text("master_replid2") === before.text("master_replid") &&
        info.number("second_repl_offset") > before.number("master_repl_offset"))
    );
  }

  /** Throws an EvictionError if the server has evicted keys since its previous reply. */
  add(info: Info): void {
    const before = this.#latest.info;
    // Each process counts for itself, and CONFIG RESETSTAT starts over.
    const increase = (field: string): number =>
      processOf(info) === processOf(before) ? Math.max(0, info.number(field) - before.number(field)) : 0;
    const evicted = increase("evicted_keys");
    if (evicted > 0)
      throw new EvictionError(
        `Redis at ${info.server} has evicted ${evicted} keys since the import began. The store keeps what was ` +
          `copied, and nothing was deleted. ${adviseRoom(info)}. Then import again with --extra keep, because ` +
          "--extra delete would delete the only copies of evicted keys",
        evicted,
      );
    // A primary that has stepped down reports the replication ID of its successor.
    if (!info.isReplica)
      this.#latest = { info, expiredKeys: this.#latest.expiredKeys + increase("expired_keys") };
  }

  /** Throws a SourceError if a scan that has just ended has found too few of the keys that a database had `then`. */
  assertKept(then: Snapshot, database: number, foundKeys: number): void {
    const { info, expiredKeys } = this.#latest;
    const keys = then.info.database(database)?.keys ?? 0;
    // Redis counts the expired keys of all databases together, and those of another must not explain a flush.
    const elsewhere = then.info.databases
      .filter(({ number }) => number !== database)
      .reduce((sum, each) => sum + Math.max(0, each.expiringKeys - expiringKeys(info, each.number)), 0);
    const expired = Math.min(expiredKeys - then.expiredKeys - elsewhere, expiringKeys(then.info, database));
    if (foundKeys < (keys - Math.max(0, expired)) * MIN_REMAINING)
      throw dataLoss(
        `database ${database} of Redis at ${info.server} has shrunk from ${keys} to ${foundKeys} keys`,
      );
  }
}

function processOf(info: Info): string {
  return info.text("run_id") ?? info.server;
}

function expiringKeys(info: Info, database: number): number {
  return info.database(database)?.expiringKeys ?? 0;
}

export function dataLoss(problem: string): SourceError {
  return new SourceError(
    `${problem}; nothing was deleted. Make sure that Redis has all its data before you import again`,
    { isTransient: false },
  );
}
