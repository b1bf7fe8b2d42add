import { type Command, InvalidArgumentError, Option } from "commander";
import { Archiver, bucketsWithFeed } from "../backup/archive/archiver.ts";
import type { BucketStatus } from "../backup/archive/bucket-archiver.ts";
import { type Catalog, endOf, readCatalogs } from "../backup/archive/catalog.ts";
import { createEncrypter } from "../backup/crypto.ts";
import { openStorage } from "../backup/open.ts";
import { parseSeconds } from "../duration.ts";
import { collect, globalOptions, openAdmins, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { onOneLine } from "../names.ts";
import { formatTable } from "../output.ts";
import { awaitCluster } from "../retry.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { addKeyOptions, type KeyFlags, readSigners } from "./backup-key.ts";

interface ArchiveFlags extends KeyFlags {
  readonly to: string;
  readonly bucket?: readonly string[];
  /** In seconds, like `keep` and `maxTime`. */
  readonly interval: number;
  readonly keep?: number;
  readonly once: boolean;
  readonly maxTime?: number;
}

/** `dynamokv backup archive`: keeps copying change feeds to a backup location. */
export function addBackupArchiveCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const archive = backup
    .command("archive")
    .description("keep saving the changes of buckets, so that they can be restored to a point in time")
    .requiredOption("--to <location>", "a directory or s3://BUCKET/PREFIX")
    .option("--bucket <bucket>", "archive only this bucket; may be repeated", collect)
    .addOption(
      new Option("--interval <duration>", "time between restore points, from 1s to 1h")
        .argParser(parseInterval)
        .default(60, "1m"),
    )
    .option("--keep <duration>", "delete what no restore within this time needs, such as 7d", parseSeconds)
    .option("--once", "add one restore point to each bucket, and exit", false)
    .option(
      "--max-time <duration>",
      "with --once: leave what remains after this time to the next run",
      parseSeconds,
    );
  addKeyOptions(archive, "do not sign the archive")
    .addHelpText("after", archiveHelp)
    .action(async (flags: ArchiveFlags, command: Command) => {
      const options = { ...globalOptions(command), ...flags };
      if (flags.maxTime !== undefined && !flags.once) throw new UsageError("--max-time needs --once");
      const signers = readSigners(options, "signing the archive");
      // This rejects an invalid key now, and not at the first segment.
      createEncrypter(flags.encryptTo ?? []);
      await using resources = new AsyncDisposableStack();
      const storage = resources.adopt(await openStorage(flags.to), (each) => each.close());
      const client = resources.adopt(openClient(options), (each) => each.close());
      const admins = await openAdmins(options);
      for (const admin of admins) resources.defer(() => admin.close());
      const fetchRing = (): ReturnType<typeof fetchVerifiedRing> => fetchVerifiedRing(client, admins);
      const ring = await awaitCluster(fetchRing, io);
      const feeds = bucketsWithFeed(ring);
      const without = flags.bucket?.find((name) => !feeds.includes(name));
      if (without !== undefined) throw new UsageError(`bucket ${without} has no change feed; ${FEED_HINT}`);
      if (feeds.length === 0) io.err(`No bucket has a change feed yet; ${FEED_HINT}.\n`);
      const archiver = new Archiver(
        ring,
        {
          client,
          storage,
          buckets: flags.bucket,
          signer: signers[0],
          signers: signers.map((signer) => signer?.publicKey),
          encryptedTo: flags.encryptTo,
          intervalSeconds: flags.interval,
          keepSeconds: flags.keep,
        },
        io,
      );
      const signedBy = signers[0]?.publicKey ?? null;
      const signature = signedBy === null ? "not signed" : `signed by ${signedBy}`;
      if (!flags.once) {
        io.err(`Archiving cluster ${ring.clusterId} until interrupted, ${signature}\n`);
        await archiver.run(fetchRing);
      }
      const { buckets, isComplete, isPruned } = await archiver.runOnce(1_000 * (flags.maxTime ?? Infinity));
      const summary = { clusterId: ring.clusterId, signedBy, bucketCount: buckets.length };
      const lines = buckets.map(
        ({ bucket, newestPoint }) =>
          `${onOneLine(bucket)}: the newest restore point is ${newestPoint ?? "none"}\n`,
      );
      io.out(
        options.output === "json"
          ? `${JSON.stringify({ ...summary, buckets: selectWorst(buckets) })}\n`
          : `${lines.join("")}${signature}\n`,
      );
      if (isComplete) exit(isPruned ? EXIT.ok : EXIT.notPruned);
      else exit(EXIT.incomplete);
    });
}

