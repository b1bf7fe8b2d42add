import { planChange } from "../../node/core/reconfig/plan.ts";
import { type Step, applyStep } from "../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../node/core/ring/document.ts";
import type { RingWithDigest, Ring } from "../../node/core/ring/ring.ts";
import { type ScaleOptions, ScaleCluster, type Traffic, zoneOf } from "./scale-cluster.ts";
import { nodeIdOf } from "./scenario.ts";
import { simulatedHash } from "../support/virtual/world/simulated-hash.ts";

/** Measures traffic and ring propagation times on a large simulated cluster. */

/** The average number of messages and bytes that one node sent. */
export type NodeTraffic = Readonly<Record<"messages" | "bytes", number>>;

/** The measurements of one simulated cluster. */
export interface ClusterMetrics {
  readonly nodes: number;
  readonly decided: readonly AnnouncedPropagation[];
  readonly gossiped: readonly GossipPropagation[];
  /** Traffic per second on an idle cluster, by message kind. */
  readonly idle: ReadonlyMap<string, NodeTraffic>;
}

export interface ClusterPlan extends ScaleOptions {
  /** The number of epochs to measure for each of the two propagation methods. */
  readonly epochs: number;
  readonly restMs: number;
}

/** After this time, gossip has no more updates to propagate. */
const SETTLE_MS = 5_000;
const MAX_GOSSIP_MS = 120_000;

export async function measureCluster(plan: ClusterPlan): Promise<ClusterMetrics> {
  const { nodes, epochs, restMs } = plan;
  const cluster = new ScaleCluster(plan);
  await cluster.boot();
  await cluster.bootstrap();
  await cluster.until("gossip to report the ring on all nodes", MAX_GOSSIP_MS, () =>
    cluster.isKnownEverywhere(cluster.ringOf(0)),
  );
  const decided: AnnouncedPropagation[] = [];
  const gossiped: GossipPropagation[] = [];
  for (let epoch = 0; epoch < epochs; epoch++) {
    await cluster.runFor(SETTLE_MS);
    decided.push(await propagateByProposer(cluster, (7 * epoch + 1) % nodes));
    await cluster.runFor(SETTLE_MS);
    gossiped.push(await propagateByGossip(cluster, (5 * epoch + 3) % nodes));
  }
  await cluster.runFor(SETTLE_MS);
  cluster.messages.take();
  await cluster.runFor(restMs);
  const idle = perSecond(cluster.messages.take(), nodes, restMs / 1_000);
  return { nodes, decided, gossiped, idle };
}

function perNode({ messages, bytes }: NodeTraffic, nodes: number): NodeTraffic {
  return { messages: messages / nodes, bytes: bytes / nodes };
}

function perSecond(
  byName: ReadonlyMap<string, Traffic>,
  nodes: number,
  seconds: number,
): ReadonlyMap<string, NodeTraffic> {
  return new Map([...byName].map(([name, sent]) => [name, perNode(sent, nodes * seconds)]));
}

/** The propagation of an epoch that its proposer announces. Times are in virtual milliseconds. */
export interface AnnouncedPropagation {
  /** From the proposal to the decision. */
  readonly decidedMs: number;
  /** From the proposal until the ring was active on all nodes. */
  readonly allMs: number;
  /** The number of "ring.…" messages: ballots, votes and announcements of the decision. */
  readonly messages: number;
}

export interface GossipPropagation {
  readonly allMs: number;
}

const MAX_PROPAGATION_MS = 120_000;

/**
 * Propagates one epoch normally: a member proposes it, the members decide it, and the proposer announces it
 * to all nodes. The epochs alternate between the join of a nonexistent node and its cancellation, so they
 * move no data and trigger no further epochs.
 */
async function propagateByProposer(cluster: ScaleCluster, proposer: number): Promise<AnnouncedPropagation> {
  const before = cluster.ringOf(proposer);
  const epoch = before.epoch + 1;
  cluster.messages.take();
  const startedMs = cluster.loop.nowMs;
  let status: string | undefined;
  void cluster.nodes[proposer]!.ringChanges.propose(nextStep(before)).then(({ kind }) => (status = kind));
  const decidedMs =
    (await cluster.until("a decision", MAX_PROPAGATION_MS, () => status !== undefined)) - startedMs;
  if (status !== "decided") throw new Error(`the proposal for epoch ${epoch} failed: ${status}`);
  const allMs = await measureActivation(cluster, epoch, startedMs);
  return { decidedMs, allMs, messages: sum(cluster.messages.take(), "ring.").messages };
}

/** Propagates a decided epoch that its proposer did not announce, starting from the only node that has it. */
async function propagateByGossip(cluster: ScaleCluster, first: number): Promise<GossipPropagation> {
  const next = nextRing(cluster.ringOf(first));
  const startedMs = cluster.loop.nowMs;
  const { ring, id } = { ring: cluster.nodes[first]!.ring, id: cluster.hosts[first]!.id };
  void ring.activate(next, id);
  const allMs = await measureActivation(cluster, next.ring.epoch, startedMs);
  await cluster.until("gossip to report the epoch on all nodes", MAX_PROPAGATION_MS, () =>
    cluster.isKnownEverywhere(next.ring),
  );
  return { allMs };
}

async function measureActivation(cluster: ScaleCluster, epoch: number, startedMs: number): Promise<number> {
  const isActive = (): boolean => cluster.countNodesAtEpoch(epoch) === cluster.hosts.length;
  return (await cluster.until("the epoch on all nodes", MAX_PROPAGATION_MS, isActive)) - startedMs;
}

/** Returns a step that joins a nonexistent node, or that cancels that join if it is in progress. */
function nextStep(ring: Ring): Step {
  if (ring.change !== null) return { kind: "cancel", changeId: ring.change.changeId };
  const index = ring.members.length;
  const joining = [{ id: nodeIdOf(index), zone: zoneOf(index), ringStore: "0".repeat(16) }];
  const plan = planChange(ring, { type: "join", joining, leaving: [] });
  if (plan.kind === "failed") throw new Error(`the join was rejected: ${plan.message}`);
  const { nextOwners } = plan;
  return { kind: "begin", changeId: `join-${ring.epoch}`, type: "join", joining, leaving: [], nextOwners };
}

function nextRing(ring: Ring): RingWithDigest {
  const result = applyStep(ring, nextStep(ring));
  if (result.kind === "failed") throw new Error(`cannot advance from epoch ${ring.epoch}: ${result.message}`);
  return { ring: result.ring, digest: ringDigest(result.ring, simulatedHash) };
}

/** Sums the traffic of all message kinds whose name starts with `prefix`. */
export function sum(
  byName: ReadonlyMap<string, Traffic>,
  prefix: string,
): { readonly messages: number; readonly bytes: number } {
  let messages = 0;
  let bytes = 0;
  for (const [name, sent] of byName) {
    if (!name.startsWith(prefix)) continue;
    messages += sent.messages;
    bytes += sent.bytes;
  }
  return { messages, bytes };
}
