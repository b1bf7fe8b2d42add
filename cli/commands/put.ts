import { isUtf8 } from "node:buffer";
import { readFile } from "node:fs/promises";
import { type Command, InvalidArgumentError, Option } from "commander";
import type { Entry } from "../../client/entry.ts";
import { type Condition, keyOf } from "../../client/options.ts";
import { inferContentType, isJsonType, isTextType, JSON_TYPE } from "../../common/api/content-type.ts";
import { bucketKind, DEFAULT_CONTENT_TYPE } from "../../common/api/http.ts";
import { parseTtl, parseSeconds } from "../duration.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, isStandardStream, UsageError } from "../io.ts";
import { parseQuorum, sortOption } from "./get.ts";

/** `dynamokv put`. The value comes from an argument, a file or stdin. */

interface PutOptions extends Condition {
  readonly sort?: string;
  readonly file?: string;
  readonly context?: string;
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
    .addOption(contextOption("replace only the values that were read with this context"))
    .addOption(ifMatchOption())
    .addOption(
      new Option("--if-absent", "only if the key has no value").conflicts([...UNCONDITIONAL, "ifMatch"]),
    )
    .option("--content-type <type>", "content type (default: JSON, text or bytes, whichever the value is)")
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
Clients read valid JSON, such as [1], 41 or true, as JSON, other text as a string, and anything else as bytes. An ID
that would not survive as a number stays text. To store 41 as a string, pass --content-type text/plain.
A file named *.json must be JSON. JSON and text must be UTF-8. JSON and untyped text lose a byte order mark. Values of
other types keep every byte.

A put overwrites the key's value, with its expiry, maximum age and content type. With --context, it replaces only what
that get showed, and a value that was written since stays as a sibling. In a .lww bucket, the later one wins,
but the put has no effect if the key was deleted since that get.
A .doc bucket takes only JSON, and accepts neither a context nor a condition.
Prints the new context, which covers this value and those it replaced.
A put with a condition needs a majority of the key's owners. It also prints the new ETag, or exits with 9.

Examples:
  dynamokv put carts alice '["book"]'
  dynamokv put carts alice '["book","pen"]' --context "$CONTEXT"
  dynamokv put carts.doc bob '{"items":{"milk":2}}'
  dynamokv put usernames ada 7 --if-absent
  dynamokv put sessions.lww s1 '{"user":7}' --ttl 30m --max-age 12h
  dynamokv put mail ada --sort 2026-12-24 'Merry Christmas'
  dynamokv put images logo --file logo.png --content-type image/png
  tar c src | dynamokv put backups src`,
    )
    .action(async (bucket: string, key: string, value: string | undefined, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<PutOptions>() };
      const isDocument = bucketKind(bucket) === "documents";
      const given =
        options.contentType ?? (isDocument || /\.json$/i.test(options.file ?? "") ? JSON_TYPE : undefined);
      const { content, contentType } = interpret(await readValue(value, options.file, io), given, isDocument);
      const client = openClient(options);
      try {
        const { context, ifMatch, ifAbsent } = options;
        const putOptions = {
          // The put of a document needs a read, which must not need more replicas than the write does.
          ...(isDocument && options.w !== undefined && { r: options.w }),
          contentType,
          ...(ifMatch === undefined ? {} : { ifMatch }),
          ...(ifAbsent === undefined ? {} : { ifAbsent }),
          ...(options.ttl === undefined ? {} : { ttlSeconds: options.ttl }),
          ...(options.maxAge === undefined ? {} : { maxAgeSeconds: options.maxAge }),
          ...(options.w === undefined ? {} : { w: options.w }),
          ...(options.pw === undefined ? {} : { pw: options.pw }),
        };
        const name = { key, sort: options.sort };
        const result =
          context === undefined
            ? await client.put(bucket, keyOf(name), content, putOptions)
            : await client.put({ bucket, ...name, context }, content, putOptions);
        io.out(formatWriteResult("stored", result, options.output));
        if (given === undefined) io.err(explainType(content, contentType));
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}

/** The options that a conditional write does not take. */
const UNCONDITIONAL = ["context", "w", "pw"];

export function ifMatchOption(): Option {
  const description = "only if the key has this ETag (see get --output json), or any value for '*'";
  return new Option("--if-match <etag>", description).conflicts(UNCONDITIONAL);
}

export function contextOption(description: string): Option {
  return new Option("--context <context>", description).argParser((context) => {
    if (context !== "") return context;
    // Probably an unset shell variable. Treating it as no context would replace values that were never read.
    throw new InvalidArgumentError(
      "It is empty. Pass the context that get showed, or omit --context to replace whatever the key has.",
    );
  });
}

export function formatWriteResult(
  verb: "stored" | "deleted",
  { context, etag }: Entry,
  output: "text" | "json",
): string {
  if (output === "json")
    return `${JSON.stringify({ context: context || undefined, etag: etag || undefined })}\n`;
  return `${verb}\n${context && `context: ${context}\n`}${etag && `etag: ${etag}\n`}`;
}

/**
 * Infers the content type unless it is `given`, and drops the byte order mark of JSON and of inferred
 * text. Throws UsageError if they could not read the value as the given type.
 */
function interpret(
  bytes: Buffer,
  given: string | undefined,
  isDocument: boolean,
): { content: Buffer; contentType: string } {
  // An archive or a serialized message can be valid UTF-8, but then has control characters.
  const isText =
    given === undefined
      ? isUtf8(bytes) && !bytes.some((byte) => byte < 0x20 && !WHITESPACE.includes(byte))
      : isJsonType(given) || isTextType(given);
  if (!isText) return { content: bytes, contentType: given ?? DEFAULT_CONTENT_TYPE };
  const refusal = (reason: string): UsageError =>
    new UsageError(
      `clients could not read the value as ${given}, because ${reason}${isDocument ? "" : ", or pass another --content-type"}`,
    );
  if (!isUtf8(bytes)) throw refusal("it is not UTF-8; convert it with iconv");
  // A spreadsheet needs the mark of a CSV file.
  if (given !== undefined && !isJsonType(given)) return { content: bytes, contentType: given };
  const text = new TextDecoder().decode(bytes);
  // The node checks the JSON of a document.
  const problem = !isDocument && given !== undefined && isJsonType(given) ? findJsonProblem(text) : undefined;
  if (problem !== undefined)
    throw refusal(`it is not JSON (${problem}); correct it, put quotes around a string`);
  return { content: Buffer.from(text), contentType: given ?? inferContentType(text) };
}

function findJsonProblem(text: string): string | undefined {
  if (text.includes("\0")) return "it is UTF-16 or binary";
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return (error as Error).message;
  }
}

/** Returns a note if the inferred type may not be the intended one, and otherwise the empty string. */
function explainType(content: Buffer, contentType: string): string {
  const note = (reading: string): string =>
    `Clients will read ${reading}. Pass --content-type to omit this note.\n`;
  if (contentType === DEFAULT_CONTENT_TYPE) return note("bytes, because the value is not UTF-8 text");
  const text = content.toString().trim();
  const problem = /^(?:\{.*\}|\[.*\])$/s.test(text) ? findJsonProblem(text) : undefined;
  return problem === undefined ? "" : note(`a string, because the value is not JSON (${problem})`);
}

const WHITESPACE = Buffer.from("\t\n\r");

async function readValue(value: string | undefined, file: string | undefined, io: CliIo): Promise<Buffer> {
  if (value !== undefined && file !== undefined)
    throw new UsageError("pass either a value or --file, not both");
  if (value !== undefined) return Buffer.from(value);
  if (file !== undefined && !isStandardStream(file)) return readFile(file);
  const missing = "no value given after the bucket and the key";
  if (file === undefined && io.stdinIsTerminal)
    throw new UsageError(`${missing}; pass it as a third argument, with --file, or on stdin`);
  const chunks: Uint8Array[] = [];
  for await (const chunk of io.stdin) chunks.push(chunk);
  const bytes = Buffer.concat(chunks);
  // Probably an unset shell variable or a command that has failed, which must not replace a value.
  if (bytes.length === 0)
    throw new UsageError(`${missing}, and stdin is empty; to store an empty value, pass ''`);
  return bytes;
}
