import { type Command, Option } from "commander";
import type { Entry, Sibling } from "../../client/entry.ts";
import { isJsonType, isTextType } from "../../common/api/content-type.ts";
import { formatBytes } from "../../common/format.ts";
import { keyOf } from "../../client/options.ts";
import { parseExactJson } from "../exact-json.ts";
import { globalOptions, openClient, parseCount } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, reportError, UsageError } from "../io.ts";

/**
 * `dynamokv get`. With text output, stdout contains only the value's bytes, so that it can be piped. A
 * missing key or a conflict is reported on stderr, each with its own exit code.
 */

const MAX_QUORUM = 7;

interface GetOptions {
  readonly sort?: string;
  readonly r?: number;
  readonly pr?: number;
  readonly consistent?: boolean;
  readonly sibling?: number;
  readonly watch?: boolean;
}

export function addGetCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("get")
    .description("print the value of a key")
    .argument("<bucket>")
    .argument("<key>")
    .addOption(sortOption())
    .addOption(new Option("--r <n>", "read quorum: replicas that must respond").argParser(parseQuorum))
    .addOption(
      new Option("--pr <n>", "how many of those must be owners, not fallback nodes").argParser((text) =>
        parseCount(text, { min: 0, max: MAX_QUORUM }),
      ),
    )
    .addOption(
      new Option("--consistent", "linearizable read; needs a majority of the key's owners").conflicts([
        "r",
        "pr",
        "watch",
      ]),
    )
    .addOption(
      new Option("--sibling <i>", "if the key has siblings, print the i-th (starting at 1)").argParser(
        (text) => parseCount(text, { min: 1, max: 10_000 }),
      ),
    )
    .addOption(
      new Option("--watch", "print the value, then again after each change, until interrupted").conflicts(
        "sibling",
      ),
    )
    .addHelpText(
      "after",
      `
With --output json: {"siblings": [{"value" (base64), "contentType", "modified", "expires", "renewableUntil",
"text" or "json"}], "context", "etag"}.

Pass the context to put or delete with --context. A missing value has one too, which text output shows on stderr.
Documents have none.

A get that finds nothing and reaches no owner of the key fails. With --pr 0, it reports the key as missing.

With --watch, a newline follows each value, and JSON output has one line for each state of the key. A missing
key, siblings and errors that are retried are reported on stderr, and the watch continues.

Examples:
  dynamokv get carts alice
  dynamokv get carts alice --output json
  dynamokv get config.lww flags --watch
  dynamokv get mail ada --sort 2026-12-24
  dynamokv get images logo > logo.png`,
    )
    .action(async (bucket: string, key: string, _options: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<GetOptions>() };
      if (options.sibling !== undefined && options.output === "json")
        throw new UsageError("--sibling requires text output, because JSON output includes all siblings");
      const client = openClient(options);
      try {
        const show = (entry: Entry): ExitCode =>
          options.output === "json" ? showJson(entry, io) : showText(entry, options, io);
        const name = keyOf({ key, sort: options.sort });
        if (options.watch !== true)
          return exit(
            show(await client.get(bucket, name, { ...readQuorums(options), consistent: options.consistent })),
          );
        const onError = (error: unknown): void => void reportError(error, io, options.output);
        for await (const entry of client.watch(bucket, name, { ...readQuorums(options), onError }))
          show(entry);
      } finally {
        client.close();
      }
    });
}

function readQuorums({ r, pr }: GetOptions): Pick<GetOptions, "r" | "pr"> {
  return { ...(r === undefined ? {} : { r }), ...(pr === undefined ? {} : { pr }) };
}

export function sortOption(): Option {
  return new Option("--sort <sort>", "use the item with this sort key instead of the key's own value");
}

export function parseQuorum(text: string): number {
  return parseCount(text, { min: 1, max: MAX_QUORUM });
}

function showJson(entry: Entry, io: CliIo): ExitCode {
  const { siblings, context, etag, owners } = entry;
  io.out(
    `${JSON.stringify({ siblings: siblings.map(siblingJson), context: context || undefined, etag: etag || undefined, ...(owners && { owners }) })}\n`,
  );
  return entry.exists ? EXIT.ok : EXIT.notFound;
}

export function siblingJson(sibling: Sibling): Readonly<Record<string, unknown>> {
  const { bytes, contentType, modified, expires, renewableUntil } = sibling;
  const plain = {
    value: Buffer.from(bytes).toString("base64"),
    contentType,
    modified: modified?.toISOString(),
    expires: expires?.toISOString(),
    renewableUntil: renewableUntil?.toISOString(),
  };
  try {
    if (isJsonType(contentType)) return { ...plain, json: parseExactJson(sibling.text()) };
    if (isTextType(contentType)) return { ...plain, text: sibling.text() };
  } catch {
    // The content type is only the writer's claim. The base64 value is included either way.
  }
  return plain;
}

function showText(entry: Entry, { sibling: index, watch }: GetOptions, io: CliIo): ExitCode {
  const { siblings } = entry;
  if (siblings.length === 0) {
    const { owners, context } = entry;
    // If no majority of the owners responded, the key may exist on the others.
    const quorumNote =
      owners !== undefined && owners.responded * 2 <= owners.total
        ? `; only ${owners.responded} of ${owners.total} owners responded`
        : "";
    io.err(`dynamokv: no such key${quorumNote}\n${context && `context: ${context}\n`}`);
    return EXIT.notFound;
  }
  if (index === undefined && siblings.length > 1) {
    io.err(formatConflict(entry));
    return EXIT.severalValues;
  }
  const sibling = siblings[(index ?? 1) - 1];
  if (sibling === undefined)
    throw new UsageError(`--sibling ${index}: the key has ${siblings.length} value(s)`);
  io.out(sibling.bytes);
  if ((io.stdoutIsTerminal || watch === true) && sibling.bytes.at(-1) !== NEWLINE) io.out("\n");
  return EXIT.ok;
}

function formatConflict({ bucket, key, sort, siblings, context }: Entry): string {
  const lines = siblings.map((sibling, i) => {
    const timestamp = sibling.modified === undefined ? "" : `  ${sibling.modified.toISOString()}`;
    return `  [${i + 1}]${timestamp}  ${preview(sibling)}`;
  });
  const name = [bucket, key, ...(sort === undefined ? [] : ["--sort", sort])]
    .map((part) => shellQuote(String(part)))
    .join(" ");
  return [
    `dynamokv: the key has ${siblings.length} siblings, because their writers had not seen each other's values:`,
    ...lines,
    `Print one:  dynamokv get ${name} --sibling 1`,
    `Resolve:    dynamokv put ${name} MERGED-VALUE --context ${context}`,
    "",
  ].join("\n");
}

function preview(sibling: Sibling): string {
  const prefix = Buffer.from(sibling.bytes.subarray(0, PREVIEW_BYTES)).toString("utf8");
  const ellipsis = sibling.bytes.length > PREVIEW_BYTES ? "…" : "";
  // Quoting would make JSON hard to read, but unprintable characters need it.
  const readable = /^[[{]\P{C}*$/u.test(prefix) ? prefix : JSON.stringify(prefix);
  return `${readable}${ellipsis}  (${formatBytes(sibling.bytes.length)}, ${sibling.contentType})`;
}

function shellQuote(text: string): string {
  return /^[\w.,:@%/+-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}

const PREVIEW_BYTES = 60;
const NEWLINE = 10;
