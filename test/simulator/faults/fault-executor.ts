import type { NodeId } from "../../../node/core/node-id.ts";
import type { RingView } from "../../../node/core/ring/preference-list.ts";
import { isForgotten, type RingMember, votersOf } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import type { Mark } from "../coverage-marks.ts";
import { DESTRUCTIVE_FAULTS } from "../scenario.ts";
import { SeededRandom } from "../../support/seeded-random.ts";
import { emptyFile, type FileImage } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { treeOnDisk } from "../../support/virtual/world/simulated-tree.ts";
import { acceptRestoredGcEpoch, corruptMetadata } from "./corrupt-metadata.ts";
import type { CommitCrash, Database, FaultAction, PreGcRestore } from "./fault-action.ts";
import { RingChanger } from "./ring-changer.ts";
import { salvageWithout } from "./salvage.ts";

/**
 * Applies faults to a cluster and reverts each one after its duration. The nemesis decides which faults to
 * inject.
 */
export class FaultExecutor {
  readonly #cluster: Cluster;
  readonly #changer: RingChanger;
  readonly #sickUntilMs = new Map<NodeId, number>();
  #stopped = false;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#changer = new RingChanger(cluster);
  }

  get isStopped(): boolean {
    return this.#stopped;
  }

  /** Heals all faults: ends network partitions, restores normal disk behavior and starts every host. */
  stop(): void {
    this.#stopped = true;
    this.#cluster.network.heal();
    this.#cluster.network.disableFaults();
    for (const host of this.#cluster.hosts) {
      host.disk.fullUntilMs = 0;
      host.disk.failingCommits = 0;
      host.disk.slowUntilMs = 0;
      host.disk.data.failingReads = 0;
      host.disk.hints.failingReads = 0;
      this.#start(host);
    }
  }

  inject(fault: FaultAction): void {
    const { loop, trace } = this.#cluster;
    if (this.#isRuledOut(fault)) return;
    const location = "node" in fault ? ` on ${fault.node.slice(-2)}` : "";
    trace.line(loop.nowMs, `fault ${fault.kind}${location}`);
    this.#cluster.combinations.record(fault.kind);
    const mark = MARKS[fault.kind];
    if (mark !== undefined) this.#cluster.marks.hit(mark);
    switch (fault.kind) {
      case "network_partition":
      case "one_way_partition":
      case "isolation":
        for (const [from, to] of fault.blocked) this.#cluster.network.block(from, to);
        loop.after(fault.durationMs, () => this.#cluster.network.heal());
        fault.proposers?.forEach((node, i) => this.#changer.request(node, (fault.choice ?? 0) + i));
        if (fault.proposers !== undefined)
          this.#cluster.marks.hit("changes proposed on both sides of a network partition");
        return;
      case "clog":
        return this.#clog(fault);
      case "kill":
        return this.#crash(this.#host(fault.node), "kill", fault.downMs);
      case "power_loss":
        return this.#crash(this.#host(fault.node), "power", fault.downMs);
      case "power_loss_everywhere":
        return this.#powerLossEverywhere(fault.downMs);
      case "pause":
        this.#cluster.recordDisruption("process paused", [fault.node]);
        return this.#host(fault.node).pause(fault.durationMs);
      case "sick_node":
        // Overlapping stalls would add up to a node that never runs, which can keep a small cluster from finishing.
        if (this.#cluster.loop.nowMs < (this.#sickUntilMs.get(fault.node) ?? 0)) return;
        this.#sickUntilMs.set(fault.node, this.#cluster.loop.nowMs + fault.durationMs);
        return this.#sicken(fault);
      case "wall_jump":
        return this.#cluster.clusterTime.jump(this.#host(fault.node), fault.byMs);
      case "slow_disk":
      case "disk_full":
      case "failing_commit":
        return this.#degradeDisk(fault);
      case "failing_read":
        this.#host(fault.node).disk[fault.database].failingReads = fault.reads;
        return;
      case "ring_change":
        return this.#changeRing(fault);
      case "corrupt_database":
        return this.#damagePages(fault);
      case "ring_state_lost":
        return this.#loseRing(fault);
      case "corrupt_row":
      case "lost_row":
        return this.#damageAnyRow(fault);
      case "corrupt_leaf":
      case "corrupt_root":
        return this.#corruptTree(fault);
      case "lost_database":
      case "old_snapshot":
        return this.#replaceDatabases(fault);
      case "pre_gc_restore":
        return this.#restorePreGcSnapshot(fault);
      case "corrupt_metadata":
        this.#crash(this.#host(fault.node), "kill", fault.downMs);
        return corruptMetadata(this.#cluster, fault);
    }
  }

  /** No fault strikes a destroyed node. After a disaster, a disk may have the last copy of a write, so it is spared. */
  #isRuledOut(fault: FaultAction): boolean {
    const cluster = this.#cluster;
    if ("node" in fault && cluster.isDestroyed(fault.node)) return true;
    return cluster.hasHadDisaster && DESTRUCTIVE_FAULTS.has(fault.kind);
  }

  /** Crashes the node during a commit that has just started and will take `durationMs`. */
  injectCommitCrash(fault: CommitCrash, durationMs: number): void {
    this.#cluster.loop.after(durationMs * fault.progress, () => {
      if (this.#stopped) return;
      this.#cluster.marks.hit("crash in commit");
      this.#cluster.combinations.record(fault.kind);
      if (fault.downMs.length > 1) this.#powerLossEverywhere(fault.downMs);
      else this.#crash(this.#host(fault.node), fault.how, fault.downMs[0]!);
    });
  }

  /**
   * A clog is not recorded as a disruption because it only delays messages, so no node may give up on the
   * senders before the deadline.
   */
  #clog({ from, to, durationMs }: Extract<FaultAction, { kind: "clog" }>): void {
    const { network, marks, loop } = this.#cluster;
    for (const id of from) {
      marks.hit("link clogged");
      network.clog(id, to, loop.nowMs + durationMs);
    }
  }

  #changeRing({ node, second, delay, choice }: Extract<FaultAction, { kind: "ring_change" }>): void {
    const requestChange = (): void => {
      if (this.#stopped) return;
      this.#changer.request(node, choice);
      if (second !== undefined) this.#changer.request(second, choice + 1);
    };
    if (delay !== undefined) this.#delayMessages(delay);
    if (delay === undefined || delay.aheadMs === 0) requestChange();
    else this.#cluster.loop.after(delay.aheadMs, requestChange);
  }

  #delayMessages({ from, durationMs }: { from: NodeId; durationMs: number }): void {
    const { network, loop, hosts } = this.#cluster;
    for (const { id } of hosts) if (id !== from) network.clog(from, id, loop.nowMs + durationMs);
  }

  #powerLossEverywhere(downMs: readonly number[]): void {
    this.#cluster.marks.hit("power loss on all nodes");
    this.#cluster.hosts.forEach((host, i) => this.#crash(host, "power", downMs[i] ?? 0));
  }

  #crash(host: SimulatedHost, how: "kill" | "power", downMs: number): void {
    this.#takeDown(host, how);
    this.#cluster.loop.after(downMs, () => this.#start(host));
  }

  #start(host: SimulatedHost): void {
    if (host.node !== undefined || this.#cluster.isDestroyed(host.id)) return;
    host.start();
    checkRestarted(this.#cluster, host);
  }

  #takeDown(host: SimulatedHost, how: "kill" | "power"): void {
    const { loop, marks, trace } = this.#cluster;
    if (host.incarnation === undefined || this.#cluster.isDestroyed(host.id)) return;
    this.#cluster.beforeCrash(host);
    this.#cluster.recordDisruption("crash", [host.id]);
    const commitResults = host.crash(how);
    trace.line(loop.nowMs, `${how} ${host.id.slice(-2)} ${commitResults.join(" ")}`);
    for (const survived of commitResults) {
      marks.hit(survived ? "crash in commit, commit survived" : "crash in commit, commit lost");
    }
  }

  /** A lack of CPU or a bad link holds the node up for 300 ms in every 500, which is too short to mark it down. */
  #sicken(fault: Extract<FaultAction, { kind: "sick_node" }>): void {
    const { node, symptom, durationMs } = fault;
    if (this.#stopped || durationMs <= 0) return;
    if (symptom === "disk") return this.#degradeDisk({ kind: "slow_disk", node, slowness: 200, durationMs });
    if (symptom === "link") this.#delayMessages({ from: node, durationMs: 300 });
    else {
      this.#cluster.recordDisruption("process paused", [node]);
      this.#host(node).pause(300);
    }
    this.#cluster.loop.after(500, () => this.#sicken({ ...fault, durationMs: durationMs - 500 }));
  }

  #degradeDisk(fault: Extract<FaultAction, { kind: "slow_disk" | "disk_full" | "failing_commit" }>): void {
    const { disk } = this.#host(fault.node);
    const { nowMs } = this.#cluster.loop;
    if (fault.kind === "failing_commit") disk.failingCommits = fault.commits;
    if (fault.kind === "disk_full") disk.fullUntilMs = nowMs + fault.durationMs;
    if (fault.kind === "slow_disk") {
      disk.slowness = fault.slowness;
      disk.slowUntilMs = nowMs + fault.durationMs;
    }
  }

  #damageAnyRow(fault: RowDamage): void {
    const host = this.#host(fault.node);
    const random = SeededRandom.fromSeed(fault.choice);
    const rowKeys = [...host.disk[fault.database].rows.keys()].sort();
    if (rowKeys.length > 0) this.damageRow(host, random.pick(rowKeys), fault, random);
  }

  damageRow(
    host: SimulatedHost,
    rowKey: string,
    { kind, database, isUndecodable = false }: Pick<RowDamage, "kind" | "database" | "isUndecodable">,
    random: SeededRandom,
  ): void {
    const file = host.disk[database];
    const isCorrupt = kind === "corrupt_row";
    this.#cluster.recordDataLoss(host);
    this.#cluster.marks.hit(isCorrupt ? "row corrupted" : "row lost");
    this.#cluster.losses.onRowLoss(host.id, rowKey, isCorrupt && database === "data");
    if (database === "data") {
      this.#cluster.exemptions.onRowLoss(host, rowKey, isCorrupt);
      this.#cluster.lostKeys.onRowLoss(host, rowKey);
      this.#cluster.cachedDigests.get(host.id)?.unnoticedDamage.add(rowKey);
    }
    if (isUndecodable) file.truncateRecord(rowKey, simulatedHash);
    else if (isCorrupt) return file.flipBit(rowKey, random);
    else file.loseRow(rowKey);
    this.#cluster.corruptTrees.add(host.id);
  }

  #damagePages({ node, database: name }: Extract<FaultAction, { kind: "corrupt_database" }>): void {
    const host = this.#host(node);
    if (host.node === undefined) return;
    const random = this.#cluster.random.fork("salvage", Math.floor(this.#cluster.loop.nowMs));
    this.#crash(host, "kill", random.skewed(20, 2_000));
    const unreadable = [...host.disk[name].rows.keys()].sort().filter(() => random.chance(0.3));
    salvageWithout(this.#cluster, host, { name, unreadable, random });
  }

  #corruptTree({
    kind,
    node,
    choice,
  }: Extract<FaultAction, { kind: "corrupt_leaf" | "corrupt_root" }>): void {
    const host = this.#host(node);
    const random = SeededRandom.fromSeed(choice);
    const { data } = host.disk;
    if (!(kind === "corrupt_leaf" ? data.corruptLeaves(random) : data.corruptRoot(random))) return;
    this.#cluster.corruptTrees.add(host.id);
    this.#cluster.marks.hit(kind === "corrupt_leaf" ? "Merkle leaf corrupted" : "Merkle root corrupted");
  }

  /** Kills the process, replaces its databases with empty or older ones, and restarts it. */
  #replaceDatabases(fault: Extract<FaultAction, { kind: "lost_database" | "old_snapshot" }>): void {
    const host = this.#host(fault.node);
    const { loop, marks } = this.#cluster;
    const isEmpty = fault.kind === "lost_database";
    const images = fault.databases.map((name) => (isEmpty ? emptyFile : host.disk[name].snapshot()));
    const savedAcks = isEmpty ? undefined : host.disk.acknowledgments;
    loop.after(fault.ageMs, () => {
      if (this.#stopped) return;
      this.#takeDown(host, "kill");
      if (fault.databases.includes("data"))
        this.#cluster.losses.onDatabaseLoss(host.id, isEmpty ? "emptied" : "rolled back");
      this.#cluster.recordDataLoss(host);
      this.#cluster.claims.markPossiblyStale(host.id);
      marks.hit(isEmpty ? "database lost" : "old snapshot restored");
      if (!fault.databases.includes("data"))
        marks.hit(isEmpty ? "only hints lost" : "only hints rolled back");
      this.#restore(host, fault.databases, images);
      acceptRestoredGcEpoch(this.#cluster, host);
      // The fault affects the whole volume, including the acknowledgments file.
      if (fault.includesAcks) host.disk.acknowledgments = savedAcks;
      loop.after(fault.downMs, () => this.#start(host));
    });
  }

  #restore(host: SimulatedHost, databases: readonly Database[], images: readonly FileImage[]): void {
    for (const [i, image] of images.entries()) {
      const file = host.disk[databases[i]!];
      const changed = [...file.rows.keys()].filter(
        (rowKey) => file.rows.get(rowKey) !== image.rows.get(rowKey),
      );
      if (file === host.disk.data) this.#cluster.exemptions.onLoss(host, image === emptyFile ? [] : changed);
      if (file === host.disk.hints) this.#cluster.rings.onHintsReplaced(host.id);
      else if (image !== emptyFile) this.#cluster.rings.onRolledBack(host.id);
      file.restore(image);
    }
  }

  /** Snapshots the disk now and restores the snapshot after tombstone GC has purged later deletes. */
  #restorePreGcSnapshot(fault: PreGcRestore): void {
    const host = this.#host(fault.node);
    const { loop, marks, losses, tombstoneGc } = this.#cluster;
    const images = fault.databases.map((name) => host.disk[name].snapshot());
    const { acknowledgments, ring } = host.disk;
    const restore = (times: number): void => {
      if (this.#stopped || times === 0) return;
      this.#takeDown(host, "kill");
      if (fault.databases.includes("data")) losses.onDatabaseLoss(host.id, "rolled back");
      this.#cluster.recordDataLoss(host);
      this.#cluster.claims.markPossiblyStale(host.id);
      if (fault.downPeer !== undefined) this.#crash(this.#host(fault.downPeer), "kill", PEER_DOWNTIME_MS);
      marks.hit("snapshot restored after a GC round");
      this.#restore(host, fault.databases, images);
      if (fault.isWholeVolume) {
        Object.assign(host.disk, { acknowledgments, ring });
        this.#cluster.rings.onRingStoreLost(host.id);
      }
      loop.after(fault.downMs, () => {
        this.#start(host);
        loop.after(RESTORE_INTERVAL_MS, () => restore(times - 1));
      });
    };
    const { purgeCount } = tombstoneGc;
    const waitForPurge = (): void => {
      if (this.#stopped) return;
      if (tombstoneGc.purgeCount === purgeCount) loop.after(PURGE_POLL_MS, waitForPurge);
      else loop.after(fault.afterMs, () => restore(fault.times));
    };
    waitForPurge();
  }

  #loseRing({ node, downMs }: Extract<FaultAction, { kind: "ring_state_lost" }>): void {
    const host = this.#host(node);
    if (this.#cluster.changesRing && !this.#mayLoseRingStore(host)) return;
    this.#takeDown(host, "kill");
    host.disk.ring = undefined;
    this.#cluster.rings.onRingStoreLost(node);
    this.#cluster.loop.after(downMs, () => this.#start(host));
  }

  /**
   * Whether this node may lose its ring store. A majority of the voters must keep their Paxos state, because
   * otherwise nobody may know of the latest epoch. During a transfer this also applies to the voters after cutover,
   * which may be decided at any moment.
   */
  #mayLoseRingStore({ id }: SimulatedHost): boolean {
    const ring = this.#cluster.hostsByActiveRing()[0]?.node?.ring.current();
    if (ring === undefined) return false;
    const { change } = ring;
    const voterSets = [votersOf(ring)];
    if (change?.phase === "transfer")
      voterSets.push(votersOf({ ...ring, change: { ...change, phase: "cutover" } }));
    const isNew = (voter: RingMember): boolean =>
      this.#cluster.rings.hasEverLostStore(voter.id) &&
      this.#host(voter.id).node?.ring.ringStore() !== voter.ringStore;
    return voterSets.every(
      (voters) => 2 * voters.filter((voter) => voter.id === id || isNew(voter)).length < voters.length,
    );
  }

  #host(node: NodeId): SimulatedHost {
    return this.#cluster.host(node);
  }
}

