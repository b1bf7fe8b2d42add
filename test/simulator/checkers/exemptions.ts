import { compareBytes } from "../../../node/core/codec/bytes.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import { merge } from "../../../node/core/version/record.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { rowKeyFor } from "./durable-records.ts";
import type { Excuse } from "./excuses.ts";
import { decodeValidRecord } from "./valid-record.ts";

/** The events after which a read can miss a write although their quorums overlap (docs/guarantees.md). */
type Exemption = Extract<Excuse, "two lost disks" | "undetected rollback" | "damaged row">;

interface ExemptionsDeps {
  readonly loop: { readonly nowMs: number };
  readonly hasChangedRing: boolean;
  readonly hosts: readonly SimulatedHost[];
  readonly members: readonly SimulatedHost[];
  preferenceList(key: string): { readonly owners: readonly NodeId[] };
}

interface Loss {
  readonly node: NodeId;
  readonly atMs: number;
  /** The rows that the node does not know to be lost until `detectedMs`. */
  readonly rowKeys: readonly string[];
  detectedMs: number;
  recoveredMs: number;
}

interface RowLoss {
  readonly node: NodeId;
  readonly rowKey: string;
  readonly atMs: number;
  /** Otherwise it has vanished, which its node cannot notice. */
  readonly isCorrupt: boolean;
  /** The other nodes that had an intact copy of everything in the row. */
  readonly copies: readonly NodeId[];
}

/** Records those events. Each exempts only the keys that it can affect, and only from its time on. */
export class Exemptions {
  readonly #cluster: ExemptionsDeps;
  readonly #losses: Loss[] = [];
  readonly #rowLosses: RowLoss[] = [];

  constructor(cluster: ExemptionsDeps) {
    this.#cluster = cluster;
  }

  /** The host loses data.db, or has it rolled back. A node must notice an empty database, so that has no `rowKeys`. */
  onLoss({ id }: SimulatedHost, rowKeys: readonly string[] = []): void {
    const atMs = this.#cluster.loop.nowMs;
    this.#losses.push({ node: id, atMs, rowKeys, detectedMs: Infinity, recoveredMs: Infinity });
  }

  /** Must be called just before the row is damaged. */
  onRowLoss(host: SimulatedHost, rowKey: string, isCorrupt: boolean): void {
    const read = ({ disk }: SimulatedHost) => {
      const row = disk.data.rows.get(rowKey);
      return row && decodeValidRecord(row);
    };
    const record = read(host);
    if (record === undefined && isCorrupt) return;
    const copies = this.#cluster.hosts.flatMap((other) => {
      const copy = other === host ? undefined : read(other);
      const isCopy =
        record && copy && compareBytes(encodeRecord(merge(copy, record)), encodeRecord(copy)) === 0;
      return isCopy ? [other.id] : [];
    });
    this.#rowLosses.push({ node: host.id, rowKey, atMs: this.#cluster.loop.nowMs, isCorrupt, copies });
  }

  wasCorrupted(key: string): boolean {
    return this.#rowLosses.some(({ rowKey, isCorrupt }) => isCorrupt && rowKey === rowKeyFor(key));
  }

  onRecoveryStarted(node: NodeId): void {
    for (const loss of this.#losses)
      if (loss.node === node) loss.detectedMs = Math.min(loss.detectedMs, this.#cluster.loop.nowMs);
  }

  onRecovered(node: NodeId): void {
    for (const loss of this.#losses)
      if (loss.node === node) loss.recoveredMs = Math.min(loss.recoveredMs, this.#cluster.loop.nowMs);
  }

  /** Returns the first exemption of a key whose requests ran at these times. */
  find(
    key: string,
    requests: readonly { readonly startMs: number; readonly endMs: number }[],
  ): { readonly reason: Exemption; readonly sinceMs: number } | undefined {
    const { hasChangedRing, members } = this.#cluster;
    const { owners } = this.#cluster.preferenceList(key);
    const firstMs = Math.min(...requests.map(({ startMs }) => startMs));
    const losses = this.#losses.filter(
      ({ node, recoveredMs }) => (hasChangedRing || owners.includes(node)) && recoveredMs >= firstMs,
    );
    const second = losses.find(({ node, atMs }) =>
      losses.some((first) => first.node !== node && first.atMs <= atMs && atMs < first.recoveredMs),
    );
    const undetected = losses.find(
      ({ rowKeys, atMs, detectedMs }) =>
        rowKeys.includes(rowKeyFor(key)) &&
        requests.some(({ startMs, endMs }) => startMs < detectedMs && endMs > atMs),
    );
    // A corrupt row excuses something only together with another loss or a ring change, and only if each of its copies
    // was then damaged too, or has left the ring with its node.
    const rowLosses = this.#rowLosses.filter(({ rowKey }) => rowKey === rowKeyFor(key));
    const damaged = rowLosses.find(({ node, isCorrupt, atMs, copies }) => {
      if (!isCorrupt) return true;
      const others = [...losses.filter(({ recoveredMs }) => recoveredMs > atMs), ...rowLosses];
      const isGone = (copy: NodeId): boolean =>
        [...this.#losses, ...rowLosses].some((loss) => loss.node === copy && loss.atMs >= atMs) ||
        !members.some(({ id }) => id === copy);
      return (hasChangedRing || others.some((other) => other.node !== node)) && copies.every(isGone);
    });
    const found: { reason: Exemption; sinceMs: number }[] = [
      { reason: "two lost disks", sinceMs: second?.atMs ?? Infinity },
      { reason: "undetected rollback", sinceMs: undetected?.atMs ?? Infinity },
      { reason: "damaged row", sinceMs: damaged?.atMs ?? Infinity },
    ];
    return found.filter(({ sinceMs }) => sinceMs < Infinity).sort((a, b) => a.sinceMs - b.sinceMs)[0];
  }
}
