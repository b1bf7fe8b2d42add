import { existsSync } from "node:fs";
import { type Command, InvalidArgumentError, Option } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import type { DynamoClient } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import { partitionOf, positionOf } from "../../client/router.ts";
import type { AdminRing, DataLoss } from "../../common/api/admin.ts";
import { bucketKind } from "../../common/api/http.ts";
import { openPoint } from "../backup/archive/point.ts";
import { addTrustOptions, chooseBackup, type TrustFlags, trustedSigners } from "../backup/choose.ts";
import { requireDecrypter } from "../backup/crypto.ts";
import type { Gap, Trust } from "../backup/manifest.ts";
import { readAccess, readFileLines } from "../backup/read.ts";
import { openStorage } from "../backup/open.ts";
import { RestoreRecord } from "../backup/restore-once.ts";
import { restoreBucketSettings, restoreUsers } from "../backup/restore-settings.ts";
import { KeyRestore, readRestoreCheckpoint, type RestoreSource, type Scope } from "../backup/restore.ts";
import { addResumeOptions, mayResume, type ResumeFlags } from "../backup/resume.ts";
import type { BackupStorage } from "../backup/storage.ts";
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

interface RestoreOptions extends TrustFlags, ResumeFlags, Scope {
  readonly from: string;
  readonly backup?: string;
  /** In milliseconds since the Unix epoch. */
  readonly before?: number;
  readonly bucket?: readonly string[];
  readonly sourceCluster?: string;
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
    .description("restore from a backup, or a bucket to a point in time")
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
    .addOption(
      new Option("--at <time>", "with --bucket: use the archive's last restore point by this time")
        .argParser(parseInstant)
        .conflicts(["backup", "before", "onlyLost", "users"]),
    )
    .option("--source-cluster <id>", "with --at: use the archive of this cluster (default: the target's)")
    .option("--bucket <bucket>", "restore only this bucket; may be repeated", collect)
    .addOption(
      new Option("--into <bucket>", "with --bucket: write the keys to this bucket instead").conflicts(
        "onlyLost",
      ),
    )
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
      checkFlags(flags);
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
        const context = { flags, storage, client, admins, hasCredentials, ring, loss, trust };
        const chosen = await (flags.at === undefined
          ? openBackup(
              context,
              checkpoint && mayResume(flags, checkpoint) ? checkpoint.backup : undefined,
              io,
            )
          : openArchive(context, flags.at, io));
        if (flags.into !== undefined && checkpoint === undefined)
          await warnIfNotEmpty(client, flags.into, io);
        const run = { backup: chosen.id, job: flags.job };
        // Record the start only with --replace or --missing. In the default mode, an unfinished restore is safe to repeat.
        if ((flags.replace || flags.missing) && !flags.dryRun) await record?.write(run);
        const { restoreQuotas, ...settings } = await chosen.restoreSettings();
        const source = new KeyRestore(
          {
            ...flags,
            client,
            source: chosen,
            members: ring.members.length,
            select: loss && selectLost(loss, ring),
          },
          io,
        );
        await source.startFrom(checkpoint);
        const summary = { backup: chosen.id, point: chosen.point, complete: chosen.complete, ...settings };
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
        exit(code === EXIT.ok && (!chosen.complete || stillLost > 0) ? EXIT.incomplete : code);
      } finally {
        client.close();
        for (const admin of admins) admin.close();
        storage.close();
      }
    });
}

/** The user may lack the permission to list the bucket, which the restore itself does not need. */
async function warnIfNotEmpty(client: DynamoClient, bucket: string, io: CliIo): Promise<void> {
  const keys = client.keys(bucket)[Symbol.asyncIterator]();
  const first = await keys.next().catch(() => undefined);
  if (first?.done === false)
    io.err(
      `Bucket ${bucket} already has keys, which stay. To see only what is restored, use an empty bucket.\n`,
    );
}

function checkFlags({ bucket = [], only, prefix, into, at, sourceCluster, key }: RestoreOptions): void {
  if ((only ?? prefix) !== undefined && bucket.length !== 1)
    throw new UsageError("--only and --prefix need exactly one --bucket");
  if ((at ?? into) !== undefined && bucket.length !== 1)
    throw new UsageError("--at and --into need exactly one --bucket");
  if (into !== undefined && (into === "" || bucketKind(into) !== bucketKind(bucket[0]!)))
    throw new UsageError(
      `--into must name a bucket of the same kind as ${bucket[0]}: both end in .lww, both in .doc, or neither does`,
    );
  if (sourceCluster !== undefined && at === undefined) throw new UsageError("--source-cluster needs --at");
  if (key !== undefined && !existsSync(key))
    throw new UsageError(
      `--key names a private key file, and ${key} does not exist. To restore a single key, pass --only`,
    );
}

interface Context {
  readonly flags: RestoreOptions;
  readonly storage: BackupStorage;
  readonly client: DynamoClient;
  readonly admins: readonly AdminClient[];
  readonly hasCredentials: boolean;
  readonly ring: AdminRing;
  /** Only with --only-lost. */
  readonly loss: DataLoss | undefined;
  readonly trust: Trust;
}

