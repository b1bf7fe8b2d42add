import type { StoredRow } from "../../../node/core/ports/database.ts";
import { eraseExpired, sweepableAt } from "../../../node/core/version/erasure.ts";
import { removableAt, type KeyRecord, type Sibling } from "../../../node/core/version/record.ts";
import {
  type VectorClock,
  covers,
  emptyVectorClock,
  includes,
  join,
  sameDot,
} from "../../../node/core/version/vector-clock.ts";
import { formatDot } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import type { DatabaseFile } from "../../support/virtual/world/simulated-disk.ts";
import type { Changes } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { treeOnDisk } from "../../support/virtual/world/simulated-tree.ts";
import { WALL_ORIGIN_MS } from "../../support/virtual/world/skewed-clock.ts";
import { decodeValidRecord } from "./valid-record.ts";

export interface ExpiryCheckerDeps {
  hosts(): readonly SimulatedHost[];
  /** Includes destroyed hosts, whose clocks have dated what is on the other disks. */
  clockHosts(): readonly SimulatedHost[];
  /** Even if it has been corrected since. */
  hasAnyClockJumped(): boolean;
  /** Virtual time. */
  nowMs(): number;
  changesRing(): boolean;
  /** Whether values in this schedule expire. */
  hasExpiry(): boolean;
  write(id: string): WriteOperation | undefined;
  writeIdOf(version: Sibling): string;
  wasRetried(id: string): boolean;
  reportViolation(kind: "purgeable_too_early" | "expired_too_early", detail: string): void;
}

/**
 * Checks records that the expiry sweep purges. Once a record is purgeable, no disk needs to store it, so the
 * other checkers treat it as present on every node (durable-records.ts). At that time, no disk may hold a
 * visible value that the record superseded. A later renewal of the record's own value may still exist
 * elsewhere.
 */
export class ExpiryChecker {
  readonly #deps: ExpiryCheckerDeps;
  readonly #purgeable = new Map<
    string,
    { readonly vectorClock: VectorClock; readonly writes: ReadonlySet<string> }
  >();
  #lastPollMs = Number.NEGATIVE_INFINITY;
  #areClocksValid = true;
  #latestValidTimeMs = 0;

  constructor(deps: ExpiryCheckerDeps) {
    this.#deps = deps;
  }

