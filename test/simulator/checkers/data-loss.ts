import { covers } from "../../../node/core/version/vector-clock.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { PreferenceList } from "../../../node/core/ring/ring.ts";
import { isIntact } from "../../../node/core/storage/rows.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { readDurableRecords, rowKeyFor } from "./durable-records.ts";

export interface DataLossCheckerDeps {
  hosts(): readonly SimulatedHost[];
  host(node: NodeId): SimulatedHost;
  keys(): readonly string[];
  dotsOf(key: string): readonly KnownDot[];
  preferenceList(key: string): PreferenceList;
  hasLostData(node: NodeId): boolean;
  changesRing(): boolean;
  /** The hash of the latest active ring. Under a different ring, the lost keys have different owners. */
  currentRingHash(): string;
  /** Whether all nodes have been up, connected and free of disruptions for this long. */
  isStableFor(durationMs: number): boolean;
  /**
   * Whether this node's Merkle tree was corrupted, in which case anti-entropy may have missed rows that
   * differ.
   */
  isTreeCorrupt(node: NodeId): boolean;
  reportViolation(kind: "recovered_too_early", detail: string): void;
  /** Called when a lost write is checked on a node that reports its partition as recovered. */
  onChecked(): void;
}

/**
 * I13, second half: a replica that lost its data does not count toward read quorums until it has recovered,
 * so earlier guarantees still hold. If N-R+1 owners, including the one that lost it, had a write before the
 * loss, a read from R replicas still returns it.
 *
 * A node must detect an emptied database by itself. A rollback to an older database can be detected only if
 * another node remembers what is missing, so that case is checked only if no other node has restarted.
 *
 * The same holds for a single corrupt row, until it is valid again.
 */
export class DataLossChecker {
  readonly #deps: DataLossCheckerDeps;
  /**
   * By key: the dots that an owner had just before it lost data, and the owners that had them at the time.
   */
  readonly #lostDots = new Map<string, LostDot[]>();
  /** Nodes that lost individual rows. Only the scrub detects that, after some delay. */
  readonly #nodesWithLostRows = new Set<NodeId>();
  /** By key: the dots of a row that is corrupt or partial. */
  readonly #corruptDots = new Map<string, LostDot[]>();

  constructor(deps: DataLossCheckerDeps) {
    this.#deps = deps;
  }

  /** Must be called just before a host loses its data.db. */
  onDatabaseLoss(affectedNode: NodeId, how: LostDot["how"]): void {
    if (how === "rolled back") this.#markLossesRolledBack(affectedNode);
    this.#corruptDots.clear();
    for (const key of this.#deps.keys())
      this.#lostDots.set(key, [
        ...(this.#lostDots.get(key) ?? []),
        ...this.#dotsHeld(key, affectedNode, how),
      ]);
  }

