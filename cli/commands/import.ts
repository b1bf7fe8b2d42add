import { createReadStream, statSync } from "node:fs";
import { type Command, Option } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { isUnfinishedExport } from "../export/export.ts";
import { type BatchImporter, importLines, ImportProgress } from "../export/import.ts";
import { type KeyLine, parseFile } from "../export/lines.ts";
import { globalOptions, openAdmins, openClient } from "../global-options.ts";
import { addModeOptions, MODE_HELP, runImport } from "../import-run.ts";
import { type CliIo, type ExitCode, isStandardStream, UsageError } from "../io.ts";
import { ScanProgress } from "../progress.ts";
import { isUrl, parseAddress, type RedisTlsFlags } from "../redis/address.ts";
import type { CopyFlags } from "../redis/copy.ts";
import { awaitCluster } from "../retry.ts";

interface ImportFlags extends CopyFlags, RedisTlsFlags {
  readonly bucket?: string;
}

/** `dynamokv import`: loads JSON Lines from `dynamokv export` or from another tool, or the keys of a Redis. */
export function addImportCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const importCommand = program
    .command("import")
    .description("import keys from JSON Lines or from Redis")
    .argument("<source>", "a file with one JSON object per line, - for stdin, or the URL of a Redis")
    .option("--bucket <bucket>", "import only the lines of this bucket")
    .option("--into <bucket>", "write the keys to this bucket, which may be of another kind");
  addModeOptions(importCommand)
    .addOption(
      new Option("--extra <action>", "what to do with keys that the store has and Redis does not").choices([
        "keep",
        "delete",
      ]),
    )
    .option("--redis-ca-file <path>", "CA certificate for verifying Redis, if it uses a private CA")
    .option("--redis-cert-file <path>", "client certificate, if Redis requires one")
    .option("--redis-key-file <path>", "private key of that certificate")
    .addHelpText("after", importHelp)
    .action(async (path: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<ImportFlags>() };
      const { bucket, into } = options;
      if (bucket === "" || into === "") throw new UsageError("a bucket name must not be empty");
      if (isUrl(path)) {
        if (bucket !== undefined)
          throw new UsageError("--bucket is for files; end the URL with a database, such as /0");
        // The import of a file need not wait for the Redis library to load.
        const { importRedis } = await import("../redis/copy.ts");
        return exit(await importRedis(parseAddress(path, options), options, io));
      }
      if (
        (options.extra ?? options.redisCaFile ?? options.redisCertFile ?? options.redisKeyFile) !== undefined
      )
        throw new UsageError("--extra and the --redis options need a URL of Redis as the source");
      if (isUnfinishedExport(path))
        throw new UsageError(`${path} is an unfinished export; run \`dynamokv export\` again to complete it`);
      const stats = isStandardStream(path) ? undefined : statSync(path);
      if (stats?.isDirectory() === true)
        throw new UsageError(`${path} is a directory; if it holds backups, use \`dynamokv restore\``);
      const isStream = stats?.isFile() !== true;
      const name = stats === undefined ? "stdin" : path;
      const read = (): AsyncIterable<KeyLine> => {
        const chunks =
          stats === undefined ? io.stdin : createReadStream(path, { highWaterMark: CHUNK_BYTES });
        return parseFile(chunks, { name, bucket, into, isStream });
      };
      if (!isStream) await checkLines(read(), stats.size, io);
      const client = openClient(options);
      // The default admin ports belong to the local cluster, so they must not be used with other endpoints.
      const isRemote = options.endpoint !== undefined && options.admin === undefined;
      const admins = isRemote ? [] : await openAdmins(options);
      try {
        const progress = new ImportProgress(isStream ? 0 : stats.size);
        const startedAt = await awaitCluster(() => client.time(), io);
        const run = async (importer: BatchImporter): Promise<void> => {
          await importLines(importer, read(), progress);
          // A mistyped bucket name must not look like a successful import.
          if (bucket !== undefined && progress.keys === 0)
            throw new DynamoError(`nothing was imported, because ${name} has no keys in bucket ${bucket}`, {
              code: "invalid_argument",
            });
          // Probably the command that should have produced it has failed.
          if (isStream && progress.keys === 0)
            throw new DynamoError(`nothing was imported, because ${name} is empty`, {
              code: "invalid_argument",
            });
        };
        exit(
          await runImport(
            { client, admins, startedAt, source: { progress, run }, verb: "import" },
            options,
            io,
          ),
        );
      } finally {
        client.close();
        for (const admin of admins) admin.close();
      }
    });
}

const CHUNK_BYTES = 256 * 1024;

/** Reads a file to its end before anything is written, because the lines before a malformed one may be wrong too. */
async function checkLines(lines: AsyncIterable<KeyLine>, size: number, io: CliIo): Promise<void> {
  const progress = new ScanProgress(io, "checking");
  try {
    for await (const { end, position } of lines) progress.show(end / size, () => position!);
  } finally {
    progress.close();
  }
}

const importHelp = `
Each line is one that \`dynamokv export\` wrote, or has a plain value:
  {"bucket": "countries", "key": "FR", "value": {"name": "France"}}
A string is stored as text, and any other value as JSON. In a .doc bucket, every value is JSON. For bytes, write
"base64" instead of "value". With --into, "bucket" may be omitted. Optional fields are "sort" for an item,
"contentType", and "expires", such as "2040-01-31T10:00:00Z", without which the bucket's TTL applies. It also
applies to a line in the form of an export that has "converted": true.

A file with a malformed line is not imported at all. From a pipe, the lines before it are. A key that its bucket cannot
hold is rejected, and the others are imported: .lww and .doc take no siblings, and .doc only JSON.
${MODE_HELP}

It is safe to interrupt and repeat. An export has no bucket settings; apply them with \`dynamokv bucket set\`.

The URL of a Redis is redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS. The password may be in
REDISCLI_AUTH instead. Any node stands for its whole Cluster. Each database N goes to the bucket redis.N, with its
strings, hashes, sets and TTLs. Stop the writers first: the exit code is 0 only if Redis did not change, and the store
has all of its keys. Other keys in those buckets, which without a DATABASE are all 16, need --extra. To resume, repeat
the command. If Redis has too little memory to reply without evicting keys, the import stops and says how to make room.

Examples:
  dynamokv import store.jsonl
  dynamokv import store.jsonl --bucket carts --into carts.doc --dry-run
  jq -c '.[] | {key: .id, value: .}' users.json | dynamokv import - --into users
  gunzip < store.jsonl.gz | dynamokv import -
  dynamokv import redis://10.0.0.5:6379
  dynamokv import rediss://cache.example.com:6380/0 --into redis.1`;
