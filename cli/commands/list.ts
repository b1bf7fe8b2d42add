import { type Command, Option } from "commander";
import { nameBytes, pathSegment } from "../../client/http.ts";
import type { Name } from "../../client/options.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, isIncompleteListing } from "../io.ts";
import { ScanProgress } from "../progress.ts";
import { parseQuorum } from "./get.ts";

/** `dynamokv list`: prints the keys in a bucket. */

interface ListOptions {
  readonly prefix?: string;
  readonly r?: number;
}

/** Included in the help of every command that lists keys. */
export const SCAN_COST_HELP = `
The time grows with the number of keys in the buckets that are read. On a busy cluster it is longer, because the
nodes yield to other requests.`;

export function addListCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("list")
    .description("list the keys in a bucket, sorted")
    .argument("<bucket>")
    .option("--prefix <text>", "list only keys with this prefix")
    .addOption(
      new Option("--r <n>", "number of replicas to read for each key; 1 may miss keys").argParser(
        parseQuorum,
      ),
    )
    .addHelpText(
      "after",
      `${SCAN_COST_HELP}

A key that has only items is listed too; \`dynamokv items\` lists the items of a key.

With --output json: {"keys": ["alice", "a%2Fb"]}. Names in JSON are percent-encoded, which preserves every byte.

Examples:
  dynamokv list carts
  dynamokv list carts --prefix ali`,
    )
    .action(async (bucket: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<ListOptions>() };
      const client = openClient(options);
      const progress = new ScanProgress(io, "listing");
      const names = new SortedNames(options.output === "json" ? jsonOutput(io) : textOutput(io));
      try {
        const { prefix, r } = options;
        const filter = { ...(prefix === undefined ? {} : { prefix }), ...(r === undefined ? {} : { r }) };
        const onProgress = (fraction: number): void => progress.show(fraction, () => `${names.count} keys`);
        for await (const key of client.keys(bucket, { ...filter, includeItems: true, onProgress }))
          names.add(key);
        progress.close();
        names.end();
        if (names.count === 0 && options.output === "text") io.err("No keys found.\n");
        if (!names.areSorted)
          io.err("There were too many keys to sort in memory; pipe the output to `sort`.\n");
        exit(EXIT.ok);
      } catch (error) {
        progress.close();
        if (isIncompleteListing(error)) names.end();
        throw error;
      } finally {
        progress.close();
        client.close();
      }
    });
}

interface NameOutput {
  readonly write: (names: readonly Uint8Array[]) => void;
  readonly end: () => void;
}

/**
 * Buffers names and writes them in sorted runs whenever the buffer is full, so that a list of any length
 * fits.
 */
class SortedNames {
  readonly #output: NameOutput;
  #names: Uint8Array[] = [];
  #bytes = 0;
  count = 0;
  areSorted = true;

  constructor(output: NameOutput) {
    this.#output = output;
  }

  add(name: Name): void {
    const bytes = nameBytes(name, "key");
    if (this.#bytes >= MAX_NAMES_BYTES) {
      this.areSorted = false;
      this.#write();
    }
    this.#names.push(bytes);
    this.#bytes += bytes.length + NAME_OVERHEAD_BYTES;
    this.count += 1;
  }

  end(): void {
    this.#write();
    this.#output.end();
  }

  #write(): void {
    if (this.#names.length > 0) this.#output.write(this.#names.sort(Buffer.compare));
    this.#names = [];
    this.#bytes = 0;
  }
}

/** About 500,000 short names. */
const MAX_NAMES_BYTES = 64 * 1024 * 1024;
const NAME_OVERHEAD_BYTES = 100;

/** A pipe receives the raw bytes of the names. */
export function textOutput(io: CliIo): NameOutput {
  const lineEnd = Buffer.from("\n");
  const write = (names: readonly Uint8Array[]): void =>
    io.out(
      io.stdoutIsTerminal
        ? names.map(onOneLine).join("")
        : Buffer.concat(names.flatMap((name) => [name, lineEnd])),
    );
  return { write, end: () => undefined };
}

/** Keeps each name on one terminal line. `withSafeTerminal` escapes the other control characters. */
function onOneLine(name: Uint8Array): string {
  const text = Buffer.from(name).toString("utf8");
  return `${text.replaceAll("\n", String.raw`\u000a`).replaceAll("\t", String.raw`\u0009`)}\n`;
}

function jsonOutput(io: CliIo): NameOutput {
  let separator = '{"keys": [';
  const write = (names: readonly Uint8Array[]): void => {
    io.out(separator + names.map((name) => JSON.stringify(pathSegment(name, "key"))).join(", "));
    separator = ", ";
  };
  return { write, end: () => io.out(separator === ", " ? "]}\n" : `${separator}]}\n`) };
}