interface Chosen extends RestoreSource {
  readonly complete: boolean;
  /** The time of a restore point, in ISO 8601. */
  readonly point?: string;
  /** Restores what is not a key. The other fields of the result are counts for the JSON output. */
  readonly restoreSettings: () => Promise<{ restoreQuotas: () => Promise<void> }>;
}

/** @param interrupted the ID of the backup whose restore is being resumed */
async function openBackup(
  { flags, storage, client, admins, hasCredentials, ring, loss, trust }: Context,
  interrupted: string | undefined,
  io: CliIo,
): Promise<Chosen> {
  let { backup } = flags;
  // Resume with the same backup, because the latest one may by now be a backup of the partly restored cluster.
  if ((backup ?? flags.before) === undefined && interrupted !== undefined) {
    backup = interrupted;
    io.err(`The restore of ${backup} was interrupted. To restore another backup, pass --backup.\n`);
  }
  const { lostPartitions = [] } = loss ?? {};
  const lostKeys = loss === undefined || backup !== undefined ? 0 : await countLostKeys(client, ring);
  const lacksAll = ({ unreadable, partitions }: Gap): boolean =>
    unreadable >= lostKeys && (partitions > 0 || lostPartitions.length === 0);
  const criteria = {
    trust,
    backup,
    beforeMs:
      flags.before ?? (backup === undefined && lostPartitions.length > 0 ? loss?.declaredMs : undefined),
    skipsGap: loss && lacksAll,
    clusterId: ring.clusterId,
  };
  const manifest = await chooseBackup(storage, criteria, io);
  const decrypter = await requireDecrypter(manifest, flags.key);
  // Bringing back some keys must not also bring back a TTL or a quota that was removed on purpose.
  const isPartial = (flags.only ?? flags.prefix ?? flags.into ?? loss) !== undefined;
  const target = { ...flags, admins, hasCredentials, bucketSettings: flags.bucketSettings && !isPartial };
  return {
    id: manifest.id,
    complete: manifest.complete,
    files: manifest.files.map((file) => ({
      ...file,
      readLines: () => readFileLines(storage, file, decrypter),
    })),
    restoreSettings: async () => ({
      ...(await restoreUsers(await readAccess(manifest, decrypter), target, io)),
      ...(await restoreBucketSettings(manifest.buckets, ring.buckets, target, io)),
    }),
  };
}

/** An archive has only keys. Its counts are there so that every restore prints the same fields. */
async function openArchive(
  { flags, storage, ring, trust }: Context,
  atMs: number,
  io: CliIo,
): Promise<Chosen> {
  const name = { clusterId: flags.sourceCluster ?? ring.clusterId, bucket: flags.bucket![0]! };
  const point = await openPoint(storage, { ...name, atMs, signers: trust.signers, key: flags.key }, io);
  const counts = { usersRestored: 0, usersSkipped: 0, bucketsConfigured: 0, bucketsDiffering: 0 };
  return {
    ...point,
    restoreSettings: () => Promise.resolve({ ...counts, restoreQuotas: () => Promise.resolve() }),
  };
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

/** Unlike `parseTime`, this does not round up, because the rest of that second may hold the mistake. */
function parseInstant(text: string): number {
  try {
    return Temporal.Instant.from(text).epochMilliseconds;
  } catch {
    throw new InvalidArgumentError("Expected a time with Z or an offset, such as 2030-01-31T10:00:00Z.");
  }
}

const restoreHelp = `${MODE_HELP}
To undo a mistake, select no more than it affected, and check the list of --dry-run first.

Only backups that were signed with the cluster secret are used. For a backup of another cluster, pass the public key
that \`dynamokv backup\` printed with --signed-by. If the latest backup is incomplete, untrusted, empty, or less than
half the size of another, you must choose one with --backup. Restoring an incomplete backup exits with code 7.

The cluster stays online and can have any number of nodes. Values keep their expiry times and maximum ages. Buckets
without settings get those of the backup, and its quotas once the keys are written; other buckets keep theirs. With
--only, --prefix, --only-lost, --into or --at, no settings change.

--at restores one bucket from the archive that \`dynamokv backup archive\` keeps. It uses the last restore point that had
ended by that time, so it contains no later write, and keys that were deleted before that point stay deleted. It checks
every file of the point first, and writes nothing if one is missing or altered, or if the time is outside the archive
or in one of its gaps (see \`dynamokv backup points\`). A restore never deletes, so keys that were created later stay.

After \`dynamokv ring forget\`, --only-lost takes the latest backup from before that, and leaves the other partitions
alone. In the lost ones, it cannot tell a lost key from one that was deleted after the backup, and restores both.
After corruption, it restores the keys that fail with key_lost, even if their lost write was a delete, and exits with
code 7 if some remain. Every other restore replaces such keys too.

It is safe to interrupt. With --resume, the next run continues with the same backup and skips the files that are
done; without it, it checks every key.

Examples:
  dynamokv restore --from s3://backups/dynamokv --signed-by MCowBQYDK2VwAyEA... --users
  dynamokv restore --from backups --bucket carts --missing --dry-run
  dynamokv restore --from backups --bucket carts --only alice --replace
  dynamokv restore --from backups --bucket orders --at 2030-01-31T10:00:00Z --into orders-before
  dynamokv restore --from backups --bucket orders --at 2030-01-31T10:00:00Z --missing`;
