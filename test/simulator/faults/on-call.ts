import type { NodeId } from "../../../node/core/node-id.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { ChangeResult } from "../../../node/core/reconfig/changes.ts";
import { departedOf, type Ring, survivorsOf } from "../../../node/core/ring/ring.ts";
import { forgottenOf } from "../checkers/lost-nodes.ts";
import type { Cluster } from "../cluster.ts";
import { callNode } from "../workload/client-link.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";

/** Once all other faults have stopped, some ring must be decided in this time, and this many must be enough. */
const [STALL_LIMIT_MS, MAX_EPOCHS] = [240_000, 60];
const MIN_PAUSE_MS = 300;
/** Longer than a round of tombstone GC. */
const MIN_LINGER_MS = 60_000;
const COMMAND_TIMEOUT_MS = 30_000;

interface Command {
  readonly name: string;
  run(node: DynamoNode): Promise<ChangeResult>;
}

/**
 * The administrator after a disaster, who follows docs/recovery.md: forgets the lost nodes, replaces or removes
 * them, and acknowledges the loss. Each command goes to a random member and is planned from that member's ring. One
 * that is refused is not repeated as it was, but chosen anew.
 */
export class OnCall {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #haveFaultsStopped: () => boolean;
  /** Since when it has left the forgotten members in a ring without other faults. */
  #lingersSinceMs = Infinity;
  #lingers: boolean;
  #count = 0;
  #lastResponse = "";

  constructor(cluster: Cluster, haveFaultsStopped: () => boolean) {
    this.#cluster = cluster;
    this.#random = cluster.random.fork("on call");
    this.#haveFaultsStopped = haveFaultsStopped;
    this.#lingers = cluster.scenario.disasters?.[0]?.lingers === true;
  }

  /** Keeps watching until the run ends, because an interrupted proposal can still make a destroyed node a member. */
  start(): void {
    if (this.#count++ === 0) void this.#watch();
  }

  /** Waits until nothing is left to do, and reports a violation if the commands or the ring changes hang. */
  async finish(): Promise<void> {
    const cluster = this.#cluster;
    const { hosts, loop, lostNodes, scenario } = cluster;
    // Some scenarios stretch the interval after which a node repeats a failed handoff, and a cutover can wait for that.
    const limitMs = Math.max(STALL_LIMIT_MS, scenario.settings.handoffIntervalMs + 60_000);
    const first = lostNodes.latestRing(hosts)!;
    let [ring, sinceMs] = [first, loop.nowMs];
    while (!this.#isDone(ring)) {
      await loop.runUntil(loop.nowMs + MIN_PAUSE_MS);
      const latest = lostNodes.latestRing(hosts)!;
      if (latest.epoch !== ring.epoch) sinceMs = loop.nowMs;
      ring = latest;
      if (loop.nowMs - sinceMs < limitMs && ring.epoch - first.epoch < MAX_EPOCHS) continue;
      const { change } = ring;
      const state = change === null ? this.#lastResponse : `a ${change.type} stays in phase ${change.phase}`;
      return cluster.reportViolation("recovery_stuck", `in epoch ${ring.epoch}, ${state}`);
    }
  }

  #isDone(ring: Ring): boolean {
    return this.#unforgotten(ring).length + forgottenOf(ring).length === 0 && ring.loss === undefined;
  }

  async #watch(): Promise<void> {
    const cluster = this.#cluster;
    const maxPauseMs = this.#random.pick([MIN_PAUSE_MS, MIN_PAUSE_MS, 4_000]);
    for (;;) {
      const random = this.#random.fork(this.#count++);
      await cluster.sleep(
        random.between(MIN_PAUSE_MS, this.#haveFaultsStopped() ? MIN_PAUSE_MS : maxPauseMs),
      );
      const [host] = random.shuffled(cluster.members);
      const command = host && this.#choose(host.node!.ring.current()!, random);
      if (host === undefined || command === undefined) continue;
      const label = `${command.name} on ${host.id.slice(-2)}`;
      const call = { label, timeoutMs: undefined, clientTimeoutMs: COMMAND_TIMEOUT_MS, invoke: command.run };
      const response = await callNode(cluster, host, call, random);
      const result = response.kind === "response" ? response.result : response;
      this.#lastResponse = `${label}: ${result.kind === "failed" ? `${result.code}, ${result.message}` : result.kind}`;
      cluster.trace.line(cluster.loop.nowMs, `on call: ${this.#lastResponse}`);
    }
  }

  #choose(ring: Ring, random: SeededRandom): Command | undefined {
    const { generation, epoch } = ring;
    const some = (ids: readonly NodeId[]): NodeId[] =>
      random.shuffled(ids).slice(0, random.pick([1, ids.length, ids.length]));
    const nodes = some(this.#unforgotten(ring));
    if (nodes.length > 0)
      return {
        name: `forget ${shortIds(nodes)}`,
        run: ({ ringChanges }) => ringChanges.forget({ nodes, generation, epoch }),
      };
    const forgotten = some(forgottenOf(ring));
    if (forgotten.length === 0)
      return (
        ring.loss && { name: "acknowledge", run: ({ ringChanges }) => ringChanges.acknowledgeLoss(epoch) }
      );
    if (ring.change !== null || this.#keepsLingering()) return undefined;
    const spares = this.#cluster.hosts
      .map(({ id }) => id)
      .filter((id) => !ring.members.some((each) => each.id === id));
    const joining = random.chance(0.7) ? random.shuffled(spares).slice(0, forgotten.length) : [];
    const type = joining.length === 0 ? "leave" : "replace";
    const leaving = type === "leave" ? forgotten : forgotten.slice(0, joining.length);
    const change = { changeId: `recovery-${this.#count}`, type, joining, leaving, epoch } as const;
    return {
      name: `${type} -${shortIds(leaving)} +${shortIds(joining)}`,
      run: ({ ringChanges }) => ringChanges.submit(change),
    };
  }

  /** Nothing may wait for a forgotten member, so refills and tombstone GC must succeed before it is removed. */
  #keepsLingering(): boolean {
    const { loop, marks, members } = this.#cluster;
    if (!this.#lingers || !this.#haveFaultsStopped()) return this.#lingers;
    this.#lingersSinceMs = Math.min(this.#lingersSinceMs, loop.nowMs);
    const waiting = members.find(
      ({ node }) => node!.recovery.isRecovering || node!.tombstoneGc.blockedMs() > 0,
    );
    if (waiting !== undefined)
      this.#lastResponse = `the refill or tombstone GC of ${waiting.id.slice(-2)} is waiting`;
    this.#lingers = waiting !== undefined || loop.nowMs - this.#lingersSinceMs < MIN_LINGER_MS;
    if (!this.#lingers) marks.hit("forgotten members stayed in the ring");
    return this.#lingers;
  }

  /** The destroyed nodes that the ring still waits for. */
  #unforgotten(ring: Ring): NodeId[] {
    const listed = [...survivorsOf(ring).map(({ id }) => id), ...departedOf(ring)];
    return listed.filter((id) => this.#cluster.isDestroyed(id));
  }
}

function shortIds(ids: readonly NodeId[]): string {
  return ids.map((id) => id.slice(-2)).join(",");
}
