import type { Command } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import type { DynamoClient } from "../../client/client.ts";
import { decodeName, type Entry } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { pathSegment } from "../../client/http.ts";
import type { BucketKey, Page, ScanOptions } from "../../client/options.ts";
import { bucketKind } from "../../common/api/http.ts";
import { formatBytes } from "../../common/format.ts";
import { initialCursors, scanProgress, scanSegments } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openAdmins, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, reportUnreadable, runAndClose, UsageError } from "../io.ts";
import { formatName, nameToJson } from "../names.ts";
import { formatTable } from "../output.ts";
import { ScanProgress } from "../progress.ts";
import { withRetries } from "../retry.ts";
import { SCAN_COST_HELP } from "./list.ts";

/** `dynamokv bucket stats`: estimates the size of every bucket, or sums up a scan of one. */
export function addBucketStatsCommand(parent: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  parent
    .command("stats")
    .description("estimate the size of every bucket, or scan one for its size and its largest keys")
    .argument("[bucket]")
    .option("--exact", "count the keys and items of every bucket with a scan", false)
    .addHelpText("after", statsHelp)
    .action(async (bucket: string | undefined, { exact }: { exact: boolean }, command: Command) => {
      if (bucket?.includes("*")) throw new UsageError("name one bucket; patterns are not supported");
      const options = globalOptions(command);
      // Only the admin port has the estimates.
      const hasAdmin = options.endpoint === undefined || options.admin !== undefined;
      if (bucket === undefined && !exact && hasAdmin) {
        await showEstimates(options, io);
        return exit(EXIT.ok);
      }
      const unreadable = await (bucket === undefined
        ? showAllBuckets(options, io)
        : showBucket(bucket, options, io));
      exit(reportUnreadable(unreadable, io));
    });
}

async function showEstimates(options: GlobalOptions, io: CliIo): Promise<void> {
  const admins = await openAdmins(options);
  await runAndClose(admins, async () => {
    const { buckets, missingNodes } = await withRetries(() => callAnyNode(admins, (admin) => admin.sizes()), {
      isTransient: (error) => error instanceof DynamoError && error.code === "members_unreachable",
      onFirstRetry: ({ message }) => io.err(`Waiting: ${message}\n`),
    });
    const sizes = buckets.map(({ bucket, ...size }) => ({
      bucket,
      kind: bucket === "" ? undefined : bucketKind(bucket),
      ...size,
    }));
    const rows = sizes.map(({ bucket, kind = "-", keys, items, bytes, sampled }) => [
      bucket === "" ? "(all others)" : displayName(bucket),
      kind,
      ...[`${keys}`, `${items}`, formatBytes(bytes)].map((text) =>
        sampled && text !== "0" ? `~${text}` : text,
      ),
    ]);
    if (options.output === "json")
      io.out(`${JSON.stringify({ buckets: sizes, estimated: true, missingNodes })}\n`);
    else {
      io.out(formatTable(["BUCKET", "KIND", "KEYS", "ITEMS", "SIZE"], rows));
      io.err(
        "These are estimates for one replica, and ~ marks those from a sample. --exact counts with a scan.\n",
      );
    }
    if (missingNodes.length > 0)
      io.err(`warning: no report from ${missingNodes.join(", ")}, whose part is extrapolated\n`);
  });
}

