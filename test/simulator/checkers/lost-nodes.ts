import { compareBytes } from "../../../node/core/codec/bytes.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import { stepBetween } from "../../../node/core/reconfig/transitions.ts";
import { computeRoutes } from "../../../node/core/ring/preference-list.ts";
import {
  compareRings,
  isEvicted,
  partitionOf,
  positionOf,
  type Ring,
  votersOf,
} from "../../../node/core/ring/ring.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import { emptyRecord, type KeyRecord, merge } from "../../../node/core/version/record.ts";
import { covers, type Dot, join, type VectorClock } from "../../../node/core/version/vector-clock.ts";
import type { CoverageMarks } from "../coverage-marks.ts";
import type { Scenario } from "../scenario.ts";
import type { Violation } from "../violation.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { type DotRegistry, formatDot } from "../workload/dot-registry.ts";
import type { Changes } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { readDurableRecords, rowKeyFor } from "./durable-records.ts";
import type { ClaimChecker } from "./false-claims.ts";
import type { LostWrite, Write } from "./key-history.ts";
import type { RingChangeChecker } from "./ring-changes.ts";
import type { RingChecker } from "./rings.ts";

interface LostNodeCheckerDeps {
  readonly scenario: Scenario;
  readonly loop: { readonly nowMs: number };
  readonly marks: CoverageMarks;
  /** The survivors. */
  readonly hosts: readonly SimulatedHost[];
  readonly keys: ReadonlySet<string>;
  readonly registry: DotRegistry;
  readonly claims: ClaimChecker;
  readonly rings: RingChecker;
  readonly ringChanges: RingChangeChecker;
  isDestroyed(node: NodeId): boolean;
  dataLossMs(node: NodeId): number | undefined;
  purgedWrites(key: string): { readonly vectorClock: VectorClock };
  reportViolation(kind: Violation["kind"], detail: string): void;
}

/** What one disaster has left of a key that it has cost something. It is read from the disks when the nodes are destroyed. */
export interface KeyLoss {
  readonly atMs: number;
  /** When all survivors had forgotten the nodes, whose last messages can arrive until then. Infinity before that. */
  fencedMs: number;
  /** The record of each surviving owner, at both of these times. */
  readonly records: KeyRecord[];
  /** Whether other survivors have more than the owners, in hints or misplaced rows, which arrive at any time. */
  readonly hasStrays: boolean;
  /** The versions that a surviving owner had, and those that any survivor had. */
  readonly owned: VectorClock;
  survived: VectorClock;
}

/** A replica or hint that was on a survivor when a disaster struck. */
interface Copy {
  readonly record: KeyRecord;
  /** Set for a hint that may have been delivered already: all of its owners had the record, and were destroyed. */
  readonly deliveredBy?: NodeId;
}

/**
 * I24: a disaster costs only what no survivor had, and the ring reports where that can have happened. This class compares
 * the disks of the destroyed nodes with those of the survivors, and so tells the other checkers exactly which writes they
 * may excuse. It checks that everything else is kept.
 */
export class LostNodeChecker {
  readonly #cluster: LostNodeCheckerDeps;
  /** Every ring that a node has activated, and the latest of each node. */
  readonly #rings = new Map<string, Ring>();
  readonly #ringOf = new Map<NodeId, Ring>();
  /** The partitions that some ring has listed as lost or incomplete. */
  readonly #reported = new Set<number>();
  readonly #losses = new Map<string, KeyLoss[]>();
  /** By key: what survived the latest disaster. */
  readonly #survived = new Map<string, readonly Copy[]>();
  #struckMs = -Infinity;
  /** By key and request ID: the dots of a document's writes, which the registry cannot attribute. */
  readonly #documentDots = new Map<string, Dot[]>();
  /** For a workload whose data are not keys. Called after the nodes are destroyed. */
  onStruck: () => void = () => undefined;

