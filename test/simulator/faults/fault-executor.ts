import type { NodeId } from "../../../node/core/node-id.ts";
import type { RingState } from "../../../node/core/ring/preference-list.ts";
import { type RingMember, votersOf } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import type { Mark } from "../coverage-marks.ts";
import { SeededRandom } from "../world/seeded-random.ts";
import { emptyFile } from "../world/simulated-disk.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { treeOnDisk } from "../world/simulated-tree.ts";
import { corruptMetadata } from "./corrupt-metadata.ts";
import type { CommitCrash, FaultAction, OldCopy } from "./fault-action.ts";
import { RingChanger } from "./ring-changer.ts";

/**
 * Applies faults to a cluster and reverts each one after its duration. The nemesis decides which faults to
 * inject.
 */
export class FaultExecutor {
  readonly #cluster: Cluster;
  readonly #changer: RingChanger;
  /** Nodes that stay down until all faults are healed. Nothing else may restart them. */
  readonly #gone = new Set<NodeId>();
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
    this.#cluster.network.endWeather();
    for (const host of this.#cluster.hosts) {
      host.disk.fullUntilMs = 0;
      host.disk.failingCommits = 0;
      host.disk.slowUntilMs = 0;
      host.disk.data.failingReads = 0;
      host.disk.hints.failingReads = 0;
      this.#gone.clear();
      this.#start(host);
    }
  }

  strike(fault: FaultAction): void {
    const { loop, trace } = this.#cluster;
    const at = "node" in fault ? ` at ${fault.node.slice(-2)}` : "";
    trace.line(loop.nowMs, `fault ${fault.kind}${at}`);
    const mark = MARKS[fault.kind];
    if (mark !== undefined) this.#cluster.marks.hit(mark);
    switch (fault.kind) {
      case "netsplit":
      case "one_way_netsplit":
      case "isolation":
        for (const [from, to] of fault.blocked) this.#cluster.network.block(from, to);
        loop.after(fault.lastsMs, () => this.#cluster.network.heal());
        fault.asked?.forEach((node, i) => this.#changer.ask(node, (fault.choice ?? 0) + i));
        if (fault.asked !== undefined)
          this.#cluster.marks.hit("changes asked for on both sides of a netsplit");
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
        this.#cluster.disturbed("process paused", [fault.node]);
        return this.#host(fault.node).pause(fault.lastsMs);
      case "wall_jump":
        this.#host(fault.node).quartz.wallOffsetMs += fault.byMs;
        return;
      case "slow_disk":
      case "disk_full":
      case "failing_commit":
        return this.#ailingDisk(fault);
      case "failing_read":
        this.#host(fault.node).disk[fault.database].failingReads = fault.reads;
        return;
      case "ring_change":
        return this.#changeRing(fault);
      case "lost_majority":
        return this.#loseMajority(fault);
      case "ring_state_lost":
        return this.#loseRing(fault);
      case "rotten_row":
      case "lost_row":
        return this.#spoilRow(fault);
      case "rotten_leaf":
      case "rotten_root":
        return this.#rotTree(fault);
      case "lost_database":
      case "old_snapshot":
        return this.#replaceDatabases(fault);
      case "old_copy":
        return this.#putOldCopyBack(fault);
      case "corrupt_metadata":
        this.#crash(this.#host(fault.node), "kill", fault.downMs);
        return corruptMetadata(this.#cluster, fault);
    }
  }

  /** Crashes the node during a commit that has just started and will take `durationMs`. */
  strikeCommit(fault: CommitCrash, durationMs: number): void {
    this.#cluster.loop.after(durationMs * fault.share, () => {
      if (this.#stopped) return;
      this.#cluster.marks.hit("crash in commit");
      if (fault.downMs.length > 1) this.#powerLossEverywhere(fault.downMs);
      else this.#crash(this.#host(fault.node), fault.how, fault.downMs[0]!);
    });
  }

  /**
   * A clog is not recorded as a disruption because it only delays messages, so no node may give up on the
   * senders before the deadline.
   */
  #clog({ from, to, lastsMs }: Extract<FaultAction, { kind: "clog" }>): void {
    const { network, marks, loop } = this.#cluster;
    for (const id of from) {
      marks.hit("link clogged");
      network.clog(id, to, loop.nowMs + lastsMs);
    }
  }

  #changeRing({ node, second, held, choice }: Extract<FaultAction, { kind: "ring_change" }>): void {
    const ask = (): void => {
      if (this.#stopped) return;
      this.#changer.ask(node, choice);
      if (second !== undefined) this.#changer.ask(second, choice + 1);
    };
    if (held !== undefined) this.#hold(held);
    if (held === undefined || held.aheadMs === 0) ask();
    else this.#cluster.loop.after(held.aheadMs, ask);
  }

  #hold({ from, lastsMs }: { from: NodeId; lastsMs: number }): void {
    const { network, loop, hosts } = this.#cluster;
    for (const { id } of hosts) if (id !== from) network.clog(from, id, loop.nowMs + lastsMs);
  }

  #powerLossEverywhere(downMs: readonly number[]): void {
    this.#cluster.marks.hit("power lost everywhere");
    this.#cluster.hosts.forEach((host, i) => this.#crash(host, "power", downMs[i] ?? 0));
  }

  #crash(host: SimulatedHost, how: "kill" | "power", downMs: number): void {
    this.#fell(host, how);
    this.#cluster.loop.after(downMs, () => this.#start(host));
  }

  #start(host: SimulatedHost): void {
    if (this.#gone.has(host.id) || host.node !== undefined) return;
    host.start();
    checkRestarted(this.#cluster, host);
  }

  #fell(host: SimulatedHost, how: "kill" | "power"): void {
    const { loop, marks, trace } = this.#cluster;
    if (host.incarnation === undefined) return;
    this.#cluster.falls(host);
    this.#cluster.disturbed("crash", [host.id]);
    const outcomes = host.crash(how);
    trace.line(loop.nowMs, `${how} ${host.id.slice(-2)} ${outcomes.join(" ")}`);
    for (const survived of outcomes) {
      marks.hit(survived ? "crash in commit, commit survived" : "crash in commit, commit lost");
    }
  }

  #ailingDisk(fault: Extract<FaultAction, { kind: "slow_disk" | "disk_full" | "failing_commit" }>): void {
    const { disk } = this.#host(fault.node);
    const { nowMs } = this.#cluster.loop;
    if (fault.kind === "failing_commit") disk.failingCommits = fault.commits;
    if (fault.kind === "disk_full") disk.fullUntilMs = nowMs + fault.lastsMs;
    if (fault.kind === "slow_disk") {
      disk.slowness = fault.slowness;
      disk.slowUntilMs = nowMs + fault.lastsMs;
    }
  }

  #spoilRow(fault: Extract<FaultAction, { kind: "rotten_row" | "lost_row" }>): void {
    const host = this.#host(fault.node);
    const file = host.disk[fault.database];
    const luck = SeededRandom.ofSeed(fault.choice);
    const places = [...file.rows.keys()].sort();
    if (places.length === 0) return;
    this.#cluster.destroyed(host);
    this.#cluster.losses.gnaws(host.id);
    this.#cluster.marks.hit(fault.kind === "rotten_row" ? "row rotten" : "row lost");
    if (fault.kind === "rotten_row") {
      return file.flipBit(luck.pick(places), luck);
    }
    file.loseRow(luck.pick(places));
    this.#cluster.treeSpoilt.add(host.id);
  }

  #rotTree({ kind, node, choice }: Extract<FaultAction, { kind: "rotten_leaf" | "rotten_root" }>): void {
    const host = this.#host(node);
    const luck = SeededRandom.ofSeed(choice);
    const { data } = host.disk;
    if (!(kind === "rotten_leaf" ? data.rotLeaves(luck) : data.rotRoot(luck))) return;
    this.#cluster.treeSpoilt.add(host.id);
    this.#cluster.marks.hit(kind === "rotten_leaf" ? "leaf rotten" : "root rotten");
  }

  /** Kills the process, replaces its databases with empty or older ones, and restarts it. */
  #replaceDatabases(fault: Extract<FaultAction, { kind: "lost_database" | "old_snapshot" }>): void {
    const host = this.#host(fault.node);
    const { loop, marks } = this.#cluster;
    const isEmpty = fault.kind === "lost_database";
    const images = fault.databases.map((name) => (isEmpty ? emptyFile : host.disk[name].snapshot()));
    const remembered = isEmpty ? undefined : host.disk.acknowledgements;
    loop.after(fault.ageMs, () => {
      if (this.#stopped) return;
      this.#fell(host, "kill");
      if (fault.databases.includes("data"))
        this.#cluster.losses.loses(host.id, isEmpty ? "emptied" : "rolled back");
      this.#cluster.destroyed(host);
      this.#cluster.claims.mayBeStale(host.id);
      marks.hit(isEmpty ? "database lost" : "old snapshot restored");
      if (!fault.databases.includes("data"))
        marks.hit(isEmpty ? "hints lost alone" : "hints rolled back alone");
      fault.databases.forEach((name, i) => host.disk[name].restore(images[i]!));
      // The fault affects the whole volume, including the acknowledgements file.
      if (fault.takesMemory) host.disk.acknowledgements = remembered;
      loop.after(fault.downMs, () => this.#start(host));
    });
  }

  /** Snapshots the disk now and restores the snapshot after tombstone GC has purged later deletes. */
  #putOldCopyBack(fault: OldCopy): void {
    const host = this.#host(fault.node);
    const { loop, marks, losses, seals } = this.#cluster;
    const images = fault.databases.map((name) => host.disk[name].snapshot());
    const { acknowledgements, ring } = host.disk;
    const restore = (times: number): void => {
      if (this.#stopped || times === 0) return;
      this.#fell(host, "kill");
      if (fault.databases.includes("data")) losses.loses(host.id, "rolled back");
      this.#cluster.destroyed(host);
      this.#cluster.claims.mayBeStale(host.id);
      if (fault.absent !== undefined) this.#crash(this.#host(fault.absent), "kill", WITNESS_ABSENT_MS);
      marks.hit("old copy restored after a seal round");
      fault.databases.forEach((name, i) => host.disk[name].restore(images[i]!));
      if (fault.isWholeVolume) {
        Object.assign(host.disk, { acknowledgements, ring });
        this.#cluster.rings.lost(host.id);
      }
      loop.after(fault.downMs, () => {
        this.#start(host);
        loop.after(RESTORED_AGAIN_MS, () => restore(times - 1));
      });
    };
    const { rounds } = seals;
    const look = (): void => {
      if (this.#stopped) return;
      if (seals.rounds === rounds) loop.after(SEAL_LOOK_MS, look);
      else loop.after(fault.afterMs, () => restore(fault.times));
    };
    look();
  }

  /**
   * Takes down half of the voters, then requests ring recovery, as an administrator would, until it succeeds.
   */
  #loseMajority({ node, choice }: Extract<FaultAction, { kind: "lost_majority" }>): void {
    const ring = this.#host(node).node?.ring.current();
    if (this.#gone.size > 0 || ring === undefined || !ring.members.some(({ id }) => id === node)) return;
    const voters = votersOf(ring).map(({ id }) => id);
    const luck = SeededRandom.ofSeed(choice);
    const others = luck.shuffled(voters.filter((id) => id !== node));
    for (const lost of others.slice(0, Math.ceil(voters.length / 2))) {
      this.#gone.add(lost);
      this.#fell(this.#host(lost), "power");
    }
    this.#recover(node);
  }

  #recover(node: NodeId): void {
    this.#cluster.loop.after(RECOVERY_PAUSE_MS, () => {
      const { node: core } = this.#host(node);
      const ring = core?.ring.current();
      if (this.#stopped) return;
      if (core === undefined || ring === undefined) return this.#recover(node);
      const survivors = ring.members.map(({ id }) => id).filter((id) => !this.#gone.has(id));
      const { generation, epoch } = ring;
      void core.ringChanges.recover({ survivors, generation, epoch }).then(({ kind }) => {
        if (kind === "recovered") this.#cluster.recovered();
        else this.#recover(node);
      });
    });
  }

  #loseRing({ node, downMs }: Extract<FaultAction, { kind: "ring_state_lost" }>): void {
    const host = this.#host(node);
    if (this.#cluster.changesRing && !this.#mayForget(host)) return;
    this.#fell(host, "kill");
    host.disk.ring = undefined;
    this.#cluster.rings.lost(node);
    this.#cluster.loop.after(downMs, () => this.#start(host));
  }

  /**
   * Whether this node may lose its ring store. A majority of the voters must keep their Paxos state, because
   * otherwise they cannot decide anything, including this node's readmission, and only a manual recovery
   * would help. During a transfer this also applies to the voters after cutover, which may be decided at any
   * moment.
   */
  #mayForget({ id }: SimulatedHost): boolean {
    const ring = this.#cluster.servedRings()[0]?.node?.ring.current();
    if (ring === undefined) return false;
    const { change } = ring;
    const electorates = [votersOf(ring)];
    if (change?.phase === "transfer")
      electorates.push(votersOf({ ...ring, change: { ...change, phase: "flipped" } }));
    const isNew = (voter: RingMember): boolean =>
      this.#cluster.rings.everLost(voter.id) &&
      this.#host(voter.id).node?.ring.ringStore() !== voter.ringStore;
    return electorates.every(
      (voters) => 2 * voters.filter((voter) => voter.id === id || isNew(voter)).length < voters.length,
    );
  }

  #host(node: NodeId): SimulatedHost {
    return this.#cluster.host(node);
  }
}

