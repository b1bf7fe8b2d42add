import { forgetAt, type KeyRecord } from "../../../node/core/version/record.ts";
import {
  type VectorClock,
  covers,
  emptyVectorClock,
  includes,
  join,
  sameDot,
} from "../../../node/core/version/vector-clock.ts";
import { nameOf } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { WALL_ORIGIN_MS } from "../world/skewed-clock.ts";
import { soundRecord } from "./sound-record.ts";

export interface EndFacts {
  hosts(): readonly SimulatedHost[];
  /** Virtual time. */
  nowMs(): number;
  changesRing(): boolean;
  /** Whether values in this schedule expire. */
  expires(): boolean;
  write(id: string): WriteOperation | undefined;
  wasRetried(id: string): boolean;
  violated(kind: "forgotten_too_early", detail: string): void;
}

/**
 * Records that the clock removes. From `forgetAt` on, no disk needs the record, so all other checks count it
 * as known to every node (durable-copies.ts). At that time, no disk may hold a value that the record has
 * replaced and that is still shown. A later renewal of its own value may be elsewhere.
 */
export class EndLedger {
  readonly #facts: EndFacts;
  readonly #ended = new Map<string, { readonly coverage: VectorClock; readonly writes: ReadonlySet<string> }>();
  #lookedMs = Number.NEGATIVE_INFINITY;
  #isTimeSound = true;

  constructor(facts: EndFacts) {
    this.#facts = facts;
  }

  /** The time on which the nodes should agree. */
  get timeMs(): number {
    return medianTimeMs(this.#facts.hosts(), this.#facts.nowMs());
  }

  /** False if half of the wall clocks were moved. Then nothing is promised about what expires. */
  get isTimeSound(): boolean {
    const hosts = this.#facts.hosts();
    const moved = hosts.filter(isWrong);
    this.#isTimeSound &&=
      2 * moved.length < hosts.length && (moved.length === 0 || !this.#facts.changesRing());
    return this.#isTimeSound;
  }

  /**
   * Whether also all running nodes have heard enough clocks. A node that starts has only its own. While
   * others are away or not connected yet, half of the clocks that it hears can be wrong.
   */
  get isTimeKnown(): boolean {
    const running = this.#facts.hosts().flatMap((host) => (host.node === undefined ? [] : host));
    const isMostlyRight = 2 * running.filter(isWrong).length < running.length;
    const clocks = running.map(({ node }) => node!.clusterClock);
    if (!isMostlyRight || !this.isTimeSound || !clocks.every((clock) => clock.isSure())) return false;
    return !this.#facts.hosts().some(isWrong) || clocks.every((clock) => clock.hasHeardAll());
  }

  isOver(record: KeyRecord): boolean {
    const endedMs = forgetAt(record);
    return endedMs <= this.timeMs || (endedMs < Infinity && !this.isTimeSound);
  }

  /**
   * Whether what this write left may have ended by now. A delete ends with the values that it has replaced.
   * If the clocks are wrong, that can be at once, before `look` finds it.
   */
  mayHaveEnded(writeId: string): boolean {
    const write = this.#facts.write(writeId);
    if (write?.kind === "delete") return this.#facts.expires() && !this.isTimeSound;
    if (write?.ttlMs === undefined) return false;
    const { expiresAtMs, invokedMs, ttlMs } = write;
    // Without an answer, nobody knows by which clock the expiry was set. A node that starts has only its own.
    const isOver =
      expiresAtMs === undefined
        ? invokedMs + ttlMs <= this.#facts.nowMs() + MAX_TIME_ERROR_MS || this.#facts.hosts().some(isWrong)
        : expiresAtMs <= this.timeMs + MAX_TIME_ERROR_MS;
    return isOver || !this.isTimeSound;
  }

  coverageAt(place: string): VectorClock {
    return this.#ended.get(place)?.coverage ?? emptyVectorClock;
  }

  /** The writes that were there when their record ended. */
  writesAt(place: string): ReadonlySet<string> {
    return this.#ended.get(place)?.writes ?? new Set();
  }

  /** Call this often. It looks at all disks once a second, long before a node removes what has ended. */
  look(): void {
    const nowMs = this.#facts.nowMs();
    if (nowMs - this.#lookedMs < LOOK_MS) return;
    this.#lookedMs = nowMs;
    for (const { disk } of this.#facts.hosts())
      for (const { rows } of [disk.data, disk.hints])
        for (const [place, row] of rows) {
          const record = soundRecord(row);
          if (record !== undefined && this.isOver(record)) this.#end(place, record);
        }
  }

  #end(place: string, record: KeyRecord): void {
    const before = this.#ended.get(place);
    const writes = new Set([...(before?.writes ?? []), ...record.siblings.map(({ requestId }) => requestId)]);
    if (before !== undefined && includes(before.coverage, record.coverage)) {
      if (writes.size === before.writes.size) return;
    }
    const coverage = join(before?.coverage ?? emptyVectorClock, record.coverage);
    this.#ended.set(place, { coverage, writes });
    forgetEverywhere(this.#facts.hosts(), place, coverage);
    for (const { id, disk } of this.#facts.hosts())
      for (const { rows } of [disk.data, disk.hints]) {
        const row = rows.get(place);
        const value = row && this.#valueReplacedBy(record, soundRecord(row));
        if (value === undefined) continue;
        const detail = `${id.slice(-2)} holds ${value}, which outlives the record that has replaced it`;
        this.#facts.violated("forgotten_too_early", detail);
      }
  }

  #valueReplacedBy(record: KeyRecord, held: KeyRecord | undefined): string | undefined {
    const endedMs = forgetAt(record);
    const value = held?.siblings.find(
      ({ dot, tombstone, lifetime, requestId }) =>
        !tombstone &&
        lifetime.expiresAtMs > endedMs &&
        covers(record.coverage, dot) &&
        !record.siblings.some((own) => sameDot(own.dot, dot)) &&
        // If a client sent a write twice, it may have two dots, each with its own end.
        !this.#facts.wasRetried(requestId),
    );
    return value && `${value.requestId} (${nameOf(value.dot)})`;
  }
}

/** Whether the wall clock of this host has jumped. */
export function isWrong({ quartz }: SimulatedHost): boolean {
  return Math.abs(quartz.wallOffsetMs) > MAX_WALL_ERROR_MS;
}

const LOOK_MS = 1_000;
/** No clock begins with a larger error (cluster.ts). */
const MAX_WALL_ERROR_MS = 5_000;
/** Two nodes may disagree by this about the time. Messages that tell it can be late. */
export const MAX_TIME_ERROR_MS = 10_000;

/** From now on, no disk needs to have this. */
export function forgetEverywhere(hosts: readonly SimulatedHost[], place: string, coverage: VectorClock): void {
  for (const { forgotten } of hosts)
    forgotten.set(place, join(forgotten.get(place) ?? emptyVectorClock, coverage));
}

/** The time on which the nodes should agree: the lower median of all wall clocks. */
function medianTimeMs(hosts: readonly SimulatedHost[], nowMs: number): number {
  const offsets = hosts.map(({ quartz }) => quartz.wallOffsetMs).sort((a, b) => a - b);
  return WALL_ORIGIN_MS + nowMs + offsets[(offsets.length - 1) >> 1]!;
}
