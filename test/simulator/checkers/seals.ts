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
  /** Whether the clock removes this record by now. Then no seal round is needed. */
  isOver(record: KeyRecord): boolean;
  /** Cluster time. */
  timeMs(): number;
  changesRing(): boolean;
  /** How long ago the disk lost its copies, or got old ones. Infinity if it never did. */
  destroyedAgoMs(host: SimulatedHost): number;
  violated(kind: "sealed_too_early" | "sealed_value_resurrected", detail: string): void;
  /** A key is written after something of it was forgotten. */
  writtenAgain(): void;
}

/**
 * I3, seal rounds. When the first node is told to forget a deleted key, no disk may hold a value that the
 * tombstone deleted. No disk may store one later either. For all other checks, every node still counts as
 * knowing what was forgotten (durable-copies.ts).
 */
export class SealLedger {
  readonly #facts: SealFacts;
  readonly #forgotten = new Map<string, Forgotten>();
  #rounds = 0;

  constructor(facts: SealFacts) {
    this.#facts = facts;
  }

  /** How often members were told to forget something. */
  get rounds(): number {
    return this.#rounds;
  }

  /** What was forgotten of the key at this place. */
  coverageAt(place: string): VectorClock {
    return this.#forgotten.get(place)?.coverage ?? emptyVectorClock;
  }

  /** The deletes whose tombstones were forgotten. These tombstones existed until then. */
  writesAt(place: string): ReadonlySet<string> {
    return this.#forgotten.get(place)?.writes ?? new Set();
  }

  /** Whether this message tells a node to forget something. */
  sent(message: Uint8Array): boolean {
    if (message[0] !== KIND.seal) return false;
    const { request } = decodeRequest(SEAL, decodeEnvelope(message));
    if (request.kind !== "seal") return false;
    for (const row of request.rows)
      if (isOver(row)) this.#forget(placeOf(row.position), row.coverage, this.#writesOf(row.position));
    return true;
  }

  /** Call this before the file has the rows. */
  dataDurable(host: SimulatedHost, changes: Changes): void {
    for (const [place, row] of changes) {
      const before = host.disk.data.rows.get(place);
      const record = before && soundRecord(before);
      // A node that is alone gets no message to forget. If the ring changes, nodes also remove rows that
      // others own. So then only a node that is alone counts here.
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
      // An old copy may come back between two orders of a round. `#look` sees it if a row of it spreads.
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

/** The orders of one round are sent within this time. The next round pauses for longer before its own. */
const ORDERS_MS = 30_000;

interface Forgotten {
  readonly coverage: VectorClock;
  readonly writes: ReadonlySet<string>;
}

/** A purged value that a read at `nowMs` would still return. */
function deletedValue({ siblings }: KeyRecord, sealed: VectorClock, nowMs: number): string | undefined {
  const value = siblings.find(({ dot, lifetime }) => lifetime.expiresAtMs > nowMs && covers(sealed, dot));
  return value && `${value.requestId} (${nameOf(value.dot)})`;
}

function writesOf(record: KeyRecord | undefined): string[] {
  return (record?.siblings ?? []).filter(({ tombstone }) => tombstone).map(({ requestId }) => requestId);
}

/**
 * Finds a tombstone that is left in a table. A corrupt row does not count, because it stays if it has no other
 * copy. Neither does a tombstone that waits for the clock after a wall clock has jumped.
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