  /** The cluster time that the nodes should agree on. */
  get timeMs(): number {
    return medianTimeMs(this.#deps.clockHosts(), this.#deps.nowMs());
  }

  /** The cluster time up to which values have expired. Setting the clocks back does not undo an expiry. */
  get expiredBeforeMs(): number {
    return Math.max(this.timeMs, this.#latestValidTimeMs);
  }

  /** False once half of the wall clocks have jumped, after which expiry guarantees do not apply. */
  get areClocksValid(): boolean {
    const hosts = this.#deps.clockHosts();
    const skewedHosts = hosts.filter(hasClockJumped);
    this.#areClocksValid &&=
      2 * skewedHosts.length < hosts.length && (skewedHosts.length === 0 || !this.#deps.changesRing());
    return this.#areClocksValid;
  }

  /**
   * Whether, in addition, every running node has sampled enough clocks. A node starts with only its own, and
   * while other nodes are down or not yet connected, half of the clocks that it samples can be wrong. What the nodes
   * say about that counts only once a clock has really jumped.
   */
  get isClusterTimeReliable(): boolean {
    if (!this.#deps.hasAnyClockJumped()) return true;
    const running = this.#deps.hosts().flatMap((host) => (host.node === undefined ? [] : host));
    const hasCorrectMajority = 2 * running.filter(hasClockJumped).length < running.length;
    const clocks = running.map(({ node }) => node!.clusterClock);
    if (!hasCorrectMajority || !this.areClocksValid || !clocks.every((clock) => clock.isReliable()))
      return false;
    return !this.#deps.clockHosts().some(hasClockJumped) || clocks.every((clock) => clock.hasAllSamples());
  }

  isPurgeable(record: KeyRecord): boolean {
    const purgeAtMs = removableAt(record);
    return purgeAtMs <= this.timeMs || (purgeAtMs < Infinity && !this.areClocksValid);
  }

  /** The record without the values that some node may have erased by now. Nodes do not sweep at the same moment. */
  withoutExpired(record: KeyRecord): KeyRecord {
    return eraseExpired(record, this.areClocksValid ? this.timeMs : Number.MAX_SAFE_INTEGER);
  }

  /** I23: no row has an erased value that has yet to expire. */
  onWrite({ id }: SimulatedHost, { siblings }: KeyRecord): void {
    const early = siblings.find(({ erased, lifetime }) => erased && lifetime.expiresAtMs > this.timeMs);
    if (early !== undefined && this.areClocksValid)
      this.#deps.reportViolation("expired_too_early", `${id.slice(-2)} has erased ${formatDot(early.dot)}`);
  }

  /**
   * Whether the result of this write may have expired by now. A delete expires with the values that it
   * superseded, which can happen immediately, before `poll` notices, if the clocks are wrong.
   */
  mayHaveExpired(writeId: string): boolean {
    const write = this.#deps.write(writeId);
    if (write?.kind === "delete") return this.#deps.hasExpiry() && !this.areClocksValid;
    if (write?.ttlMs === undefined) return false;
    const { expiresAtMs, invokedMs, ttlMs } = write;
    // Without a response it is unknown which clock set the expiry time, and a node that has just started uses
    // only its own.
    const hasExpired =
      expiresAtMs === undefined
        ? invokedMs + ttlMs <= this.#deps.nowMs() + MAX_TIME_ERROR_MS ||
          this.#deps.clockHosts().some(hasClockJumped)
        : expiresAtMs <= this.timeMs + MAX_TIME_ERROR_MS;
    return hasExpired || !this.areClocksValid;
  }

  vectorClockAt(rowKey: string): VectorClock {
    return this.#purgeable.get(rowKey)?.vectorClock ?? emptyVectorClock;
  }

  /** The IDs of the writes that were in the record when it became purgeable. */
  writesAt(rowKey: string): ReadonlySet<string> {
    return this.#purgeable.get(rowKey)?.writes ?? new Set();
  }

  /**
   * Call this frequently. It scans all disks once per second, long before a node purges an expired record.
   */
  poll(): void {
    const nowMs = this.#deps.nowMs();
    if (nowMs - this.#lastPollMs < POLL_INTERVAL_MS) return;
    this.#lastPollMs = nowMs;
    if (!this.#deps.clockHosts().some(hasClockJumped)) this.#latestValidTimeMs = this.timeMs;
    for (const { disk } of this.#deps.hosts())
      for (const { rows } of [disk.data, disk.hints])
        for (const [rowKey, row] of rows) {
          const record = decodeValidRecord(row);
          if (record !== undefined && this.isPurgeable(record)) this.#markPurgeable(rowKey, record);
        }
  }

  /**
   * Must be called before the changes are applied to the file. After a clock has jumped, a sweep can delete a record
   * before `poll` has seen it.
   */
  onDataCommit({ disk }: SimulatedHost, changes: Changes): void {
    for (const [rowKey, row] of changes) {
      const deleted = row === undefined ? disk.data.rows.get(rowKey) : undefined;
      const record = deleted && decodeValidRecord(deleted);
      if (record !== undefined && this.isPurgeable(record)) this.#markPurgeable(rowKey, record);
    }
  }

  #markPurgeable(rowKey: string, record: KeyRecord): void {
    const before = this.#purgeable.get(rowKey);
    const writes = new Set([
      ...(before?.writes ?? []),
      ...record.siblings.map((each) => this.#deps.writeIdOf(each)),
    ]);
    if (before !== undefined && includes(before.vectorClock, record.vectorClock)) {
      if (writes.size === before.writes.size) return;
    }
    const vectorClock = join(before?.vectorClock ?? emptyVectorClock, record.vectorClock);
    this.#purgeable.set(rowKey, { vectorClock, writes });
    markPurged(this.#deps.hosts(), rowKey, vectorClock);
    for (const { id, disk } of this.#deps.hosts())
      for (const { rows } of [disk.data, disk.hints]) {
        const row = rows.get(rowKey);
        const value = row && this.#findSupersededValue(record, decodeValidRecord(row));
        if (value === undefined) continue;
        const detail = `${id.slice(-2)} holds ${value}, which outlives the record that superseded it`;
        this.#deps.reportViolation("purgeable_too_early", detail);
      }
  }

  #findSupersededValue(record: KeyRecord, stored: KeyRecord | undefined): string | undefined {
    const purgeAtMs = removableAt(record);
    const value = stored?.siblings.find(
      (each) =>
        !each.tombstone &&
        each.lifetime.expiresAtMs > purgeAtMs &&
        covers(record.vectorClock, each.dot) &&
        !record.siblings.some(({ dot }) => sameDot(dot, each.dot)) &&
        // A retried write may have two dots, each with its own expiry time.
        !this.#deps.wasRetried(this.#deps.writeIdOf(each)),
    );
    return value && `${this.#deps.writeIdOf(value)} (${formatDot(value.dot)})`;
  }
}

/** Whether this host's wall clock has jumped. */
export function hasClockJumped({ hardwareClock }: SimulatedHost): boolean {
  return Math.abs(hardwareClock.wallOffsetMs) > MAX_WALL_ERROR_MS;
}

const POLL_INTERVAL_MS = 1_000;
/** The maximum initial offset of a wall clock (cluster.ts). */
const MAX_WALL_ERROR_MS = 5_000;
/** The maximum difference in cluster time between two nodes, given that clock samples can be delayed. */
export const MAX_TIME_ERROR_MS = 10_000;

/** Records that no disk needs to store the writes covered by this vector clock anymore. */
export function markPurged(hosts: readonly SimulatedHost[], rowKey: string, vectorClock: VectorClock): void {
  for (const { purgedClocks } of hosts)
    purgedClocks.set(rowKey, join(purgedClocks.get(rowKey) ?? emptyVectorClock, vectorClock));
}

/** Computes the cluster time that the nodes should agree on: the lower median of all wall clocks. */
function medianTimeMs(hosts: readonly SimulatedHost[], nowMs: number): number {
  const offsets = hosts.map(({ hardwareClock }) => hardwareClock.wallOffsetMs).sort((a, b) => a - b);
  return WALL_ORIGIN_MS + nowMs + offsets[(offsets.length - 1) >> 1]!;
}

const MINUTE_MS = 60_000;

/** Checks that every row that can expire is in the expiry index, at its expiry minute or earlier. */
export function findUnindexedRow({ rows, tree }: DatabaseFile): string | undefined {
  const indexedMinutes = new Map<string, number>();
  for (const [, part] of treeOnDisk({ tree }).merged()) {
    if (part.kind !== "expiry" || part.entry.minute === 0) continue;
    const rowKey = part.entry.position.join();
    indexedMinutes.set(rowKey, Math.min(part.entry.minute, indexedMinutes.get(rowKey) ?? Infinity));
  }
  for (const row of rows.values()) {
    const purgeAtMs = purgeTimeMs(row);
    if (
      purgeAtMs === 0 ||
      (indexedMinutes.get(row.position.join()) ?? Infinity) * MINUTE_MS < purgeAtMs + MINUTE_MS
    )
      continue;
    return "has a row that is missing from the expiry index";
  }
  return undefined;
}

/** When the row becomes purgeable or a value in it expires, or 0 if the expiry sweep never changes it. */
export function purgeTimeMs(row: StoredRow): number {
  const record = decodeValidRecord(row);
  const purgeAtMs = record === undefined ? Infinity : sweepableAt(record);
  return purgeAtMs === Infinity ? 0 : purgeAtMs;
}
