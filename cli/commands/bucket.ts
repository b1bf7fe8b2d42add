import { type Command, Option } from "commander";
import type { BucketSettings } from "../../common/api/admin.ts";
import { exactDuration, parseLife, parseSeconds } from "../duration.ts";
import { globalOptions, type GlobalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, closing, EXIT, type ExitCode, UsageError } from "../io.ts";
import { formatTable } from "../output.ts";
import { changeBuckets, latestRing } from "../ring.ts";

/** `dynamokv bucket`: manages per-bucket settings, which are the defaults for writes to that bucket. */
export function addBucketCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const bucket = program.command("bucket").description("show and change the settings of buckets");
  const show = (buckets: readonly BucketSettings[], { output }: GlobalOptions): void => {
    io.out(output === "json" ? `${JSON.stringify({ buckets })}\n` : bucketTable(buckets));
    exit(EXIT.ok);
  };
  bucket
    .command("list", { isDefault: true })
    .description("show the buckets that have settings")
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      await closing(admins, async () => show((await latestRing(admins)).ring.buckets, options));
    });
  bucket
    .command("set")
    .description("change settings of a bucket; what is not named stays")
    .argument("<bucket>")
    .addOption(
      new Option("--ttl <duration>", "how long values live if their put says nothing; or never").argParser(
        parseLife,
      ),
    )
    .addOption(
      new Option("--max-age <duration>", "how long renewals can make them live").argParser(parseSeconds),
    )
    .addOption(
      new Option("--conflicts <what>", "what readers see of concurrent values").choices([
        "latest",
        "siblings",
      ]),
    )
    .addHelpText("after", setHelp)
    .action(async (name: string, given: Given, command: Command) => {
      if (Object.keys(given).length === 0)
        throw new UsageError("nothing to set: name a setting, such as --ttl");
      const options = globalOptions(command);
      const admins = await openAdmins(options, await readAdminToken(options));
      await closing(admins, async () =>
        show(await changeBuckets(admins, (buckets) => withSettings(buckets, name, given)), options),
      );
    });
  bucket
    .command("reset")
    .description("remove all settings of a bucket; its values stay")
    .argument("<bucket>")
    .addHelpText("after", "\nExample:\n  dynamokv bucket reset sessions")
    .action(async (name: string, _: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options, await readAdminToken(options));
      await closing(admins, async () =>
        show(await changeBuckets(admins, (buckets) => buckets.filter((each) => each.name !== name)), options),
      );
    });
}

/** A `ttl` of 0 means no expiry. */
interface Given {
  readonly ttl?: number;
  readonly maxAge?: number;
  readonly conflicts?: "latest" | "siblings";
}

/** Returns the list with the given settings applied to one bucket. */
function withSettings(
  buckets: readonly BucketSettings[],
  name: string,
  given: Given,
): readonly BucketSettings[] {
  const at = buckets.findIndex((each) => each.name === name);
  const { ttlSeconds = 0, maxAgeSeconds, conflicts = "siblings" } = buckets[at] ?? { name };
  const { ttl, maxAge } = given;
  const life = { ttl: ttl ?? ttlSeconds, maxAge: ttl === 0 ? maxAge : (maxAge ?? maxAgeSeconds) };
  const changed: BucketSettings = {
    name,
    ...(life.ttl === 0 ? {} : { ttlSeconds: life.ttl }),
    ...(life.maxAge === undefined ? {} : { maxAgeSeconds: life.maxAge }),
    ...((given.conflicts ?? conflicts) === "latest" ? { conflicts: "latest" } : {}),
  };
  return at < 0 ? [...buckets, changed] : buckets.with(at, changed);
}

function bucketTable(buckets: readonly BucketSettings[]): string {
  if (buckets.length === 0) return "no bucket has settings\n";
  const shown = (seconds: number | undefined, missing: string): string =>
    seconds === undefined ? missing : exactDuration(seconds);
  const rows = buckets.map(({ name, ttlSeconds, maxAgeSeconds, conflicts = "siblings" }) => [
    name,
    shown(ttlSeconds, "never"),
    shown(maxAgeSeconds ?? ttlSeconds, "-"),
    conflicts,
  ]);
  return formatTable(["BUCKET", "TTL", "MAX AGE", "CONFLICTS"], rows);
}

const setHelp = `
It counts for later puts. What is stored stays as it is. A put can always say something else.
Under Kubernetes, set spec.buckets of the DynamoCluster instead: the operator sets the list back to that.

--conflicts latest is for caches and sessions: readers get one value, and an acknowledged one can vanish.

Examples:
  dynamokv bucket set sessions --ttl 30m --max-age 12h --conflicts latest
  dynamokv bucket set sessions --ttl never`;
