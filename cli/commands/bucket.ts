import { type Command, Option } from "commander";
import type { BucketSettings } from "../../common/api/admin.ts";
import { formatExactDuration, parseTtl, parseSeconds } from "../duration.ts";
import { globalOptions, type GlobalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, runAndClose, EXIT, type ExitCode, UsageError } from "../io.ts";
import { formatTable } from "../output.ts";
import { updateBuckets, latestRing } from "../ring.ts";

/** `dynamokv bucket`: manages per-bucket settings: write defaults and the conflict policy. */
export function addBucketCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const bucket = program.command("bucket").description("show and change bucket settings");
  const show = (buckets: readonly BucketSettings[], { output }: GlobalOptions): void => {
    io.out(output === "json" ? `${JSON.stringify({ buckets })}\n` : bucketTable(buckets));
    exit(EXIT.ok);
  };
  bucket
    .command("list", { isDefault: true })
    .description("list the buckets that have settings")
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      await runAndClose(admins, async () => show((await latestRing(admins)).ring.buckets, options));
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
      new Option("--max-age <duration>", "limit on how long renewals can keep a value alive").argParser(
        parseSeconds,
      ),
    )
    .addOption(
      new Option("--conflicts <policy>", "how concurrent writes are resolved").choices([
        "last-write-wins",
        "siblings",
      ]),
    )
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
    });
  bucket
    .command("reset")
    .description("remove all settings of a bucket; its data is not affected")
    .argument("<bucket>")
    .addHelpText("after", "\nExample:\n  dynamokv bucket reset sessions")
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
}

/** A `ttl` of 0 means no expiry. */
interface SetOptions {
  readonly ttl?: number;
  readonly maxAge?: number;
  readonly conflicts?: "last-write-wins" | "siblings";
}

/** Returns the list with the given settings applied to one bucket. */
function withSettings(
  buckets: readonly BucketSettings[],
  name: string,
  flags: SetOptions,
): readonly BucketSettings[] {
  const index = buckets.findIndex((each) => each.name === name);
  const { ttlSeconds = 0, maxAgeSeconds, conflicts = "siblings" } = buckets[index] ?? { name };
  const { ttl, maxAge } = flags;
  const expiry = { ttl: ttl ?? ttlSeconds, maxAge: ttl === 0 ? maxAge : (maxAge ?? maxAgeSeconds) };
  if (expiry.maxAge !== undefined && (expiry.ttl === 0 || expiry.ttl > expiry.maxAge))
    throw new UsageError(
      `a maximum age of ${formatExactDuration(expiry.maxAge)} requires a --ttl that is no longer`,
    );
  const updated: BucketSettings = {
    name,
    ...(expiry.ttl === 0 ? {} : { ttlSeconds: expiry.ttl }),
    ...(expiry.maxAge === undefined ? {} : { maxAgeSeconds: expiry.maxAge }),
    ...((flags.conflicts ?? conflicts) === "last-write-wins" ? { conflicts: "last-write-wins" } : {}),
  };
  return index < 0 ? [...buckets, updated] : buckets.with(index, updated);
}

function bucketTable(buckets: readonly BucketSettings[]): string {
  if (buckets.length === 0) return "no bucket has settings\n";
  const format = (seconds: number | undefined, fallback: string): string =>
    seconds === undefined ? fallback : formatExactDuration(seconds);
  const rows = buckets.map(({ name, ttlSeconds, maxAgeSeconds, conflicts = "siblings" }) => [
    name,
    format(ttlSeconds, "never"),
    format(maxAgeSeconds ?? ttlSeconds, "-"),
    conflicts,
  ]);
  return formatTable(["BUCKET", "TTL", "MAX AGE", "CONFLICTS"], rows);
}

const setHelp = `
Settings apply to future puts, which can override all but --conflicts. Existing values are not changed.
On Kubernetes, set spec.buckets of the DynamoCluster instead, because the operator reverts other changes.
--conflicts last-write-wins is for caches and sessions: reads return one value, but an acknowledged write can be lost.

Examples:
  dynamokv bucket set sessions --ttl 30m --max-age 12h --conflicts last-write-wins
  dynamokv bucket set sessions --ttl never`;
