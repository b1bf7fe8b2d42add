import { type AdminClient, callAnyNode } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { BucketKey } from "../client/options.ts";
import type { AdminMember, NodeAddress } from "../common/api/admin.ts";
import type { RingPlan, RingPlanNode } from "../common/api/ring.ts";
import { type NodeNames, formatBytes, sortByName } from "../common/format.ts";
import type { CliIo } from "./io.ts";
import { formatName, nameToJson, onOneLine } from "./names.ts";

/** Formats tables, dry runs and ring plans. */

/** Aligns columns with spaces, without trailing padding. Quotes a cell that has a control character. */
export function formatTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [header, ...rows].map((line) => line.map(onOneLine));
  const widths = header.map((_, column) => Math.max(...lines.map((line) => (line[column] ?? "").length)));
  return lines
    .map(
      (line) =>
        line
          .map((cell, column) => cell.padEnd(widths[column]!))
          .join("  ")
          .trimEnd() + "\n",
    )
    .join("");
}

/** Prints what a dry run finds as it goes, because the list can be longer than fits in memory. */
export class ChangeList {
  readonly #io: CliIo;
  readonly #isJson: boolean;
  #isEmpty = true;

  constructor(io: CliIo, output: "text" | "json") {
    this.#io = io;
    this.#isJson = output === "json";
  }

  add(action: string, name: BucketKey): void {
    const json = (): string => JSON.stringify({ action, ...nameToJson(name) });
    if (this.#isJson) this.#io.out(`${this.#isEmpty ? '{"changes":[' : ","}${json()}`);
    else this.#io.out(`${action.padEnd(12)}  ${formatName(name)}\n`);
    this.#isEmpty = false;
  }

  /** Prints the summary in the chosen format. In JSON, `changes` becomes one of its fields. */
  end(summary: object, text: string): void {
    if (!this.#isJson) this.#io.out(`Dry run, nothing was changed. A real run would report:\n${text}`);
    else this.#io.out(`${this.#isEmpty ? '{"changes":[' : ""}],${JSON.stringify(summary).slice(1)}\n`);
  }
}

export interface NodeRow {
  /** The display name (see common/format.ts). */
  readonly name: string;
  /** Undefined if the node could not be identified. */
  readonly node: Pick<NodeAddress, "id" | "address"> | undefined;
  readonly cells: readonly string[];
}

/**
 * Formats a table with a row per node. The first column is the name; --verbose appends the address and ID.
 */
export function nodeTable(
  columns: readonly string[],
  rows: readonly NodeRow[],
  { verbose }: { readonly verbose?: boolean },
): string {
  const details = ({ node }: NodeRow): string[] => [node?.address || "unknown", node?.id ?? "unknown"];
  return formatTable(
    ["NODE", ...columns, ...(verbose ? ["ADDRESS", "ID"] : [])],
    rows.map((row) => [row.name, ...row.cells, ...(verbose ? details(row) : [])]),
  );
}

/**
 * Fetches the members from any node. Returns none if no node responds, so that missing names never fail a
 * command.
 */
export async function knownNodes(admins: readonly AdminClient[]): Promise<readonly AdminMember[]> {
  try {
    return (await callAnyNode(admins, (admin) => admin.members())).members;
  } catch (error) {
    if (error instanceof DynamoError) return [];
    throw error;
  }
}

/** Formats a plan for confirmation: each node's share before and after, and the data to be transferred. */
export function formatRingPlan(
  plan: RingPlan,
  names: NodeNames,
  options: { readonly verbose?: boolean },
): string {
  const rows = sortByName(plan.nodes, ({ id }) => names.of(id)).map((node) => ({
    name: names.of(node.id),
    node,
    cells: [
      node.zone || "-",
      nodeAction(plan, node),
      formatBeforeAfter(node.owned),
      formatBeforeAfter(node.replicas),
      node.incomingBytes === null ? "?" : node.incomingBytes === 0 ? "-" : formatBytes(node.incomingBytes),
    ],
  }));
  const columns = ["ZONE", "ACTION", "PRIMARY PARTITIONS", "REPLICAS", "INCOMING"];
  return `${planTitle(plan)}\n\n${nodeTable(columns, rows, options)}\n${formatTransfers(plan)}\n`;
}

function planTitle({ type, joining, leaving, epoch }: RingPlan): string {
  const count = (nodes: readonly string[]): string => `${nodes.length} node${nodes.length === 1 ? "" : "s"}`;
  switch (type) {
    case "join":
      return `Plan: add ${count(joining)} to the ring (epoch ${epoch})`;
    case "leave":
      return `Plan: remove ${count(leaving)} from the ring (epoch ${epoch})`;
    case "replace":
      return `Plan: replace ${count(leaving)} (epoch ${epoch})`;
  }
}

function nodeAction({ joining, leaving }: RingPlan, { id }: RingPlanNode): string {
  if (joining.includes(id)) return "Join";
  return leaving.includes(id) ? "Leave" : "-";
}

function formatBeforeAfter({ before, after }: { before: number; after: number }): string {
  return before === after ? String(after) : `${before} -> ${after}`;
}

function formatTransfers({ transfers, minReplicasMoved, bytesMoved }: RingPlan): string {
  const minimum =
    minReplicasMoved === transfers.length
      ? "the minimum possible"
      : `the minimum for this distribution is ${minReplicasMoved}`;
  const size = bytesMoved === null ? "size unknown" : `about ${formatBytes(bytesMoved)}`;
  return (
    `Transfers ${transfers.length} partition replicas (${minimum}), ${size}. Reads and writes continue ` +
    "meanwhile."
  );
}
