import { setTimeout as delay } from "node:timers/promises";
import type { Command } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import type { AdminMember } from "../../common/api/admin.ts";
import type { AdminRepair } from "../../common/api/replicas.ts";
import { formatWord, formatBytes, NodeNames, sortByName } from "../../common/format.ts";
import {
  globalOptions,
  type GlobalOptions,
  unresponsiveNodeName,
  openAdmins,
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

/** How long an exchange may go without progress, and how long a node waits for a busy peer. */
const STALL_TIMEOUT_MS = 60_000;
/**
 * A repair can take hours, so its request has the longest timeout that a timer allows.
 * `untilUnresponsive` detects a dead node.
 */
const MAX_TIMER_MS = 2 ** 31 - 1;
const CHECK_INTERVAL_MS = 1_000;
const MAX_FAILED_CHECKS = 3;

export function addRepairCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("repair")
    .description("synchronize replicas now (anti-entropy)")
    .addHelpText(
      "after",
      `
Repairs each --admin node in turn, for as long as the repair makes progress. Ctrl-C stops it, and the nodes then
continue on their own schedule. Exits with 1 unless every exchange completes.`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const token = await readAdminToken(options);
      const admins = await openAdmins(options, token);
      const repairAdmins = await openAdmins({ ...options, timeoutMs: MAX_TIMER_MS }, token);
      const repair = async (i: number): Promise<NodeRepair> => {
        const identity = await fetchIdentity(admins[i]!);
        if ("error" in identity) return identity;
        io.err(`repairing ${identity.name}\n`);
        const finished = new AbortController();
        const result = await Promise.race([
          repairNode(repairAdmins[i]!, identity.node),
          untilUnresponsive(admins[i]!, finished.signal),
        ]);
        finished.abort();
        return result;
      };
      try {
        const nodes: NodeRepair[] = [];
        for (const i of admins.keys()) nodes.push(await repair(i));
        // A peer that is far behind defers the exchange, and catches up in its own turn. So repeat the deferred repairs.
        const latest = [...nodes];
        for (const [i, node] of latest.slice(0, -1).entries())
          if (isDeferred(node)) nodes.push((latest[i] = await repair(i)));
        if (options.output === "json") io.out(`${JSON.stringify({ nodes })}\n`);
        else io.out(formatRepairs(nodes, await knownNodes(admins), options));
        exit(latest.every(isComplete) ? EXIT.ok : EXIT.failed);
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

/** Resolves when several checks in a row have failed. Rejects when the signal aborts. */
async function untilUnresponsive(admin: AdminClient, signal: AbortSignal): Promise<NodeError> {
  for (let failures = 0; ;) {
    await delay(CHECK_INTERVAL_MS, undefined, { signal });
    const identity = await fetchIdentity(admin);
    if (!("error" in identity)) failures = 0;
    else if (++failures === MAX_FAILED_CHECKS) return identity;
  }
}

async function repairNode(admin: AdminClient, node: string): Promise<NodeRepair> {
  const timeoutMs = scaled(STALL_TIMEOUT_MS);
  try {
    return { endpoint: admin.endpoint, node, repair: await admin.repair({ timeout_ms: timeoutMs }) };
  } catch (error) {
    return toNodeError(admin, error);
  }
}

function toNodeError({ endpoint }: AdminClient, error: unknown): NodeError {
  return { endpoint, error: error instanceof Error ? error.message : String(error) };
}

function isDeferred(node: NodeRepair): boolean {
  return "repair" in node && node.repair.exchanges.some(({ status }) => status === "deferred");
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
