import { applyGc, isCovered, toGcCandidate } from "../../../../../node/core/version/gc.ts";
import type { Lifetime } from "../../../../../node/core/version/lifetime.ts";
import {
  recordVisibleUntil,
  emptyRecord,
  removableAt,
  type KeyRecord,
  merge,
  put,
  renewRecord,
} from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  type VectorClock,
  emptyVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { SeededRandom } from "../../../../support/seeded-random.ts";

/**
 * A model of expiry for one key on four replicas with slightly skewed clocks. A schedule mixes puts and
 * deletes (with fresh, stale or no contexts), renewals, anti-entropy exchanges, delayed records (hints and
 * messages), expiry sweeps and tombstone GC rounds. After each step, all replicas are merged and the result
 * is checked against which writes each client had seen.
 *
 * The model runs the production functions. A test can override a rule with a mutant.
 */
export interface ExpiryRules {
  readonly removableAt: (record: KeyRecord) => number;
  /** The time bound that a context carries for the record that was read. */
  readonly recordVisibleUntil: (record: KeyRecord) => number;
  readonly merge: typeof merge;
  /** The delay between a replica hiding a record and removing it. */
  readonly marginMs: number;
  /** If false, all replicas trust one replica's claim that a value has expired. */
  readonly gcUsesAllClocks: boolean;
}

export const EXPIRY_RULES: ExpiryRules = {
  removableAt,
  recordVisibleUntil,
  merge,
  marginMs: 5,
  gcUsesAllClocks: true,
};

const REPLICAS = 4;
const STEPS = 60;
const SKEW_MS = 2;
const absent = emptyRecord({ bucket: new Uint8Array([98]), key: new Uint8Array([107]) });

interface Write {
  readonly actor: ActorId;
  readonly tombstone: boolean;
  /** The writes that its client had read. */
  readonly seenWrites: ReadonlySet<ActorId>;
  untilMs: number;
}

interface Client {
  seen: VectorClock;
  seenUntilMs: number;
  seenWrites: ReadonlySet<ActorId>;
}

const newClient = (): Client => ({ seen: emptyVectorClock, seenUntilMs: 0, seenWrites: new Set() });

/**
 * Returns "resurrected" if a superseded value became visible, and "lost" if a value disappeared too early.
 */
export function runExpiry(
  seed: number,
  rules: ExpiryRules = EXPIRY_RULES,
): "resurrected" | "lost" | undefined {
  return new ExpiryRun(seed, rules).run();
}

class ExpiryRun {
  readonly #random: SeededRandom;
  readonly #rules: ExpiryRules;
  readonly #replicas: KeyRecord[] = Array.from({ length: REPLICAS }, () => absent);
  readonly #skewMs: readonly number[];
  readonly #clients = [newClient(), newClient(), newClient()];
  readonly #writes = new Map<ActorId, Write>();
  readonly #delayed: KeyRecord[] = [];
  #nowMs = 1_000;

  constructor(seed: number, rules: ExpiryRules) {
    this.#random = SeededRandom.fromSeed(seed);
    this.#rules = rules;
    this.#skewMs = this.#replicas.map(() => (this.#random.unit() * 2 - 1) * SKEW_MS);
  }

  run(): ReturnType<typeof runExpiry> {
    for (let step = 0; step < STEPS; step++) {
      this.#nowMs += this.#random.unit() * 4 + (this.#random.unit() < 0.1 ? this.#random.unit() * 40 : 0);
      this.#step(this.#below(REPLICAS));
      const violation = this.#findViolation();
      if (violation !== undefined) return violation;
    }
    for (const record of this.#delayed) this.#receive(0, record);
    return this.#findViolation();
  }

  #step(at: number): void {
    const client = this.#clients[this.#below(3)]!;
    const roll = this.#random.unit();
    if (roll < 0.2) this.#get(client, at);
    else if (roll < 0.5) this.#put(client, at);
    else if (roll < 0.62) this.#renew(at);
    else if (roll < 0.78) this.#receive(this.#below(REPLICAS), this.#replicas[at]!);
    else if (roll < 0.83 && this.#delayed.length < 6) this.#delayed.push(this.#replicas[at]!);
    else if (roll < 0.88 && this.#delayed.length > 0)
      this.#receive(at, this.#delayed.splice(this.#below(this.#delayed.length), 1)[0]!);
    else if (roll < 0.96) this.#sweep(at);
    else this.#runGc(at);
  }

  #clockOf(at: number): number {
    return this.#nowMs + this.#skewMs[at]!;
  }

  #expiredBefore(at: number): number {
    return this.#clockOf(at) - this.#rules.marginMs;
  }

