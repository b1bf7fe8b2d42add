import type { Command } from "commander";
import { callAnyMember } from "../../client/admin.ts";
import { formatBytes } from "../../common/format.ts";
import { createBackup } from "../backup/backup.ts";
import { addTrustOptions, type TrustFlags, trustedSigners } from "../backup/choose.ts";
import {
  listBackupNames,
  listBackups,
  type Manifest,
  type ManifestSummary,
  type StoredBackup,
} from "../backup/manifest.ts";
import { openStorage } from "../backup/open.ts";
import { addResumeOptions, type ResumeFlags } from "../backup/resume.ts";
import { pruneBackups } from "../backup/retention.ts";
import type { BackupSigner } from "../backup/signature.ts";
import type { BackupStorage } from "../backup/storage.ts";
import {
  globalOptions,
  type GlobalOptions,
  openAdmins,
  openClient,
  parseCount,
  readAdminToken,
} from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { awaitCluster, withRetries } from "../retry.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { addBackupArchiveCommand, addBackupPointsCommand } from "./backup-archive.ts";
import { addBackupKeyCommand, addKeyOptions, type KeyFlags, readSigners } from "./backup-key.ts";
import { addBackupVerifyCommand } from "./backup-verify.ts";
import { SCAN_COST_HELP } from "./list.ts";

interface CreateOptions extends ResumeFlags, KeyFlags {
  readonly to: string;
  readonly keep?: number;
}

type CreateJob = GlobalOptions & CreateOptions & { readonly signers: readonly (BackupSigner | undefined)[] };

/** `dynamokv backup`: backs up an entire cluster to a directory or an S3 bucket. */
export function addBackupCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const backup = program.command("backup").description("back up the cluster to a directory or S3");
  const createCommand = backup
    .command("create", { isDefault: true })
    .description("back up all keys, bucket settings and users while the cluster is online")
    .requiredOption("--to <location>", "a directory or s3://BUCKET/PREFIX")
    .option(
      "--keep <n>",
      "afterward, delete this cluster's backups except the newest n complete ones, and the last of each of n days",
      (text) => parseCount(text, { min: 1, max: 10_000 }),
    );
  addResumeOptions(addKeyOptions(createCommand, "do not sign the backup or include users"), "backup")
    .addHelpText("after", createHelp)
    .action(async (flags: CreateOptions, command: Command) => {
      const given = { ...globalOptions(command), ...flags };
      const options = { ...given, signers: readSigners(given, "signing the backup and including the users") };
      const storage = await openStorage(flags.to);
      try {
        const manifest = await create(storage, options, io);
        // Prune only after success, so that a failed backup never deletes an older one.
        const { pruneError, retained } = await prune(storage, manifest, options);
        if (pruneError !== undefined) io.err(`Failed to delete older backups: ${pruneError}\n`);
        if (retained !== undefined) io.err(`${retained}\n`);
        const summary = {
          ...summarize(manifest),
          pruneError,
          retained,
          available: await listNewest(storage, manifest),
        };
        io.out(options.output === "json" ? `${JSON.stringify(summary)}\n` : formatCreated(manifest));
        if (!manifest.complete) exit(EXIT.incomplete);
        else exit(pruneError === undefined ? EXIT.ok : EXIT.notPruned);
      } finally {
        storage.close();
      }
    });
  addBackupListCommand(backup, io, exit);
  addBackupVerifyCommand(backup, io, exit);
  addBackupArchiveCommand(backup, io, exit);
  addBackupPointsCommand(backup, io, exit);
  addBackupKeyCommand(backup, io, exit);
}

function addBackupListCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const list = backup
    .command("list")
    .description("list the backups in a location, newest first")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX");
  addTrustOptions(list).action(async (flags: TrustFlags & { from: string }, command: Command) => {
    const options = { ...globalOptions(command), ...flags };
    const storage = await openStorage(flags.from);
    try {
      const trust = { signers: trustedSigners(options), nowMs: Date.now() };
      const stored = await listBackups(storage, trust);
      const backups = stored.map(({ manifest, ...rest }) => ({
        ...(manifest && summarize(manifest)),
        ...rest,
      }));
      for (const { readError } of stored) if (readError !== undefined) io.err(`${readError}\n`);
      const okStatus = trust.signers === "any" ? "unverified" : "trusted";
      io.out(options.output === "json" ? `${JSON.stringify({ backups })}\n` : formatList(stored, okStatus));
      exit(EXIT.ok);
    } finally {
      storage.close();
    }
  });
}

async function create(storage: BackupStorage, options: CreateJob, io: CliIo): Promise<Manifest> {
  const [signer] = options.signers;
  const client = openClient(options, { retries: 0 });
  const admins = await openAdmins(options, signer && (await readAdminToken(options)));
  try {
    const ring = await awaitCluster(() => fetchVerifiedRing(client, admins), io);
    const access = signer && (await withRetries(() => callAnyMember(admins, (admin) => admin.access())));
    return await createBackup(
      {
        client,
        fetchCluster: () => withRetries(() => callAnyMember(admins, (admin) => admin.cluster())),
        ring,
        access: access?.rules,
        signers: options.signers,
        storage,
        encryptTo: options.encryptTo ?? [],
        prunes: options.keep !== undefined,
        resume: options.resume,
        job: options.job,
      },
      io,
    );
  } finally {
    client.close();
    for (const admin of admins) admin.close();
  }
}

