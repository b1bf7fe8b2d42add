import type { DocumentOperation } from "../../../node/core/version/document-update.ts";
import { type DocumentRequest, type Read, signatureOf } from "../checkers/document-executions.ts";
import type { Effect } from "../checkers/key-history.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";

/** A simulated document. Large totals are strings. */
interface Document {
  readonly by?: Readonly<Record<string, 1>>;
  readonly counters?: Readonly<Record<string, number | string>>;
  readonly tags?: readonly string[];
  readonly owner?: string;
}

type Change = Pick<DocumentRequest, "removes" | "effects">;
export type UpdateChange = Change & { readonly operations: readonly DocumentOperation[] };

const COUNTERS = ["a", "a", "a", "b"];
/** The lowest digits of a counter are for takes, and the others for increments and values. */
const [TAKE_DIGITS, DIGITS] = [5, 29];
/** More than any total, so that taking it unsets the counter. */
const EVERYTHING = 4n ** 30n;

/**
 * Generates the changes to one document, so that a read shows which of them it contains. Each writes its ID, and each
 * amount of a counter is a distinct power of 4, so each digit of the total says how often one write was counted.
 */
export class DocumentRequests {
  /** For each counter, the token of each digit that is in use. */
  readonly #digits = new Map(COUNTERS.map((name) => [name, new Map<number, string>()]));
  readonly #members: string[] = [];

  /** `removeRatio` is the probability that an operation removes or resets something. */
  generateUpdate(id: string, removeRatio: number, random: SeededRandom): UpdateChange {
    if (random.chance(removeRatio / 5)) return unset([]);
    const parts = [
      set(["by", id], "1", signature(id)),
      random.chance(0.7) ? this.#changeCounter(id, removeRatio, random) : undefined,
      random.chance(0.4) ? this.#changeTags(id, removeRatio, random) : undefined,
      random.chance(0.5) ? changeOwner(id, removeRatio, random) : undefined,
    ].filter((each) => each !== undefined);
    return {
      operations: parts.flatMap((each) => each.operations),
      removes: parts.flatMap((each) => each.removes),
      effects: parts.flatMap((each) => each.effects),
    };
  }

  /** A put with `if_new` has no tags, because an array is a register, which that of a concurrent one would hide. */
  generateValue(id: string, isIfNew: boolean, random: SeededRandom): Change & { readonly json: string } {
    const name = random.pick(COUNTERS);
    const counter = this.#nextAmount("value", name, id);
    if (!isIfNew) this.#members.push(id);
    const document: Document = {
      by: { [id]: 1 },
      owner: id,
      ...(counter && { counters: { [name]: String(counter.amount) } }),
      ...(!isIfNew && { tags: [id] }),
    };
    const effects = [signature(id), toEffect("value", ["owner"], id)];
    if (counter !== undefined) effects.push(counter.effect);
    if (!isIfNew) effects.push(toEffect("member", ["tags", id], id));
    return { json: JSON.stringify(document), removes: ["/"], effects };
  }

  /** Returns what a document shows. */
  parse([sibling]: readonly { readonly value: Uint8Array }[]): Read["shown"] {
    const json = sibling === undefined ? "{}" : new TextDecoder().decode(sibling.value);
    const { by = {}, counters = {}, tags = [], owner } = JSON.parse(json) as Document;
    const effects = [
      ...Object.keys(by).map(signature),
      ...tags.map((id) => toEffect("member", ["tags", id], id)),
      ...(owner === undefined ? [] : [toEffect("value", ["owner"], owner)]),
    ];
    const shown = new Map(effects.map(({ token }) => [token, 1]));
    for (const [name, total] of Object.entries(counters)) {
      let rest = BigInt(total);
      for (let digit = 0; digit < DIGITS; digit++) {
        const sign = digit < TAKE_DIGITS ? -1n : 1n;
        const times = BigInt.asUintN(2, sign * rest);
        if (times > 0n)
          shown.set(this.#digits.get(name)!.get(digit) ?? `4^${digit} in ${name}`, Number(times));
        rest = (rest - sign * times) / 4n;
      }
      if (rest !== 0n || BigInt(total) === 0n) shown.set(`a total of ${total} in ${name}`, 1);
    }
    return shown;
  }

  #changeCounter(id: string, removeRatio: number, random: SeededRandom): UpdateChange | undefined {
    const name = random.pick(COUNTERS);
    const path = ["counters", name];
    const kind = random.chance(removeRatio)
      ? random.pick(["value", "take", "take", "take all", "unset", "unset all"] as const)
      : "increment";
    if (kind === "unset" || kind === "unset all") return unset(kind === "unset" ? path : ["counters"]);
    if (kind === "take all") return { ...unset(path), operations: [{ op: "take", path, by: EVERYTHING }] };
    const next = this.#nextAmount(kind, name, id);
    if (next === undefined) return undefined;
    if (kind === "value") return set(path, `"${next.amount}"`, next.effect);
    return { operations: [{ op: kind, path, by: next.amount }], removes: [], effects: [next.effect] };
  }

  #changeTags(id: string, removeRatio: number, random: SeededRandom): UpdateChange {
    const path = ["tags"];
    if (this.#members.length > 0 && random.chance(2 * removeRatio)) {
      if (random.chance(0.2)) return unset(path);
      const members = [random.pick(this.#members.slice(-3))];
      return { ...unset([...path, ...members]), operations: [{ op: "remove", path, members }] };
    }
    this.#members.push(id);
    const effects = [toEffect("member", [...path, id], id)];
    return { operations: [{ op: "add", path, members: [id] }], removes: [], effects };
  }

  /** Undefined once the digits have run out. */
  #nextAmount(
    kind: Effect["kind"],
    name: string,
    id: string,
  ): { amount: bigint; effect: Effect } | undefined {
    const digits = this.#digits.get(name)!;
    let digit = kind === "take" ? 0 : TAKE_DIGITS;
    while (digits.has(digit)) digit++;
    if (digit >= (kind === "take" ? TAKE_DIGITS : DIGITS)) return undefined;
    const effect = toEffect(kind, ["counters", name], id);
    digits.set(digit, effect.token);
    return { amount: 4n ** BigInt(digit), effect };
  }
}

function changeOwner(id: string, removeRatio: number, random: SeededRandom): UpdateChange {
  const path = ["owner"];
  return random.chance(removeRatio) ? unset(path) : set(path, `"${id}"`, toEffect("value", path, id));
}

function set(path: string[], value: string, effect: Effect): UpdateChange {
  return { operations: [{ op: "set", path, value }], removes: [effect.path], effects: [effect] };
}

export function unset(path: string[]): UpdateChange {
  return {
    operations: [{ op: "remove", path, members: undefined }],
    removes: [formatPath(path)],
    effects: [],
  };
}

function signature(id: string): Effect {
  return { kind: "signature", path: formatPath(["by", id]), token: signatureOf({ id }) };
}

function toEffect(kind: Effect["kind"], names: readonly string[], id: string): Effect {
  const path = formatPath(names);
  return { kind, path, token: `${path} ${id}` };
}

function formatPath(names: readonly string[]): string {
  return `/${names.map((name) => `${name}/`).join("")}`;
}
