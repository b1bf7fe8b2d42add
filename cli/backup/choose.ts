import { type Command, InvalidArgumentError, Option } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { formatDuration } from "../../common/format.ts";
import { type GlobalOptions, hasClusterSecret } from "../global-options.ts";
import type { CliIo } from "../io.ts";
import { readSecretKeys } from "../secrets.ts";
import {
  type BackupName,
  type Gap,
  hasLostKeys,
  listBackupNames,
  listBackups,
  type Manifest,
  parseBackupTime,
  readManifest,
  type StoredBackup,
  type Trust,
} from "./manifest.ts";
import { BackupSigner, isSigningKey } from "./signature.ts";
import type { BackupStorage } from "./storage.ts";

/** Chooses the backup that `restore` and `backup verify` read, and reports every backup that is passed over. */

export interface TrustFlags {
  readonly signedBy?: readonly string[];
  readonly unverified?: boolean;
}

export function addTrustOptions(command: Command): Command {
  return command
    .option(
      "--signed-by <key...>",
      "trust these public keys (default: those of the cluster secret)",
      parseSigningKey,
    )
    .addOption(new Option("--unverified", "do not check signatures").conflicts("signedBy"));
}

function parseSigningKey(text: string, previous: readonly string[] = []): readonly string[] {
  if (isSigningKey(text)) return [...previous, text];
  throw new InvalidArgumentError("Expected the public key that `dynamokv backup` printed after `signed by`.");
}

/** Without flags, trusts every key in the cluster secret, so that a rotation does not invalidate backups. */
export function trustedSigners(options: GlobalOptions & TrustFlags): Trust["signers"] {
  if (options.unverified === true) return "any";
  if (options.signedBy !== undefined) return options.signedBy;
  if (!hasClusterSecret(options)) return [];
  return readSecretKeys(options.secretFile).map((key) => new BackupSigner(key).publicKey);
}

export interface Criteria {
  /** A backup ID. Without one, the latest backup is chosen, provided that it is complete and trusted. */
  readonly backup?: string | undefined;
  /** Considers only backups completed by this time, in milliseconds since the Unix epoch. */
  readonly beforeMs?: number | undefined;
  /** Whether to skip a backup with this gap, because it lacks everything that the cluster has lost. */
  readonly skipsGap?: ((gap: Gap) => boolean) | undefined;
  /** Takes the latest backup even if it has a gap. */
  readonly acceptsGap?: boolean;
  /** Backups of other clusters are considered only if this one has none, as when it is new. */
  readonly clusterId?: string;
}

/** Throws DynamoError invalid_argument if no backup qualifies, or if the default choice may be a mistake. */
export async function chooseBackup(
  storage: BackupStorage,
  { trust, ...criteria }: Criteria & { readonly trust: Trust },
  io: CliIo,
): Promise<Manifest> {
  const names =
    criteria.backup === undefined
      ? [chooseLatest(await listBackups(storage, trust), criteria, io)]
      : await findBackup(storage, criteria.backup);
  const named = await Promise.all(names.map((name) => readManifest(storage, name, trust)));
  // A wrong date matters only when looking for the latest backup.
  const manifest = named.find(({ problem }) => problem === undefined || problem === "future date")?.manifest;
  if (manifest === undefined) throw invalid(`cannot use backup ${names[0]!.id}`, named);
  const { id, clusterId, keys, complete, warnings } = manifest;
  const age = formatDuration(trust.nowMs - parseBackupTime(id));
  const note = trust.signers === "any" ? ", signature not checked" : "";
  io.err(`Using backup ${id} of cluster ${clusterId}: ${keys} keys, ${age} old${note}.\n`);
  if (!complete)
    io.err(
      `${id} is incomplete: acknowledged writes may be missing.\n${warnings.map((each) => `  ${each}\n`).join("")}`,
    );
  return manifest;
}

/** Returns several if the manifest was copied into the directory of another cluster. */
async function findBackup(storage: BackupStorage, id: string): Promise<BackupName[]> {
  const names = (await listBackupNames(storage)).filter((name) => name.id === id);
  if (names.length > 0) return names;
  throw invalid(`backup ${id} not found in this location; see \`dynamokv backup list\``);
}

