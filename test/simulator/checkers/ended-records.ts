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
 * Checks records that the expiry sweep purges. Once a record is purgeable, no disk needs to store it, so the
 * other checkers treat it as present on every node (durable-copies.ts). At that time, no disk may hold a
 * visible value that the record superseded. A later renewal of the record's own value may still exist
 * elsewhere.
 */
export class EndLedger {
  readonly #facts: EndFacts;
  readonly #ended = new Map<string, { readonly coverage: VectorClock; readonly writes: ReadonlySet<string> }>();
  #lookedMs = Number.NEGATIVE_INFINITY;
  #isTimeSound = true;

  constructor(facts: EndFacts) {
    this.#facts = facts;
  }

  /** The cluster time that the nodes should agree on. */
  get timeMs(): number {
    return medianTimeMs(this.#facts.hosts(), this.#facts.nowMs());
  }

  /** False once half of the wall clocks have jumped, after which expiry guarantees do not apply. */
  get isTimeSound(): boolean {
    const hosts = this.#facts.hosts();
    const moved = hosts.filter(isWrong);
    this.#isTimeSound &&=
      2 * moved.length < hosts.length && (moved.length === 0 || !this.#facts.changesRing());
    return this.#isTimeSound;
  }

  /**
   * Whether, in addition, every running node has sampled enough clocks. A node starts with only its own, and
   * while other nodes are down or not yet connected, half of the clocks that it samples can be wrong.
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
   * Whether the result of this write may have expired by now. A delete expires with the values that it
   * superseded, which can happen immediately, before `poll` notices, if the clocks are wrong.
   */
  mayHaveEnded(writeId: string): boolean {
    const write = this.#facts.write(writeId);
    if (write?.kind === "delete") return this.#facts.expires() && !this.isTimeSound;
    if (write?.ttlMs === undefined) return false;
    const { expiresAtMs, invokedMs, ttlMs } = write;
    // Without a response it is unknown which clock set the expiry time, and a node that has just started uses
    // only its own.
    const isOver =
      expiresAtMs === undefined
        ? invokedMs + ttlMs <= this.#facts.nowMs() + MAX_TIME_ERROR_MS || this.#facts.hosts().some(isWrong)
        : expiresAtMs <= this.timeMs + MAX_TIME_ERROR_MS;
    return isOver || !this.isTimeSound;
  }

  coverageAt(place: string): VectorClock {
    return this.#ended.get(place)?.coverage ?? emptyVectorClock;
  }

  /** The IDs of the writes that were in the record when it became purgeable. */
  writesAt(place: string): ReadonlySet<string> {
    return this.#ended.get(place)?.writes ?? new Set();
  }

  /**
   * Call this frequently. It scans all disks once per second, long before a node purges an expired record.
   */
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
        // A retried write may have two dots, each with its own expiry time.
        !this.#facts.wasRetried(requestId),
    );
    return value && `${value.requestId} (${nameOf(value.dot)})`;
  }
}

/** Whether this host's wall clock has jumped. */
export function isWrong({ quartz }: SimulatedHost): boolean {
  return Math.abs(quartz.wallOffsetMs) > MAX_WALL_ERROR_MS;
}

const LOOK_MS = 1_000;
/** The maximum initial offset of a wall clock (cluster.ts). */
const MAX_WALL_ERROR_MS = 5_000;
/** The maximum difference in cluster time between two nodes, given that clock samples can be delayed. */
export const MAX_TIME_ERROR_MS = 10_000;

/** Records that no disk needs to store the writes covered by this vector clock anymore. */
export function forgetEverywhere(hosts: readonly SimulatedHost[], place: string, coverage: VectorClock): void {
  for (const { forgotten } of hosts)
    forgotten.set(place, join(forgotten.get(place) ?? emptyVectorClock, coverage));
}

/** Computes the cluster time that the nodes should agree on: the lower median of all wall clocks. */
function medianTimeMs(hosts: readonly SimulatedHost[], nowMs: number): number {
  const offsets = hosts.map(({ quartz }) => quartz.wallOffsetMs).sort((a, b) => a - b);
  return WALL_ORIGIN_MS + nowMs + offsets[(offsets.length - 1) >> 1]!;
}
