import type { AdminMember } from "./api/admin.ts";
import type { HealthStatus } from "./api/cluster.ts";

/** Human-readable formatting of sizes, durations and node names. */

export const HEALTH_LABELS: Readonly<Record<HealthStatus, string>> = {
  ok: "Healthy",
  degraded: "Degraded",
  down: "Outage",
};

const UNITS = ["KiB", "MiB", "GiB", "TiB"] as const;

/** Formats an API value as kubectl shows a status: `in_sync` becomes `InSync`, and an empty one `Unknown`. */
export function formatWord(value: string): string {
  return (value || "unknown").replaceAll(/(?:^|_)(.)/g, (_, letter: string) => letter.toUpperCase());
}

/** Formats a size, such as "812 B", "1.4 MiB" or "37 GiB". */
export function formatBytes(bytes: number): string {
  if (bytes < 1_024) return `${Math.round(bytes)} B`;
  let amount = bytes / 1_024;
  let unit = 0;
  while (amount >= 1_024 && unit < UNITS.length - 1) {
    amount /= 1_024;
    unit++;
  }
  return `${amount < 10 ? amount.toFixed(1) : Math.round(amount)} ${UNITS[unit]}`;
}

/** Formats a duration in the largest unit that fits, such as "850 ms", "12 s", "3 min", "5 h" or "2 d". */
export function formatDuration(ms: number): string {
  if (ms < 1_000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 60_000) return `${Math.round(ms / 1_000)} s`;
  if (ms < 3_600_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 86_400_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} d`;
}

/**
 * Escapes the control and bidirectional formatting characters that a terminal would interpret, except
 * newlines and tabs. Uses JSON escapes, so that escaped JSON still parses to the same value.
 */
export function escapeControlCharacters(text: string): string {
  return text.replace(
    CONTROL_CHARACTERS,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

const CONTROL_CHARACTERS = /(?![\n\t])[\p{Control}\p{Bidi_Control}]/gu;

type NamedNode = Pick<AdminMember, "id" | "name"> & Partial<Pick<AdminMember, "state" | "reachable">>;

/**
 * Maps node IDs to display names. Nodes that share a name, such as two machines called "localhost", get a short
 * ID appended: `localhost~3f2a`. If only one of them is still present, it keeps the plain name, so a
 * replacement node is not renamed because of its predecessor.
 */
export class NodeNames {
  readonly #displayNames = new Map<string, string>();

  /** If a node is listed more than once, the last entry wins. Entries with an empty name are ignored. */
  constructor(nodes: Iterable<NamedNode>) {
    const known = new Map<string, NamedNode>();
    for (const node of nodes) if (node.name !== "") known.set(node.id, node);
    const nodesByName = new Map<string, NamedNode[]>();
    for (const node of known.values()) {
      const others = nodesByName.get(node.name);
      if (others === undefined) nodesByName.set(node.name, [node]);
      else others.push(node);
    }
    for (const group of nodesByName.values()) this.#assignNames(group);
  }

  #assignNames(group: readonly NamedNode[]): void {
    const present = group.filter((node) => !isGone(node));
    const plain = group.length === 1 ? group[0] : present.length === 1 ? present[0] : undefined;
    const digits = uniquePrefixLength(group.map(({ id }) => id));
    for (const node of group) {
      const { id, name } = node;
      this.#displayNames.set(id, node === plain ? name : `${name}~${id.slice(0, digits)}`);
    }
  }

  /** Returns the display name, or an ID prefix if the node is unknown. */
  of(id: string): string {
    return this.#displayNames.get(id) ?? id.slice(0, UNKNOWN_ID_DIGITS);
  }

  /** Replaces the IDs of known nodes in `text` with their names, so that `node <id>` becomes `node-1`. */
  replaceIds(text: string): string {
    return text.replace(NODE_ID, (match, id: string) => this.#displayNames.get(id) ?? match);
  }
}

const UNKNOWN_ID_DIGITS = 8;
const MIN_SUFFIX_DIGITS = 4;
const NODE_ID = /\b(?:node )?([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\b/g;

function isGone({ state, reachable }: NamedNode): boolean {
  return state === "none" && reachable === false;
}

function uniquePrefixLength(ids: readonly string[]): number {
  let digits = MIN_SUFFIX_DIGITS;
  while (new Set(ids.map((id) => id.slice(0, digits))).size < ids.length) digits++;
  return digits;
}

/** Sorts by name in natural order, so that node-9 comes before node-10. */
export function sortByName<T>(items: readonly T[], nameOf: (item: T) => string): T[] {
  return items.toSorted((a, b) => COLLATOR.compare(nameOf(a), nameOf(b)));
}

const COLLATOR = new Intl.Collator("en", { numeric: true });
