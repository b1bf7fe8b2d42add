import { type Command, InvalidArgumentError, Option } from "commander";
import type { DocumentOperation } from "../../client/client.ts";
import { keyOf } from "../../client/options.ts";
import { isJson } from "../../common/api/content-type.ts";
import { parseSeconds, parseTtl } from "../duration.ts";
import { parseExactJson } from "../exact-json.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { parseQuorum, sortOption } from "./get.ts";

interface DocOptions {
  readonly sort?: string;
  readonly ttl?: number;
  readonly maxAge?: number;
  readonly ifExists?: boolean;
  readonly w?: number;
}

/** `dynamokv doc`: applies one operation to a document, and prints the new document. */
export function addDocCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const doc = program
    .command("doc")
    .description("change a document: JSON with counters, sets and maps")
    .addHelpText("after", HELP);

  /** The caller adds the last argument, if there is one. */
  const addOperation = <Argument>(
    op: DocumentOperation["op"],
    description: string,
    toOperation: (path: string[], argument: Argument) => DocumentOperation,
  ): Command =>
    doc
      .command(op)
      .description(description)
      .argument("<bucket>", "a bucket whose name ends in .doc")
      .argument("<key>")
      .argument("<path>", "names separated by slashes, such as items/milk", parsePath)
      .addOption(sortOption())
      .addOption(
        new Option("--ttl <duration>", "time to live from now, such as 30m, 7d or never").argParser(parseTtl),
      )
      .addOption(
        new Option("--max-age <duration>", "limit on the lifetime, if this creates the document").argParser(
          parseSeconds,
        ),
      )
      .option("--if-exists", "exit with 3 instead of creating the document")
      .addOption(
        new Option("--w <n>", "replicas that must respond to the read and the write").argParser(parseQuorum),
      )
      .addHelpText("after", HELP)
      .action(async function (
        this: Command,
        bucket: string,
        key: string,
        path: string[],
        argument: Argument,
      ) {
        const { sort, ttl, maxAge, ifExists, w } = this.opts<DocOptions>();
        const options = globalOptions(this);
        const client = openClient(options);
        try {
          const callOptions = {
            ifExists,
            ...(ttl !== undefined && { ttlSeconds: ttl }),
            ...(maxAge !== undefined && { maxAgeSeconds: maxAge }),
            ...(w !== undefined && { r: w, w }),
          };
          const json = await client
            .document(bucket, keyOf({ key, sort }), callOptions)
            .applyAsText([toOperation(path, argument)]);
          if (json !== undefined || options.output === "json") io.out(`${json ?? "null"}\n`);
          exit(EXIT.ok);
        } finally {
          client.close();
        }
      });

  addOperation("set", "replace everything at a path", (path, json: string) => ({
    op: "set",
    path,
    value: parseExactJson(json),
  })).argument("<json>", "the new value", checkJson);
  addOperation("unset", "remove everything at a path", (path) => ({ op: "unset", path }));
  addOperation("increment", "add to a counter", (path, by: number) => ({
    op: "increment",
    path,
    by,
  })).argument("[amount]", "an integer", parseAmount, 1);
  addOperation("take", "subtract from a counter, and remove it at zero or below", (path, by: number) => ({
    op: "take",
    path,
    by,
  })).argument("[amount]", "a positive integer", parseAmount, 1);
  addOperation("add", "add members to a set", (path, members: string[]) => ({
    op: "add",
    path,
    members,
  })).argument("<members...>");
  addOperation("remove", "remove members from a set", (path, members: string[]) => ({
    op: "remove",
    path,
    members,
  })).argument("<members...>");
}

const HELP = `
The path / is the whole document. In a name, write a slash as %2F and a percent sign as %25.
Prints the new document. Read it with get, replace it with put, and delete it with delete.
The --ttl of an existing document can only extend its expiry, up to its maximum age.

Examples:
  dynamokv doc increment carts.doc bob items/milk 2
  dynamokv doc take carts.doc bob items/milk 1
  dynamokv doc set carts.doc bob address/city '"Rome"' --ttl 30d
  dynamokv doc add carts.doc bob coupons WELCOME SPRING
  dynamokv doc remove carts.doc bob coupons SPRING
  dynamokv doc unset carts.doc bob items/milk
  dynamokv doc increment limits.doc ada / --ttl 1m --max-age 1m
  dynamokv doc increment views.doc home /`;

function parsePath(text: string): string[] {
  if (text === "/") return [];
  const names = text.replace(/^\//, "").split("/");
  // An unset shell variable must not select the whole document, or a field with an empty name.
  if (names.includes("")) throw new InvalidArgumentError("It has an empty name. The whole document is /.");
  try {
    return names.map((name) => decodeURIComponent(name));
  } catch {
    throw new InvalidArgumentError("It has an invalid escape. Write a percent sign as %25.");
  }
}

function checkJson(text: string): string {
  if (isJson(text)) return text;
  throw new InvalidArgumentError(`Expected JSON. A string needs quotes: '"text"'.`);
}

function parseAmount(text: string): number {
  if (/^-?\d+$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  throw new InvalidArgumentError("Expected an integer.");
}
