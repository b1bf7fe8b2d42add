import type { NodeId } from "../../../../../node/core/node-id.ts";
import { firstPass, type SealAnswer, secondPass } from "../../../../../node/core/repair/gc-protocol.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import {
  afterSeal,
  isCovered,
  type SealedRecord,
  sealedRecord,
} from "../../../../../node/core/version/gc.ts";
import { emptyRecord, type KeyRecord, merge, put } from "../../../../../node/core/version/record.ts";
import { type ActorId, emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { mulberry } from "../ring/seeded.ts";

const TOMBSTONE_GC_GRACE_MS = defaultSettings.tombstoneGcGraceMs;

/**
 * A differential model of tombstone GC. It runs one key on owners and fallback nodes twice, with and without
 * GC rounds, using the same writes and messages. A message is either lost or delayed by less than the grace
 * period. Both runs must end with the same values, because GC removes only what is no longer needed.
 */
export interface SealRules {
  readonly isCovered: typeof isCovered;
  readonly afterSeal: typeof afterSeal;
  /** If false, a candidate is purged immediately after the first pass. */
  readonly twoPasses: boolean;
  /** If false, only the owners are queried, and fallback nodes are assumed to hold nothing. */
  readonly asksAll: boolean;
}

export const SEAL_RULES: SealRules = { isCovered, afterSeal, twoPasses: true, asksAll: true };

const OWNERS = 3;
const NODES = 5;
const TICKS = 900;
const CYCLE_TICKS = 180;
const BURST_TICKS = 20;
const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };
const ring = ringOf({ members: membersOf(NODES), partitions: 8 });

type Copy = { sealing: KeyRecord | undefined; plain: KeyRecord | undefined };

interface Letter {
  readonly from: number;
  readonly to: number;
  readonly copy: Copy;
  readonly sentAt: number;
  /**
   * Whether the message delivers a hint. On arrival, the sender deletes its record unless that has changed.
   */
  readonly isHandover: boolean;
}

interface Round {
  readonly sealed: SealedRecord;
  readonly answers: Map<NodeId, SealAnswer>;
  readonly begunAt: number;
  readonly pass: 1 | 2;
  readonly passedAt: number;
}

export interface SealReport {
  readonly difference: string | undefined;
  readonly dropped: number;
  readonly pruned: number;
}

export function runSeals(seed: number, rules: SealRules = SEAL_RULES): SealReport {
  return new SealRun(seed, rules).run();
}

class SealRun {
  readonly #random: () => number;
  readonly #rules: SealRules;
  readonly #copies: Copy[] = Array.from({ length: NODES }, () => ({ sealing: undefined, plain: undefined }));
  #letters: Letter[] = [];
  readonly #orders: { to: number; sealed: SealedRecord }[] = [];
  /**
   * A message arrives within this many ticks or never, and the grace period is longer. This bound, the
   * message rates and the outages vary between runs.
   */
  readonly #lifeTicks: number;
  readonly #sends: number;
  readonly #delivers: number;
  readonly #awayIn = new Set<number>();
  #round: Round | undefined;
  #tick = 0;
  #writes = 0;
  #dropped = 0;
  #pruned = 0;