const RECOVERY_PAUSE_MS = 1_500;
const SEAL_LOOK_MS = 500;
const RESTORED_AGAIN_MS = 5_000;
const WITNESS_ABSENT_MS = 4_000;

/** The marks of faults that take effect immediately. */
const MARKS: Partial<Record<FaultAction["kind"], Mark>> = {
  netsplit: "netsplit",
  one_way_netsplit: "one-way netsplit",
  isolation: "node isolated",
  kill: "node killed",
  power_loss: "power lost at one node",
  pause: "process paused",
  disk_full: "disk full",
  failing_read: "read failed",
  ring_state_lost: "ring lost",
  wall_jump: "wall clock jumped",
};

/**
 * I13: if data.db records that the node is recovering, a restart must not end the recovery, unless the node
 * has no peer replicas to recover from.
 */
function checkRestarted(cluster: Cluster, { id, disk, node }: SimulatedHost): void {
  if (node === undefined || treeOnDisk(disk.data).identity()?.recovering !== true) return;
  cluster.marks.hit("recovering node restarted");
  if (!node.recovery.isRecovering && hasCoOwners(id, node.ring))
    cluster.violated("whole_too_early", `${id.slice(-2)} was recovering and is whole after a restart`);
}

function hasCoOwners(id: NodeId, ring: RingState): boolean {
  const partitions = ring.current()?.parameters.partitions ?? 0;
  return Array.from({ length: partitions }, (_, i) => ring.preferenceList(i).owners).some(
    (owners) => owners.length > 1 && owners.includes(id),
  );
}