  constructor(cluster: LostNodeCheckerDeps) {
    this.#cluster = cluster;
  }

  /** The latest ring that any of these nodes has activated, even if it is down. */
  latestRing(hosts: readonly SimulatedHost[]): Ring | undefined {
    return hosts
      .flatMap(({ id }) => this.#ringOf.get(id) ?? [])
      .sort(compareRings)
      .at(-1);
  }

  observeRing(node: NodeId, ring: Ring, digest: string): void {
    this.#ringOf.set(node, ring);
    if (this.#rings.has(digest)) return;
    const earlier = [...this.#rings.values()];
    this.#rings.set(digest, ring);
    const { lostPartitions = [], incompletePartitions = [] } = ring.loss ?? {};
    for (const partition of [...lostPartitions, ...incompletePartitions]) this.#reported.add(partition);
    const bases = earlier.filter(
      ({ epoch, generation }) => epoch === ring.epoch - 1 && generation <= ring.generation,
    );
    if (bases.length === 0) return;
    if (bases.every(({ generation }) => generation < ring.generation)) this.#checkGeneration(ring, bases);
    if (!bases.some((base) => forgottenOf(ring).every((id) => forgottenOf(base).includes(id))))
      this.#checkReport(ring);
    const base = bases.find((each) => ring.loss !== undefined && stepBetween(each, ring)?.kind === "report");
    if (base !== undefined) this.#checkCause(base, ring);
  }

  onDocumentWrite(key: string, writeId: string, dot: Dot): void {
    const name = `${key} ${writeId}`;
    this.#documentDots.set(name, [...(this.#documentDots.get(name) ?? []), dot]);
  }

  /** Must be called just after these hosts were destroyed. */
  onDestroyed(destroyed: readonly SimulatedHost[]): void {
    const { hosts, keys, loop, marks, ringChanges } = this.#cluster;
    const ring = this.latestRing(hosts)!;
    const survivors = hosts.filter(({ id }) => !isEvicted(ring, id));
    // The survivors may or may not learn of a ring that only the destroyed nodes had activated.
    const rings = [ring, this.latestRing([...hosts, ...destroyed])!];
    this.#struckMs = loop.nowMs;
    for (const key of keys) {
      const ownerRecords = rings.map((each) => this.#ownerRecords(each, key));
      const owned = ownerRecords
        .map((records) => mergeAll(key, records))
        .reduce((a, b) => (hasAll(a, b) ? b : a));
      const survived = mergeAll(key, recordsOn(survivors, key));
      this.#survived.set(
        key,
        survivors.flatMap((host) => copiesOn(host, key, destroyed)),
      );
      ringChanges.retainAcknowledged(key, owned.vectorClock);
      if (hasAll(owned, mergeAll(key, recordsOn(destroyed, key)))) continue;
      marks.hit("disaster took writes of a key");
      const loss = {
        atMs: loop.nowMs,
        fencedMs: Infinity,
        records: ownerRecords.flatMap((records) => (records.length === 0 ? mergeAll(key, []) : records)),
        hasStrays: !hasAll(owned, survived),
        owned: owned.vectorClock,
        survived: survived.vectorClock,
      };
      this.#losses.set(key, [...this.lossesOf(key), loss]);
    }
    this.onStruck();
  }

  /**
   * A delivered hint is no surviving copy, if its holder deletes it before it knows of the disaster. Example: an owner
   * stores the record and is destroyed, and then its acknowledgment arrives.
   */
  onHintsCommit({ id, disk }: SimulatedHost, changes: Changes): void {
    for (const [key, copies] of this.#survived) {
      const rowKey = rowKeyFor(key);
      const isDeleted = changes.has(rowKey) && changes.get(rowKey) === undefined;
      const ring = this.#ringOf.get(id);
      if (!isDeleted || ring === undefined) continue;
      if (disk.hints.rows.get(rowKey)?.hintFor.some((owner) => isEvicted(ring, owner as NodeId))) continue;
      const remaining = copies.filter(({ deliveredBy }) => deliveredBy !== id);
      this.#survived.set(key, remaining);
      const loss = this.lossesOf(key).at(-1);
      if (loss?.atMs === this.#struckMs) loss.survived = versionsIn(key, remaining);
    }
  }

  /** Must be called when every survivor has a ring that evicts all destroyed nodes. */
  onFenced(): void {
    const ring = this.latestRing(this.#cluster.hosts)!;
    for (const [key, losses] of this.#losses)
      for (const loss of losses.filter(({ fencedMs }) => fencedMs === Infinity)) {
        loss.fencedMs = this.#cluster.loop.nowMs;
        loss.records.push(...this.#ownerRecords(ring, key));
      }
  }

  /** Empty if the surviving owners had everything that the destroyed nodes had. */
  lossesOf(key: string): readonly KeyLoss[] {
    return this.#losses.get(key) ?? [];
  }

  isReported(key: string): boolean {
    return this.#reported.has(this.#partitionOf(key));
  }

  /**
   * Returns the writes that may be missing, by ID: those that no surviving owner had. One that W owners have acknowledged
   * is among them only if the ring has reported its partition.
   */
  findLostWrites(key: string, writes: readonly Write[]): Map<string, LostWrite> {
    const { registry, scenario } = this.#cluster;
    const lost = new Map<string, LostWrite>();
    for (const { atMs, owned, survived } of this.lossesOf(key))
      for (const { id, startMs, attempts } of writes) {
        const dots = this.#documentDots.get(`${key} ${id}`) ?? registry.dotsOf(id).map(({ dot }) => dot);
        // A renewal has no dot.
        const isIn = (clock: VectorClock): boolean =>
          dots.length > 0 && dots.every((dot) => covers(clock, dot));
        const wasOnOwners = attempts.some(
          ({ outcome, endMs, writeOwners }) =>
            outcome === "acknowledged" && endMs <= atMs && writeOwners >= scenario.writeQuorum,
        );
        const mayBeLost = !wasOnOwners || dots.length !== 1 || this.isReported(key);
        if (startMs > atMs || isIn(owned) || !mayBeLost) continue;
        lost.set(id, { sinceMs: lost.get(id)?.sinceMs ?? atMs, isGone: !isIn(survived) });
      }
    return lost;
  }

  /** Every owner of a converged cluster must have each version that survived, or what has superseded it. */
  checkSurvivors(): void {
    const cluster = this.#cluster;
    for (const [key, copies] of this.#survived) {
      const survived = versionsIn(key, copies);
      const kept = join(
        mergeAll(key, this.#ownerRecords(this.latestRing(cluster.hosts)!, key)).vectorClock,
        cluster.purgedWrites(key).vectorClock,
      );
      const missing = cluster.registry.covered(key, survived).find(({ dot }) => !covers(kept, dot));
      if (missing === undefined) cluster.marks.hit("survivors' versions checked");
      else
        cluster.reportViolation(
          "surviving_version_lost",
          `${key}: ${missing.writeId} (${formatDot(missing.dot)}) survived the disaster, but no owner has it`,
        );
    }
  }

  /** A new generation expires all feed cursors, so it needs a cause: half of the voters have lost their votes to faults. */
  #checkGeneration({ generation }: Ring, bases: readonly Ring[]): void {
    const cluster = this.#cluster;
    cluster.marks.hit("new generation");
    const hasLostVote = ({ id }: { id: NodeId }): boolean =>
      cluster.isDestroyed(id) || cluster.rings.hadCauseToLoseStore(id) || cluster.claims.wasMisled(id);
    if (!bases.map(votersOf).some((voters) => 2 * voters.filter(hasLostVote).length >= voters.length))
      cluster.reportViolation(
        "needless_generation",
        `generation ${generation} began although a majority could vote`,
      );
  }

  /** The ring that forgets a partition's last owner must list it as lost. */
  #checkReport(ring: Ring): void {
    const forgotten = forgottenOf(ring);
    for (const { read } of computeRoutes(ring)) {
      if (!read.owners.every((id) => forgotten.includes(id))) continue;
      this.#cluster.marks.hit("partition without a surviving owner");
      if (ring.loss?.lostPartitions.includes(read.partition) !== true)
        this.#cluster.reportViolation(
          "loss_not_reported",
          `partition ${read.partition} has no surviving owner`,
        );
    }
  }

  /**
   * The nodes may add a partition to the report only if W of its owners have lost files, or were told so by a forged
   * ack log. An owner in any ring counts, because the report can take several epochs to be decided.
   */
  #checkCause(base: Ring, ring: Ring): void {
    const cluster = this.#cluster;
    const listedIn = ({ loss }: Ring): number[] => [
      ...(loss?.lostPartitions ?? []),
      ...(loss?.incompletePartitions ?? []),
    ];
    const routes = [...this.#rings.values()].map(computeRoutes);
    for (const partition of listedIn(ring).filter((each) => !listedIn(base).includes(each))) {
      const ownerLists = routes.map((each) => each[partition]!.read.owners);
      const hasCause = ownerLists.some((owners) => {
        const lost = owners.filter(
          (id) =>
            cluster.dataLossMs(id) !== undefined ||
            cluster.rings.hasEverLostStore(id) ||
            cluster.claims.wasMisled(id),
        );
        return lost.length >= Math.min(cluster.scenario.writeQuorum, owners.length);
      });
      if (!hasCause)
        return cluster.reportViolation(
          "false_loss_report",
          `fewer than W owners of partition ${partition} have lost data`,
        );
    }
  }

  #ownerRecords(ring: Ring, key: string): KeyRecord[] {
    const { owners } = computeRoutes(ring)[this.#partitionOf(key)]!.read;
    return this.#cluster.hosts
      .filter(({ id }) => owners.includes(id))
      .map((host) => readDurableRecords(host, key).data ?? mergeAll(key, []));
  }

  #partitionOf(key: string): number {
    return partitionOf(positionOf(bucketAndKey(key), simulatedHash), this.#cluster.scenario.partitions);
  }
}

export function forgottenOf({ members }: Ring): NodeId[] {
  return members.flatMap(({ id, forgotten }) => (forgotten === true ? id : []));
}

/** The replicas and hints. */
function recordsOn(hosts: readonly SimulatedHost[], key: string): KeyRecord[] {
  return hosts.flatMap((host) => Object.values(readDurableRecords(host, key)).flatMap((each) => each ?? []));
}

function copiesOn(host: SimulatedHost, key: string, destroyed: readonly SimulatedHost[]): Copy[] {
  const { data, hint } = readDurableRecords(host, key);
  const copies = data === undefined ? [] : [{ record: data }];
  if (hint === undefined) return copies;
  const hadRecord = (owner: string): boolean =>
    destroyed.some((each) => each.id === owner && hasAll(mergeAll(key, recordsOn([each], key)), hint));
  const mayBeDelivered = host.disk.hints.rows.get(rowKeyFor(key))!.hintFor.every(hadRecord);
  return [...copies, { record: hint, ...(mayBeDelivered && { deliveredBy: host.id }) }];
}

function versionsIn(key: string, copies: readonly Copy[]): VectorClock {
  return mergeAll(
    key,
    copies.map(({ record }) => record),
  ).vectorClock;
}

function mergeAll(key: string, records: readonly KeyRecord[]): KeyRecord {
  return records.reduce((all, each) => merge(all, each), emptyRecord(bucketAndKey(key)));
}

/** Whether `other` would add nothing to the record, not even a renewal or a proposal. */
function hasAll(record: KeyRecord, other: KeyRecord): boolean {
  return compareBytes(encodeRecord(merge(record, other)), encodeRecord(record)) === 0;
}
