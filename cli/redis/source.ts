import { type CliIo, UsageError } from "../io.ts";
import { ScanProgress } from "../progress.ts";
import type { RedisAddress } from "./address.ts";
import { ReadBudget } from "./budget.ts";
import { SourceError } from "./connection.ts";
import { dataLoss, ShardHistory } from "./history.ts";
import { type Database, Info } from "./info.ts";
import { assertRoom, hasRoom, maxValueBytes, RESERVE, usedBytes } from "./room.ts";
import { assertRoomForKey, nameKey, type ScannedKey, scanDatabase } from "./scan.ts";
import { type Shard, withShards } from "./shards.ts";
import { type OpenShard, scanSizes, type SizedKey } from "./sizes.ts";

/** The databases of a Redis server or Cluster that an import has selected, and the bucket for each. */

const BUCKETS = Array.from({ length: 16 }, (_, database) => `redis.${database}`);

/** What outlasts the connections to a shard. */
interface KnownShard {
  readonly history: ShardHistory;
  readonly budget: ReadBudget;
}

/** Keys in slots that their shard does not own. */
interface Strays {
  count: number;
  example?: string;
}

export type SourceKey = ScannedKey & { readonly bucket: string };

export class RedisSource {
  readonly #address: RedisAddress;
  readonly #into: string | undefined;
  /** The primaries that the survey has found, or their successors. */
  readonly #known: KnownShard[] = [];
  #strays: Strays = { count: 0 };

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
    const admit = (info: Info): void => assertRoom(info, { reserve: RESERVE.toStart });
    for await (const { info } of withShards(this.#address, admit, (shards) => shards)) {
      this.#known.push({ history: new ShardHistory(info), budget: new ReadBudget() });
      all.push(...info.databases);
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
   * Rejects with an EvictionError if some shard has no room to send its largest value. It reads no value, and measures
   * the keys only of a shard that is short of memory.
   */
  async checkRoom(io: CliIo): Promise<void> {
    const bar = new ScanProgress(io, "measuring");
    let keys = 0;
    try {
      for await (const count of this.#withShards((shards) => this.#measureShards(shards))) {
        keys += count;
        bar.show(undefined, () => `${keys} keys`);
      }
    } finally {
      bar.close();
    }
  }

  /**
   * Like `scanDatabase`, for all shards and selected databases. Also rejects if a shard may have lost its data since the
   * survey, because two scans of an empty server agree too, and with an EvictionError if it has evicted any key.
   */
  scan(nowMs: () => number): AsyncIterable<SourceKey> {
    return this.#withShards((shards) => this.#scanShards(shards, nowMs));
  }

  /** The keys that the latest scan has left out, because they are in slots that their shard does not own. */
  get strays(): Readonly<Strays> {
    return this.#strays;
  }

  #withShards<T>(read: (shards: readonly Shard[]) => AsyncIterable<T>): AsyncIterable<T> {
    const admit = (info: Info): void => {
      // The node in the URL need not be a shard. One that is, and is unknown, is refused when it is opened.
      this.#find(info)?.history.add(info);
      assertRoom(info, { reserve: RESERVE.toContinue });
    };
    return withShards(this.#address, admit, read);
  }

  /** Yields how many more keys it has measured. */
  async *#measureShards(shards: readonly Shard[]): AsyncGenerator<number, void, undefined> {
    for (const { connection, info } of shards) {
      if (hasRoom(info, RESERVE.toStart, usedBytes(info))) continue;
      const shard = await this.#open({ connection, info }, () => undefined);
      if (shard.tellsSizes && hasRoom(info, RESERVE.toStart, maxValueBytes(info))) continue;
      for (const { number } of this.#selected(info)) {
        let largest: SizedKey | undefined;
        for await (const { sized, refused } of scanSizes(shard, number)) {
          for (const key of sized) if (key.bytes > (largest?.bytes ?? 0)) largest = key;
          yield sized.length + refused.length;
        }
        if (largest !== undefined) assertRoomForKey(await shard.check(), RESERVE.toStart, largest, number);
      }
    }
  }

  async *#scanShards(
    shards: readonly Shard[],
    nowMs: () => number,
  ): AsyncGenerator<SourceKey, void, undefined> {
    const strays: Strays = { count: 0 };
    const scanned = [];
    for (const { connection, info } of shards) {
      const found = new Map<number, number>();
      let current = 0;
      const count = (): void => void found.set(current, (found.get(current) ?? 0) + 1);
      const shard = await this.#open({ connection, info }, (key) => {
        count();
        strays.count++;
        strays.example ??= `${nameKey(key, current)} at ${connection.name}`;
      });
      scanned.push({ shard, found, start: shard.history.latest });
      for (const database of this.#selected(shard.history.latest.info)) {
        current = database.number;
        const bucket = this.#bucketOf(database);
        for await (const key of scanDatabase(shard, database, nowMs)) {
          count();
          yield { ...key, bucket };
        }
      }
    }
    for (const { shard, found, start } of scanned) {
      const end = await shard.check();
      for (const { number } of end.isCluster ? this.#selected(end) : []) {
        // Recent versions of Redis count stray keys, but hide them from SCAN.
        const keys = Math.min(...[start.info, end].map((info) => info.database(number)?.keys ?? 0));
        const listed = found.get(number) ?? 0;
        strays.count += Math.max(0, keys - listed);
        found.set(number, Math.max(keys, listed));
      }
      for (const then of [shard.history.first, start])
        for (const { number } of this.#selected(then.info))
          shard.history.assertKept(then, number, found.get(number) ?? 0);
    }
    this.#strays = strays;
  }

  async #open(
    { connection, info }: Shard,
    onStray: OpenShard["onStray"],
  ): Promise<OpenShard & { readonly history: ShardHistory }> {
    const known = this.#find(info);
    if (known === undefined)
      throw dataLoss(
        `Redis at ${info.server} has restarted, joined, or taken over without the latest writes since the import began`,
      );
    const { history, budget } = known;
    const check = async (): Promise<Info> => {
      const current = await Info.read(connection);
      history.add(current);
      assertRoom(current, { reserve: RESERVE.toContinue });
      return current;
    };
    await budget.configure(connection, await check());
    // Otherwise every key would look recently used, and Redis would later evict the wrong ones. It needs Redis 7.2.
    await connection.callIfAllowed("CLIENT", "NO-TOUCH", "ON");
    // A Cluster redirects most keys, but only once it has accepted the command.
    const [usage] = await connection.settle([["MEMORY", "USAGE", "", "SAMPLES", 0]]);
    const tellsSizes = !(usage instanceof SourceError) || usage.isTransient;
    return { connection, budget, history, tellsSizes, check, onStray };
  }

  #find(info: Info): KnownShard | undefined {
    return this.#known.find(({ history }) => history.isContinuedBy(info));
  }

  #selected({ databases }: Info): Database[] {
    return databases.filter((each) => this.#isSelected(each));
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
