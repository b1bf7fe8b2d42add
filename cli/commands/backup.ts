import type { Command } from "commander";
import { askAny } from "../../client/admin.ts";
import { formatBytes } from "../../common/format.ts";
import { takeBackup } from "../backup/backup.ts";
import { type Manifest, pruneBackups } from "../backup/manifest.ts";
import { openPlace } from "../backup/open.ts";
import type { BackupPlace } from "../backup/storage.ts";
import { patiently } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openAdmins, openClient, parseCount } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { WalkProgress } from "../progress.ts";
import { readBackups } from "../read-backups.ts";
import { ringOfOneCluster } from "../ring.ts";
import { addBackupKeyCommand } from "./backup-key.ts";
import { addBackupVerifyCommand } from "./backup-verify.ts";
import { WALK_COST } from "./list.ts";

interface Order {
  readonly to: string;
  readonly keep?: number;
  readonly encryptTo?: readonly string[];
}

/** `dynamokv backup`: backs up an entire cluster to a directory or an S3 bucket. */
export function addBackupCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const backup = program.command("backup").description("copy the whole store to a directory or S3");
  backup
    .command("take", { isDefault: true })
    .description("copy all keys with their values, while the cluster serves")
    .requiredOption("--to <place>", "a directory, or s3://BUCKET/PREFIX")
    .option("--keep <n>", "then remove older backups of this cluster; these many stay", (text) =>
      parseCount(text, { min: 1, max: 10_000 }),
    )
    .option("--encrypt-to <key...>", "public keys from `dynamokv backup key`: only their owners can read it")
    .addHelpText("after", takeHelp)
    .action(async (given: Order, command: Command) => {
      const options = globalOptions(command);
      const place = await openPlace(given.to);
      try {
        const manifest = await take(place, { ...options, encryptTo: given.encryptTo ?? [] }, io);
        // Prune only after success, so that a failed backup never deletes an older one.
        const olderStay = given.keep === undefined ? undefined : await prune(place, manifest, given.keep);
        if (olderStay !== undefined) io.err(`The backup is made, but older ones stay: ${olderStay}\n`);
        const summary = { ...summaryOf(manifest), olderStay };
        io.out(options.output === "json" ? `${JSON.stringify(summary)}\n` : takenText(manifest));
        exit(EXIT.ok);
      } finally {
        place.close();
      }
    });
  backup
    .command("list")
    .description("show the backups in a place, the newest first")
    .requiredOption("--from <place>", "a directory, or s3://BUCKET/PREFIX")
    .action(async (given: { from: string }, command: Command) => {
      const place = await openPlace(given.from);
      try {
        const backups = (await readBackups(place, io)).map(summaryOf);
        const { output } = globalOptions(command);
        io.out(output === "json" ? `${JSON.stringify({ backups })}\n` : listText(backups));
        exit(EXIT.ok);
      } finally {
        place.close();
      }
    });
  addBackupVerifyCommand(backup, io, exit);
  addBackupKeyCommand(backup, io, exit);
}

async function take(
  place: BackupPlace,
  { encryptTo, ...options }: GlobalOptions & { readonly encryptTo: readonly string[] },
  io: CliIo,
): Promise<Manifest> {
  const client = openClient(options, { retries: 0 });
  const admins = await openAdmins(options);
  const progress = new WalkProgress(io, "backing up");
  try {
    return await takeBackup({
      client,
      look: () => patiently(() => askAny(admins, (admin) => admin.cluster())),
      ring: await ringOfOneCluster(client, admins),
      place,
      encryptTo,
      onPage: ({ part, keys }) => progress.show(part, () => `${keys} keys`),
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
  place: BackupPlace,
  { clusterId, id }: Manifest,
  keep: number,
): Promise<string | undefined> {
  try {
    await pruneBackups(place, { clusterId, keep, made: id });
    return undefined;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** A manifest without the file list, which can be long. */
type Summary = Omit<Manifest, "files" | "buckets" | "format">;

function summaryOf({ id, clusterId, begun, ended, complete, doubts, keys, bytes }: Manifest): Summary {
  return { id, clusterId, begun, ended, complete, doubts, keys, bytes };
}

function takenText({ id, keys, bytes, doubts }: Manifest): string {
  const lines = [
    `backup ${id}: ${keys} keys, ${formatBytes(bytes)}`,
    ...(doubts.length === 0 ? [] : ["It is not complete: writes that were acknowledged may be missing."]),
    ...doubts.map((doubt) => `  ${doubt}`),
  ];
  return `${lines.join("\n")}\n`;
}

function listText(backups: readonly Summary[]): string {
  if (backups.length === 0) return "no backup is there\n";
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

const takeHelp = `${WALK_COST}

A backup has every write that was acknowledged before it began. Each key is as it was at some moment meanwhile.
If too many nodes are away for that, the backup is made all the same, and says that it is not complete.
You can end it at any moment. Then there is no new backup, and the next one begins from the start.

For S3, region, credentials and server come from the variables and files of AWS: AWS_REGION, AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY and, for other servers than Amazon's, AWS_ENDPOINT_URL_S3.

Examples:
  dynamokv backup --to backups --keep 14
  dynamokv backup --to s3://backups/dynamokv
  dynamokv backup list --from s3://backups/dynamokv
  dynamokv backup verify --from s3://backups/dynamokv`;
