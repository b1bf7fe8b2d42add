import type { NodeId } from "../../node/core/node-id.ts";
import type { PartitionRoutes } from "../../node/core/ring/preference-list.ts";
import { partitionOf } from "../../node/core/ring/ring.ts";
import type { RingChangeChecker } from "./checkers/ring-changes.ts";
import type { RingChecker } from "./checkers/rings.ts";
import type { CoverageMarks } from "./coverage-marks.ts";
import type { Scenario } from "./scenario.ts";
import type { EventLoop } from "../support/virtual/world/event-loop.ts";
import type { SimulatedHost } from "../support/virtual/world/simulated-host.ts";

interface ObservedCluster {
  readonly scenario: Scenario;
  readonly loop: EventLoop;
  readonly marks: CoverageMarks;
  readonly ringChanges: RingChangeChecker;
  readonly rings: RingChecker;
  routesAt(host: SimulatedHost, key: string): PartitionRoutes;
  reportViolation(kind: "buckets_changed_during_ring_change", detail: string): void;
}

/** Observes the rings that nodes activate and records the history that the checkers need. */
export class RingObserver {
  readonly #cluster: ObservedCluster;
  /** For each node, the write owners under every ring that it has activated. */
  readonly #ownerHistory = new Map<NodeId, OwnerHistoryEntry[]>();
  /** The phase of the ring at each generation and epoch. */
  readonly #phases = new Map<string, "settled" | "transfer" | "cutover">();
  /** The serialized bucket settings at each generation and epoch. */
  readonly #settings = new Map<string, string>();
  /** Nodes whose active ring no longer lists them. */
  readonly #departed = new Set<NodeId>();

  constructor(cluster: ObservedCluster) {
    this.#cluster = cluster;
  }

  onInstalled(host: SimulatedHost): void {
    const ring = host.node?.ring.current();
    if (ring === undefined) return;
    this.#recordOwners(host);
    const { marks, ringChanges } = this.#cluster;
    const ringKey = (epoch: number): string => `${ring.generation} ${epoch}`;
    const phase = ring.change?.phase ?? "settled";
    const previousPhase = this.#phases.get(ringKey(ring.epoch - 1));
    if (phase === "cutover" && !this.#phases.has(ringKey(ring.epoch)))
      ringChanges.onCutover((key) => ownerSets(this.#cluster.routesAt(host, key)));
    this.#phases.set(ringKey(ring.epoch), phase);
    const settings = JSON.stringify(ring.buckets ?? []);
    const settingsBefore = this.#settings.get(ringKey(ring.epoch - 1)) ?? settings;
    this.#settings.set(ringKey(ring.epoch), settings);
    if (settings !== settingsBefore) {
      marks.hit("bucket settings changed");
      if (phase !== "settled" || previousPhase !== "settled")
        this.#cluster.reportViolation(
          "buckets_changed_during_ring_change",
          `epoch ${ring.epoch} changed the bucket settings during a membership change`,
        );
    }
    if (phase === "transfer") marks.hit("ring change started");
    if (phase === "cutover") marks.hit("ring change cut over");
    if (phase === "settled" && previousPhase === "cutover") marks.hit("ring change completed");
    if (phase === "settled" && previousPhase === "transfer") marks.hit("ring change canceled");
    this.#markMembership(host);
  }

  /**
   * Returns a row's owners under each ring that was recently active on this node, because a storage command
   * that commits now may have been issued under any of them.
   */
  recentOwnerSets(id: NodeId, rowKey: string): readonly OwnerSets[] {
    const sinceMs = this.#cluster.loop.nowMs - MAX_COMMAND_MS;
    const position = Uint8Array.from(rowKey, (character) => character.charCodeAt(0));
    const partition = partitionOf(position, this.#cluster.scenario.partitions);
    return (this.#ownerHistory.get(id) ?? [])
      .filter(({ untilMs }) => untilMs >= sinceMs)
      .map(({ byPartition }) => byPartition[partition]!);
  }

  #recordOwners(host: SimulatedHost): void {
    const { loop, scenario } = this.#cluster;
    const history = this.#ownerHistory.get(host.id) ?? [];
    this.#ownerHistory.set(host.id, history);
    const last = history.at(-1);
    if (last !== undefined) last.untilMs = Math.min(last.untilMs, loop.nowMs);
    const byPartition = Array.from({ length: scenario.partitions }, (_, partition) =>
      ownerSets(host.node!.ring.routes(partition)),
    );
    history.push({ untilMs: Infinity, byPartition });
  }

  #markMembership({ id, node }: SimulatedHost): void {
    const { marks, rings, scenario } = this.#cluster;
    const ringManager = node!.ring;
    const startedUnjoined = scenario.unjoinedNodes?.includes(id) === true;
    if (ringManager.membershipState() === "left") {
      this.#departed.add(id);
      if (!startedUnjoined) marks.hit("member left");
    }
    if (!ringManager.isMember()) return;
    if (startedUnjoined) marks.hit("unjoined node became a member");
    if (this.#departed.delete(id)) marks.hit("former member rejoined");
    const listed = ringManager.current()?.members.find((member) => member.id === id);
    if (rings.hasEverLostStore(id) && listed?.ringStore === ringManager.ringStore())
      marks.hit("replacement ring store admitted");
  }
}

interface OwnerHistoryEntry {
  untilMs: number;
  readonly byPartition: readonly OwnerSets[];
}

/** One owner set, or two (before and after) if a membership change moves the partition. */
type OwnerSets = readonly (readonly NodeId[])[];

function ownerSets({ writeSets }: PartitionRoutes): OwnerSets {
  return writeSets.map(({ owners }) => owners);
}

/** The maximum time from a command that deletes rows until its commit, on the slowest disk. */
const MAX_COMMAND_MS = 5_000;
