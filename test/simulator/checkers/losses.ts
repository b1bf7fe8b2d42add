import { covers } from "../../../node/core/version/vector-clock.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { PreferenceList } from "../../../node/core/ring/ring.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { durableCopies } from "./durable-copies.ts";

export interface LossFacts {
  hosts(): readonly SimulatedHost[];
  host(node: NodeId): SimulatedHost;
  keys(): readonly string[];
  dotsOf(key: string): readonly KnownDot[];
  preferenceList(key: string): PreferenceList;
  hasLost(node: NodeId): boolean;
  /** The hash of the latest active ring. Under a different ring, the lost keys have different owners. */
  ringNow(): string;
  /** Whether all nodes have been up, connected and free of disruptions for this long. */
  isCalmSince(durationMs: number): boolean;
  /**
   * Whether this node's Merkle tree was corrupted, in which case anti-entropy may have missed rows that
   * differ.
   */
  isTreeSpoilt(node: NodeId): boolean;
  violated(kind: "whole_too_early", detail: string): void;
  /** Called when a lost write is checked on a node that reports the end of its recovery. */
  checked(): void;
}

/**
 * I13, second half: a replica that lost its data does not count toward read quorums until it has recovered,
 * so earlier guarantees still hold. If N-R+1 owners, including the one that lost it, had a write before the
 * loss, a read from R replicas still returns it.
 *
 * A node must detect an emptied database by itself. A rollback to an older database can be detected only if
 * another node remembers what is missing, so that case is checked only if no other node has restarted.
 */
export class LossLedger {
  readonly #facts: LossFacts;
  /**
   * By key: the dots that an owner had just before it lost data, and the owners that had them at the time.
   */
  readonly #promises = new Map<string, LostDot[]>();
  /** Nodes that lost individual rows. Only the scrub detects that, after some delay. */
  readonly #gnawed = new Set<NodeId>();

  constructor(facts: LossFacts) {
    this.#facts = facts;
  }

  /** Must be called just before a host loses its data.db. */
  loses(loser: NodeId, how: LostDot["how"]): void {
    const { host, keys, dotsOf, preferenceList } = this.#facts;
    if (how === "rolled back") this.#knowledgeLost(loser);
    for (const key of keys()) {
      const { owners } = preferenceList(key);
      if (!owners.includes(loser)) continue;
      const copies = owners.map((owner) => ({ owner, copy: durableCopies(host(owner), key).data }));
      for (const known of dotsOf(key)) {
        const holders = copies
          .filter(({ copy }) => copy !== undefined && covers(copy.coverage, known.dot))
          .map(({ owner }) => owner);
        if (!holders.includes(loser) || holders.length < 2) continue;
        const promises = this.#promises.get(key);
        const lost = { known, how, loser, holders, ring: this.#facts.ringNow() };
        if (promises === undefined) this.#promises.set(key, [lost]);
        else promises.push(lost);
      }
    }
  }

  /** A restored older database does not contain the node's record of its earlier data losses. */
  #knowledgeLost(loser: NodeId): void {
    for (const [key, promises] of this.#promises) {
      const forgotten = promises.map((lost) =>
        lost.loser === loser ? { ...lost, how: "rolled back" as const } : lost,
      );
      this.#promises.set(key, forgotten);
    }
  }

  /** Called when a host loses a row or one of its rows is corrupted. */
  gnaws(host: NodeId): void {
    this.#gnawed.add(host);
  }

  /**
   * Called when a node reports that it has recovered. It must have every lost write that an intact peer
   * replica had throughout. Reads rarely expose an error here, because hints or another anti-entropy exchange
   * soon deliver the rest.
   */
  recovered(loser: NodeId): void {
    const { host, hasLost, isTreeSpoilt, violated, checked } = this.#facts;
    if (this.#gnawed.has(loser) || isTreeSpoilt(loser)) return;
    for (const [key, promises] of this.#promises) {
      const copy = durableCopies(host(loser), key).data;
      for (const { known, holders, loser: whose, ring } of promises) {
        const keepers = holders.filter((holder) => !hasLost(holder) && !isTreeSpoilt(holder));
        if (whose !== loser || keepers.length === 0 || ring !== this.#facts.ringNow()) continue;
        checked();
        if (copy !== undefined && covers(copy.coverage, known.dot)) continue;
        const from = keepers.map((keeper) => keeper.slice(-2)).join(" ");
        const detail = `${loser.slice(-2)} is whole and lacks ${known.writeId} of ${key}, which ${from} had`;
        violated("whole_too_early", detail);
      }
    }
  }

  /** Returns the dots that a read of this key starting now must cover, even though an owner has lost them. */
  promised(key: string, enough: number): KnownDot[] {
    const { hosts, hasLost, isCalmSince, preferenceList } = this.#facts;
    const lost = this.#promises.get(key);
    if (lost === undefined) return [];
    const losers = preferenceList(key).owners.filter(hasLost);
    // If two owners lost data, one of them may have recovered from the other.
    if (losers.length > 1 || losers.some((owner) => this.#gnawed.has(owner))) return [];
    return lost
      .filter(({ holders, how, loser, ring }) => {
        if (ring !== this.#facts.ringNow()) return false;
        const isRemembered = hosts().every(
          ({ id, incarnation }) => id === loser || incarnation?.number === 1,
        );
        return holders.length >= enough && (how === "emptied" || (isRemembered && isCalmSince(CALM_MS)));
      })
      .map(({ known }) => known);
  }
}

/** Long enough for every peer to notify a restarted node of the writes that it had acknowledged. */
const CALM_MS = 3_000;

interface LostDot {
  readonly known: KnownDot;
  readonly loser: NodeId;
  readonly how: "emptied" | "rolled back";
  /** The owners that had the dot, including the one that lost it. */
  readonly holders: readonly NodeId[];
  readonly ring: string;
}
