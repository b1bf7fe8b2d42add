import type { DocumentOperation } from "../../../node/core/version/document-update.ts";
import {
  type DocumentRead,
  type DocumentRequest,
  incrementToken,
  type Write,
} from "../checkers/documents.ts";
import type { SeededRandom } from "../world/seeded-random.ts";

/** A simulated document. Large totals are strings. */
interface Document {
  readonly counters?: Readonly<Record<string, number | string>>;
  readonly tags?: readonly string[];
  readonly owner?: string | string[];
}

const COUNTERS = ["a", "a", "a", "b"];
const TAGS = ["x", "y", "z"];
/** 4^26 is the largest power of 4 that is a safe integer. */
const MAX_AMOUNTS = 27;

/**
 * Generates the requests for one document, so that a read reveals which of them it contains. Each amount of a
 * counter is a distinct power of 4, so each digit of the total says how often one write was counted. When the
 * powers run out, increments add 0.
 */
export class DocumentRequests {
  /** For each counter, the token of each digit. */
  readonly #digits = new Map<string, string[]>();

  /** `removeRatio` is the probability that an operation on a counter or a whole subtree removes or resets it. */
  generateOperations(id: string, removeRatio: number, random: SeededRandom): DocumentOperation[] {
    const path = ["counters", random.pick(COUNTERS)];
    if (random.chance(removeRatio / 2)) return [remove(random.pick([[], ["counters"], ["tags"]]))];
    const onCounter = (): DocumentOperation => {
      if (!random.chance(removeRatio)) return { op: "increment", path, by: this.#nextAmount(path, true) };
      const amount = random.chance(0.5) ? this.#nextAmount(path, false) : 0n;
      return amount === 0n ? remove(path) : { op: "set", path, value: String(amount) };
    };
    const members = [random.pick(TAGS)];
    const other = random.pick<DocumentOperation>([
      { op: "add", path: ["tags"], members },
      { op: "add", path: ["tags"], members },
      { op: "remove", path: ["tags"], members },
      { op: "set", path: ["owner"], value: JSON.stringify(id) },
      remove(["owner"]),
    ]);
    return random.chance(0.25) ? [other] : [onCounter(), ...(random.chance(0.3) ? [other] : [])];
  }

  /** Returns the JSON text of a plain value, and its writes. */
  generateValue(id: string, random: SeededRandom): { json: string; writes: Write[] } {
    const [counter, tag] = [random.pick(COUNTERS), random.pick(TAGS)];
    const amount = Number(this.#nextAmount(["counters", counter], false));
    // The owner is an array that is not sorted, so its token changes if it is ever taken for a set.
    const json = JSON.stringify({
      counters: amount > 0 ? { [counter]: amount } : undefined,
      tags: [tag],
      owner: ["~", id],
    });
    const writes = [...this.parse([json])].flatMap(([path, tokens]) =>
      [...tokens.keys()].map((token) => ({ path, token, isIncrement: false })),
    );
    return { json, writes };
  }

  /** Describes an update for the oracle. */
  describe(id: string, operations: readonly DocumentOperation[]): DocumentRequest {
    const [removes, writes]: [string[], Write[]] = [[], []];
    for (const operation of operations) {
      const member = "members" in operation ? (operation.members ?? []) : [];
      const path = [...operation.path, ...member].map((name) => `/${name}`).join("");
      if (operation.op !== "increment") removes.push(path);
      if (operation.op === "remove") continue;
      const value =
        "by" in operation ? operation.by : "value" in operation ? JSON.parse(operation.value) : "";
      const [token] = this.#tokensOf(path, value).keys();
      writes.push({ path, token, isIncrement: operation.op === "increment" });
    }
    return { id, kind: "update", removes, writes, executions: [] };
  }

  /** Returns what a read shows. Plain values that no update has converted yet are separate siblings. */
  parse(siblings: readonly string[]): DocumentRead["shown"] {
    const shown = new Map<string, Map<string, number>>();
    const show = (path: string, value: number | string): void =>
      void shown.set(path, new Map([...(shown.get(path) ?? []), ...this.#tokensOf(path, value)]));
    for (const { counters = {}, tags = [], owner } of siblings.map((json): Document => JSON.parse(json))) {
      for (const [name, total] of Object.entries(counters)) show(`/counters/${name}`, total);
      for (const tag of tags) show(`/tags/${tag}`, "");
      if (owner !== undefined) show("/owner", String(owner));
    }
    return shown;
  }

  #tokensOf(path: string, value: bigint | number | string): Map<string, number> {
    if (!path.startsWith("/counters/")) return new Map([[`"${value}"`, 1]]);
    if (BigInt(value) < 0n) return new Map([[`negative total ${value}`, 1]]);
    const digits = BigInt(value).toString(4).split("").reverse().map(Number);
    const tokens = this.#digits.get(path) ?? [];
    return new Map(digits.flatMap((times, i) => (times === 0 ? [] : [[tokens[i] ?? `4^${i}`, times]])));
  }

  #nextAmount(names: readonly string[], isIncrement: boolean): bigint {
    const path = `/${names.join("/")}`;
    const tokens = this.#digits.get(path) ?? [];
    const exponent = tokens.length;
    if (exponent === MAX_AMOUNTS) return 0n;
    this.#digits.set(path, [...tokens, isIncrement ? incrementToken(exponent) : `=4^${exponent}`]);
    return 4n ** BigInt(exponent);
  }
}

export function remove(path: string[]): DocumentOperation {
  return { op: "remove", path, members: undefined };
}
