import { type CliIo, UsageError } from "../io.ts";
import type { RedisAddress } from "./address.ts";
import { type ScannedKey, scanDatabase } from "./scan.ts";
import { type Database, type Shard, withShards } from "./shards.ts";

/** The databases of a Redis server or Cluster that an import has selected, and the bucket for each. */

const BUCKETS = Array.from({ length: 16 }, (_, database) => `redis.${database}`);

export type SourceKey = ScannedKey & { readonly bucket: string };

export class RedisSource {
  readonly #address: RedisAddress;
  readonly #into: string | undefined;

  /** Throws UsageError if `into` is not a Redis database, or would mix several. */
  constructor(address: RedisAddress, into: string | undefined) {
    if (into !== undefined && !BUCKETS.includes(into))
      throw new UsageError(`--into must be one of ${BUCKETS[0]} to ${BUCKETS.at(-1)}`);
    if (into !== undefined && address.database === undefined)
      throw new UsageError("--into needs a URL that ends with the number of one database, such as /0");
    this.#address = address;
    this.#into = into;
  }

  /** Counts the keys, and names their buckets. Rejects with a SourceError, or a UsageError if there are none. */
  async survey(io: CliIo): Promise<{ keys: number; buckets: string[] }> {
    const all: Database[] = [];
    for await (const { databases } of withShards(this.#address, (shards) => shards)) all.push(...databases);
    const selected = all.filter((each) => this.#isSelected(each));
    const others = [...new Set(all.filter((each) => !this.#isSelected(each)).map(({ number }) => number))];
    if (others.length > 0)
      io.err(`The URL leaves out these databases, which have keys: ${others.join(", ")}.\n`);
    // A mistyped address must not look like a successful import.
    if (selected.length === 0) throw new UsageError("nothing was imported, because Redis has no keys there");
    return {
      keys: selected.reduce((sum, { keys }) => sum + keys, 0),
      buckets: [...new Set(selected.map((each) => this.#bucketOf(each)))],
    };
  }

  /** Like `scanDatabase`, for all shards and selected databases. */
  scan(nowMs: () => number): AsyncIterable<SourceKey> {
    return withShards(this.#address, (shards) => this.#scanShards(shards, nowMs));
  }

  async *#scanShards(
    shards: readonly Shard[],
    nowMs: () => number,
  ): AsyncGenerator<SourceKey, void, undefined> {
    for (const { connection, databases } of shards)
      for (const database of databases.filter((each) => this.#isSelected(each))) {
        const bucket = this.#bucketOf(database);
        for await (const scanned of scanDatabase(connection, database, nowMs)) yield { ...scanned, bucket };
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
