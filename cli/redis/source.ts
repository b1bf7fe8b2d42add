import { type CliIo, UsageError } from "../io.ts";
import type { RedisAddress } from "./address.ts";
import { SourceError } from "./connection.ts";
import { type ScannedKey, scanDatabase } from "./scan.ts";
import { type Database, type Shard, withShards } from "./shards.ts";

/** The databases of a Redis server or Cluster that an import has selected, and the bucket for each. */

const BUCKETS = Array.from({ length: 16 }, (_, database) => `redis.${database}`);

/** A database may shrink to this part of its keys during an import, because keys expire. Less looks like a flush. */
const MIN_REMAINING = 0.5;

export type SourceKey = ScannedKey & { readonly bucket: string };

export class RedisSource {
  readonly #address: RedisAddress;
  readonly #into: string | undefined;
  /** The databases that the survey has found, by the run ID of their shard. */
  readonly #surveyed = new Map<string, readonly Database[]>();

  /** Throws UsageError if `into` is not a Redis database, or would mix several. */
  constructor(address: RedisAddress, into: string | undefined) {
    if (into !== undefined && !BUCKETS.includes(into))
      throw new UsageError(`--into must be one of ${BUCKETS[0]} to ${BUCKETS.at(-1)}`);
    if (into !== undefined && address.database === undefined)
      throw new UsageError("--into needs a URL that ends with the number of one database, such as /0");
    this.#address = address;
    this.#into = into;
  }

  /** Counts the keys, and names the buckets to compare. Rejects with a SourceError, or a UsageError if there are none. */
  async survey(io: CliIo): Promise<{ keys: number; buckets: string[] }> {
    const all: Database[] = [];
    for await (const { runId, databases } of withShards(this.#address, (shards) => shards)) {
      this.#surveyed.set(runId, databases);
      all.push(...databases);
    }
    const selected = all.filter((each) => this.#isSelected(each));
    const others = [...new Set(all.filter((each) => !this.#isSelected(each)).map(({ number }) => number))];
    if (others.length > 0)
      io.err(`The URL leaves out these databases, which have keys: ${others.join(", ")}.\n`);
    // A mistyped address must not look like a successful import.
    if (selected.length === 0) throw new UsageError("nothing was imported, because Redis has no keys there");
    const buckets = selected.map((each) => this.#bucketOf(each));
    return {
      keys: selected.reduce((sum, { keys }) => sum + keys, 0),
      // Redis does not list a database that has become empty, but its bucket may still have keys.
      buckets: this.#address.database === undefined ? BUCKETS : [...new Set(buckets)],
    };
  }

  /**
   * Like `scanDatabase`, for all shards and selected databases. Also rejects if a shard may have lost its data since the
   * survey, because two scans of an empty server agree too.
   */
  scan(nowMs: () => number): AsyncIterable<SourceKey> {
    return withShards(this.#address, (shards) => this.#scanShards(shards, nowMs));
  }

  async *#scanShards(
    shards: readonly Shard[],
    nowMs: () => number,
  ): AsyncGenerator<SourceKey, void, undefined> {
    for (const { connection, runId, databases } of shards) {
      const surveyed = this.#surveyed.get(runId);
      if (surveyed === undefined)
        throw dataLoss(`Redis at ${connection.name} has restarted or joined since the import began`);
      const found = new Map<number, number>();
      for (const database of databases.filter((each) => this.#isSelected(each))) {
        const bucket = this.#bucketOf(database);
        for await (const scanned of scanDatabase(connection, database, nowMs)) {
          found.set(database.number, (found.get(database.number) ?? 0) + 1);
          yield { ...scanned, bucket };
        }
      }
      for (const { number, keys } of [...surveyed, ...databases].filter((each) => this.#isSelected(each))) {
        const left = found.get(number) ?? 0;
        if (left < keys * MIN_REMAINING)
          throw dataLoss(
            `database ${number} of Redis at ${connection.name} has shrunk from ${keys} to ${left} keys`,
          );
      }
    }
  }

  #isSelected({ number }: Database): boolean {
    return number === (this.#address.database ?? number);
  }

  #bucketOf({ number }: Database): string {
    const bucket = this.#into ?? BUCKETS[number];
    if (bucket !== undefined) return bucket;
    throw new UsageError(
      `Redis has keys in database ${number}, and DynamoKV has only ${BUCKETS.length} databases; import one at a ` +
        "time, and pass --into for this one",
    );
  }
}

function dataLoss(problem: string): SourceError {
  return new SourceError(
    `${problem}; nothing was deleted. Make sure that Redis has all its data before you import again`,
    {
      isTransient: false,
    },
  );
}
