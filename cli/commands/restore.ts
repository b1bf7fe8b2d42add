import { type Command, InvalidArgumentError, Option } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { addTrustOptions, chooseBackup, type TrustFlags, trustedSigners } from "../backup/choose.ts";
import { formatRecipients } from "../backup/crypto.ts";
import type { Manifest } from "../backup/manifest.ts";
import { readAccess } from "../backup/read.ts";
import { openStorage } from "../backup/open.ts";
import { RestoreRecord } from "../backup/restore-once.ts";
import { restoreBucketSettings, restoreUsers } from "../backup/restore-settings.ts";
import { KeyRestore, readRestoreCheckpoint } from "../backup/restore.ts";
import { addResumeOptions, mayResume, type ResumeFlags } from "../backup/resume.ts";
import { ImportProgress } from "../export/import.ts";
import {
  globalOptions,
  hasClusterSecret,
  openAdmins,
  openClient,
  readAdminToken,
} from "../global-options.ts";
import { runImport } from "../import-run.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { awaitCluster, withRetries } from "../retry.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { cipherFor } from "./backup-key.ts";

interface RestoreOptions extends TrustFlags, ResumeFlags {
  readonly from: string;
  readonly backup?: string;
  /** In milliseconds since the Unix epoch. */
  readonly before?: number;
  readonly bucket?: readonly string[];
  readonly key?: string;
  readonly once?: string;
  readonly clusterId?: string;
  readonly replace: boolean;
  readonly users: boolean;
  readonly bucketSettings: boolean;
  readonly dryRun: boolean;
}

/** `dynamokv restore`: applies the settings of a backup, then writes its keys through the client API. */
export function addRestoreCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const restore = program
    .command("restore")
    .description("restore keys, bucket settings and users from a backup")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX")
    .option(
      "--backup <id>",
      "backup ID from `dynamokv backup list` (default: the latest, preferring this cluster's)",
    )
    .addOption(
      new Option("--before <time>", "use the latest backup completed by this time")
        .argParser(parseTime)
        .conflicts("backup"),
    )
    .option("--bucket <bucket...>", "restore only these buckets")
    .option("--replace", "also overwrite keys that have been changed or deleted, and existing users", false)
    .option("--users", "also restore users, their permissions and the anonymous setting", false)
    .option("--no-bucket-settings", "do not apply the backup's settings to buckets that have none")
    .option("--key <file>", "private key for an encrypted backup")
    .option("--once <name>", "do nothing if a restore with this name has already finished in this cluster")
    .option("--cluster-id <id>", "fail unless the cluster has this ID")
    .option("--dry-run", "report what would be restored without changing anything", false);
  addTrustOptions(addResumeOptions(restore, "restore"))
    .addHelpText("after", restoreHelp)
    .action(async (flags: RestoreOptions, command: Command) => {
      const options = { ...globalOptions(command), ...flags };
      const hasCredentials = options.user !== undefined || hasClusterSecret(options);
      const storage = await openStorage(flags.from);
      const client = openClient(options);
      const admins = await openAdmins(options, hasCredentials ? await readAdminToken(options) : undefined);
      try {
        const ring = await awaitCluster(() => fetchVerifiedRing(client, admins), io);
        if ((flags.clusterId ?? ring.clusterId) !== ring.clusterId) {
          const message = `the cluster has the ID ${ring.clusterId}, but --cluster-id is ${flags.clusterId}; nothing was restored`;
          throw new DynamoError(message, { code: "invalid_argument" });
        }
        const record =
          flags.once === undefined
            ? undefined
            : new RestoreRecord(client, flags.once, ring.parameters.replicas);
        const earlier = await record?.findFinished(flags);
        if (earlier !== undefined) {
          const result = {
            backup: earlier.backup,
            alreadyFinishedAt: earlier.finishedAt,
            ...new ImportProgress(0).counts,
          };
          const text = `nothing restored: the restore of ${earlier.backup} already finished at ${earlier.finishedAt}`;
          io.out(`${options.output === "json" ? JSON.stringify(result) : text}\n`);
          return exit(EXIT.ok);
        }
        const startedAt = await withRetries(() => client.time());
        const trust = { signers: trustedSigners(options), nowMs: startedAt.getTime() };
        const checkpoint = await readRestoreCheckpoint(client, flags);
        let { backup } = flags;
        // The latest backup may by now be one of the partly restored cluster.
        if ((backup ?? flags.before) === undefined && checkpoint && mayResume(flags, checkpoint)) {
          backup = checkpoint.backup;
          io.err(`The restore of ${backup} was interrupted. To restore another backup, pass --backup.\n`);
        }
        const criteria = { trust, backup, beforeMs: flags.before, clusterId: ring.clusterId };
        const manifest = await chooseBackup(storage, criteria, io);
        const cipher = cipherFor(manifest, flags.key);
        if (manifest.encryption !== undefined && cipher === undefined) throw missingKeyError(manifest);
        const run = { backup: manifest.id, job: flags.job };
        // Without --replace, an unfinished restore is safe to repeat.
        if (flags.replace && !flags.dryRun) await record?.write(run);
        const target = { ...flags, admins, hasCredentials };
        const users = await restoreUsers(readAccess(manifest, cipher), target, io);
        const { restoreQuotas, ...buckets } = await restoreBucketSettings(
          manifest.buckets,
          ring.buckets,
          target,
          io,
        );
        const source = new KeyRestore(
          { ...flags, client, storage, manifest, cipher, members: ring.members.length },
          io,
        );
        await source.startFrom(checkpoint);
        const summary = { backup: manifest.id, complete: manifest.complete, ...users, ...buckets };
        const job = { client, admins, startedAt, source, summary, dryRun: flags.dryRun };
        const code = await runImport({ ...job, verb: "restore" }, options, io);
        await restoreQuotas();
        if (code === EXIT.ok && !flags.dryRun)
          await record?.write({ ...run, finishedAt: new Date().toISOString() });
        exit(code === EXIT.ok && !manifest.complete ? EXIT.incomplete : code);
      } finally {
        client.close();
        for (const admin of admins) admin.close();
        storage.close();
      }
    });
}

