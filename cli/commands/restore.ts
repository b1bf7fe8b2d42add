import { existsSync } from "node:fs";
import { type Command, InvalidArgumentError, Option } from "commander";
import type { DynamoClient } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import { partitionOf, positionOf } from "../../client/router.ts";
import type { AdminRing, DataLoss } from "../../common/api/admin.ts";
import { addTrustOptions, chooseBackup, type TrustFlags, trustedSigners } from "../backup/choose.ts";
import type { Gap, Manifest } from "../backup/manifest.ts";
import { readAccess } from "../backup/read.ts";
import { openStorage } from "../backup/open.ts";
import { RestoreRecord } from "../backup/restore-once.ts";
import { restoreBucketSettings, restoreUsers } from "../backup/restore-settings.ts";
import { KeyRestore, readRestoreCheckpoint, type Scope } from "../backup/restore.ts";
import { addResumeOptions, mayResume, type ResumeFlags } from "../backup/resume.ts";
import { initialCursors, scanSegments } from "../export/export.ts";
import { ImportProgress } from "../export/import.ts";
import type { KeyLine } from "../export/lines.ts";
import {
  collect,
  globalOptions,
  hasClusterSecret,
  openAdmins,
  openClient,
  readAdminToken,
} from "../global-options.ts";
import { addModeOptions, MODE_HELP, runImport } from "../import-run.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { parsePrefix } from "../names.ts";
import { awaitCluster, withRetries } from "../retry.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { decrypterFor } from "./backup-key.ts";

interface RestoreOptions extends TrustFlags, ResumeFlags, Scope {
  readonly from: string;
  readonly backup?: string;
  /** In milliseconds since the Unix epoch. */
  readonly before?: number;
  readonly bucket?: readonly string[];
  readonly key?: string;
  readonly once?: string;
  readonly clusterId?: string;
  readonly users: boolean;
  readonly bucketSettings: boolean;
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
    .option("--bucket <bucket>", "restore only this bucket; may be repeated", collect)
    .option("--only <key...>", "with --bucket: restore only these keys and their items")
    .addOption(
      new Option("--prefix <text>", "with --bucket: restore only keys with this prefix, and their items")
        .argParser(parsePrefix)
        .conflicts("only"),
    )
    .addOption(
      new Option("--only-lost", "restore only lost partitions, and keys without an intact copy").conflicts([
        "only",
        "prefix",
        "replace",
      ]),
    );
  addModeOptions(restore)
    .option(
      "--users",
      "also restore users and the anonymous setting; with --replace, existing ones too",
      false,
    )
    .option("--no-bucket-settings", "do not apply the backup's settings to buckets that have none")
    .option("--key <file>", "file with the private key for an encrypted backup")
    .option("--once <name>", "do nothing if a restore with this name has already finished in this cluster")
    .option("--cluster-id <id>", "fail unless the cluster has this ID");
  addTrustOptions(addResumeOptions(restore, "restore"))
    .addHelpText("after", restoreHelp)
    .allowExcessArguments()
    .action(async (flags: RestoreOptions, command: Command) => {
      const options = { ...globalOptions(command), ...flags };
      // If `--bucket carts alice --replace` named two buckets, it would roll back all carts.
      if (command.args.length > 0)
        throw new UsageError(
          `unexpected argument "${command.args[0]}"; put --only before keys, and --bucket before each bucket`,
        );
      const selectsKeys = (flags.only ?? flags.prefix) !== undefined;
      if (selectsKeys && flags.bucket?.length !== 1)
        throw new UsageError("--only and --prefix need exactly one --bucket");
      if (flags.key !== undefined && !existsSync(flags.key))
        throw new UsageError(
          `--key names a private key file, and ${flags.key} does not exist. To restore a single key, pass --only`,
        );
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
        const loss = flags.onlyLost === true ? ring.loss : undefined;
        const { lostPartitions = [], damagedPartitions = [] } = loss ?? {};
        if (flags.onlyLost === true && lostPartitions.length + damagedPartitions.length === 0)
          throw new UsageError(
            "the cluster reports no partition or key as lost, so --only-lost selects nothing. Without it, a restore writes " +
              "every key that the cluster lacks, including those that were deleted after the backup.",
          );
        if (loss !== undefined && ring.members.some(({ forgotten }) => forgotten))
          throw new UsageError("replace or remove the forgotten members first, as `dynamokv doctor` says");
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
        // Resume with the same backup, because the latest one may by now be a backup of the partly restored cluster.
        if ((backup ?? flags.before) === undefined && checkpoint && mayResume(flags, checkpoint)) {
          backup = checkpoint.backup;
          io.err(`The restore of ${backup} was interrupted. To restore another backup, pass --backup.\n`);
        }
        const lostKeys = loss === undefined || backup !== undefined ? 0 : await countLostKeys(client, ring);
        const lacksAll = ({ unreadable, partitions }: Gap): boolean =>
          unreadable >= lostKeys && (partitions > 0 || lostPartitions.length === 0);
        const criteria = {
          trust,
          backup,
          beforeMs:
            flags.before ??
            (backup === undefined && lostPartitions.length > 0 ? loss?.declaredMs : undefined),
          skipsGap: loss && lacksAll,
          clusterId: ring.clusterId,
        };
        const manifest = await chooseBackup(storage, criteria, io);
        const decrypter = await decrypterFor(manifest, flags.key);
        if (manifest.encryptedTo !== undefined && decrypter === undefined) throw missingKeyError(manifest);
        const run = { backup: manifest.id, job: flags.job };
        // Record the start only with --replace or --missing. In the default mode, an unfinished restore is safe to repeat.
        if ((flags.replace || flags.missing) && !flags.dryRun) await record?.write(run);
        // Bringing back some keys must not also bring back a TTL or a quota that was removed on purpose.
        const target = {
          ...flags,
          admins,
          hasCredentials,
          bucketSettings: flags.bucketSettings && !selectsKeys && loss === undefined,
        };
        const users = await restoreUsers(await readAccess(manifest, decrypter), target, io);
        const { restoreQuotas, ...buckets } = await restoreBucketSettings(
          manifest.buckets,
          ring.buckets,
          target,
          io,
        );
        const source = new KeyRestore(
          {
            ...flags,
            client,
            storage,
            manifest,
            decrypter,
            members: ring.members.length,
            select: loss && selectLost(loss, ring),
          },
          io,
        );
        await source.startFrom(checkpoint);
        const summary = { backup: manifest.id, complete: manifest.complete, ...users, ...buckets };
        const job = { client, admins, startedAt, source, summary };
        const code = await runImport({ ...job, verb: "restore" }, options, io);
        await restoreQuotas();
        if (code === EXIT.ok && !flags.dryRun)
          await record?.write({ ...run, finishedAt: new Date().toISOString() });
        const stillLost = loss === undefined || flags.dryRun ? 0 : await countLostKeys(client, ring);
        if (stillLost > 0)
          io.err(
            `Up to ${stillLost} keys or items are still lost. Restore from another backup with --backup, write them ` +
              "again, or give them up with `dynamokv acknowledge-loss`.\n",
          );
        exit(code === EXIT.ok && (!manifest.complete || stillLost > 0) ? EXIT.incomplete : code);
      } finally {
        client.close();
        for (const admin of admins) admin.close();
        storage.close();
      }
    });
}