function chooseLatest(
  all: readonly StoredBackup[],
  { beforeMs, skipsGap, acceptsGap, clusterId }: Criteria,
  io: CliIo,
): BackupName {
  if (all.length === 0) throw invalid("no backups found in this location");
  const inTime = all.filter(
    ({ id, manifest }) =>
      beforeMs === undefined ||
      (manifest ? Date.parse(manifest.completedAt) : parseBackupTime(id)) <= beforeMs,
  );
  if (inTime.length === 0)
    throw invalid(`no backup in this location was completed by ${new Date(beforeMs!).toISOString()}`, all);
  const withGap = inTime.filter(
    ({ manifest, problem }) => problem === undefined && manifest?.gap && skipsGap?.(manifest.gap),
  );
  const backups = inTime.filter((backup) => !withGap.includes(backup));
  if (backups.length === 0)
    throw invalid("every backup in this location has a gap; choose one with --backup", withGap);
  const trusted = backups.flatMap(({ manifest, problem }) => (problem === undefined ? [manifest!] : []));
  if (trusted.length === 0) throw invalid("no backup in this location can be trusted", backups);
  const own = trusted.find((each) => each.complete && each.clusterId === clusterId);
  const clusters = new Set(trusted.map((each) => each.clusterId)).size;
  if (own === undefined && clusters > 1)
    throw invalid(
      `this location has backups of ${clusters} clusters; choose one with --backup`,
      latestPerCluster(backups),
    );
  const manifest = own ?? trusted.find(({ complete, gap }) => complete || (acceptsGap && gap));
  if (manifest === undefined)
    throw invalid("no backup in this location is complete; choose one with --backup", backups);
  const index = backups.findIndex((backup) => backup.manifest === manifest);

  const isForeign = (backup: BackupName): boolean => backup.clusterId !== manifest.clusterId;

  // Refuse a latest backup that is much smaller than another, because it may have been taken after the data was lost.
  // The backups of earlier clusters count too. Those of a neighbor, a cluster that still made backups after this
  // cluster's first one, count only if the latest backup is empty.
  const oldest = backups.findLastIndex((backup) => !isForeign(backup));
  const neighbors = new Set(
    backups
      .slice(0, oldest)
      .filter(isForeign)
      .map((backup) => backup.clusterId),
  );
  const larger = backups.filter(
    (backup) =>
      hasLostKeys(manifest, backup.manifest ?? manifest) &&
      (manifest.keys === 0 || !neighbors.has(backup.clusterId)),
  );
  // A gap explains a small backup.
  if (larger.length > 0 && manifest.gap === undefined) {
    const size = manifest.keys === 0 ? "is empty" : "has less than half as many keys as another";
    throw invalid(`the latest backup ${size}; choose one with --backup`, [backups[index]!, ...larger]);
  }

  // Refuse to skip newer backups silently. Otherwise an outdated --signed-by would select a backup from before a
  // rotation of the secret. For a new cluster, an unreadable backup of another cluster counts too: it may be the
  // intended one.
  const newer = backups
    .slice(0, index)
    .filter(
      (backup) =>
        !isForeign(backup) ||
        (own === undefined && clusterId !== undefined && backup.problem === "unreadable"),
    );
  if (newer.length > 0)
    throw invalid(
      `${manifest.id} is the latest backup that is complete and trusted, but there are newer ones; choose ` +
        `one with --backup${skipsGap ? ". They may have later values of some lost keys, so restore from each, newest first" : ""}`,
      newer,
    );

  const unreadable = backups
    .slice(index)
    .filter((backup) => backup.problem === "unreadable" && !isForeign(backup));
  const passedOver = [
    ...withGap.filter(({ id }) => id > manifest.id),
    ...unreadable,
    ...latestPerCluster(backups.filter(isForeign)),
  ];
  if (passedOver.length > 0) io.err(`Skipping these backups:${formatBackups(passedOver)}\n`);
  return manifest;
}

function latestPerCluster(backups: readonly StoredBackup[]): StoredBackup[] {
  const clusterIds = backups.map(({ clusterId }) => clusterId);
  return backups.filter(({ clusterId }, i) => clusterIds.indexOf(clusterId) === i);
}

/** Keeps an error within the 2 KiB of log that Kubernetes reports for a failed Job. */
const MAX_LISTED = 5;

function formatBackups(backups: readonly StoredBackup[]): string {
  const lines = backups.slice(0, MAX_LISTED).map((backup) => `${backup.id}: ${describe(backup)}`);
  if (backups.length > MAX_LISTED)
    lines.push(`and ${backups.length - MAX_LISTED} more; see \`dynamokv backup list\``);
  return lines.map((line) => `\n  ${line}`).join("");
}

function describe({ manifest, problem, readError }: StoredBackup): string {
  if (manifest === undefined)
    return readError ?? "the manifest is corrupt or from another version of dynamokv";
  const { clusterId, keys, complete, gap, signedBy } = manifest;
  const detail = problem === "unknown key" ? `signed by unknown key ${signedBy}` : problem;
  return [`cluster ${clusterId}`, `${keys} keys`, !complete && "incomplete", gap && "lacks lost keys", detail]
    .filter(Boolean)
    .join(", ");
}

function invalid(message: string, backups: readonly StoredBackup[] = []): Error {
  const has = (...problems: StoredBackup["problem"][]): boolean =>
    backups.some(({ problem }) => problems.includes(problem));
  const hints = [
    has("unknown key") &&
      "For a backup of another cluster or secret, pass --signed-by with the public key that you recorded from `dynamokv backup`.",
    has("unknown key", "unsigned", "bad signature") &&
      "If nobody else could have written to this location, --unverified skips the signature check.",
    has("future date") && "Check the clock, or choose a backup with a future date by passing --backup.",
  ].filter((hint) => hint !== false);
  const text = [message + formatBackups(backups), ...hints].join("\n");
  // The storage may recover, so this is not a usage error, which a Job would not retry.
  if (backups.some(({ readError }) => readError !== undefined)) return new Error(text);
  return new DynamoError(text, { code: "invalid_argument" });
}
