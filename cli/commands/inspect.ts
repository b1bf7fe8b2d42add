import type { Command } from "commander";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import { type Key, keyOf } from "../../client/options.ts";
import type { LastChange } from "../../common/api/replicas.ts";
import { NodeNames } from "../../common/format.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, runAndClose } from "../io.ts";
import { nodeTable } from "../output.ts";
import { sortOption } from "./get.ts";

/** What one owner knows. "unknown" means that it has no record of the key. */
type Finding =
  LastChange | { readonly state: "unknown" } | { readonly state: "unavailable"; readonly error: string };

/** `dynamokv inspect`: asks the owners of a key when it was last written or deleted. */
export function addInspectCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("inspect")
    .description("show when a key was last written or deleted")
    .argument("<bucket>")
    .argument("<key>")
    .addOption(sortOption())
    .addHelpText("after", inspectHelp)
    .action(async (bucket: string, key: string, { sort }: { sort?: string }, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      await runAndClose(admins, async () => {
        const { owners } = await callAnyNode(admins, (admin) => admin.preferenceList(bucket, key));
        const names = new NodeNames(owners);
        const findings = await Promise.all(
          owners.map(({ id }) => ask(admins, id, bucket, keyOf({ key, sort }))),
        );
        const complete = findings.every(({ state }) => state !== "unavailable");
        const changes = findings.filter((finding) => "time" in finding);
        const last = changes.toSorted((a, b) => Date.parse(a.time) - Date.parse(b.time)).at(-1);
        const replicas = owners.map(({ id }, i) => ({ node: names.of(id), ...findings[i]! }));
        const rows = owners.map((node, i) => ({
          name: names.of(node.id),
          node,
          cells: [describe(findings[i]!)],
        }));
        io.out(
          options.output === "json"
            ? `${JSON.stringify({ state: "unknown", ...last, complete, replicas })}\n`
            : `${summarize(last, complete)}\n\n${nodeTable(["LAST CHANGE"], rows, options)}`,
        );
        exit(!complete ? EXIT.incomplete : last === undefined ? EXIT.notFound : EXIT.ok);
      });
    });
}

/** Rejects if the caller may not read the key. */
async function ask(admins: readonly AdminClient[], node: string, bucket: string, key: Key): Promise<Finding> {
  try {
    const { lastChange } = await callAnyNode(admins, (admin) => admin.replica(node, bucket, key));
    return lastChange ?? { state: "unavailable", error: "its version is too old to tell" };
  } catch (error) {
    if (error instanceof DynamoError && error.code === "no_replica") return { state: "unknown" };
    if (error instanceof DynamoError && error.retriable)
      return { state: "unavailable", error: error.message };
    throw error;
  }
}

function summarize(last: LastChange | undefined, complete: boolean): string {
  const caveat = complete ? "" : " Some owners did not report, and may know of a later change.";
  if (last === undefined)
    return complete
      ? "No owner has a record of the key. It was never written, or it was deleted or has expired and its tombstone is gone."
      : `No owner that reported has a record of the key.${caveat}`;
  const reason =
    last.timestamp === undefined
      ? ""
      : "\nThe first time is its timestamp, which imports and conditional writes keep. The second is that of its import or its last conditional request.";
  return `The key was ${describe(last)}.${caveat}${reason}`;
}

function describe(finding: Finding): string {
  if (finding.state === "unknown") return "no record";
  if (finding.state === "unavailable") return `no report: ${finding.error}`;
  const { state, time, timestamp, expired } = finding;
  const when = timestamp === undefined ? `at ${time}` : `between ${timestamp} and ${time}`;
  if (state !== "expired") return `${state} ${when}`;
  return `written ${when}, and expired${expired === undefined ? "" : ` at ${expired}`}`;
}

const inspectHelp = `
It asks each owner through the admin port, and needs the permission to read the bucket. A renewal is not a write.
A deleted key is forgotten when its tombstone is collected, normally within 15 minutes, and an expired one sooner. The
audit log keeps mass deletes as "keys_deleted".

Exits with 3 if no owner has a record of the key, and with 7 if an owner did not report.
With --output json, "state" is written, deleted, expired or unknown, and "time" is that of the last write or delete.

Examples:
  dynamokv inspect carts alice
  dynamokv inspect inbox alice --sort 2030-01-31`;
