import { latin1Of } from "../bytes/latin1.ts";

/**
 * What later writes to a bucket get where they say nothing themselves. The ring document has these settings.
 * So every member has them on disk before it serves, and their changes have one order.
 */
export interface BucketSettings {
  /** 1 to 255 bytes as UTF-8. A bucket whose name is no text has no settings. */
  readonly name: string;
  /** Default `ttl_s`, at least 1. Without it, values live for ever. */
  readonly ttlSeconds?: number;
  /** Default `max_age_s`, at least `ttlSeconds`. Without it, no renewal goes beyond the first expiry. */
  readonly maxAgeSeconds?: number;
  /** Readers see the latest value alone (version/latest.ts). Without it, they see all concurrent ones. */
  readonly conflicts?: "latest";
}

export const BUCKETS_MAX = 256;

/**
 * The databases of Redis clients. These clients cannot merge siblings, so the buckets always show the latest
 * value. The list of settings can give them an expiry.
 */
export const REDIS_DATABASES = 16;

export function redisBucket(database: number): string {
  return `redis.${database}`;
}

const redisBuckets: readonly BucketSettings[] = Array.from({ length: REDIS_DATABASES }, (_, database) => ({
  name: redisBucket(database),
  conflicts: "latest",
}));

export function isRedisBucket(name: string): boolean {
  return redisBuckets.some((bucket) => bucket.name === name);
}

/** The settings that a bucket really gets if somebody asks for these. */
export function allowedSettings(asked: BucketSettings): BucketSettings {
  return isRedisBucket(asked.name) ? { ...asked, conflicts: "latest" } : asked;
}

/** Finds the settings of a bucket by its bytes. It keeps the table of the list that it saw last. */
export class BucketTable {
  #buckets: readonly BucketSettings[] | undefined;
  #byName: ReadonlyMap<string, BucketSettings> = tableOf([]);

  find(bucket: Uint8Array, buckets: readonly BucketSettings[] | undefined): BucketSettings | undefined {
    if (buckets !== this.#buckets) {
      this.#buckets = buckets;
      this.#byName = tableOf(buckets ?? []);
    }
    return this.#byName.get(latin1Of(bucket));
  }
}

function tableOf(buckets: readonly BucketSettings[]): ReadonlyMap<string, BucketSettings> {
  const table = new Map(redisBuckets.map((settings) => [latin1Of(utf8.encode(settings.name)), settings]));
  for (const settings of buckets) table.set(latin1Of(utf8.encode(settings.name)), settings);
  return table;
}

const utf8 = new TextEncoder();
