import { type Command, InvalidArgumentError, Option } from "commander";
import { callAnyMember } from "../../client/admin.ts";
import type { AdminQuotas, BucketSettings } from "../../common/api/admin.ts";
import { bucketKind, MAX_CHANGES_SECONDS, MIN_CHANGES_SECONDS } from "../../common/api/http.ts";
import { formatBytes } from "../../common/format.ts";
import { durationSeconds, formatExactDuration, parseTtl, parseSeconds } from "../duration.ts";
import { globalOptions, type GlobalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, runAndClose, EXIT, type ExitCode, UsageError } from "../io.ts";
import { formatTable } from "../output.ts";
import { updateBuckets, latestRing } from "../ring.ts";
import { addBucketClearCommand } from "./bucket-clear.ts";
import { addBucketStatsCommand } from "./bucket-stats.ts";

/** `dynamokv bucket`: manages per-bucket settings, and registers the subcommands for a bucket's data. */
export function addBucketCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const bucket = program.command("bucket").description("configure, inspect or empty a bucket");
  const show = (buckets: readonly BucketSettings[], { output }: GlobalOptions, usage?: Usage): void => {
    io.out(output === "json" ? `${JSON.stringify({ buckets, usage })}\n` : bucketTable(buckets, usage));
    exit(EXIT.ok);
  };
  bucket
    .command("list", { isDefault: true })
    .description("list the buckets that have settings, and how much of their quotas they use")
    .addHelpText(
      "after",
      `
A bucket needs no settings. \`dynamokv bucket stats\` lists all that have keys.

With --output json, "buckets" has the settings, and "usage" has the usage of those with a quota.`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      await runAndClose(admins, async () => {
        const { buckets } = (await latestRing(admins)).ring;
        const hasQuota = buckets.some(({ quotaBytes, quotaKeys }) => quotaBytes ?? quotaKeys);
        const usage = hasQuota ? (await callAnyMember(admins, (admin) => admin.quotas())).buckets : [];
        show(buckets, options, usage);
      });
    });
  bucket
    .command("set")
    .description("change a bucket's settings; omitted settings are unchanged")
    .argument("<bucket>")
    .addOption(
      new Option("--ttl <duration>", "default TTL, such as 30m; never also removes --max-age").argParser(
        parseTtl,
      ),
    )
    .addOption(
      new Option("--max-age <duration>", "limit on the lifetime of a value, with all its renewals").argParser(
        parseSeconds,
      ),
    )
    .option("--quota-bytes <size>", "approximate limit on the size, such as 10GiB, or none", parseQuotaBytes)
    .option("--quota-keys <count>", "approximate limit on the keys and items, or none", parseQuotaKeys)
    .option("--changes <duration>", "retention of the change feed, from 1m to 30d, or none", parseChanges)
    .addHelpText("after", setHelp)
    .action(async (name: string, flags: SetOptions, command: Command) => {
      if (Object.keys(flags).length === 0)
        throw new UsageError("nothing to set; pass at least one setting, such as --ttl");
      // Permissions accept such a pattern, but here it would configure a bucket that nobody uses.
      if (name.endsWith("*"))
        throw new UsageError("settings apply to one bucket; patterns are not supported");
      const options = globalOptions(command);
      const admins = await openAdmins(options, await readAdminToken(options));
      await runAndClose(admins, async () =>
        show(await updateBuckets(admins, (buckets) => withSettings(buckets, name, flags)), options),
      );
      if (flags.ttl !== undefined) io.err(ttlNotice(name, flags.ttl));
    });
  bucket
    .command("reset")
    .description("remove all settings of a bucket, which ends its change feed; its data is not affected")
    .argument("<bucket>")
    .addHelpText("after", "\nExample:\n  dynamokv bucket reset sessions.lww")
    .action(async (name: string, _: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options, await readAdminToken(options));
      await runAndClose(admins, async () => {
        // Checked outside the update, which may be retried after it has taken effect.
        if (!(await latestRing(admins)).ring.buckets.some((each) => each.name === name))
          throw new UsageError(`bucket ${name} has no settings; see \`dynamokv bucket list\``);
        show(await updateBuckets(admins, (buckets) => buckets.filter((each) => each.name !== name)), options);
      });
    });
  addBucketStatsCommand(bucket, io, exit);
  addBucketClearCommand(bucket, io, exit);
}

function ttlNotice(bucket: string, ttlSeconds: number): string {
  const notice = "Existing keys keep their expiry";
  if (ttlSeconds === 0) return `${notice}.\n`;
  const word = /^\w[\w.-]*$/.test(bucket) ? bucket : "BUCKET";
  const command = `dynamokv bucket clear ${word} --older-than ${formatExactDuration(ttlSeconds)} --dry-run`;
  return `${notice}, and those without one never expire. To find the old ones: ${command}\n`;
}

const SIZE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

function parseQuotaBytes(text: string): number {
  if (text === "none") return 0;
  const [, count, unit = "B"] = /^([1-9]\d*)(B|[KMGT]iB)?$/.exec(text) ?? [];
  const bytes = Number(count) * 1_024 ** SIZE_UNITS.indexOf(unit);
  if (Number.isSafeInteger(bytes)) return bytes;
  throw new InvalidArgumentError("Expected a size such as 4096, 500MiB or 10GiB, or none.");
}

