import { isUtf8 } from "node:buffer";
import type { DynamoClient } from "../../client/client.ts";
import { Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import type { BucketKey } from "../../client/options.ts";
import { initialCursors, scanProgress, scanSegments } from "../export/export.ts";
import { BATCH_KEYS, type BatchImporter, importLines, ImportProgress } from "../export/import.ts";
import type { KeyLine } from "../export/lines.ts";
import { type GlobalOptions, openClient } from "../global-options.ts";
import { type ModeFlags, runImport } from "../import-run.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatName } from "../names.ts";
import { ScanProgress } from "../progress.ts";
import { awaitCluster, retryBatch, withRetries } from "../retry.ts";
import type { RedisAddress } from "./address.ts";
import { SourceError } from "./connection.ts";
import { explainInventoryError, Inventory, type KeyName } from "./inventory.ts";
import { EvictionError } from "./room.ts";
import { RedisSource, type SourceKey } from "./source.ts";
import { EXPIRY_TOLERANCE_MS, type Fingerprint, fingerprint, isSame, storedContent } from "./values.ts";

/**
 * Imports from Redis in three scans: of what the store already has, of Redis to write the rest, and of Redis again.
 * SCAN is no snapshot, but if both of its results agree, they are what Redis had between them.
 *
 * The first scan is also how a copy resumes. A saved cursor would skip keys that may have changed since.
 */

export interface CopyFlags extends ModeFlags {
  readonly into?: string;
  /** What to do with the keys that only the store has. Undefined fails, because Redis may have deleted them. */
  readonly extra?: "keep" | "delete";
}

/** Returns 0 only if the store has every key as Redis has it. Rejects if either cannot be read in full. */
export async function importRedis(
  address: RedisAddress,
  options: GlobalOptions & CopyFlags,
  io: CliIo,
): Promise<ExitCode> {
  const source = new RedisSource(address, options.into);
  const { keys, buckets } = await source.survey(io);
  const client = openClient(options);
  const inventory = new Inventory();
  try {
    const offsetMs = (await awaitCluster(() => client.time(), io)).getTime() - performance.now();
    const nowMs = (): number => offsetMs + performance.now();
    const copy = new RedisCopy({ source, client, inventory, nowMs, keys, flags: options, io });
    for (const bucket of buckets) await copy.readStore(bucket);
    const job = { client, admins: [], startedAt: new Date(nowMs()), source: copy, summary: copy.findings };
    const code = await runImport({ ...job, verb: "copy" }, options, io);
    return copy.report() ? code : EXIT.failed;
  } catch (error) {
    throw explainInventoryError(error);
  } finally {
    inventory.close();
    client.close();
  }
}

interface CopyOptions {
  readonly source: RedisSource;
  readonly client: DynamoClient;
  readonly inventory: Inventory;
  /** Returns the cluster time. */
  readonly nowMs: () => number;
  /** How many keys Redis had at the start. */
  readonly keys: number;
  readonly flags: CopyFlags;
  readonly io: CliIo;
}

/** How many keys a message names. */
const MAX_EXAMPLES = 5;

class RedisCopy {
  /** It measures in keys, and not in bytes. */
  readonly progress: ImportProgress;
  /**
   * Counts keys: those that Redis changed or evicted during the copy, those in slots that their shard does not own,
   * those that only the store has, and the deleted ones of those.
   */
  readonly findings = { changedInRedis: 0, evictedInRedis: 0, strayInRedis: 0, extra: 0, extraDeleted: 0 };
  readonly #examples = { changedInRedis: [] as string[], extra: [] as string[] };
  readonly #options: CopyOptions;
  #eviction: EvictionError | undefined;
  #copiedKeys = 0;
  #checkedKeys = 0;

  constructor(options: CopyOptions) {
    this.#options = options;
    this.progress = new ImportProgress(options.keys);
  }

  note(): string {
    return `${this.progress.keys} of ${this.progress.size} keys`;
  }

  async readStore(bucket: string): Promise<void> {
    const { client, inventory, io } = this.#options;
    const bar = new ScanProgress(io, `reading ${bucket}`);
    const cursors = initialCursors();
    let keys = 0;
    await scanSegments(
      cursors,
      (page) => client.scan({ ...page, bucket }),
      ({ items }) => {
        // Redis clients do not see items.
        for (const { key, sort, siblings } of items)
          if (sort === undefined && siblings[0] !== undefined)
            inventory.add(
              "store",
              { bucket, key: Buffer.from(key) },
              fingerprint(storedContent(siblings[0])),
            );
        keys += items.length;
        bar.show(scanProgress(cursors), () => `${keys} keys`);
      },
    ).finally(() => bar.close());
  }

  async run(importer: BatchImporter): Promise<void> {
    const { source, inventory, nowMs, flags, io } = this.#options;
    try {
      await this.#retryScan(() => source.checkRoom(io));
      await this.#retryScan(() => importLines(importer, this.#readMissing(importer), this.progress));
      await this.#retryScan(() => this.#check());
    } catch (error) {
      if (!(error instanceof EvictionError)) throw error;
      // Any other failure ends with the advice to repeat the command, which here could delete the only copy of a key.
      this.#eviction = error;
      this.findings.evictedInRedis = error.evictedKeys;
      return;
    }
    const afterMs = nowMs() + EXPIRY_TOLERANCE_MS;
    for (const name of inventory.missingFromCheck("copy", afterMs)) this.#count("changedInRedis", name);
    // Only a Redis that has stood still is evidence that it lacks a key.
    if (this.findings.changedInRedis > 0) return;
    this.findings.strayInRedis = source.strays.count;
    for (const name of inventory.missingFromCheck("store", afterMs)) this.#count("extra", name);
    if (flags.extra === "delete" && !flags.dryRun && this.#hasCopiedAll())
      await this.#delete(inventory.missingFromCheck("store", afterMs));
  }

  /** Explains how the store differs from Redis, beyond rejected keys. Returns whether the copy is complete. */
  report(): boolean {
    const { source, io, flags } = this.#options;
    const { changedInRedis, strayInRedis, extra } = this.findings;
    if (strayInRedis > 0)
      io.err(
        `Left out ${strayInRedis} keys that no client can read, because their shard does not own their slot` +
          `${source.strays.example === undefined ? "" : `, such as ${source.strays.example}`}.\n`,
      );
    const skipped = this.progress.counts.changed + this.progress.counts.deleted;
    const extraKeys = `${extra} keys that Redis does not have, such as ${this.#examples.extra.join(", ")}`;
    const problems = [
      this.#eviction !== undefined && `${this.#eviction.message}.`,
      skipped > 0 && `${skipped} keys were skipped, because the store has changed or deleted them.`,
      changedInRedis > 0 &&
        `${changedInRedis} keys changed in Redis meanwhile, such as ${this.#examples.changedInRedis.join(", ")}. ` +
          "Stop its writers, and run the command again with --replace.",
      extra > 0 &&
        flags.extra === undefined &&
        `the store has ${extraKeys}. Redis may have deleted them since an earlier copy. Pass --extra delete, or ` +
          "--extra keep.",
    ].filter((problem) => problem !== false);
    for (const problem of problems) io.err(`The copy is not equal to Redis: ${problem}\n`);
    if (extra > 0 && flags.extra === "delete")
      io.err(
        this.#hasCopiedAll()
          ? `${flags.dryRun ? "A real run would delete" : "Deleted"} ${extraKeys}.\n`
          : `Because keys were skipped or rejected, the store keeps ${extraKeys}.\n`,
      );
    return problems.length === 0;
  }

  /** A run that fails must delete nothing. A skipped key suggests that the store is in use, and the extra keys its own. */
  #hasCopiedAll(): boolean {
    const { changed, deleted, rejected } = this.progress.counts;
    return changed + deleted + rejected === 0;
  }

  /**
   * Starts over after a fault of Redis, until a minute of attempts has found no further key. That is quick, because a
   * scan passes over the keys that are in the inventory.
   */
  async #retryScan(scan: () => Promise<void>): Promise<void> {
    const isTransient = (error: unknown): boolean => error instanceof SourceError && error.isTransient;
    const onFirstRetry = ({ message }: Error): void => this.#options.io.err(`Trying again: ${message}\n`);
    for (;;) {
      const before = this.#copiedKeys + this.#checkedKeys;
      try {
        return await withRetries(scan, { isTransient, onFirstRetry });
      } catch (error) {
        if (!isTransient(error) || this.#copiedKeys + this.#checkedKeys === before) throw error;
      }
    }
  }

  /** Yields the keys that the store lacks or has differently, once each, and reports the others itself. */
  async *#readMissing(importer: BatchImporter): AsyncGenerator<KeyLine, void, undefined> {
    const { source, inventory, nowMs } = this.#options;
    for await (const found of source.scan(nowMs)) {
      const print = fingerprintOf(found);
      if (!inventory.add("copy", found, print)) continue;
      const line = toLine(found, print, ++this.#copiedKeys);
      if (found.problem !== undefined)
        importer.report(line, new DynamoError(found.problem, { code: "unsupported" }), this.progress);
      else if (isSame(print, inventory.get("store", found))) importer.report(line, "same", this.progress);
      else yield line;
    }
  }

  async #check(): Promise<void> {
    const { source, inventory, nowMs, io } = this.#options;
    const bar = new ScanProgress(io, "checking");
    try {
      for await (const found of source.scan(nowMs)) {
        const print = fingerprintOf(found);
        if (!inventory.add("check", found, print)) continue;
        if (!isSame(print, inventory.get("copy", found))) this.#count("changedInRedis", found);
        bar.show(++this.#checkedKeys / this.progress.size, () => `${this.#checkedKeys} keys`);
      }
    } finally {
      bar.close();
    }
  }

  async #delete(names: Iterable<KeyName>): Promise<void> {
    const { client, io } = this.#options;
    const bar = new ScanProgress(io, "deleting");
    const batch: (KeyName & { op: "delete" })[] = [];
    try {
      for (const name of names) {
        batch.push({ op: "delete", ...name });
        if (batch.length < BATCH_KEYS && this.findings.extraDeleted + batch.length < this.findings.extra)
          continue;
        this.findings.extraDeleted += (await retryBatch(client, batch.splice(0))).size;
        bar.show(
          this.findings.extraDeleted / this.findings.extra,
          () => `${this.findings.extraDeleted} keys`,
        );
      }
    } finally {
      bar.close();
    }
  }

  #count(finding: "changedInRedis" | "extra", name: KeyName): void {
    if (this.findings[finding]++ < MAX_EXAMPLES) this.#examples[finding].push(formatName(toBucketKey(name)));
  }
}

/** A key that cannot be stored has been reported, so it does not matter whether it changes or expires. */
function fingerprintOf({ content }: SourceKey): Fingerprint {
  return content === undefined ? { digest: "", expiresMs: 0 } : fingerprint(content);
}

/** Text is printed as text. */
function toBucketKey({ bucket, key }: KeyName): BucketKey {
  return { bucket, key: isUtf8(key) ? key.toString() : key };
}

/** @param end how many keys have been read, with this one */
function toLine(found: SourceKey, print: Fingerprint, end: number): KeyLine {
  const { content } = found;
  const expires = print.expiresMs === Infinity ? undefined : new Date(print.expiresMs);
  return {
    ...toBucketKey(found),
    siblings: content === undefined ? [] : [new Sibling({ ...content, modified: undefined, expires })],
    usesDefaults: true,
    equals: (stored) => isSame(print, fingerprint(storedContent(stored))),
    size: content?.bytes.length ?? 0,
    end,
  };
}
