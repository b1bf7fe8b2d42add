import { randomUUID } from "node:crypto";
import type { Command } from "commander";
import { callAnyMember } from "../../client/admin.ts";
import type { BatchOperation, DynamoClient } from "../../client/client.ts";
import type { BucketKey, Page, ScanOptions } from "../../client/options.ts";
import { bucketKind, FLUSH_REQUEST_PREFIX } from "../../common/api/http.ts";
import { fetchQuorums, PageReader, settleHints } from "../backup/completeness.ts";
import { formatExactDuration, parseSeconds } from "../duration.ts";
import { initialCursors, scanProgress, scanSegments } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openAdmins, openClient } from "../global-options.ts";
import { type CliIo, confirm, EXIT, type ExitCode, reportUnreadable, UsageError } from "../io.ts";
import { parsePrefix, startsWith } from "../names.ts";
import { ChangeList } from "../output.ts";
import { ScanProgress } from "../progress.ts";
import { awaitCluster, retryBatch, withRetries } from "../retry.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { SCAN_COST_HELP } from "./list.ts";

interface ClearFlags {
  readonly prefix?: string;
  /** In seconds. */
  readonly olderThan?: number;
  readonly dryRun: boolean;
  readonly yes: boolean;
}

/** `dynamokv bucket clear`: scans a bucket as thoroughly as a backup does, and deletes what it finds. */
export function addBucketClearCommand(parent: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  parent
    .command("clear")
    .description("delete all keys and items of a bucket, or the old ones; its settings are not affected")
    .argument("<bucket>")
    .option("--prefix <text>", "delete only keys with this prefix, and their items", parsePrefix)
    .option(
      "--older-than <duration>",
      "delete only what has not been written for this long, such as 30d",
      parseSeconds,
    )
    .option("--dry-run", "list what would be deleted, and change nothing", false)
    .option("-y, --yes", "do not ask for the bucket's name", false)
    .addHelpText("after", clearHelp)
    .action(async (bucket: string, flags: ClearFlags, command: Command) => {
      const options = { ...globalOptions(command), ...flags };
      if (bucket === "" || bucket.includes("*"))
        throw new UsageError("name one bucket; patterns are not supported");
      if (options.endpoint !== undefined && options.admin === undefined)
        throw new UsageError(
          "pass --admin too, because only the admin port shows writes that are still hints",
        );
      const { prefix, olderThan, dryRun, yes, output } = options;
      const keys = prefix === undefined ? "ALL keys" : `the keys that start with ${JSON.stringify(prefix)}`;
      const age =
        olderThan === undefined
          ? ""
          : `, unless they were written in the last ${formatExactDuration(olderThan)}`;
      const question = `This deletes ${keys} in bucket ${bucket}, and their items${age}. Type the bucket's name to proceed:`;
      if (!(await confirm(io, { question, yes: yes || dryRun, answer: bucket })))
        throw new UsageError("nothing was deleted, because that is not the bucket's name");
      const changes = dryRun ? new ChangeList(io, output) : undefined;
      const { warnings, unreadable, ...counts } = await clear(bucket, options, changes, io);
      const summary = {
        ...(olderThan === undefined ? { deleted: counts.deleted } : counts),
        complete: warnings.length + unreadable === 0,
        warnings,
        unreadable: unreadable || undefined,
      };
      const text = formatCounts(counts);
      if (changes === undefined) io.out(output === "json" ? `${JSON.stringify(summary)}\n` : text);
      else changes.end(summary, text);
      const code = reportUnreadable(unreadable, io);
      if (warnings.length === 0) return exit(code);
      io.err(
        `Some values may have been missed: ${warnings.join("; ")}. Repeat the command when all nodes are up.\n`,
      );
      exit(EXIT.incomplete);
    });
}

interface Counts {
  /** With --older-than, the cluster time before which a key must have been written. */
  writtenBefore?: Date;
  deleted: number;
  /** Old keys that stay because they may have been renewed, and those that have changed since the scan. */
  renewable: number;
  changed: number;
}

function formatCounts({ writtenBefore, deleted, renewable, changed }: Counts): string {
  const hint = deleted === 0 ? "; `dynamokv bucket stats` lists the buckets that have some" : "";
  const age = writtenBefore && ` that were last written before ${writtenBefore.toISOString()}`;
  return [
    `deleted ${deleted} keys and items${age ?? hint}\n`,
    renewable === 0
      ? ""
      : `kept ${renewable} whose age is unknown, because they can be renewed; they expire by their TTL\n`,
    changed === 0 ? "" : `skipped ${changed} that were written or deleted meanwhile\n`,
  ].join("");
}

type Found = BucketKey & { readonly context?: string };