async function showAllBuckets(options: GlobalOptions, io: CliIo): Promise<number> {
  const counts = new Map<string, { keys: number; items: number }>();
  let unlisted = 0;
  const unreadable = await scanAll(
    options,
    io,
    (client, page) => client.scanKeys({ ...page, limit: MAX_KEYS_PER_PAGE }),
    ({ bucket, sort }) => {
      const name = pathSegment(bucket, "bucket");
      if (!counts.has(name) && counts.size < MAX_BUCKETS) counts.set(name, { keys: 0, items: 0 });
      const count = counts.get(name);
      if (count === undefined) unlisted += 1;
      else count[sort === undefined ? "keys" : "items"] += 1;
    },
  );
  const buckets = [...counts]
    .map(([bucket, count]) => ({ bucket, kind: bucketKind(bucket), ...count }))
    .sort((a, b) => (a.bucket < b.bucket ? -1 : 1));
  const rows = buckets.map(({ bucket, kind, keys, items }) => [
    displayName(bucket),
    kind,
    `${keys}`,
    `${items}`,
  ]);
  if (options.output === "json")
    io.out(`${JSON.stringify({ buckets, unreadable: unreadable || undefined })}\n`);
  else io.out(formatTable(["BUCKET", "KIND", "KEYS", "ITEMS"], rows));
  if (unlisted > 0)
    io.err(`Only ${MAX_BUCKETS} buckets are shown; the others have ${unlisted} keys and items.\n`);
  return unreadable;
}

/** Decodes a name to the form that other commands accept, unless it cannot be printed in a table. */
function displayName(escaped: string): string {
  const name = decodeName(escaped);
  return typeof name !== "string" || /\p{Control}/u.test(name) ? escaped : name;
}

async function showBucket(bucket: string, options: GlobalOptions, io: CliIo): Promise<number> {
  const stats = new BucketStats();
  const unreadable = await scanAll(
    options,
    io,
    async (client, request) => {
      const page = await client.scan({ ...request, bucket });
      stats.totals.expiredBytes += page.expiredBytes ?? 0;
      return page;
    },
    (entry) => stats.add(entry),
  );
  const json = { ...toJson(bucket, stats), unreadable: unreadable || undefined };
  io.out(options.output === "json" ? `${JSON.stringify(json)}\n` : toText(bucket, stats));
  if (stats.totals.keys + stats.totals.items + unreadable === 0)
    io.err("The bucket is empty. `dynamokv bucket stats` lists those that have keys.\n");
  if (stats.collections.isPruned)
    io.err(`There are over ${MAX_COLLECTIONS} collections, so their numbers of items may be too low.\n`);
  return unreadable;
}

/** Returns the sum of `Page.unreadable`, as do its callers. */
async function scanAll<T>(
  options: GlobalOptions,
  io: CliIo,
  readPage: (client: DynamoClient, page: ScanOptions) => Promise<Page<T>>,
  add: (found: T) => void,
): Promise<number> {
  const client = openClient(options);
  const progress = new ScanProgress(io, "reading");
  const cursors = initialCursors();
  let count = 0;
  let unreadable = 0;
  try {
    await scanSegments(
      cursors,
      (page) => readPage(client, page),
      (page) => {
        for (const found of page.items) add(found);
        count += page.items.length;
        unreadable += page.unreadable ?? 0;
        progress.show(scanProgress(cursors), () => `${count} keys and items`);
      },
    );
    return unreadable;
  } finally {
    progress.close();
    client.close();
  }
}

/** The largest page that a node returns without values. */
const MAX_KEYS_PER_PAGE = 10_000;
const SHOWN = 10;
/** These two bound memory usage. */
const MAX_BUCKETS = 10_000;
const MAX_COLLECTIONS = 100_000;

/** Adds up a number for each name. Beyond its capacity, it forgets all but the highest. */
class Ranking {
  readonly #capacity: number;
  #rows = new Map<string, { readonly name: BucketKey; readonly count: number }>();
  isPruned = false;

  constructor(capacity = 100 * SHOWN) {
    this.#capacity = capacity;
  }

