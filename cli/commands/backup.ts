import type { Command } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import { formatBytes } from "../../common/format.ts";
import { createBackup } from "../backup/backup.ts";
import { type Manifest, pruneBackups } from "../backup/manifest.ts";
import { openStorage } from "../backup/open.ts";
import type { BackupStorage } from "../backup/storage.ts";
import { withRetries } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openAdmins, openClient, parseCount } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { ScanProgress } from "../progress.ts";
import { readBackups } from "../read-backups.ts";
import { fetchVerifiedRing } from "../ring.ts";
import { addBackupKeyCommand } from "./backup-key.ts";
import { addBackupVerifyCommand } from "./backup-verify.ts";
import { SCAN_COST_HELP } from "./list.ts";

interface CreateOptions {
  readonly to: string;
  readonly keep?: number;
  readonly encryptTo?: readonly string[];
}

/** `dynamokv backup`: backs up an entire cluster to a directory or an S3 bucket. */
export function addBackupCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const backup = program.command("backup").description("back up the cluster to a directory or S3");
  backup
    .command("create", { isDefault: true })
    .description("back up all keys and values while the cluster is online")
    .requiredOption("--to <location>", "a directory or s3://BUCKET/PREFIX")
    .option("--keep <n>", "afterward, delete all but the newest n backups of this cluster", (text) =>
      parseCount(text, { min: 1, max: 10_000 }),
    )
    .option("--encrypt-to <key...>", "encrypt the backup for these public keys (see `dynamokv backup key`)")
    .addHelpText("after", createHelp)
    .action(async (flags: CreateOptions, command: Command) => {
      const options = globalOptions(command);
      const storage = await openStorage(flags.to);
      try {
        const manifest = await create(storage, { ...options, encryptTo: flags.encryptTo ?? [] }, io);
        // Prune only after success, so that a failed backup never deletes an older one.
        const pruneError = flags.keep === undefined ? undefined : await prune(storage, manifest, flags.keep);
        if (pruneError !== undefined)
          io.err(`The backup succeeded, but older backups could not be deleted: ${pruneError}\n`);
        const summary = { ...summarize(manifest), pruneError };
        io.out(options.output === "json" ? `${JSON.stringify(summary)}\n` : formatCreated(manifest));
        exit(EXIT.ok);
      } finally {
        storage.close();
      }
    });
  backup
    .command("list")
    .description("list the backups in a location, newest first")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX")
    .action(async (flags: { from: string }, command: Command) => {
      const storage = await openStorage(flags.from);
      try {
        const backups = (await readBackups(storage, io)).map(summarize);
        const { output } = globalOptions(command);
        io.out(output === "json" ? `${JSON.stringify({ backups })}\n` : formatList(backups));
        exit(EXIT.ok);
      } finally {
        storage.close();
      }
    });
  addBackupVerifyCommand(backup, io, exit);
  addBackupKeyCommand(backup, io, exit);
}

async function create(
  storage: BackupStorage,
  { encryptTo, ...options }: GlobalOptions & { readonly encryptTo: readonly string[] },
  io: CliIo,
): Promise<Manifest> {
  const client = openClient(options, { retries: 0 });
  const admins = await openAdmins(options);
  const progress = new ScanProgress(io, "backing up");
  try {
    return await createBackup({
      client,
      fetchCluster: () => withRetries(() => callAnyNode(admins, (admin) => admin.cluster())),
      ring: await fetchVerifiedRing(client, admins),
      storage,
      encryptTo,
      onPage: ({ fraction, keys }) => progress.show(fraction, () => `${keys} keys`),
    });
  } finally {
    progress.close();
    client.close();
    for (const admin of admins) admin.close();
  }
}

/**
 * Prunes old backups and returns the error message, if any. A failure does not fail the command: the new
 * backup is valid, the storage may forbid deletion, and a failed Job would only create yet another backup.
 */
async function prune(
  storage: BackupStorage,
  { clusterId, id }: Manifest,
  keep: number,
): Promise<string | undefined> {
  try {
    await pruneBackups(storage, { clusterId, keep, createdId: id });
    return undefined;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** A manifest without the file list, which can be long. */
type Summary = Omit<Manifest, "files" | "buckets" | "format">;

function summarize({
  id,
  clusterId,
  startedAt,
  completedAt,
  complete,
  warnings,
  keys,
  bytes,
}: Manifest): Summary {
  return { id, clusterId, startedAt, completedAt, complete, warnings, keys, bytes };
}

function formatCreated({ id, keys, bytes, warnings }: Manifest): string {
  const lines = [
    `backup ${id}: ${keys} keys, ${formatBytes(bytes)}`,
    ...(warnings.length === 0 ? [] : ["The backup is incomplete: acknowledged writes may be missing."]),
    ...warnings.map((warning) => `  ${warning}`),
  ];
  return `${lines.join("\n")}\n`;
}

function formatList(backups: readonly Summary[]): string {
  if (backups.length === 0) return "no backups found\n";
  return formatTable(
    ["BACKUP", "CLUSTER", "KEYS", "SIZE", "COMPLETE"],
    backups.map(({ id, clusterId, keys, bytes, complete }) => [
      id,
      clusterId,
      String(keys),
      formatBytes(bytes),
      complete ? "yes" : "no",
    ]),
  );
}

const createHelp = `${SCAN_COST_HELP}

A backup contains every write that was acknowledged before it started. It is not a point-in-time snapshot: each key
is read at some moment during the backup. If too many nodes are down, the backup is still created but is marked
incomplete. It is safe to interrupt: no backup is recorded, and the next run starts over.

For S3, the region, credentials and endpoint come from the standard AWS variables and files: AWS_REGION,
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, for S3-compatible servers, AWS_ENDPOINT_URL_S3.

Examples:
  dynamokv backup --to backups --keep 14
  dynamokv backup --to s3://backups/dynamokv
  dynamokv backup list --from s3://backups/dynamokv
  dynamokv backup verify --from s3://backups/dynamokv`;