const PURGE_POLL_MS = 500;
const RESTORE_INTERVAL_MS = 5_000;
const PEER_DOWNTIME_MS = 4_000;

/** The marks of faults that take effect immediately. */
const MARKS: Partial<Record<FaultAction["kind"], Mark>> = {
  network_partition: "network partition",
  one_way_partition: "one-way network partition",
  isolation: "node isolated",
  kill: "node killed",
  power_loss: "power loss on one node",
  pause: "process paused",
  disk_full: "disk full",
  failing_read: "read failed",
  ring_state_lost: "ring lost",
  wall_jump: "wall clock jumped",
};

/**
 * I13: if data.db records that the node is recovering, a restart must not end the recovery, unless the node
 * has no peer replicas to recover from. A forgotten node is none.
 */
function checkRestarted(cluster: Cluster, { id, disk, node }: SimulatedHost): void {
  if (node === undefined || treeOnDisk(disk.data).identity()?.recovering !== true) return;
  cluster.marks.hit("recovering node restarted");
  if (!node.recovery.isRecovering && hasPeerReplicas(id, node.ring))
    cluster.reportViolation("recovered_too_early", `${id.slice(-2)} stopped recovering because of a restart`);
}

function hasPeerReplicas(id: NodeId, ring: RingView): boolean {
  const current = ring.current();
  return Array.from(
    { length: current?.parameters.partitions ?? 0 },
    (_, i) => ring.preferenceList(i).owners,
  ).some(
    (owners) => owners.includes(id) && owners.some((owner) => owner !== id && !isForgotten(current, owner)),
  );
}

type RowDamage = Extract<FaultAction, { kind: "corrupt_row" | "lost_row" }>;
