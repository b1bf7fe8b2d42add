import { planChange } from "../../node/core/reconfig/plan.ts";
import { type Step, takeStep } from "../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../node/core/ring/document.ts";
import type { NumberedRing, Ring } from "../../node/core/ring/ring.ts";
import { nodeIdOf, type ScaleOptions, ScaleWorld, type Sent, zoneOf } from "./scale-world.ts";
import { simulatedHash } from "./world/simulated-hash.ts";

/** Measures traffic and ring propagation times on a large simulated cluster. */


/** The average number of messages and bytes that one node sent. */
export type SentByNode = Readonly<Record<"messages" | "bytes", number>>;

/** The measurements of one simulated cluster. */
export interface ClusterFigures {
  readonly nodes: number;
  /** Traffic from the start of the first process until all nodes are connected and know each other. */
  readonly boot: SentByNode;
  /** Traffic from the bootstrap request until the ring is active on all nodes. */
  readonly form: SentByNode & { readonly formedMs: number };
  readonly decided: readonly DecidedSpread[];
  readonly gossiped: readonly GossipSpread[];
  /** Traffic per second on an idle cluster, by message kind. */
  readonly rest: ReadonlyMap<string, SentByNode>;
  /** The size of the largest message of each kind, in bytes. */
  readonly longest: ReadonlyMap<string, number>;
}

export interface ClusterPlan extends ScaleOptions {
  /** The number of epochs to measure for each of the two propagation methods. */
  readonly epochs: number;
  readonly restMs: number;
}

/** After this time, gossip has no more updates to propagate. */
const SETTLE_MS = 5_000;
const MAX_KNOWN_MS = 120_000;

export async function figuresOf(plan: ClusterPlan): Promise<ClusterFigures> {
  const { nodes, epochs, restMs } = plan;
  const world = new ScaleWorld(plan);
  const taken = (): SentByNode => byNode(sum(world.messages.take().byName, ""), nodes);
  await world.boot();
  const boot = taken();
  const formedMs = await world.form();
  const form = { ...taken(), formedMs };
  await world.until("a ring known of everywhere", MAX_KNOWN_MS, () =>
    world.isKnownEverywhere(world.ringOf(0)),
  );
  const decided: DecidedSpread[] = [];
  const gossiped: GossipSpread[] = [];
  for (let epoch = 0; epoch < epochs; epoch++) {
    await world.rest(SETTLE_MS);
    decided.push(await spreadByProposer(world, (7 * epoch + 1) % nodes));
    await world.rest(SETTLE_MS);
    gossiped.push(await spreadByGossip(world, (5 * epoch + 3) % nodes));
  }
  await world.rest(SETTLE_MS);
  world.messages.take();
  await world.rest(restMs);
  const rest = perSecond(world.messages.take().byName, nodes, restMs / 1_000);
  return { nodes, boot, form, decided, gossiped, rest, longest: world.messages.longest };
}

function byNode({ messages, bytes }: SentByNode, nodes: number): SentByNode {
  return { messages: messages / nodes, bytes: bytes / nodes };
}

function perSecond(
  byName: ReadonlyMap<string, Sent>,
  nodes: number,
  seconds: number,
): ReadonlyMap<string, SentByNode> {
  return new Map([...byName].map(([name, sent]) => [name, byNode(sent, nodes * seconds)]));
}

/** The propagation of an epoch that its proposer announces. Times are in virtual milliseconds. */
export interface DecidedSpread {
  /** From the proposal to the decision. */
  readonly decidedMs: number;
  /** From the proposal until the ring was active on half of the nodes, and on all of them. */
  readonly halfMs: number;
  readonly allMs: number;
  /** The number of "ring.…" messages: ballots, votes and announcements of the decision. */
  readonly messages: number;
  readonly bytes: number;
  /** The part of `bytes` that the proposer sent. */
  readonly bytesOfProposer: number;
}

