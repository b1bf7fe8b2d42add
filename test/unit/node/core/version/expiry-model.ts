import { afterSeal, isCovered, sealedRecord } from "../../../../../node/core/version/gc.ts";
import {
  boundOf,
  emptyRecord,
  forgetAt,
  type KeyRecord,
  type Lifetime,
  merge,
  put,
  renewed,
} from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  type VectorClock,
  emptyVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { mulberry } from "../ring/seeded.ts";

/**
 * A model of expiry for one key on four replicas with slightly skewed clocks. A schedule mixes puts and
 * deletes (with fresh, stale or no contexts), renewals, anti-entropy exchanges, delayed records (hints and
 * messages), expiry sweeps and tombstone GC rounds. After each step, all replicas are merged and the result
 * is checked against which writes each client had seen.
 *
 * The model runs the production functions. A test can override a rule with a mutant.
 */
export interface ExpiryRules {
  readonly forgetAt: (record: KeyRecord) => number;
  /** The time bound that a context carries for the record that was read. */
  readonly boundOf: (record: KeyRecord) => number;
  readonly merge: typeof merge;
  /** The delay between a replica hiding a record and removing it. */
  readonly marginMs: number;
  /** If false, all replicas trust one replica's claim that a value has expired. */
  readonly sealsByAllClocks: boolean;
}

export const EXPIRY_RULES: ExpiryRules = { forgetAt, boundOf, merge, marginMs: 5, sealsByAllClocks: true };

const REPLICAS = 4;
const STEPS = 60;
const SKEW_MS = 2;
const nowhere = emptyRecord({ bucket: new Uint8Array([98]), key: new Uint8Array([107]) });

interface Write {
  readonly actor: ActorId;
  readonly tombstone: boolean;
  /** The writes that its client had read. */
  readonly saw: ReadonlySet<ActorId>;
  untilMs: number;
}

interface Client {
  seen: VectorClock;
  seenUntilMs: number;
  saw: ReadonlySet<ActorId>;
}

const newcomer = (): Client => ({ seen: emptyVectorClock, seenUntilMs: 0, saw: new Set() });

/**
 * Returns "resurrected" if a superseded value became visible, and "lost" if a value disappeared too early.
 */
export function runExpiry(seed: number, rules: ExpiryRules = EXPIRY_RULES): "came back" | "lost" | undefined {
  return new ExpiryRun(seed, rules).run();
}

class ExpiryRun {
  readonly #random: () => number;
  readonly #rules: ExpiryRules;
  readonly #replicas: KeyRecord[] = Array.from({ length: REPLICAS }, () => nowhere);
  readonly #skewMs: readonly number[];
  readonly #clients = [newcomer(), newcomer(), newcomer()];
  readonly #writes = new Map<ActorId, Write>();
  readonly #late: KeyRecord[] = [];
  #nowMs = 1_000;

  constructor(seed: number, rules: ExpiryRules) {
    this.#random = mulberry(seed);
    this.#rules = rules;
    this.#skewMs = this.#replicas.map(() => (this.#random() * 2 - 1) * SKEW_MS);
  }

  run(): ReturnType<typeof runExpiry> {
    for (let step = 0; step < STEPS; step++) {
      this.#nowMs += this.#random() * 4 + (this.#random() < 0.1 ? this.#random() * 40 : 0);
      this.#step(this.#below(REPLICAS));
      const found = this.#problem();
      if (found !== undefined) return found;
    }
    for (const copy of this.#late) this.#take(0, copy);
    return this.#problem();
  }

  #step(at: number): void {
    const client = this.#clients[this.#below(3)]!;
    const what = this.#random();
    if (what < 0.2) this.#get(client, at);
    else if (what < 0.5) this.#put(client, at);
    else if (what < 0.62) this.#renew(at);
    else if (what < 0.78) this.#take(this.#below(REPLICAS), this.#replicas[at]!);
    else if (what < 0.83 && this.#late.length < 6) this.#late.push(this.#replicas[at]!);
    else if (what < 0.88 && this.#late.length > 0)
      this.#take(at, this.#late.splice(this.#below(this.#late.length), 1)[0]!);
    else if (what < 0.96) this.#sweep(at);
    else this.#seal(at);
  }

  #clockOf(at: number): number {
    return this.#nowMs + this.#skewMs[at]!;
  }

  #overOf(at: number): number {
    return this.#clockOf(at) - this.#rules.marginMs;
  }

