import { applyGc, isCovered, type GcCandidate, toGcCandidate } from "../../../../../node/core/version/gc.ts";
import { emptyRecord, type KeyRecord, merge, put } from "../../../../../node/core/version/record.ts";
import { type ActorId, emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { mulberry } from "../ring/seeded.ts";

/**
 * A differential model of tombstone GC. It runs one key on owners and fallback nodes twice, with and without
 * GC rounds, using the same writes and messages. A message is either lost or delayed by less than the grace
 * period. Both runs must end with the same values, because GC removes only what is no longer needed.
 */
export interface GcRules {
  readonly isCovered: typeof isCovered;
  readonly applyGc: typeof applyGc;
  /** If false, a candidate is purged immediately after the first pass. */
  readonly twoPasses: boolean;
  /** If false, only the owners are queried, and fallback nodes are assumed to hold nothing. */
  readonly queriesAllNodes: boolean;
}

export const GC_RULES: GcRules = { isCovered, applyGc, twoPasses: true, queriesAllNodes: true };

const OWNERS = 3;
const NODES = 5;
const TICKS = 900;
const CYCLE_TICKS = 180;
const BURST_TICKS = 20;
const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };

type RecordPair = { withGc: KeyRecord | undefined; withoutGc: KeyRecord | undefined };

interface Message {
  readonly from: number;
  readonly to: number;
  readonly pair: RecordPair;
  readonly sentAt: number;
  /**
   * Whether the message delivers a hint. On arrival, the sender deletes its record unless that has changed.
   */
  readonly isHandoff: boolean;
}

interface Round {
  readonly candidate: GcCandidate;
  /** By node, whether it holds nothing older. */
  readonly responses: Map<number, boolean>;
  readonly startedAt: number;
  readonly pass: 1 | 2;
  readonly passedAt: number;
}

export interface GcReport {
  readonly difference: string | undefined;
  readonly dropped: number;
  readonly pruned: number;
}

export function runGcModel(seed: number, rules: GcRules = GC_RULES): GcReport {
  return new GcRun(seed, rules).run();
}

