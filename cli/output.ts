import { type AdminClient, askAny } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { AdminMember, NodeAddress } from "../common/api/admin.ts";
import type { RingPlan, RingPlanNode } from "../common/api/ring.ts";
import { type NodeNames, formatBytes, sortedByName } from "../common/format.ts";

/** Formats tables and ring plans for text output. */


/** Aligns columns with spaces, without trailing padding. */
export function formatTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [header, ...rows];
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
  { verbose }: { readonly verbose: boolean },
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
    return (await askAny(admins, (admin) => admin.members())).members;
  } catch (error) {
    if (error instanceof DynamoError) return [];
    throw error;
  }
}

/** Formats a plan for confirmation: each node's share before and after, and the data to be transferred. */
export function ringPlanText(
  plan: RingPlan,
  names: NodeNames,
  options: { readonly verbose: boolean },
): string {
  const rows = sortedByName(plan.nodes, ({ id }) => names.of(id)).map((node) => ({
    name: names.of(node.id),
    node,
    cells: [
      node.zone || "-",
      standing(plan, node),
      arrow(node.owned),
      arrow(node.copies),
      node.incomingBytes === null ? "?" : node.incomingBytes === 0 ? "-" : formatBytes(node.incomingBytes),
    ],
  }));
  const columns = ["ZONE", "THEN", "PRIMARY PARTITIONS", "COPIES", "RECEIVES"];
  return `${titleOf(plan)}\n${nodeTable(columns, rows, options)}${movesText(plan)}\n`;
}

function titleOf({ type, joining, leaving, epoch }: RingPlan): string {
  const count = (nodes: readonly string[]): string => `${nodes.length} node${nodes.length === 1 ? "" : "s"}`;
  switch (type) {
    case "join":
      return `Join of ${count(joining)}, planned at epoch ${epoch}:`;
    case "leave":
      return `Leave of ${count(leaving)}, planned at epoch ${epoch}:`;
    case "replace":
      return `Replacement of ${count(leaving)}, planned at epoch ${epoch}:`;
  }
}

function standing({ joining, leaving }: RingPlan, { id }: RingPlanNode): string {
  if (joining.includes(id)) return "joins";
  return leaving.includes(id) ? "leaves" : "stays";
}

function arrow({ before, after }: { before: number; after: number }): string {
  return before === after ? String(after) : `${before} -> ${after}`;
}

function movesText({ transfers, minReplicasMoved, bytesMoved }: RingPlan): string {
  const least =
    minReplicasMoved === transfers.length
      ? "the least that is possible"
      : `${minReplicasMoved} is the least for any plan with these loads`;
  const size = bytesMoved === null ? "their size is not known" : `about ${formatBytes(bytesMoved)}`;
  return `Moves ${transfers.length} copies of partitions (${least}), ${size}. Reads and writes go on meanwhile.`;
}