const FEED_HINT = "turn it on with `dynamokv bucket set BUCKET --changes 24h`";

function parseInterval(text: string): number {
  const seconds = parseSeconds(text);
  if (seconds <= 3_600) return seconds;
  throw new InvalidArgumentError("Expected a duration from 1s to 1h.");
}

/** The operator reads the summary from a termination message, which holds only 4 KiB. */
const MAX_LISTED_BUCKETS = 5;
const MAX_PROBLEM_LENGTH = 300;

/** The bucket that is furthest behind, then those with a problem, and then the others. */
function selectWorst(buckets: readonly BucketStatus[]): BucketStatus[] {
  const byAge = buckets.toSorted((a, b) => (a.newestPoint ?? "").localeCompare(b.newestPoint ?? ""));
  const troubled = byAge.filter(({ problem, unreadable }) => problem !== null || unreadable > 0);
  return [...new Set([...byAge.slice(0, 1), ...troubled, ...byAge])]
    .slice(0, MAX_LISTED_BUCKETS)
    .map((status) => ({ ...status, problem: status.problem?.slice(0, MAX_PROBLEM_LENGTH) ?? null }));
}

/** `dynamokv backup points`: lists the times to which buckets can be restored. */
export function addBackupPointsCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  backup
    .command("points")
    .description("list the times to which archived buckets can be restored, and the gaps between them")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX")
    .option("--bucket <bucket>", "list only this bucket")
    .addHelpText("after", pointsHelp)
    .action(async ({ from, bucket }: { from: string; bucket?: string }, command: Command) => {
      const storage = await openStorage(from);
      try {
        const archives = (await readCatalogs(storage))
          .filter(({ name }) => bucket === undefined || name.bucket === bucket)
          .map((catalog) => summarize(catalog));
        const isJson = globalOptions(command).output === "json";
        io.out(isJson ? `${JSON.stringify({ archives })}\n` : formatArchives(archives));
        exit(EXIT.ok);
      } finally {
        storage.close();
      }
    });
}

function summarize(catalog: Catalog) {
  const newest = catalog.lastPoint();
  const newestPoint = newest === undefined ? null : endOf(newest.id);
  return { ...catalog.name, newestPoint, ...catalog.timeline(Date.now()) };
}

function formatArchives(archives: readonly ReturnType<typeof summarize>[]): string {
  if (archives.length === 0) return "no archives found\n";
  const rows = archives.flatMap(({ bucket, clusterId, ranges, gaps }) => {
    const periods = [
      ...ranges.map(({ from, to, points }) => ({ from, to, text: String(points) })),
      ...gaps.map(({ from, to, reason }) => ({ from, to, text: `none: ${reason}` })),
    ].sort((a, b) => (a.from ?? "").localeCompare(b.from ?? ""));
    if (periods.length === 0) periods.push({ from: null, to: null, text: "none yet" });
    return periods.map(({ from, to, text }) => [
      onOneLine(bucket),
      clusterId,
      from ?? "-",
      to ?? "now",
      text,
    ]);
  });
  return formatTable(["BUCKET", "CLUSTER", "FROM", "TO", "POINTS"], rows);
}

const archiveHelp = `
Archives every bucket that has a change feed (dynamokv bucket set BUCKET --changes 24h), including those that get one
later. It first saves the whole bucket, and then what has changed in each interval. Restore with
\`dynamokv restore --at TIME --bucket BUCKET\`. The location can be that of your backups, and signatures, encryption and
the variables for S3 are as for \`dynamokv backup create\`. Without --keep, nothing is deleted.

It runs until it is interrupted, and retries every error of the cluster or the location. It is safe to kill, and to run
twice at once. The next run continues from what is in the location. If the feed's cursor has expired or the keys have
changed, it saves the whole bucket again. Restart it after you have rotated the cluster secret.

No restore point is added while a node is down. To monitor it, check \`newestPoint\` in the JSON of \`dynamokv backup points\`.

With --once, the exit code is 7 if a bucket got no point or has keys without an intact copy, and 8 if --keep failed. If
a scheduler runs it, pass its period as --interval, or the time between two runs counts as a gap. Its JSON lists at
most five buckets: the one that is furthest behind, and then any that have a problem.

Examples:
  dynamokv backup archive --to s3://backups/dynamokv --keep 7d
  dynamokv backup archive --to backups --bucket orders --once`;

const pointsHelp = `
A gap is a time of more than two intervals without a restore point. This command reads only the names of the files. To
check their signatures and contents too, run \`dynamokv restore --at TIME --bucket BUCKET --dry-run\`.

Example:
  dynamokv backup points --from backups --bucket orders`;
