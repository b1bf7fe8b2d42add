import { type Command, InvalidArgumentError } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { pathSegment } from "../../client/http.ts";
import type { BackupCipher } from "../backup/crypto.ts";
import { type BackupFile, chooseBackup, type Manifest, otherSettings } from "../backup/manifest.ts";
import { type DamagedFile, linesOfBackup } from "../backup/read.ts";
import { openPlace } from "../backup/open.ts";
import type { BackupPlace } from "../backup/storage.ts";
import { ImportProgress } from "../export/import.ts";
import { globalOptions, openAdmins, openClient } from "../global-options.ts";
import { runImport } from "../import-run.ts";
import type { CliIo, ExitCode } from "../io.ts";
import { readBackups, tellIncomplete } from "../read-backups.ts";
import { ringOfOneCluster } from "../ring.ts";
import { cipherFor } from "./backup-key.ts";

interface Given {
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
    .description("write the keys of a backup into the store")
    .requiredOption("--from <place>", "a directory, or s3://BUCKET/PREFIX")
    .option(
      "--backup <id>",
      "from `dynamokv backup list` (default: the latest complete one, of this cluster if there is one)",
    )
    .option("--before <time>", "the latest one that had ended by then (default: now)", parseTime, "")
    .option("--bucket <bucket...>", "only the keys of these buckets")
    .option("--replace", "also write keys that were changed or deleted here", false)
    .option("--key <file>", "the private key of an encrypted backup")
    .option("--dry-run", "write nothing, and count what would be written", false)
    .addHelpText("after", restoreHelp)
    .action(async (given: Given, command: Command) => {
      const options = { ...globalOptions(command), ...given };
      const place = await openPlace(given.from);
      const client = openClient(options);
      const admins = await openAdmins(options);
      try {
        const ring = await ringOfOneCluster(client, admins);
        const all = endedBy(await readBackups(place, io), given);
        const own = all.filter(({ clusterId }) => clusterId === ring.clusterId);
        // Backups of other clusters are considered only if this one has none, as when restoring to a new
        // cluster.
        const manifests = given.backup === undefined && own.some(({ complete }) => complete) ? own : all;
        const manifest = chooseBackup(manifests, given.backup);
        tellIncomplete(manifests, { chosen: manifest, isNamed: given.backup !== undefined }, io);
        const cipher = cipherFor(manifest, given.key);
        if (manifest.encryption !== undefined && cipher === undefined) throw needsKey(manifest);
        io.err(`Restoring ${manifest.id} of the cluster ${manifest.clusterId}.\n`);
        for (const name of otherSettings(manifest.buckets, ring.buckets))
          io.err(`The bucket ${name} has other settings here than in the backup: see \`dynamokv bucket\`.\n`);
        const { lines, progress } = linesToRestore(place, { manifest, cipher, bucket: given.bucket }, io);
        const { id } = manifest;
        const order = { client, admins, progress, lines, from: id, backup: id, isDry: given.dryRun } as const;
        exit(await runImport({ ...order, verb: "restore" }, options, io));
      } finally {
        client.close();
        for (const admin of admins) admin.close();
        place.close();
      }
    });
}

function linesToRestore(
  place: BackupPlace,
  {
    manifest,
    cipher,
    bucket,
  }: { manifest: Manifest; cipher: BackupCipher | undefined; bucket: Given["bucket"] },
  io: CliIo,
) {
  const buckets = bucket?.map((name) => pathSegment(name, "bucket"));
  const progress = new ImportProgress(manifest.files.reduce((sum, { uncompressedBytes }) => sum + uncompressedBytes, 0));
  const onDamaged = ({ message }: DamagedFile, { keys }: BackupFile, end: number): void => {
    progress.add("damaged", { end, keys });
    io.err(`${message}. Its ${keys} keys are not restored.\n`);
  };
  const onAbsent = (absent: readonly string[]): void => {
    // The keys may be in the corrupt files.
    if (progress.counts.damaged > 0) return;
    const message = `${manifest.id} has no key in the bucket ${absent.join(" or ")}: check the name, or choose another backup`;
    // A mistyped bucket name must not look like a successful restore.
    if (absent.length === new Set(buckets).size) throw new DynamoError(message, { code: "invalid_argument" });
    io.err(`${message}.\n`);
  };
  return { progress, lines: linesOfBackup(place, manifest, { cipher, buckets, onDamaged, onAbsent }) };
}

/** Applies --before, which is ignored if a backup is named explicitly. */
function endedBy(all: readonly Manifest[], { backup, before }: Given): readonly Manifest[] {
  if (backup !== undefined || before === "") return all;
  const found = all.filter(({ ended }) => toSecond(ended) <= before);
  if (found.length > 0 || all.length === 0) return found;
  const message = `no backup in this place had ended by ${before}Z: see \`dynamokv backup list\``;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** Truncates "2030-01-31T10:00:00Z" to seconds, without the zone. The results sort chronologically. */
function toSecond(time: string): string {
  return time.slice(0, 19);
}

function parseTime(text: string): string {
  const isTime = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$/.test(text) && !Number.isNaN(Date.parse(text));
  if (isTime) return toSecond(text);
  throw new InvalidArgumentError("Expected a time in UTC, such as 2030-01-31T10:00:00Z.");
}

function needsKey({ id, encryption }: Manifest): DynamoError {
  const owners = encryption!.recipients.map(({ to }) => to).join(" or ");
  const message = `${id} is encrypted. Name the file with the private key of ${owners} with --key`;
  return new DynamoError(message, { code: "invalid_argument" });
}

const restoreHelp = `
It writes only keys that the store does not know. A key that has other values here, or was deleted here, stays as it
is. With --replace it gets the values of the backup. The store forgets a delete after some minutes. Then the key is
like one that it never knew: it comes back. So name a bucket if you miss only that.

The cluster serves meanwhile, and can have any number of nodes. Settings of buckets are not restored. Set them first.

You can end it at any moment, and repeat it. It looks at every key again, and writes those that are missing.

Examples:
  dynamokv restore --from s3://backups/dynamokv
  dynamokv restore --from backups --bucket carts --dry-run`;
