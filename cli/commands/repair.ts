import { type Command, Option } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import type { AdminMember } from "../../common/api/admin.ts";
import type { AdminRepair } from "../../common/api/replicas.ts";
import { formatWord, formatBytes, NodeNames, sortByName } from "../../common/format.ts";
import {
  globalOptions,
  type GlobalOptions,
  unresponsiveNodeName,
  openAdmins,
  parseCount,
  readAdminToken,
} from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { knownNodes, type NodeRow, nodeTable } from "../output.ts";
import { scaled } from "../timeout-scale.ts";

/**
 * `dynamokv repair`: runs anti-entropy between each --admin node and all its peer replicas. The nodes run one
 * at a time, because two nodes syncing with each other concurrently would transfer the same records twice.
 */

type NodeRepair =
  { readonly endpoint: string; readonly node: string; readonly repair: AdminRepair } | NodeError;

/** Extra time for the response to arrive after the repair's own timeout. */
const RESPONSE_MARGIN_MS = 5_000;

export function addRepairCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("repair")
    .description("synchronize replicas now (anti-entropy)")
    .addHelpText(
      "after",
      "\nRepairs each --admin node in turn. Exits with 1 unless every exchange completes.",
    )
    .addOption(
      new Option("--repair-timeout-ms <ms>", "time limit for each node")
        .default(60_000)
        .argParser((text) => parseCount(text, { min: 1, max: 3_600_000 })),
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ repairTimeoutMs: number }>() };
      const isDefault = command.getOptionValueSource("repairTimeoutMs") === "default";
      const repairTimeoutMs = isDefault ? scaled(options.repairTimeoutMs) : options.repairTimeoutMs;
      const token = await readAdminToken(options);
      const admins = await openAdmins(options, token);
      const repairAdmins = await openAdmins(
        { ...options, timeoutMs: repairTimeoutMs + scaled(RESPONSE_MARGIN_MS) },
        token,
      );
      const nodes: NodeRepair[] = [];
      try {
        for (const [i, admin] of admins.entries()) {
          const identity = await fetchIdentity(admin);
          if ("node" in identity) io.err(`repairing ${identity.name}\n`);
          nodes.push(
            "error" in identity
              ? identity
              : await repairNode(repairAdmins[i]!, identity.node, repairTimeoutMs),
          );
        }
        if (options.output === "json") io.out(`${JSON.stringify({ nodes })}\n`);
        else io.out(formatRepairs(nodes, await knownNodes(admins), options));
        exit(nodes.every(isComplete) ? EXIT.ok : EXIT.failed);
      } finally {
        for (const admin of [...admins, ...repairAdmins]) admin.close();
      }
    });
}

interface NodeError {
  readonly endpoint: string;
  readonly error: string;
}

async function fetchIdentity(
  admin: AdminClient,
): Promise<{ readonly node: string; readonly name: string } | NodeError> {
  try {
    const { node } = await admin.status();
    return { node: node.id, name: node.name };
  } catch (error) {
    return toNodeError(admin, error);
  }
}

async function repairNode(admin: AdminClient, node: string, timeoutMs: number): Promise<NodeRepair> {
  try {
    return { endpoint: admin.endpoint, node, repair: await admin.repair({ timeout_ms: timeoutMs }) };
  } catch (error) {
    return toNodeError(admin, error);
  }
}

function toNodeError({ endpoint }: AdminClient, error: unknown): NodeError {
  return { endpoint, error: error instanceof Error ? error.message : String(error) };
}

function isComplete(node: NodeRepair): boolean {
  return (
    "repair" in node &&
    node.repair.exchanges.every(({ status }) => status === "in_sync" || status === "repaired")
  );
}

function formatRepairs(
  repairs: readonly NodeRepair[],
  members: readonly AdminMember[],
  options: GlobalOptions,
): string {
  const names = new NodeNames(members);
  const rows = repairs.flatMap((each): NodeRow[] => {
    if ("error" in each) {
      const name = unresponsiveNodeName(each.endpoint, options);
      return [{ name, node: undefined, cells: ["-", "Failed", "-", "-", "-", "-", each.error] }];
    }
    const node = members.find(({ id }) => id === each.node);
    const buildRow = (...cells: string[]): NodeRow => ({ name: names.of(each.node), node, cells });
    if (each.repair.exchanges.length === 0)
      return [buildRow("-", "Skipped", "0", "0", "0", "0 B", "no other node owns its partitions")];
    return sortByName(each.repair.exchanges, ({ peer }) => names.of(peer)).map((exchange) =>
      buildRow(
        names.of(exchange.peer),
        formatWord(exchange.status),
        String(exchange.rowsDiffering),
        String(exchange.recordsPulled),
        String(exchange.recordsPushed),
        formatBytes(exchange.bytesSent + exchange.bytesReceived),
        exchange.reason || "-",
      ),
    );
  });
  const columns = ["PEER", "RESULT", "KEYS DIFFERING", "PULLED", "PUSHED", "TRAFFIC", "REASON"];
  return nodeTable(columns, rows, options);
}
