import type { AdminMember } from "./api/admin.ts";

const UNITS = ["KiB", "MiB", "GiB", "TiB"] as const;

/** A number of bytes for people: "812 B", "1.4 MiB", "37 GiB". */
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

/** A duration for people, in its largest unit: "850 ms", "12 s", "3 min", "5 h", "2 d". */
export function shownDuration(ms: number): string {
  if (ms < 1_000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 60_000) return `${Math.round(ms / 1_000)} s`;
  if (ms < 3_600_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 86_400_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} d`;
}

/**
 * Escapes the characters that a terminal would obey instead of showing. These are control characters, and
 * those that change the direction of the text after them. They are escaped as in JSON, so that JSON stays the
 * same JSON. Line ends and tabs are harmless.
 */
export function visibleText(text: string): string {
  return text.replace(OBEYED, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

const OBEYED = /(?![\n\t])[\p{Control}\p{Bidi_Control}]/gu;

type NamedNode = Pick<AdminMember, "id" | "name"> & Partial<Pick<AdminMember, "state" | "reachable">>;

/**
 * What people see instead of the ids of nodes. Two nodes can have the same name, such as two machines called
 * "localhost". Then the first digits of the id follow: `localhost~3f2a`. If only one of them is still there,
 * it keeps the plain name. So a new node is not renamed because of the one whose place it took.
 */
export class NodeNames {
  /** By id. */
  readonly #shown = new Map<string, string>();

  /** If a node is there more than once, the last one counts. Without a name it is not known. */
  constructor(nodes: Iterable<NamedNode>) {
    const known = new Map<string, NamedNode>();
    for (const node of nodes) if (node.name !== "") known.set(node.id, node);
    const namesakes = new Map<string, NamedNode[]>();
    for (const node of known.values()) {
      const others = namesakes.get(node.name);
      if (others === undefined) namesakes.set(node.name, [node]);
      else others.push(node);
    }
    for (const group of namesakes.values()) this.#name(group);
  }

  #name(namesakes: readonly NamedNode[]): void {
    const present = namesakes.filter((node) => !isGone(node));
    const plain = namesakes.length === 1 ? namesakes[0] : present.length === 1 ? present[0] : undefined;
    const digits = digitsThatDiffer(namesakes.map(({ id }) => id));
    for (const node of namesakes) {
      const { id, name } = node;
      this.#shown.set(id, node === plain ? name : `${name}~${id.slice(0, digits)}`);
    }
  }

  /** The beginning of the id if the node is not known. */
  of(id: string): string {
    return this.#shown.get(id) ?? id.slice(0, UNKNOWN_DIGITS);
  }

  /** The text with names in place of the ids of known nodes: `node <id>` becomes `node-1`. */
  inText(text: string): string {
    return text.replace(NODE_ID, (found, id: string) => this.#shown.get(id) ?? found);
  }
}

const UNKNOWN_DIGITS = 8;
const MIN_NAMESAKE_DIGITS = 4;
const NODE_ID = /\b(?:node )?([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\b/g;

function isGone({ state, reachable }: NamedNode): boolean {
  return state === "none" && reachable === false;
}

function digitsThatDiffer(ids: readonly string[]): number {
  let digits = MIN_NAMESAKE_DIGITS;
  while (new Set(ids.map((id) => id.slice(0, digits))).size < ids.length) digits++;
  return digits;
}

/** In the order of their names: node-9 comes before node-10. */
export function sortedByName<T>(items: readonly T[], nameOf: (item: T) => string): T[] {
  return items.toSorted((a, b) => ORDER.compare(nameOf(a), nameOf(b)));
}

const ORDER = new Intl.Collator("en", { numeric: true });
