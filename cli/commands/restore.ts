import { type Command, InvalidArgumentError } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { pathSegment } from "../../client/http.ts";
import type { BackupCipher } from "../backup/crypto.ts";
import { type BackupFile, chooseBackup, type Manifest, diffBucketSettings } from "../backup/manifest.ts";
import { type CorruptFileError, readBackupLines } from "../backup/read.ts";
import { openStorage } from "../backup/open.ts";
import type { BackupStorage } from "../backup/storage.ts";
import { ImportProgress } from "../export/import.ts";
import { globalOptions, openAdmins, openClient } from "../global-options.ts";
import { runImport } from "../import-run.ts";
import type { CliIo, ExitCode } from "../io.ts";
import { readBackups, warnIfIncomplete } from "../read-backups.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { cipherFor } from "./backup-key.ts";

interface RestoreOptions {
  readonly from: string;
  readonly backup?: string;
  readonly before: string;
  readonly bucket?: readonly string[];
  readonly key?: string;
  readonly replace: boolean;
  readonly dryRun: boolean;
}

/** `dynamokv restore`: writes the keys of a backup to a cluster through the client API. */
export function addRestoreCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("restore")
    .description("restore keys from a backup")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX")
    .option(
      "--backup <id>",
      "backup ID from `dynamokv backup list` (default: the latest complete backup, preferring this " +
        "cluster's)",
    )
    .option("--before <time>", "use the latest backup completed by this time (default: now)", parseTime, "")
    .option("--bucket <bucket...>", "restore only these buckets")
    .option("--replace", "also overwrite keys that have been changed or deleted", false)
    .option("--key <file>", "private key for an encrypted backup")
    .option("--dry-run", "count what would be restored without writing anything", false)
    .addHelpText("after", restoreHelp)
    .action(async (flags: RestoreOptions, command: Command) => {
      const options = { ...globalOptions(command), ...flags };
      const storage = await openStorage(flags.from);
      const client = openClient(options);
      const admins = await openAdmins(options);
      try {
        const ring = await fetchVerifiedRing(client, admins);
        const all = filterCompletedBy(await readBackups(storage, io), flags);
        const own = all.filter(({ clusterId }) => clusterId === ring.clusterId);
        // Backups of other clusters are considered only if this one has none, as when restoring to a new
        // cluster.
        const manifests = flags.backup === undefined && own.some(({ complete }) => complete) ? own : all;
        const manifest = chooseBackup(manifests, flags.backup);
        warnIfIncomplete(manifests, { chosen: manifest, isExplicit: flags.backup !== undefined }, io);
        const cipher = cipherFor(manifest, flags.key);
        if (manifest.encryption !== undefined && cipher === undefined) throw missingKeyError(manifest);
        io.err(`Restoring backup ${manifest.id} of cluster ${manifest.clusterId}.\n`);
        for (const name of diffBucketSettings(manifest.buckets, ring.buckets))
          io.err(`Bucket ${name} has different settings than in the backup; see \`dynamokv bucket\`.\n`);
        const { lines, progress } = linesToRestore(storage, { manifest, cipher, bucket: flags.bucket }, io);
        const { id } = manifest;
        const job = { client, admins, progress, lines, from: id, backup: id, dryRun: flags.dryRun } as const;
        exit(await runImport({ ...job, verb: "restore" }, options, io));
      } finally {
        client.close();
        for (const admin of admins) admin.close();
        storage.close();
      }
    });
}

function linesToRestore(
  storage: BackupStorage,
  {
    manifest,
    cipher,
    bucket,
  }: { manifest: Manifest; cipher: BackupCipher | undefined; bucket: RestoreOptions["bucket"] },
  io: CliIo,
) {
  const buckets = bucket?.map((name) => pathSegment(name, "bucket"));
  const progress = new ImportProgress(
    manifest.files.reduce((sum, { uncompressedBytes }) => sum + uncompressedBytes, 0),
  );
  const onCorrupt = ({ message }: CorruptFileError, { keys }: BackupFile, end: number): void => {
    progress.add("corrupt", { end, keys });
    io.err(`${message}. Its ${keys} keys were not restored.\n`);
  };
  const onMissingBuckets = (missing: readonly string[]): void => {
    // The keys may be in the corrupt files.
    if (progress.counts.corrupt > 0) return;
    const message = `${manifest.id} has no keys in bucket ${missing.join(" or ")}; check the name or choose another backup`;
    // A mistyped bucket name must not look like a successful restore.
    if (missing.length === new Set(buckets).size)
      throw new DynamoError(message, { code: "invalid_argument" });
    io.err(`${message}.\n`);
  };
  return {
    progress,
    lines: readBackupLines(storage, manifest, { cipher, buckets, onCorrupt, onMissingBuckets }),
  };
}

/** Applies --before, which is ignored if a backup is named explicitly. */
function filterCompletedBy(
  all: readonly Manifest[],
  { backup, before }: RestoreOptions,
): readonly Manifest[] {
  if (backup !== undefined || before === "") return all;
  const matching = all.filter(({ completedAt }) => truncateToSeconds(completedAt) <= before);
  if (matching.length > 0 || all.length === 0) return matching;
  const message = `no backup in this location was completed by ${before}Z; see \`dynamokv backup list\``;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** Truncates "2030-01-31T10:00:00Z" to seconds, without the zone. The results sort chronologically. */
function truncateToSeconds(time: string): string {
  return time.slice(0, 19);
}

function parseTime(text: string): string {
  const isTime = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$/.test(text) && !Number.isNaN(Date.parse(text));
  if (isTime) return truncateToSeconds(text);
  throw new InvalidArgumentError("Expected a UTC time, such as 2030-01-31T10:00:00Z.");
}

function missingKeyError({ id, encryption }: Manifest): DynamoError {
  const recipients = encryption!.recipients.map(({ to }) => to).join(" or ");
  const message = `${id} is encrypted; pass the private key for ${recipients} with --key`;
  return new DynamoError(message, { code: "invalid_argument" });
}

const restoreHelp = `
By default, only keys that are unknown to the store are written. Keys that have other values or were deleted are
skipped, unless you pass --replace. Tombstones are purged after a few minutes, and a restore brings the deleted key
back after that, so use --bucket if only one bucket is missing data.

The cluster stays online and can have any number of nodes. Bucket settings are not restored; set them first.
It is safe to interrupt and repeat: each run checks every key and writes those that are missing.

Examples:
  dynamokv restore --from s3://backups/dynamokv
  dynamokv restore --from backups --bucket carts --dry-run`;
