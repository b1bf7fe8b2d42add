import type { StoredRow } from "../../../node/core/ports/database.ts";
import { SEAL } from "../../../node/core/repair/gc-protocol.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { isOver } from "../../../node/core/version/gc.ts";
import { endsAt, goesByItself, isTombstone, type KeyRecord } from "../../../node/core/version/record.ts";
import {
  type VectorClock,
  covers,
  emptyVectorClock,
  includes,
  join,
} from "../../../node/core/version/vector-clock.ts";
import { nameOf } from "../workload/dot-registry.ts";
import { type Changes, placeOf } from "../world/simulated-disk.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { forgetEverywhere, isWrong } from "./ended-records.ts";
import { soundRecord } from "./sound-record.ts";

export interface SealFacts {
  hosts(): readonly SimulatedHost[];
  /** Whether the expiry sweep may purge this record by now, in which case it needs no GC round. */
  isOver(record: KeyRecord): boolean;
  /** Cluster time. */
  timeMs(): number;
  changesRing(): boolean;
  /** The time since the disk lost data or was rolled back. Infinity if that never happened. */
  destroyedAgoMs(host: SimulatedHost): number;
  violated(kind: "sealed_too_early" | "sealed_value_resurrected", detail: string): void;
  /** Called when a key is written again after part of its history was purged. */
  writtenAgain(): void;
}

/**
 * I3 for tombstone GC. When the first purge request for a deleted key is sent, no disk may hold a value that
 * the tombstone deleted, and no disk may store one later. The other checkers treat purged writes as present
 * on every node (durable-copies.ts).
 */
export class SealLedger {
  readonly #facts: SealFacts;
  readonly #forgotten = new Map<string, Forgotten>();
  #rounds = 0;

  constructor(facts: SealFacts) {
    this.#facts = facts;
  }

  /** The number of purges so far. */
  get rounds(): number {
    return this.#rounds;
  }

  /** The vector clock of everything that was purged from this row. */
  coverageAt(place: string): VectorClock {
    return this.#forgotten.get(place)?.coverage ?? emptyVectorClock;
  }

  /** The IDs of the deletes whose tombstones were purged from this row. */
  writesAt(place: string): ReadonlySet<string> {
    return this.#forgotten.get(place)?.writes ?? new Set();
  }

  /** Inspects an outgoing message and returns whether it is a purge request. */
  sent(message: Uint8Array): boolean {
    if (message[0] !== KIND.seal) return false;
    const { request } = decodeRequest(SEAL, decodeEnvelope(message));
    if (request.kind !== "seal") return false;
    for (const row of request.rows)
      if (isOver(row)) this.#forget(placeOf(row.position), row.coverage, this.#writesOf(row.position));
    return true;
  }

  /** Must be called before the changes are applied to the file. */
  dataDurable(host: SimulatedHost, changes: Changes): void {
    for (const [place, row] of changes) {
      const before = host.disk.data.rows.get(place);
      const record = before && soundRecord(before);
      // A single-node cluster purges without sending a request, so deleted rows count as purges too. If the
      // ring changes, nodes also delete rows that they no longer own, so deletions then count only on a sole
      // member.
      const members = host.node?.ring.current()?.members ?? [];
      const isSealed = !this.#facts.changesRing() || (members.length === 1 && members[0]!.id === host.id);
      const isGone = row === undefined && record !== undefined && !this.#facts.isOver(record);
      if (isSealed && isGone && isTombstone(record)) this.#forget(place, record.coverage, writesOf(record));
      this.#look(host, place, row);
    }
  }

  hintsDurable(host: SimulatedHost, changes: Changes): void {
    for (const [place, row] of changes) this.#look(host, place, row);
  }

  #forget(place: string, coverage: VectorClock, writes: Iterable<string>): void {
    const before = this.#forgotten.get(place);
    if (before !== undefined && includes(before.coverage, coverage)) return;
    const forgotten = {
      coverage: before === undefined ? coverage : join(before.coverage, coverage),
      writes: new Set([...(before?.writes ?? []), ...writes]),
    };
    this.#forgotten.set(place, forgotten);
    this.#rounds += 1;
    forgetEverywhere(this.#facts.hosts(), place, forgotten.coverage);
    for (const host of this.#facts.hosts()) {
      // A snapshot may be restored between two purge requests of one round. `#checkRow` detects it if one of
      // its rows is replicated.
      if (this.#facts.destroyedAgoMs(host) < ORDERS_MS) continue;
      for (const { rows } of [host.disk.data, host.disk.hints]) {
        const row = rows.get(place);
        const record = row && soundRecord(row);
        const value = record && deletedValue(record, coverage, this.#facts.timeMs());
        if (value === undefined) continue;
        const detail = `${host.id.slice(-2)} holds ${value}, whose tombstone others are told to forget`;
        this.#facts.violated("sealed_too_early", detail);
      }
    }
  }

  #writesOf(position: Uint8Array): string[] {
    const place = placeOf(position);
    const rows = this.#facts.hosts().flatMap(({ disk }) => disk.data.rows.get(place) ?? []);
    return rows.flatMap((row) => writesOf(soundRecord(row)));
  }

  #look(host: SimulatedHost, place: string, row: StoredRow | undefined): void {
    const forgotten = this.#forgotten.get(place);
    const record = row && soundRecord(row);
    if (forgotten === undefined || record === undefined) return;
    const value = deletedValue(record, forgotten.coverage, this.#facts.timeMs());
    if (value === undefined && !isTombstone(record)) this.#facts.writtenAgain();
    if (value === undefined) return;
    this.#facts.violated(
      "sealed_value_resurrected",
      `${host.id.slice(-2)} stores ${value}, which was sealed`,
    );
  }
}

/** All purge requests of one round are sent within this time. The next round's grace period is longer. */
const ORDERS_MS = 30_000;

interface Forgotten {
  readonly coverage: VectorClock;
  readonly writes: ReadonlySet<string>;
}

/** Finds a purged value that a read at `nowMs` would still return. */
function deletedValue({ siblings }: KeyRecord, sealed: VectorClock, nowMs: number): string | undefined {
  const value = siblings.find(({ dot, lifetime }) => lifetime.expiresAtMs > nowMs && covers(sealed, dot));
  return value && `${value.requestId} (${nameOf(value.dot)})`;
}

function writesOf(record: KeyRecord | undefined): string[] {
  return (record?.siblings ?? []).filter(({ tombstone }) => tombstone).map(({ requestId }) => requestId);
}

/**
 * Finds a tombstone that has not been purged. Corrupt rows are ignored because they remain if no other
 * replica exists. After a wall clock jump, tombstones that wait for their expiry time are ignored too.
 */
export function tombstonesLeft(hosts: readonly SimulatedHost[]): string | undefined {
  const isTimeTrusted = !hosts.some(isWrong);
  for (const { id, disk } of hosts) {
    for (const { rows } of [disk.data, disk.hints])
      for (const row of rows.values()) {
        const record = soundRecord(row);
        if (record === undefined || !isTombstone(record)) continue;
        if (!isTimeTrusted && (endsAt(record) > 0 || goesByItself(record))) continue;
        return `${id.slice(-2)} still has a tombstone of ${new TextDecoder().decode(record.key)}`;
      }
  }
  return undefined;
}