/** Applies --keep. Returns the error if that fails, or else a note on the backups that it deliberately left. */
async function prune(
  storage: BackupStorage,
  { clusterId, id, completedAt }: Manifest,
  options: CreateJob,
): Promise<{ pruneError?: string; retained?: string }> {
  const { keep } = options;
  if (keep === undefined) return {};
  try {
    const trust = {
      signers: options.signers.map((signer) => signer?.publicKey),
      nowMs: Date.parse(completedAt),
    };
    const { untrusted, larger } = await pruneBackups(storage, { clusterId, keep, createdId: id }, trust);
    const reasons = [
      larger.length > 0 && `${larger[0]} has more than twice as many keys as any later backup`,
      untrusted.length > 0 &&
        `${untrusted.length} of this cluster's backups cannot be trusted, such as ${untrusted[0]}`,
    ].filter((reason) => reason !== false);
    if (reasons.length === 0) return {};
    return {
      retained: `Some older backups were kept: ${reasons.join(", and ")}; see \`dynamokv backup list\`, and delete them manually if you do not need them`,
    };
  } catch (error) {
    return { pruneError: error instanceof Error ? error.message : String(error) };
  }
}

/** The operator reads the summary from a termination message, which holds only 4 KiB. */
const MAX_LISTED_BACKUPS = 50;

/** The IDs of the cluster's newest backups. Undefined if the credentials allow only writing. */
function listNewest(storage: BackupStorage, { clusterId }: Manifest): Promise<string[] | undefined> {
  return listBackupNames(storage, clusterId).then(
    (names) => names.slice(0, MAX_LISTED_BACKUPS).map(({ id }) => id),
    () => undefined,
  );
}

/** The fields of a manifest that are printed. The file list can be long. */
function summarize({
  id,
  clusterId,
  signedBy,
  startedAt,
  completedAt,
  complete,
  warnings,
  gap,
  keys,
  bytes,
}: ManifestSummary) {
  return { id, clusterId, signedBy, startedAt, completedAt, complete, warnings, gap, keys, bytes };
}

function formatCreated({ id, keys, bytes, signedBy, warnings }: Manifest): string {
  const lines = [
    `backup ${id}: ${keys} keys, ${formatBytes(bytes)}`,
    signedBy === undefined ? "not signed, and without users" : `signed by ${signedBy}`,
    ...(warnings.length === 0 ? [] : ["The backup is incomplete: acknowledged writes may be missing."]),
    ...warnings.map((warning) => `  ${warning}`),
  ];
  return `${lines.join("\n")}\n`;
}

/** @param okStatus the status of a backup without a problem */
function formatList(backups: readonly StoredBackup[], okStatus: string): string {
  if (backups.length === 0) return "no backups found\n";
  return formatTable(
    ["BACKUP", "CLUSTER", "KEYS", "SIZE", "COMPLETE", "STATUS"],
    backups.map(({ id, clusterId, manifest, problem = okStatus }) => {
      if (manifest === undefined) return [id, clusterId, "-", "-", "-", problem];
      const { keys, bytes, complete } = manifest;
      return [id, clusterId, String(keys), formatBytes(bytes), complete ? "yes" : "no", problem];
    }),
  );
}

const createHelp = `${SCAN_COST_HELP}

A backup contains every write that was acknowledged before it started. It is not a point-in-time snapshot: each key
is read at some moment during the backup. If too many nodes are down, the backup is still created but is marked
incomplete, and the exit code is 7. If --keep fails to delete older backups, the exit code is 8.

A backup is also incomplete if it has a gap: some keys have no intact copy, or the cluster reports lost partitions. Such
a backup never makes --keep delete one without a gap.

It is safe to interrupt. With --resume, the next run continues that backup, which keeps its ID and its start time.

The backup is signed with a key that is derived from the cluster secret. Record the public key that is printed: you
need it, or the secret, to restore into a new cluster. An administrator (--user) who may read all buckets needs no
cluster secret with --signing-key. Restoring such a backup always requires the public key.

For S3, the region, credentials and endpoint come from the standard AWS variables and files: AWS_REGION,
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, for S3-compatible servers, AWS_ENDPOINT_URL_S3. With an endpoint, the
region defaults to us-east-1. For a server that wants the bucket in the host name, set DYNAMOKV_S3_PATH_STYLE=false.
Requests to S3 honor HTTPS_PROXY, HTTP_PROXY and NO_PROXY.

Examples:
  dynamokv backup --to backups --keep 14
  dynamokv backup --to s3://backups/dynamokv
  dynamokv backup list --from s3://backups/dynamokv
  dynamokv backup verify --from s3://backups/dynamokv`;