  add({ bucket, key, sort }: BucketKey, count: number): void {
    const id = `${pathSegment(key, "key")}/${sort === undefined ? "" : pathSegment(sort, "sort key")}`;
    this.#rows.set(id, { name: { bucket, key, sort }, count: count + (this.#rows.get(id)?.count ?? 0) });
    if (this.#rows.size <= this.#capacity) return;
    this.#rows = new Map(this.#sorted().slice(0, this.#capacity / 10));
    this.isPruned = true;
  }

  get top(): { readonly name: BucketKey; readonly count: number }[] {
    return this.#sorted()
      .slice(0, SHOWN)
      .map(([, row]) => row);
  }

  #sorted() {
    return [...this.#rows].sort(([idA, a], [idB, b]) => b.count - a.count || (idA < idB ? -1 : 1));
  }
}

class BucketStats {
  readonly totals = { keys: 0, items: 0, bytes: 0, withoutTtl: 0, expiredBytes: 0 };
  readonly values = new Ranking();
  readonly collections = new Ranking(MAX_COLLECTIONS);
  readonly siblings = new Ranking();

  add(entry: Entry): void {
    const { bucket, key, sort, siblings } = entry;
    const bytes = siblings.reduce((sum, sibling) => sum + sibling.bytes.length, 0);
    this.totals[sort === undefined ? "keys" : "items"] += 1;
    this.totals.bytes += bytes;
    if (siblings.some(({ expires }) => expires === undefined)) this.totals.withoutTtl += 1;
    this.values.add(entry, bytes);
    if (sort !== undefined) this.collections.add({ bucket, key }, 1);
    if (siblings.length > 1) this.siblings.add(entry, siblings.length);
  }
}

function toJson(bucket: string, { totals, values, collections, siblings }: BucketStats): object {
  const list = ({ top }: Ranking, unit: string): object[] =>
    top.map(({ name, count }) => ({ ...nameToJson(name), bucket: undefined, [unit]: count }));
  return {
    bucket: pathSegment(bucket, "bucket"),
    kind: bucketKind(bucket),
    ...totals,
    largestValues: list(values, "bytes"),
    largestCollections: list(collections, "items"),
    mostSiblings: list(siblings, "siblings"),
  };
}

function toText(bucket: string, { totals, values, collections, siblings }: BucketStats): string {
  const { keys, items, bytes, withoutTtl, expiredBytes } = totals;
  const table = ({ top }: Ranking, header: readonly string[], format: (count: number) => string = String) =>
    top.length === 0
      ? []
      : formatTable(
          header,
          top.map(({ name, count }) => [formatName(name), format(count)]),
        );
  return [
    formatTable(
      ["BUCKET", "KIND", "KEYS", "ITEMS", "SIZE", "WITHOUT TTL"],
      [[bucket, bucketKind(bucket), String(keys), String(items), formatBytes(bytes), String(withoutTtl)]],
    ),
    expiredBytes === 0
      ? []
      : `Expired documents still take about ${formatBytes(expiredBytes)} per replica.\n`,
    table(values, ["LARGEST VALUES", "SIZE"], formatBytes),
    table(collections, ["LARGEST COLLECTIONS", "ITEMS"]),
    table(siblings, ["MOST SIBLINGS", "SIBLINGS"]),
  ]
    .flat()
    .join("\n");
}

const statsHelp = `
Without a bucket, it lists the buckets that have keys or items, largest first. Each node reads up to about a thousand
rows of each, so this is cheap. SIZE is that of one replica, with names, metadata and tombstones. With --output json:
{"buckets": [{"bucket": "carts", "kind": "values", "keys": 42, "items": 0, "bytes": 5120, "sampled": false}]}
With --exact, or with --endpoint but no --admin, it scans all keys instead, and shows no sizes.
${SCAN_COST_HELP}

With a bucket, a size is that of the values as a get returns them, with all siblings. A quota also counts names and metadata.
WITHOUT TTL counts the keys and items that never expire. With --output json, names are percent-encoded.
Expired documents that are still on disk are reported separately ("expiredBytes").
If some keys have no intact copy ("unreadable"), they are not counted, and the exit code is 7.

Examples:
  dynamokv bucket stats
  dynamokv bucket stats --exact
  dynamokv bucket stats carts`;