/** @param changes for a dry run, which lists the keys there instead of deleting them */
async function clear(
  bucket: string,
  options: GlobalOptions & ClearFlags,
  changes: ChangeList | undefined,
  io: CliIo,
): Promise<Counts & { warnings: readonly string[]; unreadable: number }> {
  // A page that lacks an owner must fail at once, so that it can be read from the others.
  const client = openClient(options, { retries: 0 });
  const admins = await openAdmins(options);
  const progress = new ScanProgress(io, changes === undefined ? "deleting" : "listing");
  const counts: Counts = { deleted: 0, renewable: 0, changed: 0 };
  let unreadable = 0;
  try {
    const ring = await awaitCluster(() => fetchVerifiedRing(client, admins), io);
    const fetchCluster = () => withRetries(() => callAnyMember(admins, (admin) => admin.cluster()));
    const quorums = await fetchQuorums(ring, fetchCluster);
    const evidence = await settleHints(ring, fetchCluster, quorums);
    if (options.olderThan !== undefined) {
      const now = await withRetries(() => client.time());
      counts.writtenBefore = new Date(Math.max(0, now.getTime() - 1_000 * options.olderThan));
    }
    const { writtenBefore } = counts;
    // In a bucket of values, a delete needs the scan's context to cover a version that only one owner has. In the other
    // kinds of bucket, a delete without a context removes everything earlier, so the keys are enough. They are also
    // for an old key, which the node reads again to check its age.
    const scan = (page: ScanOptions): Promise<Page<Found>> =>
      bucketKind(bucket) === "values" && writtenBefore === undefined
        ? client.scan({ ...page, bucket, prefix: options.prefix })
        : client.scanKeys({ ...page, bucket, prefix: options.prefix, writtenBefore });
    const pages = new PageReader({ scan, fetchCluster, evidence, ...quorums });
    const cursors = initialCursors();
    await scanSegments(
      cursors,
      (page) => pages.read(page),
      async (page) => {
        unreadable += page.unreadable ?? 0;
        // The nodes have applied the prefix, but a proxy that drops it must not cost the whole bucket.
        const selected = page.items.filter(({ key }) => startsWith(key, options.prefix ?? ""));
        const changed = changes === undefined ? await deleteAll(client, selected, writtenBefore) : 0;
        for (const name of selected) changes?.add("delete", name);
        counts.deleted += selected.length - changed;
        counts.changed += changed;
        counts.renewable += page.renewable ?? 0;
        if (changes === undefined || !io.stdoutIsTerminal)
          progress.show(scanProgress(cursors), () => `${counts.deleted} keys and items`);
      },
    );
    return { ...counts, warnings: pages.evidence.warnings, unreadable };
  } catch (error) {
    if (changes === undefined && counts.deleted > 0)
      io.err(
        `Stopped after at least ${counts.deleted} keys and items. Repeat the command to delete the rest.\n`,
      );
    throw error;
  } finally {
    progress.close();
    client.close();
    for (const admin of admins) admin.close();
  }
}

/** The limit of the batch API. */
const BATCH_KEYS = 100;

/**
 * Returns how many keys were no longer old. Rejects once no delete has succeeded for a minute, or if one is refused.
 */
async function deleteAll(
  client: DynamoClient,
  found: readonly Found[],
  writtenBefore: Date | undefined,
): Promise<number> {
  const pending = found.map(({ bucket, key, sort, context }): BatchOperation => ({
    op: "delete",
    bucket,
    key,
    ...(sort !== undefined && { sort }),
    ...(context !== undefined && { context }),
    ...(writtenBefore !== undefined && { writtenBefore }),
  }));
  let changed = 0;
  while (pending.length > 0) {
    const results = await retryBatch(client, pending.splice(0, BATCH_KEYS), {
      requestId: FLUSH_REQUEST_PREFIX + randomUUID(),
      isResult: ({ code }) => code === "precondition_failed",
    });
    changed += [...results.values()].filter(({ error }) => error !== undefined).length;
  }
  return changed;
}

const clearHelp = `${SCAN_COST_HELP}

Exit code 0 means that every value that was acknowledged before the start is deleted. If too many nodes are down to be
sure of that, or if some keys have no intact copy, the exit code is 7.
Values that clients write meanwhile can survive, so stop them first. It is safe to
interrupt and repeat, and works at a full quota. Database files reuse the space, but do not shrink.

With --older-than, the age of a key or item counts from the newest write, update or import of any of its siblings. It
stays if it is written meanwhile, or if it can be renewed, because a renewal leaves no time.

Only a backup can undo it: dynamokv restore --from LOCATION --bucket BUCKET --missing

Examples:
  dynamokv bucket clear carts --prefix test- --dry-run
  dynamokv bucket clear carts --older-than 30d --dry-run
  dynamokv bucket clear carts --yes`;
