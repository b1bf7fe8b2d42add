import { type Command, Option } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import type { AdminMember } from "../../common/api/admin.ts";
import type { AdminRepair } from "../../common/api/replicas.ts";
import { NodeNames } from "../../common/format.ts";
import {
  globalOptions,
  type GlobalOptions,
  nameOfSilent,
  openAdmins,
  parseCount,
  readAdminToken,
} from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { knownNodes, type NodeRow, nodeTable } from "../output.ts";

/**
 * `dynamokv repair`: runs anti-entropy between each --admin node and all its peer replicas. The nodes run one
 * at a time, because two nodes syncing with each other concurrently would transfer the same records twice.
 */


type NodeRepair = { readonly endpoint: string; readonly node: string; readonly repair: AdminRepair } | Silent;

/** Extra time for the response to arrive after the repair's own timeout. */
const RETURN_MS = 5_000;

export function addRepairCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("repair")
    .description(
      "make each node of --admin compare its copies with all co-owners and repair what differs; exit code 1 unless all was compared",
    )
    .addOption(
      new Option("--repair-timeout-ms <ms>", "how long one node may take")
        .default(60_000)
        .argParser((text) => parseCount(text, { min: 1, max: 3_600_000 })),
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ repairTimeoutMs: number }>() };
      const { repairTimeoutMs } = options;
      const token = await readAdminToken(options);
      const admins = await openAdmins(options, token);
      const patient = await openAdmins({ ...options, timeoutMs: repairTimeoutMs + RETURN_MS }, token);
      const nodes: NodeRepair[] = [];
      try {
        for (const [i, admin] of admins.entries()) {
          const found = await idOf(admin);
          if ("node" in found) io.err(`${found.name} compares its copies\n`);
          nodes.push("error" in found ? found : await repairOf(patient[i]!, found.node, repairTimeoutMs));
        }
        if (options.output === "json") io.out(`${JSON.stringify({ nodes })}\n`);
        else io.out(repairText(nodes, await knownNodes(admins), options));
        exit(nodes.every(isWhole) ? EXIT.ok : EXIT.failed);
      } finally {
        for (const admin of [...admins, ...patient]) admin.close();
      }
    });
}

interface Silent {
  readonly endpoint: string;
  readonly error: string;
}

async function idOf(admin: AdminClient): Promise<{ readonly node: string; readonly name: string } | Silent> {
  try {
    const { node } = await admin.status();
    return { node: node.id, name: node.name };
  } catch (error) {
    return silent(admin, error);
  }
}

async function repairOf(admin: AdminClient, node: string, timeoutMs: number): Promise<NodeRepair> {
  try {
    return { endpoint: admin.endpoint, node, repair: await admin.repair(timeoutMs) };
  } catch (error) {
    return silent(admin, error);
  }
}

function silent({ endpoint }: AdminClient, error: unknown): Silent {
  return { endpoint, error: error instanceof Error ? error.message : String(error) };
}

function isWhole(node: NodeRepair): boolean {
  return (
    "repair" in node &&
    node.repair.exchanges.every(({ outcome }) => outcome === "equal" || outcome === "repaired")
  );
}

function repairText(
  repairs: readonly NodeRepair[],
  known: readonly AdminMember[],
  options: GlobalOptions,
): string {
  const names = new NodeNames(known);
  const rows = repairs.flatMap((each): NodeRow[] => {
    if ("error" in each) {
      const name = nameOfSilent(each.endpoint, options);
      return [{ name, node: undefined, cells: ["-", "FAILED", "-", "-", "-", "-", each.error] }];
    }
    const node = known.find(({ id }) => id === each.node);
    const rowOf = (...cells: string[]): NodeRow => ({ name: names.of(each.node), node, cells });
    if (each.repair.exchanges.length === 0)
      return [rowOf("-", "alone", "0", "0", "0", "0", "no other node owns its partitions")];
    return each.repair.exchanges.map((exchange) =>
      rowOf(
        names.of(exchange.peer),
        exchange.outcome,
        String(exchange.rowsDiffering),
        String(exchange.recordsPulled),
        String(exchange.recordsPushed),
        String(exchange.bytesSent + exchange.bytesReceived),
        exchange.reason || "-",
      ),
    );
  });
  const columns = ["WITH", "OUTCOME", "DIFFERING", "PULLED", "PUSHED", "BYTES", "REASON"];
  return nodeTable(columns, rows, options);
}
