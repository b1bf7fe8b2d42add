import { readFile } from "node:fs/promises";
import { type Command, Option } from "commander";
import type { Entry } from "../../client/entry.ts";
import { type Condition, keyOf } from "../../client/options.ts";
import { parseTtl, parseSeconds } from "../duration.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, isStandardStream, UsageError } from "../io.ts";
import { parseQuorum, sortOption } from "./get.ts";

/**
 * `dynamokv put`. The value comes from an argument, a file or stdin, and the context from --context or a
 * fresh read.
 */

interface PutOptions extends Condition {
  readonly sort?: string;
  readonly file?: string;
  readonly context?: string;
  readonly resolve?: boolean;
  readonly contentType?: string;
  readonly ttl?: number;
  readonly maxAge?: number;
  readonly w?: number;
  readonly pw?: number;
}

export function addPutCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("put")
    .description("write a value, taken from the argument, --file or stdin")
    .argument("<bucket>")
    .argument("<key>")
    .argument("[value]")
    .addOption(sortOption())
    .option("-f, --file <path>", "read the value from a file, or - for stdin")
    .addOption(new Option("--context <context>", "replace the values that were read with this context"))
    .addOption(
      new Option("--resolve", "read the key first and replace all its current values").conflicts("context"),
    )
    .addOption(ifMatchOption())
    .addOption(ifAbsentOption())
    .option(
      "--content-type <type>",
      "content type (default: text/plain for an argument, otherwise application/octet-stream)",
    )
    .addOption(
      new Option("--ttl <duration>", "time to live, such as 90s, 30m, 12h, 7d or never").argParser(parseTtl),
    )
    .addOption(
      new Option("--max-age <duration>", "limit on how long renewals can keep the value alive").argParser(
        parseSeconds,
      ),
    )
    .addOption(new Option("--w <n>", "write quorum: replicas that must acknowledge").argParser(parseQuorum))
    .addOption(
      new Option("--pw <n>", "how many of those must be owners, not fallback nodes").argParser(parseQuorum),
    )
    .addHelpText(
      "after",
      `
Without --context, --resolve or --if-match, nothing is replaced: the new value becomes a sibling of any existing one.
With --resolve, --w is also the quorum of the read.
With --resolve, the value keeps its expiry, maximum age and content type unless you pass new ones.
Prints the new context, which covers this value and those it replaced.
A put with a condition needs a majority of the key's owners. It also prints the new ETag, or exits with 9.

Examples:
  dynamokv put carts alice '["book"]'
  dynamokv put carts alice '["book","pen"]' --resolve
  dynamokv put usernames ada 7 --if-absent
  dynamokv put sessions s1 '{"user":7}' --ttl 30m --max-age 12h
  dynamokv put mail ada --sort 2026-12-24 'Merry Christmas'
  dynamokv put images logo --file logo.png --content-type image/png
  tar c src | dynamokv put backups src`,
    )
    .action(async (bucket: string, key: string, value: string | undefined, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<PutOptions>() };
      const content = await readValue(value, options.file, io);
      const client = openClient(options);
      try {
        const putOptions = {
          ...conditionOf(options),
          ...(options.contentType === undefined ? {} : { contentType: options.contentType }),
          ...(options.ttl === undefined ? {} : { ttlSeconds: options.ttl }),
          ...(options.maxAge === undefined ? {} : { maxAgeSeconds: options.maxAge }),
          ...(options.w === undefined ? {} : { w: options.w }),
          ...(options.pw === undefined ? {} : { pw: options.pw }),
        };
        // As in `delete`, the read must not need more replicas than the write does.
        const readOptions = options.w === undefined ? {} : { r: options.w };
        const name = { key, sort: options.sort };
        const result = options.resolve
          ? await client.update(bucket, keyOf(name), () => content, { ...readOptions, ...putOptions })
          : await client.put({ bucket, ...name, context: options.context ?? "" }, content, putOptions);
        io.out(formatWriteResult("stored", result, options.output));
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}

/** The options that a conditional write does not take. */
const UNCONDITIONAL = ["context", "resolve", "w", "pw"];

export function ifMatchOption(): Option {
  const description = "only if the key has this ETag (see get --output json), or any value for '*'";
  return new Option("--if-match <etag>", description).conflicts(UNCONDITIONAL);
}

export function ifAbsentOption(): Option {
  return new Option("--if-absent", "only if the key has no value").conflicts([...UNCONDITIONAL, "ifMatch"]);
}

export function conditionOf({ ifMatch, ifAbsent }: Condition): Condition {
  return { ...(ifMatch !== undefined && { ifMatch }), ...(ifAbsent !== undefined && { ifAbsent }) };
}

/** Formats the output of put and delete. */
export function formatWriteResult(
  verb: "stored" | "deleted",
  { context, etag }: Entry,
  output: "text" | "json",
): string {
  if (output === "json") return `${JSON.stringify({ context, etag: etag || undefined })}\n`;
  return `${verb}\n${context && `context: ${context}\n`}${etag && `etag: ${etag}\n`}`;
}

async function readValue(
  value: string | undefined,
  file: string | undefined,
  io: CliIo,
): Promise<string | Uint8Array> {
  if (value !== undefined && file !== undefined)
    throw new UsageError("pass either a value or --file, not both");
  if (value !== undefined) return value;
  if (file !== undefined && !isStandardStream(file)) return readFile(file);
  if (file === undefined && io.stdinIsTerminal)
    throw new UsageError("no value given; pass it as an argument, with --file, or on stdin");
  const chunks: Uint8Array[] = [];
  for await (const chunk of io.stdin) chunks.push(chunk);
  const bytes = Buffer.concat(chunks);
  // Probably an unset shell variable or a command that has failed, which must not replace a value.
  if (bytes.length === 0)
    throw new UsageError("no value given, and stdin is empty; to store an empty value, pass ''");
  return bytes;
}