/** Returns the last millisecond of the given second, so that a backup completed within it qualifies. */
function parseTime(text: string): number {
  const timeMs = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$/.test(text) ? Date.parse(text) : Number.NaN;
  if (!Number.isNaN(timeMs)) return timeMs - (timeMs % 1_000) + 999;
  throw new InvalidArgumentError("Expected a UTC time, such as 2030-01-31T10:00:00Z.");
}

function missingKeyError({ id, encryption }: Manifest): DynamoError {
  const message = `${id} is encrypted; pass the private key for ${formatRecipients(encryption!)} with --key`;
  return new DynamoError(message, { code: "invalid_argument" });
}

const restoreHelp = `
By default, only keys that are unknown to the store are written. Keys that have other values or were deleted are
skipped, unless you pass --replace. Tombstones are purged after a few minutes, and a restore brings the deleted key
back after that, so use --bucket if only one bucket is missing data. A dry run cannot recognize a deleted document,
and counts it as restored.

Only backups that were signed with the cluster secret are used. For a backup of another cluster, pass the public key
that \`dynamokv backup\` printed with --signed-by. If the latest backup is incomplete, untrusted, empty, or less than
half the size of another, you must choose one with --backup. Restoring an incomplete backup exits with code 7.

The cluster stays online and can have any number of nodes. Values keep their expiry times and maximum ages. Buckets
without settings get those of the backup, and its quotas once the keys are written; other buckets keep theirs.
It is safe to interrupt. With --resume, the next run continues with the same backup and skips the files that are
done; without it, it checks every key.

Examples:
  dynamokv restore --from s3://backups/dynamokv --signed-by MCowBQYDK2VwAyEA... --users
  dynamokv restore --from backups --bucket carts --dry-run`;