  #get(client: Client, at: number): void {
    const own = this.#replicas[at]!;
    const shown = this.#random() < 0.5 ? own : merge(own, this.#replicas[this.#below(REPLICAS)]!);
    client.seen = shown.coverage;
    client.seenUntilMs = this.#rules.boundOf(shown);
    client.saw = new Set(shown.siblings.map(({ dot }) => dot.actor));
  }

  #put(client: Client, at: number): void {
    const { seen, seenUntilMs, saw } = this.#random() < 0.8 ? client : newcomer();
    const tombstone = this.#random() < 0.2;
    if (tombstone && saw.size === 0) return;
    const clockMs = this.#clockOf(at);
    const expiresAtMs = clockMs + 2 + this.#random() * 30;
    const renewableUntilMs = expiresAtMs + (this.#random() < 0.5 ? 0 : this.#random() * 40);
    const expires = !tombstone && this.#random() < 0.75;
    const actor = `${(this.#writes.size + 1).toString(16).padStart(16, "0")}#1` as ActorId;
    const dot = { actor, n: 1 };
    const value = {
      tombstone,
      value: new Uint8Array(0),
      contentType: "",
      modifiedMs: clockMs,
      requestId: "",
      expiry: expires ? { expiresAtMs, renewableUntilMs } : undefined,
    };
    const overMs = this.#overOf(at);
    const after = put(this.#replicas[at]!, { seen, seenUntilMs, dot, value, overMs });
    this.#replicas[at] = after;
    this.#writes.set(actor, { actor, tombstone, saw, untilMs: expires ? expiresAtMs : Infinity });
    const written = after.siblings.filter((sibling) => sibling.dot === dot);
    client.seen = withDot(seen, dot);
    client.seenUntilMs = Math.max(seenUntilMs, this.#rules.boundOf({ ...after, siblings: written }));
    client.saw = new Set([actor]);
  }

  #renew(at: number): void {
    const clockMs = this.#clockOf(at);
    const after = renewed(this.#replicas[at]!, clockMs, clockMs + 5 + this.#random() * 25);
    this.#replicas[at] = after;
    for (const { dot, lifetime } of after.siblings) {
      const write = this.#writes.get(dot.actor)!;
      write.untilMs = Math.max(write.untilMs, lifetime.expiresAtMs);
    }
  }

  #take(at: number, arriving: KeyRecord): void {
    const isDue = this.#rules.forgetAt(arriving) <= this.#overOf(at);
    if (this.#replicas[at] === nowhere && isDue) return;
    this.#replicas[at] = this.#rules.merge(this.#replicas[at]!, arriving);
  }

  #sweep(at: number): void {
    if (this.#rules.forgetAt(this.#replicas[at]!) <= this.#overOf(at)) this.#replicas[at] = nowhere;
  }

  /** If one clock is wrong, it is that of the replica that starts the round. */
  #seal(asker: number): void {
    const { sealsByAllClocks } = this.#rules;
    const aheadMs = sealsByAllClocks ? 0 : 1_000;
    const sealed = sealedRecord(this.#replicas[asker]!, this.#overOf(asker) + aheadMs);
    if (sealed === undefined) return;
    const overOf = (at: number): number => (sealsByAllClocks ? this.#overOf(at) : Infinity);
    const copies = this.#replicas.map((copy, at) => [copy, overOf(at)] as const);
    copies.push(...this.#late.map((copy) => [copy, overOf(asker)] as const));
    if (!copies.every(([copy, overMs]) => isCovered(copy, sealed, overMs))) return;
    for (const [at, copy] of this.#replicas.entries()) {
      const after = afterSeal(copy, sealed, overOf(at));
      if (after === "drop") this.#replicas[at] = nowhere;
      else if (after !== "keep") this.#replicas[at] = after;
    }
    if (sealed.endedMs < Infinity) this.#late.length = 0;
  }

  #problem(): ReturnType<typeof runExpiry> {
    const all = this.#replicas.reduce((merged, copy) => this.#rules.merge(merged, copy), nowhere);
    const replaced = new Set([...this.#writes.values()].flatMap(({ saw }) => [...saw]));
    const left = new Map(all.siblings.map(({ dot, lifetime }) => [dot.actor, lifetime]));
    for (const { dot, tombstone, lifetime } of all.siblings) {
      const isShown = !tombstone && lifetime.expiresAtMs > this.#nowMs - SKEW_MS;
      if (isShown && replaced.has(dot.actor)) return "came back";
    }
    for (const { actor, tombstone, untilMs } of this.#writes.values()) {
      if (tombstone || replaced.has(actor) || untilMs <= this.#nowMs + SKEW_MS) continue;
      if ((left.get(actor)?.expiresAtMs ?? 0) < untilMs) return "lost";
    }
    return undefined;
  }

  #below(count: number): number {
    return Math.floor(this.#random() * count);
  }
}

/** Mutants, each of which violates the guarantee in some schedules. */
export const WRONG_RULES: Readonly<Record<string, Partial<ExpiryRules>>> = {
  "forgotten at the own expiry": {
    forgetAt: ({ siblings }) =>
      siblings.reduce(
        (latest, { tombstone, modifiedMs, lifetime }) =>
          Math.max(latest, tombstone ? modifiedMs : lifetime.expiresAtMs),
        siblings.length === 0 ? Infinity : 0,
      ),
  },
  "contexts carry no bound": { boundOf: () => 0 },
  "the bound ignores renewals": { boundOf: (record) => Math.min(boundOf(record), forgetAt(record)) },
  "equal dots keep the expiry of one copy": {
    merge: (left, right) => {
      const merged = merge(left, right);
      const ofLeft = new Map<ActorId, Lifetime>(left.siblings.map((each) => [each.dot.actor, each.lifetime]));
      const siblings = merged.siblings.map((each) => ({
        ...each,
        lifetime: ofLeft.get(each.dot.actor) ?? each.lifetime,
      }));
      return { ...merged, siblings };
    },
  },
  "no margin between clocks": { marginMs: 0 },
  "a seal on the word of one wrong clock": { sealsByAllClocks: false },
};