  #get(client: Client, at: number): void {
    const local = this.#replicas[at]!;
    const result = this.#random.unit() < 0.5 ? local : merge(local, this.#replicas[this.#below(REPLICAS)]!);
    client.seen = result.vectorClock;
    client.seenUntilMs = this.#rules.recordVisibleUntil(result);
    client.seenWrites = new Set(result.siblings.map(({ dot }) => dot.actor));
  }

  #put(client: Client, at: number): void {
    const { seen, seenUntilMs, seenWrites } = this.#random.unit() < 0.8 ? client : newClient();
    const tombstone = this.#random.unit() < 0.2;
    if (tombstone && seenWrites.size === 0) return;
    const clockMs = this.#clockOf(at);
    const expiresAtMs = clockMs + 2 + this.#random.unit() * 30;
    const renewableUntilMs = this.#random.unit() < 0.5 ? 0 : expiresAtMs + this.#random.unit() * 40;
    const expires = !tombstone && this.#random.unit() < 0.75;
    const actor = `${(this.#writes.size + 1).toString(16).padStart(16, "0")}#1` as ActorId;
    const dot = { actor, n: 1 };
    const value = {
      tombstone,
      value: new Uint8Array(0),
      contentType: "",
      modifiedMs: clockMs,
      requestHash: "",
      expiry: expires ? { expiresAtMs, renewableUntilMs } : undefined,
    };
    const expiredBeforeMs = this.#expiredBefore(at);
    const after = put(this.#replicas[at]!, { seen, seenUntilMs, dot, value, expiredBeforeMs });
    this.#replicas[at] = after;
    this.#writes.set(actor, { actor, tombstone, seenWrites, untilMs: expires ? expiresAtMs : Infinity });
    const written = after.siblings.filter((sibling) => sibling.dot === dot);
    client.seen = withDot(seen, dot);
    client.seenUntilMs = Math.max(
      seenUntilMs,
      this.#rules.recordVisibleUntil({ ...after, siblings: written }),
    );
    client.seenWrites = new Set([actor]);
  }

  #renew(at: number): void {
    const clockMs = this.#clockOf(at);
    const after = renewRecord(this.#replicas[at]!, clockMs, clockMs + 5 + this.#random.unit() * 25);
    this.#replicas[at] = after;
    for (const { dot, lifetime } of after.siblings) {
      const write = this.#writes.get(dot.actor)!;
      write.untilMs = Math.max(write.untilMs, lifetime.expiresAtMs);
    }
  }

  #receive(at: number, incoming: KeyRecord): void {
    const isRemovable = this.#rules.removableAt(incoming) <= this.#expiredBefore(at);
    if (this.#replicas[at] === absent && isRemovable) return;
    this.#replicas[at] = this.#rules.merge(this.#replicas[at]!, incoming);
  }

  #sweep(at: number): void {
    if (this.#rules.removableAt(this.#replicas[at]!) <= this.#expiredBefore(at)) this.#replicas[at] = absent;
  }

  /** If one clock is wrong, it is that of the replica that starts the round. */
  #runGc(initiator: number): void {
    const { gcUsesAllClocks } = this.#rules;
    const aheadMs = gcUsesAllClocks ? 0 : 1_000;
    const candidate = toGcCandidate(this.#replicas[initiator]!, this.#expiredBefore(initiator) + aheadMs);
    if (candidate === undefined) return;
    const expiredBefore = (at: number): number => (gcUsesAllClocks ? this.#expiredBefore(at) : Infinity);
    const records = this.#replicas.map((record, at) => [record, expiredBefore(at)] as const);
    records.push(...this.#delayed.map((record) => [record, expiredBefore(initiator)] as const));
    if (!records.every(([record, expiredBeforeMs]) => isCovered(record, candidate, expiredBeforeMs))) return;
    for (const [at, record] of this.#replicas.entries()) {
      const after = applyGc(record, candidate, expiredBefore(at));
      if (after === "drop") this.#replicas[at] = absent;
      else if (after !== "keep") this.#replicas[at] = after;
    }
    if (candidate.endedMs < Infinity) this.#delayed.length = 0;
  }

  #findViolation(): ReturnType<typeof runExpiry> {
    const all = this.#replicas.reduce((merged, record) => this.#rules.merge(merged, record), absent);
    const superseded = new Set([...this.#writes.values()].flatMap(({ seenWrites }) => [...seenWrites]));
    const surviving = new Map(all.siblings.map(({ dot, lifetime }) => [dot.actor, lifetime]));
    for (const { dot, tombstone, lifetime } of all.siblings) {
      const isVisible = !tombstone && lifetime.expiresAtMs > this.#nowMs - SKEW_MS;
      if (isVisible && superseded.has(dot.actor)) return "resurrected";
    }
    for (const { actor, tombstone, untilMs } of this.#writes.values()) {
      if (tombstone || superseded.has(actor) || untilMs <= this.#nowMs + SKEW_MS) continue;
      if ((surviving.get(actor)?.expiresAtMs ?? 0) < untilMs) return "lost";
    }
    return undefined;
  }

  #below(count: number): number {
    return this.#random.below(count);
  }
}

/** Mutants, each of which violates the guarantee in some schedules. */
export const EXPIRY_MUTANTS: Readonly<Record<string, Partial<ExpiryRules>>> = {
  "records are removed at their own expiry": {
    removableAt: ({ siblings }) =>
      siblings.reduce(
        (latest, { tombstone, modifiedMs, lifetime }) =>
          Math.max(latest, tombstone ? modifiedMs : lifetime.expiresAtMs),
        siblings.length === 0 ? Infinity : 0,
      ),
  },
  "contexts carry no bound": { recordVisibleUntil: () => 0 },
  "the bound ignores renewals": {
    recordVisibleUntil: (record) => Math.min(recordVisibleUntil(record), removableAt(record)),
  },
  "merging equal dots keeps only one replica's expiry": {
    merge: (left, right) => {
      const merged = merge(left, right);
      const leftLifetimes = new Map<ActorId, Lifetime>(
        left.siblings.map((each) => [each.dot.actor, each.lifetime]),
      );
      const siblings = merged.siblings.map((each) => ({
        ...each,
        lifetime: leftLifetimes.get(each.dot.actor) ?? each.lifetime,
      }));
      return { ...merged, siblings };
    },
  },
  "no margin for clock skew": { marginMs: 0 },
  "GC trusts a single wrong clock": { gcUsesAllClocks: false },
};