export interface GossipSpread {
  readonly halfMs: number;
  readonly allMs: number;
  /** Until every node knew that every other node had activated the epoch. */
  readonly knownMs: number;
  /** All bytes that one node sent until then, including background traffic. */
  readonly bytesPerNode: number;
}

const MAX_SPREAD_MS = 120_000;

/**
 * Propagates one epoch normally: a member proposes it, the members decide it, and the proposer announces it
 * to all nodes. The epochs alternate between the join of a nonexistent node and its cancellation, so they
 * move no data and trigger no further epochs.
 */
async function spreadByProposer(world: ScaleWorld, proposer: number): Promise<DecidedSpread> {
  const before = world.ringOf(proposer);
  const epoch = before.epoch + 1;
  world.messages.take();
  const startedMs = world.loop.nowMs;
  let outcome: string | undefined;
  void world.nodes[proposer]!.ringChanges.propose(stepOn(before)).then(({ kind }) => (outcome = kind));
  const decidedMs = (await world.until("a decision", MAX_SPREAD_MS, () => outcome !== undefined)) - startedMs;
  if (outcome !== "decided") throw new Error(`epoch ${epoch} was proposed in vain: ${outcome}`);
  const served = await servedMs(world, epoch, startedMs);
  const { byName, bytesOfBusiest } = world.messages.take();
  return { decidedMs, ...served, ...sum(byName, "ring."), bytesOfProposer: bytesOfBusiest };
}

/** Propagates a decided epoch that its proposer did not announce, starting from the only node that has it. */
async function spreadByGossip(world: ScaleWorld, first: number): Promise<GossipSpread> {
  const next = nextOf(world.ringOf(first));
  world.messages.take();
  const startedMs = world.loop.nowMs;
  const { ring, id } = { ring: world.nodes[first]!.ring, id: world.hosts[first]!.id };
  void ring.serve(next, id);
  const served = await servedMs(world, next.ring.epoch, startedMs);
  const knownAtMs = await world.until("an epoch known of everywhere", MAX_SPREAD_MS, () =>
    world.isKnownEverywhere(next.ring),
  );
  const { bytes } = sum(world.messages.take().byName, "");
  const nodes = world.hosts.length;
  return { ...served, knownMs: knownAtMs - startedMs, bytesPerNode: bytes / nodes };
}

async function servedMs(
  world: ScaleWorld,
  epoch: number,
  startedMs: number,
): Promise<{ halfMs: number; allMs: number }> {
  const nodes = world.hosts.length;
  const served = (count: number) => (): boolean => world.serving(epoch) >= count;
  const halfMs = await world.until("an epoch at half of the nodes", MAX_SPREAD_MS, served(nodes / 2));
  const allMs = await world.until("an epoch at all nodes", MAX_SPREAD_MS, served(nodes));
  return { halfMs: halfMs - startedMs, allMs: allMs - startedMs };
}

/** Returns a step that joins a nonexistent node, or that cancels that join if it is in progress. */
function stepOn(ring: Ring): Step {
  if (ring.change !== null) return { kind: "cancel", changeId: ring.change.changeId };
  const index = ring.members.length;
  const joining = [{ id: nodeIdOf(index), zone: zoneOf(index), ringStore: "0".repeat(16) }];
  const plan = planChange(ring, { type: "join", joining, leaving: [] });
  if (plan.kind === "failed") throw new Error(`the join was refused: ${plan.message}`);
  const { nextOwners } = plan;
  return { kind: "begin", changeId: `join-${ring.epoch}`, type: "join", joining, leaving: [], nextOwners };
}

function nextOf(ring: Ring): NumberedRing {
  const taken = takeStep(ring, stepOn(ring));
  if (taken.kind === "failed") throw new Error(`no step on from epoch ${ring.epoch}: ${taken.message}`);
  return { ring: taken.ring, digest: ringDigest(taken.ring, simulatedHash) };
}

/** Sums the traffic of all message kinds whose name starts with `prefix`. */
export function sum(
  byName: ReadonlyMap<string, Sent>,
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