class GcRun {
  readonly #random: () => number;
  readonly #rules: GcRules;
  readonly #nodes: RecordPair[] = Array.from({ length: NODES }, () => ({
    withGc: undefined,
    withoutGc: undefined,
  }));
  #messages: Message[] = [];
  readonly #purgeRequests: { to: number; candidate: GcCandidate }[] = [];
  /**
   * A message arrives within this many ticks or never, and the grace period is longer. This bound, the
   * message rates and the outages vary between runs.
   */
  readonly #maxDelayTicks: number;
  readonly #sendThreshold: number;
  readonly #deliverThreshold: number;
  readonly #downSlots = new Set<number>();
  #round: Round | undefined;
  #tick = 0;
  #writes = 0;
  #dropped = 0;
  #pruned = 0;

  constructor(seed: number, rules: GcRules) {
    this.#random = mulberry(seed);
    this.#rules = rules;
    this.#maxDelayTicks = 5 + this.#below(26);
    this.#sendThreshold = 0.05 + this.#random() * 0.2;
    this.#deliverThreshold = this.#sendThreshold + 0.05 + this.#random() * 0.4;
    const downProbability = this.#random() < 0.5 ? 0.35 : 0;
    for (let slot = 0; slot < (TICKS / CYCLE_TICKS) * NODES; slot++)
      if (this.#random() < downProbability) this.#downSlots.add(slot);
  }

  run(): GcReport {
    for (this.#tick = 0; this.#tick < TICKS; this.#tick++) this.#step();
    const liveValues = (variant: "withGc" | "withoutGc"): string => {
      const records = this.#nodes.map((pair) => pair[variant]).filter((record) => record !== undefined);
      const merged = records.reduce(merge, emptyRecord(key));
      return merged.siblings
        .filter(({ tombstone }) => !tombstone)
        .map(({ dot }) => dot.actor)
        .join(" ");
    };
    const [withGc, withoutGc] = [liveValues("withGc"), liveValues("withoutGc")];
    const difference = withGc === withoutGc ? undefined : `with GC "${withGc}", without GC "${withoutGc}"`;
    return { difference, dropped: this.#dropped, pruned: this.#pruned };
  }

  #step(): void {
    this.#messages = this.#messages.filter(({ sentAt }) => this.#tick - sentAt < this.#maxDelayTicks);
    const roll = this.#random();
    // Writes come in bursts, because no GC round would succeed without idle time in between.
    const isBusy = this.#tick % CYCLE_TICKS < BURST_TICKS;
    if (isBusy && this.#random() < 0.3) this.#write();
    else if (roll < this.#sendThreshold) this.#send();
    else if (roll < this.#deliverThreshold) this.#deliver();
    else if (roll < 0.85 && this.#purgeRequests.length > 0) this.#purge();
    else this.#queryNextNode();
  }

  /** Only fallback nodes go down, for entire cycles. They keep their record, but send and receive nothing. */
  #isDown(n: number): boolean {
    return n >= OWNERS && this.#downSlots.has(Math.floor(this.#tick / CYCLE_TICKS) * NODES + n);
  }

  #write(): void {
    const at = this.#below(NODES);
    if (this.#isDown(at)) return;
    const pair = this.#nodes[at]!;
    const reader = this.#random() < 0.7 ? pair : this.#nodes[this.#below(NODES)]!;
    const isBlind = this.#random() < 0.1;
    const tombstone = this.#random() < 0.6;
    const actor = `${(++this.#writes).toString(16).padStart(16, "0")}#1` as ActorId;
    for (const variant of ["withGc", "withoutGc"] as const) {
      const seen = isBlind ? emptyVectorClock : (reader[variant]?.vectorClock ?? emptyVectorClock);
      const before = pair[variant] ?? emptyRecord(key);
      const value = {
        tombstone,
        value: new Uint8Array(),
        contentType: "",
        modifiedMs: 0,
        requestHash: "",
        replacedMs: 0,
      };
      pair[variant] = put(before, { seen, dot: { actor, n: 1 }, value });
    }
  }

  /** Owners send records to each other and sometimes to fallback nodes, which hand theirs off to an owner. */
  #send(): void {
    const from = this.#below(NODES);
    const isHandoff = from >= OWNERS;
    const to = isHandoff || this.#random() < 0.8 ? this.#below(OWNERS) : this.#below(NODES);
    const pair = this.#nodes[from]!;
    if (from === to || this.#isDown(from) || (pair.withoutGc === undefined && pair.withGc === undefined))
      return;
    this.#messages.push({ from, to, pair: { ...pair }, sentAt: this.#tick, isHandoff });
  }

  #deliver(): void {
    if (this.#messages.length === 0) return;
    const [message] = this.#messages.splice(this.#below(this.#messages.length), 1) as [Message];
    if (this.#random() < 0.1 || this.#isDown(message.to)) return;
    const target = this.#nodes[message.to]!;
    const source = this.#nodes[message.from]!;
    // Both runs delete the record together, otherwise later contexts would differ even without GC.
    const isUnchanged = source.withGc === message.pair.withGc && source.withoutGc === message.pair.withoutGc;
    for (const variant of ["withGc", "withoutGc"] as const) {
      const incoming = message.pair[variant];
      if (incoming !== undefined)
        target[variant] = target[variant] === undefined ? incoming : merge(target[variant], incoming);
      if (message.isHandoff && isUnchanged) source[variant] = undefined;
    }
  }

  #queryNextNode(): void {
    if (this.#round !== undefined && this.#tick - this.#round.startedAt > CYCLE_TICKS)
      this.#round = undefined;
    const round = (this.#round ??= this.#startRound());
    if (round === undefined) return;
    if (round.pass === 2 && this.#tick - round.passedAt <= this.#maxDelayTicks) return;
    const queriedNodes = this.#rules.queriesAllNodes ? NODES : OWNERS;
    const pending = Array.from({ length: NODES }, (_, n) => n).filter((n) => !round.responses.has(n));
    const n = pending[this.#below(pending.length)]!;
    if (n < queriedNodes && this.#isDown(n)) return;
    const covered = n >= queriedNodes || this.#rules.isCovered(this.#nodes[n]!.withGc, round.candidate, 0);
    round.responses.set(n, covered);
    if (round.responses.size === NODES) this.#finishPass(round);
  }

  #startRound(): Round | undefined {
    const record = this.#nodes[this.#below(OWNERS)]!.withGc;
    const candidate = record && toGcCandidate(record, 0);
    return candidate && { candidate, responses: new Map(), startedAt: this.#tick, pass: 1, passedAt: 0 };
  }

  #finishPass(round: Round): void {
    const isCoveredByAll = [...round.responses.values()].every(Boolean);
    if (isCoveredByAll && round.pass === 1 && this.#rules.twoPasses) {
      this.#round = { ...round, responses: new Map(), pass: 2, passedAt: this.#tick };
      return;
    }
    if (isCoveredByAll)
      for (let to = 0; to < NODES; to++) this.#purgeRequests.push({ to, candidate: round.candidate });
    this.#round = undefined;
  }

  #purge(): void {
    const [{ to, candidate }] = this.#purgeRequests.splice(this.#below(this.#purgeRequests.length), 1) as [
      { to: number; candidate: GcCandidate },
    ];
    const pair = this.#nodes[to]!;
    if (pair.withGc === undefined || this.#isDown(to)) return;
    const after = this.#rules.applyGc(pair.withGc, candidate, 0);
    if (after === "keep") return;
    if (after === "drop") this.#dropped++;
    else this.#pruned++;
    pair.withGc = after === "drop" ? undefined : after;
  }

  #below(count: number): number {
    return Math.floor(this.#random() * count);
  }
}