/** Scans the segments that contain damaged partitions for keys without an intact copy. */
async function countLostKeys(client: DynamoClient, { loss, parameters }: AdminRing): Promise<number> {
  const segments = Math.min(parameters.partitions, initialCursors().length);
  const damaged = new Set(
    loss?.damagedPartitions.map((each) => Math.floor((each * segments) / parameters.partitions)),
  );
  const cursors = Array.from({ length: segments }, (_, segment) => (damaged.has(segment) ? "" : null));
  let count = 0;
  await scanSegments(
    cursors,
    (page) => client.scan(page),
    ({ unreadable = 0 }) => void (count += unreadable),
  );
  return count;
}

function selectLost({ lostPartitions, damagedPartitions }: DataLoss, { parameters }: AdminRing) {
  const [lost, damaged] = [new Set(lostPartitions), new Set(damagedPartitions)];
  return (line: KeyLine): KeyLine | undefined => {
    const partition = partitionOf(
      positionOf(Buffer.from(line.bucket), Buffer.from(line.key)),
      parameters.partitions,
    );
    if (lost.has(partition)) return line;
    return damaged.has(partition) ? { ...line, onlyIfLost: true } : undefined;
  };
}

/** Returns the last millisecond of the given second, so that a backup completed within it qualifies. */
function parseTime(text: string): number {
  const timeMs = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$/.test(text) ? Date.parse(text) : Number.NaN;
  if (!Number.isNaN(timeMs)) return timeMs - (timeMs % 1_000) + 999;
  throw new InvalidArgumentError("Expected a UTC time, such as 2030-01-31T10:00:00Z.");
}

function missingKeyError({ id, encryptedTo }: Manifest): DynamoError {
  const message = `${id} is encrypted; pass the private key for ${encryptedTo!.join(" or ")} with --key`;
  return new DynamoError(message, { code: "invalid_argument" });
}

const restoreHelp = `${MODE_HELP}
To undo a mistake, select no more than it affected, and check the list of --dry-run first.

Only backups that were signed with the cluster secret are used. For a backup of another cluster, pass the public key
that \`dynamokv backup\` printed with --signed-by. If the latest backup is incomplete, untrusted, empty, or less than
half the size of another, you must choose one with --backup. Restoring an incomplete backup exits with code 7.

The cluster stays online and can have any number of nodes. Values keep their expiry times and maximum ages. Buckets
without settings get those of the backup, and its quotas once the keys are written; other buckets keep theirs. With
--only, --prefix or --only-lost, no settings change.

After \`dynamokv ring forget\`, --only-lost takes the latest backup from before that, and leaves the other partitions
alone. In the lost ones, it cannot tell a lost key from one that was deleted after the backup, and restores both.
After corruption, it restores the keys that fail with key_lost, even if their lost write was a delete, and exits with
code 7 if some remain. Every other restore replaces such keys too.

It is safe to interrupt. With --resume, the next run continues with the same backup and skips the files that are
done; without it, it checks every key.

Examples:
  dynamokv restore --from s3://backups/dynamokv --signed-by MCowBQYDK2VwAyEA... --users
  dynamokv restore --from backups --bucket carts --missing --dry-run
  dynamokv restore --from backups --bucket carts --only alice --replace`;