  constructor(seed: number, rules: SealRules) {
    this.#random = mulberry(seed);
    this.#rules = rules;
    this.#lifeTicks = 5 + this.#below(26);
    this.#sends = 0.05 + this.#random() * 0.2;
    this.#delivers = this.#sends + 0.05 + this.#random() * 0.4;
    const awayPart = this.#random() < 0.5 ? 0.35 : 0;
    for (let slot = 0; slot < (TICKS / CYCLE_TICKS) * NODES; slot++)
      if (this.#random() < awayPart) this.#awayIn.add(slot);
  }

  run(): SealReport {
    for (this.#tick = 0; this.#tick < TICKS; this.#tick++) this.#step();
    const shown = (variant: "sealing" | "plain"): string => {
      const records = this.#copies.map((copy) => copy[variant]).filter((record) => record !== undefined);
      const merged = records.reduce(merge, emptyRecord(key));
      return merged.siblings
        .filter(({ tombstone }) => !tombstone)
        .map(({ dot }) => dot.actor)
        .join(" ");
    };
    const [sealing, plain] = [shown("sealing"), shown("plain")];
    const difference = sealing === plain ? undefined : `with seals "${sealing}", without "${plain}"`;
    return { difference, dropped: this.#dropped, pruned: this.#pruned };
  }

  #step(): void {
    this.#letters = this.#letters.filter(({ sentAt }) => this.#tick - sentAt < this.#lifeTicks);
    const dice = this.#random();
    // Writes come in bursts, because no GC round would succeed without idle time in between.
    const isBusy = this.#tick % CYCLE_TICKS < BURST_TICKS;
    if (isBusy && this.#random() < 0.3) this.#write();
    else if (dice < this.#sends) this.#send();
    else if (dice < this.#delivers) this.#deliver();
    else if (dice < 0.85 && this.#orders.length > 0) this.#seal();
    else this.#askSome();
  }

  /** Only fallback nodes go down, for entire cycles. They keep their record, but send and receive nothing. */
  #isAway(n: number): boolean {
    return n >= OWNERS && this.#awayIn.has(Math.floor(this.#tick / CYCLE_TICKS) * NODES + n);
  }

  #write(): void {
    const at = this.#below(NODES);
    if (this.#isAway(at)) return;
    const copy = this.#copies[at]!;
    const reader = this.#random() < 0.7 ? copy : this.#copies[this.#below(NODES)]!;
    const isBlind = this.#random() < 0.1;
    const tombstone = this.#random() < 0.6;
    const actor = `${(++this.#writes).toString(16).padStart(16, "0")}#1` as ActorId;
    for (const variant of ["sealing", "plain"] as const) {
      const seen = isBlind ? emptyVectorClock : (reader[variant]?.coverage ?? emptyVectorClock);
      const before = copy[variant] ?? emptyRecord(key);
      const value = { tombstone, value: new Uint8Array(), contentType: "", modifiedMs: 0, requestId: actor };
      copy[variant] = put(before, { seen, dot: { actor, n: 1 }, value });
    }
  }

  /** Owners send records to each other and sometimes to fallback nodes, which hand theirs off to an owner. */
  #send(): void {
    const from = this.#below(NODES);
    const isHandover = from >= OWNERS;
    const to = isHandover || this.#random() < 0.8 ? this.#below(OWNERS) : this.#below(NODES);
    const copy = this.#copies[from]!;
    if (from === to || this.#isAway(from) || (copy.plain === undefined && copy.sealing === undefined)) return;
    this.#letters.push({ from, to, copy: { ...copy }, sentAt: this.#tick, isHandover });
  }

  #deliver(): void {
    if (this.#letters.length === 0) return;
    const [letter] = this.#letters.splice(this.#below(this.#letters.length), 1) as [Letter];
    if (this.#random() < 0.1 || this.#isAway(letter.to)) return;
    const target = this.#copies[letter.to]!;
    const source = this.#copies[letter.from]!;
    // Both runs delete the record together, otherwise later contexts would differ even without GC.
    const isUnchanged = source.sealing === letter.copy.sealing && source.plain === letter.copy.plain;
    for (const variant of ["sealing", "plain"] as const) {
      const arrived = letter.copy[variant];
      if (arrived !== undefined)
        target[variant] = target[variant] === undefined ? arrived : merge(target[variant], arrived);
      if (letter.isHandover && isUnchanged) source[variant] = undefined;
    }
  }

  #askSome(): void {
    if (this.#round !== undefined && this.#tick - this.#round.begunAt > CYCLE_TICKS) this.#round = undefined;
    const round = (this.#round ??= this.#begun());
    if (round === undefined) return;
    if (round.pass === 2 && this.#tick - round.passedAt <= this.#lifeTicks) return;
    const asked = this.#rules.asksAll ? NODES : OWNERS;
    const waiting = Array.from({ length: NODES }, (_, n) => n).filter((n) => !round.answers.has(nodeId(n)));
    const n = waiting[this.#below(waiting.length)]!;
    if (n < asked && this.#isAway(n)) return;
    const covered = n >= asked || this.#rules.isCovered(this.#copies[n]!.sealing, round.sealed, 0);
    round.answers.set(nodeId(n), {
      ring: "d",
      isRecovering: false,
      steadyMs: Infinity,
      pauseMs: TOMBSTONE_GC_GRACE_MS,
      covered: [covered],
    });
    if (round.answers.size === NODES) this.#judge(round);
  }

  #begun(): Round | undefined {
    const record = this.#copies[this.#below(OWNERS)]!.sealing;
    const sealed = record && sealedRecord(record, 0);
    return sealed && { sealed, answers: new Map(), begunAt: this.#tick, pass: 1, passedAt: 0 };
  }

  #judge(round: Round): void {
    const question = { ring, digest: "d", records: 1 };
    const pausedMs = (this.#tick - round.passedAt) * (TOMBSTONE_GC_GRACE_MS / (this.#lifeTicks + 1));
    const pass =
      round.pass === 1
        ? firstPass(question, round.answers)
        : secondPass(question, round.answers, { firstDigest: "d", pausedMs, sinceFirstMs: pausedMs });
    const isCoveredByAll = pass.kind === "passed" && pass.covered.length === 1;
    if (isCoveredByAll && round.pass === 1 && this.#rules.twoPasses) {
      this.#round = { ...round, answers: new Map(), pass: 2, passedAt: this.#tick };
      return;
    }
    if (isCoveredByAll) for (let to = 0; to < NODES; to++) this.#orders.push({ to, sealed: round.sealed });
    this.#round = undefined;
  }

  #seal(): void {
    const [{ to, sealed }] = this.#orders.splice(this.#below(this.#orders.length), 1) as [
      { to: number; sealed: SealedRecord },
    ];
    const copy = this.#copies[to]!;
    if (copy.sealing === undefined || this.#isAway(to)) return;
    const after = this.#rules.afterSeal(copy.sealing, sealed, 0);
    if (after === "keep") return;
    if (after === "drop") this.#dropped++;
    else this.#pruned++;
    copy.sealing = after === "drop" ? undefined : after;
  }

  #below(count: number): number {
    return Math.floor(this.#random() * count);
  }
}