  /** The dots that this owner and at least one other have. */
  #dotsHeld(key: string, affectedNode: NodeId, how: LostDot["how"]): LostDot[] {
    const { host, dotsOf, preferenceList, currentRingHash } = this.#deps;
    const { owners } = preferenceList(key);
    if (!owners.includes(affectedNode)) return [];
    const replicas = owners.map((owner) => ({ owner, record: readDurableRecords(host(owner), key).data }));
    return dotsOf(key).flatMap((knownDot) => {
      const holders = replicas
        .filter(({ record }) => record !== undefined && covers(record.vectorClock, knownDot.dot))
        .map(({ owner }) => owner);
      if (!holders.includes(affectedNode) || holders.length < 2) return [];
      return { knownDot, how, affectedNode, holders, ring: currentRingHash() };
    });
  }

  /** A restored older database does not contain the node's record of its earlier data losses. */
  #markLossesRolledBack(affectedNode: NodeId): void {
    for (const [key, lostDots] of this.#lostDots) {
      const rolledBack = lostDots.map((lostDot) =>
        lostDot.affectedNode === affectedNode ? { ...lostDot, how: "rolled back" as const } : lostDot,
      );
      this.#lostDots.set(key, rolledBack);
    }
  }

  /** Must be called just before a host loses a row or one of its rows is corrupted. */
  onRowLoss(node: NodeId, rowKey: string, isCorruptReplica: boolean): void {
    this.#nodesWithLostRows.add(node);
    const key = this.#deps.keys().find((each) => rowKeyFor(each) === rowKey);
    if (key === undefined) return;
    // The repair of a row does not wait for an owner that is being removed.
    if (!isCorruptReplica || this.#deps.changesRing()) this.#corruptDots.delete(key);
    else this.#corruptDots.set(key, this.#dotsHeld(key, node, "corrupted"));
  }

  /** A row that was corrupt and is valid again must have every lost write that an intact peer replica still has. */
  onDataCommit(host: SimulatedHost): void {
    for (const [key, lostDots] of this.#corruptDots) {
      if (lostDots[0]?.affectedNode !== host.id) continue;
      const row = host.disk.data.rows.get(rowKeyFor(key));
      if (row !== undefined && !isIntact(row, simulatedHash)) continue;
      const missing = this.#survivingDots(key).find((lostDot) => !this.#has(host.id, key, lostDot));
      this.#corruptDots.delete(key);
      if (row === undefined || missing === undefined) continue;
      const detail = `the row of ${key} on ${host.id.slice(-2)} counts as repaired but lacks ${missing.knownDot.writeId}`;
      this.#deps.reportViolation("recovered_too_early", detail);
    }
  }

  /** The dots of the key's corrupt row that all of their other holders still have. */
  #survivingDots(key: string): LostDot[] {
    return (this.#corruptDots.get(key) ?? []).filter((lostDot) =>
      lostDot.holders.every(
        (holder) =>
          holder === lostDot.affectedNode ||
          (!this.#deps.hasLostData(holder) && this.#has(holder, key, lostDot)),
      ),
    );
  }

  #has(node: NodeId, key: string, { knownDot }: LostDot): boolean {
    const record = readDurableRecords(this.#deps.host(node), key).data;
    return record !== undefined && covers(record.vectorClock, knownDot.dot);
  }

  /**
   * In the partitions that a node reports as recovered, it must have every lost write that an intact peer
   * replica had throughout. Reads rarely expose an error here, because hints or another anti-entropy exchange
   * soon deliver the rest.
   */
  checkRecovered(affectedNode: NodeId, isRecovered: (partition: number) => boolean): void {
    const { host, hasLostData, isTreeCorrupt, reportViolation, onChecked } = this.#deps;
    if (this.#nodesWithLostRows.has(affectedNode) || isTreeCorrupt(affectedNode)) return;
    for (const [key, lostDots] of this.#lostDots) {
      if (!isRecovered(this.#deps.preferenceList(key).partition)) continue;
      const record = readDurableRecords(host(affectedNode), key).data;
      for (const { knownDot, holders, affectedNode: lostOn, ring } of lostDots) {
        const intactHolders = holders.filter((holder) => !hasLostData(holder) && !isTreeCorrupt(holder));
        if (lostOn !== affectedNode || intactHolders.length === 0 || ring !== this.#deps.currentRingHash())
          continue;
        onChecked();
        if (record !== undefined && covers(record.vectorClock, knownDot.dot)) continue;
        const holderNames = intactHolders.map((holder) => holder.slice(-2)).join(" ");
        const detail = `${affectedNode.slice(-2)} counts as recovered but lacks ${knownDot.writeId} of ${key}, which ${holderNames} had`;
        reportViolation("recovered_too_early", detail);
      }
    }
  }

  /** Returns the dots that a read of this key starting now must cover, even though an owner has lost them. */
  guaranteedDots(key: string, minHolders: number): KnownDot[] {
    const { hosts, hasLostData, isStableFor, preferenceList } = this.#deps;
    const affectedOwners = preferenceList(key).owners.filter(hasLostData);
    // If two owners lost data, one of them may have recovered from the other.
    if (affectedOwners.length > 1) return [];
    if (affectedOwners.some((owner) => this.#nodesWithLostRows.has(owner)))
      return this.#survivingDots(key).flatMap(({ holders, knownDot }) =>
        holders.length >= minHolders ? knownDot : [],
      );
    return (this.#lostDots.get(key) ?? [])
      .filter(({ holders, how, affectedNode, ring }) => {
        if (ring !== this.#deps.currentRingHash()) return false;
        const havePeersStayedUp = hosts().every(
          ({ id, incarnation }) => id === affectedNode || incarnation?.number === 1,
        );
        return (
          holders.length >= minHolders && (how === "emptied" || (havePeersStayedUp && isStableFor(STABLE_MS)))
        );
      })
      .map(({ knownDot }) => knownDot);
  }
}

/** Long enough for every peer to notify a restarted node of the writes that it had acknowledged. */
const STABLE_MS = 3_000;

interface LostDot {
  readonly knownDot: KnownDot;
  readonly affectedNode: NodeId;
  readonly how: "emptied" | "rolled back" | "corrupted";
  /** The owners that had the dot, including the one that lost it. */
  readonly holders: readonly NodeId[];
  readonly ring: string;
}