function parseQuotaKeys(text: string): number {
  if (text === "none") return 0;
  if (/^[1-9]\d{0,14}$/.test(text)) return Number(text);
  throw new InvalidArgumentError("Expected a positive integer, or none.");
}

function parseChanges(text: string): number {
  if (text === "none") return 0;
  const seconds = durationSeconds(text) ?? 0;
  if (seconds >= MIN_CHANGES_SECONDS && seconds <= MAX_CHANGES_SECONDS) return seconds;
  throw new InvalidArgumentError("Expected a duration from 1m to 30d, such as 24h, or none.");
}

/** 0 means no expiry, no quota or no change feed. */
interface SetOptions {
  readonly ttl?: number;
  readonly maxAge?: number;
  readonly quotaBytes?: number;
  readonly quotaKeys?: number;
  readonly changes?: number;
}

/** Returns the list with the given settings applied to one bucket. */
function withSettings(
  buckets: readonly BucketSettings[],
  name: string,
  flags: SetOptions,
): readonly BucketSettings[] {
  const index = buckets.findIndex((each) => each.name === name);
  const { ttlSeconds = 0, maxAgeSeconds, changesSeconds = 0 } = buckets[index] ?? { name };
  const { ttl, maxAge, changes = changesSeconds } = flags;
  const { quotaBytes = 0, quotaKeys = 0 } = { ...buckets[index], ...flags };
  const expiry = { ttl: ttl ?? ttlSeconds, maxAge: ttl === 0 ? maxAge : (maxAge ?? maxAgeSeconds) };
  if (expiry.maxAge !== undefined && (expiry.ttl === 0 || expiry.ttl > expiry.maxAge))
    throw new UsageError(
      `a maximum age of ${formatExactDuration(expiry.maxAge)} requires a --ttl that is no longer`,
    );
  const updated: BucketSettings = {
    name,
    ...(expiry.ttl === 0 ? {} : { ttlSeconds: expiry.ttl }),
    ...(expiry.maxAge === undefined ? {} : { maxAgeSeconds: expiry.maxAge }),
    ...(quotaBytes === 0 ? {} : { quotaBytes }),
    ...(quotaKeys === 0 ? {} : { quotaKeys }),
    ...(changes === 0 ? {} : { changesSeconds: changes }),
  };
  return index < 0 ? [...buckets, updated] : buckets.with(index, updated);
}

type Usage = AdminQuotas["buckets"];

function bucketTable(buckets: readonly BucketSettings[], usage: Usage = []): string {
  if (buckets.length === 0)
    return "no bucket has settings; `dynamokv bucket stats` lists those that have keys\n";
  const format = (seconds: number | undefined, fallback: string): string =>
    seconds === undefined ? fallback : formatExactDuration(seconds);
  const rows = buckets.map(({ name, ttlSeconds, maxAgeSeconds, changesSeconds, ...quotas }) => [
    name,
    bucketKind(name),
    format(ttlSeconds, "never"),
    format(maxAgeSeconds, "-"),
    format(changesSeconds, "none"),
    formatQuotas(quotas),
    formatUsage(usage.find((each) => each.name === name)),
  ]);
  const columns = [
    "BUCKET",
    "KIND",
    "TTL",
    "MAX AGE",
    "CHANGES",
    "QUOTA",
    ...(usage.length > 0 ? ["USED"] : []),
  ];
  return formatTable(
    columns,
    rows.map((row) => row.slice(0, columns.length)),
  );
}

/** Only buckets that have a quota are measured. */
function formatUsage(usage: Usage[number] | undefined): string {
  if (usage === undefined) return "-";
  const { complete, usedRatio, bytes, keys } = usage;
  return `${complete ? "" : "at least "}${Math.floor(100 * usedRatio)}% (${formatBytes(bytes)}, ${keys} keys)`;
}

function formatQuotas({ quotaBytes, quotaKeys }: Pick<BucketSettings, "quotaBytes" | "quotaKeys">): string {
  const limits = [quotaBytes && formatBytes(quotaBytes), quotaKeys && `${quotaKeys} keys`];
  return limits.filter(Boolean).join(", ") || "none";
}

const setHelp = `
Settings apply to future puts. Existing keys keep their expiry; \`dynamokv bucket clear --older-than\` deletes old ones.
A put can override --ttl, but is refused if it asks to outlive --max-age. Restores and imports are not limited.
A Redis database takes no --max-age.
On Kubernetes, set spec.buckets of the DynamoCluster instead, because the operator reverts other changes.
A bucket's kind is no setting, but follows from its name: NAME.doc has documents, NAME.lww and redis.N have
last-write-wins values, and any other has values with siblings. To change it, see \`dynamokv import --help\`.
A bucket that has reached a quota rejects writes that add data, but still accepts deletes.
With --changes, the names of changed and deleted keys stay readable for that long. none expires all cursors.

Examples:
  dynamokv bucket set sessions.lww --ttl 30m --max-age 12h
  dynamokv bucket set sessions.lww --ttl never
  dynamokv bucket set uploads --quota-bytes 10GiB --quota-keys 1000000
  dynamokv bucket set carts --changes 24h`;
