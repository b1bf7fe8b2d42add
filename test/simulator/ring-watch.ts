import type { NodeId } from "../../node/core/node-id.ts";
import type { PartitionRoutes } from "../../node/core/ring/preference-list.ts";
import { partitionOf } from "../../node/core/ring/ring.ts";
import type { MoveLedger } from "./checkers/moved-copies.ts";
import type { RingLedger } from "./checkers/rings.ts";
import type { CoverageMarks } from "./coverage-marks.ts";
import type { Scenario } from "./scenario.ts";
import type { EventLoop } from "./world/event-loop.ts";
import type { SimulatedHost } from "./world/simulated-host.ts";

interface WatchedCluster {
  readonly scenario: Scenario;
  readonly loop: EventLoop;
  readonly marks: CoverageMarks;
  readonly moves: MoveLedger;
  readonly rings: RingLedger;
  routesAt(host: SimulatedHost, key: string): PartitionRoutes;
  violated(kind: "config_mismatch", detail: string): void;
}

/** Observes the rings that nodes activate and records the history that the checkers need. */
export class RingWatch {
  readonly #cluster: WatchedCluster;
  /** For each node, the write owners under every ring that it has activated. */
  readonly #setsServed = new Map<NodeId, SetsServed[]>();
  /** The phase of the ring at each generation and epoch. */
  readonly #phases = new Map<string, "settled" | "transfer" | "flipped">();
  /** The serialized bucket settings at each generation and epoch. */
  readonly #settings = new Map<string, string>();
  /** Nodes whose active ring no longer lists them. */
  readonly #left = new Set<NodeId>();

  constructor(cluster: WatchedCluster) {
    this.#cluster = cluster;
  }

  installed(host: SimulatedHost): void {
    const ring = host.node?.ring.current();
    if (ring === undefined) return;
    this.#keepOwners(host);
    const { marks, moves } = this.#cluster;
    const number = (epoch: number): string => `${ring.generation} ${epoch}`;
    const phase = ring.change?.phase ?? "settled";
    const before = this.#phases.get(number(ring.epoch - 1));
    if (phase === "flipped" && !this.#phases.has(number(ring.epoch)))
      moves.flipped((key) => ownerSets(this.#cluster.routesAt(host, key)));
    this.#phases.set(number(ring.epoch), phase);
    const settings = JSON.stringify(ring.buckets ?? []);
    const settingsBefore = this.#settings.get(number(ring.epoch - 1)) ?? settings;
    this.#settings.set(number(ring.epoch), settings);
    if (settings !== settingsBefore) {
      marks.hit("bucket settings set");
      if (phase !== "settled" || before !== "settled")
        this.#cluster.violated("config_mismatch", `epoch ${ring.epoch} sets buckets while members change`);
    }
    if (phase === "transfer") marks.hit("ring change begun");
    if (phase === "flipped") marks.hit("ring change flipped");
    if (phase === "settled" && before === "flipped") marks.hit("ring change ended");
    if (phase === "settled" && before === "transfer") marks.hit("ring change cancelled");
    this.#markStanding(host);
  }

  /**
   * Returns a row's owners under each ring that was recently active on this node, because a storage command
   * that commits now may have been issued under any of them.
   */
  setsLately(id: NodeId, place: string): readonly OwnerSets[] {
    const sinceMs = this.#cluster.loop.nowMs - MAX_COMMAND_MS;
    const position = Uint8Array.from(place, (character) => character.charCodeAt(0));
    const partition = partitionOf(position, this.#cluster.scenario.partitions);
    return (this.#setsServed.get(id) ?? [])
      .filter(({ untilMs }) => untilMs >= sinceMs)
      .map(({ byPartition }) => byPartition[partition]!);
  }

  #keepOwners(host: SimulatedHost): void {
    const { loop, scenario } = this.#cluster;
    const served = this.#setsServed.get(host.id) ?? [];
    this.#setsServed.set(host.id, served);
    const last = served.at(-1);
    if (last !== undefined) last.untilMs = Math.min(last.untilMs, loop.nowMs);
    const byPartition = Array.from({ length: scenario.partitions }, (_, partition) =>
      ownerSets(host.node!.ring.routes(partition)),
    );
    served.push({ untilMs: Infinity, byPartition });
  }

  #markStanding({ id, node }: SimulatedHost): void {
    const { marks, rings, scenario } = this.#cluster;
    const keeper = node!.ring;
    const isSpare = scenario.spares?.includes(id) === true;
    if (keeper.standing() === "left") {
      this.#left.add(id);
      if (!isSpare) marks.hit("member left");
    }
    if (!keeper.isMember()) return;
    if (isSpare) marks.hit("spare became a member");
    if (this.#left.delete(id)) marks.hit("left member joined again");
    const listed = keeper.current()?.members.find((member) => member.id === id);
    if (rings.everLost(id) && listed?.ringStore === keeper.ringStore()) marks.hit("lost ring store admitted");
  }
}

interface SetsServed {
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
