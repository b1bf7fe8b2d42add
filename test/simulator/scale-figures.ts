import { planChange } from "../../node/core/reconfig/plan.ts";
import { type Step, takeStep } from "../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../node/core/ring/document.ts";
import type { NumberedRing, Ring } from "../../node/core/ring/ring.ts";
import { nodeIdOf, type ScaleOptions, ScaleWorld, type Sent, zoneOf } from "./scale-world.ts";
import { simulatedHash } from "./world/simulated-hash.ts";

/** Messages and bytes that one node sent, on average. */
export type SentByNode = Readonly<Record<"messages" | "bytes", number>>;

/** What one cluster of the simulator showed. */
export interface ClusterFigures {
  readonly nodes: number;
  /** From the start of the first process until all nodes are connected and know each other. */
  readonly boot: SentByNode;
  /** From the request for a ring until all nodes serve it. */
  readonly form: SentByNode & { readonly formedMs: number };
  readonly decided: readonly DecidedSpread[];
  readonly gossiped: readonly GossipSpread[];
  /** What was sent per second, for each kind of message. */
  readonly rest: ReadonlyMap<string, SentByNode>;
  /** The longest message of each kind, in bytes. */
  readonly longest: ReadonlyMap<string, number>;
}

export interface ClusterPlan extends ScaleOptions {
  /** The number of epochs for each of the two ways to spread them. */
  readonly epochs: number;
  readonly restMs: number;
}

/** After this time, nodes have no more news of each other to pass on. */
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

/** Times are virtual milliseconds. */
export interface DecidedSpread {
  /** From the proposal to its decision. */
  readonly decidedMs: number;
  /** From the proposal until half of the nodes served it, and until all did. */
  readonly halfMs: number;
  readonly allMs: number;
  /** Messages of the type "ring.…": ballots, votes, and the news of the decision. */
  readonly messages: number;
  readonly bytes: number;
  /** What the proposer alone sent of this. */
  readonly bytesOfProposer: number;
}

export interface GossipSpread {
  readonly halfMs: number;
  readonly allMs: number;
  /** Until every node knew of every other node that it serves the epoch. */
  readonly knownMs: number;
  /** Everything that one node sent until then, including its usual traffic. */
  readonly bytesPerNode: number;
}

const MAX_SPREAD_MS = 120_000;

/**
 * Spreads one epoch in the normal way: a member proposes it, the members decide, and the proposer tells all
 * nodes. The epochs are a join of a node that does not exist, and its cancellation. They move nothing, and
 * cause no further epochs.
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

/** Spreads a decided epoch that its proposer did not announce. At first, only one node serves it. */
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

/** The join of a node that does not exist, or its cancellation if the join is in progress. */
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

/** The sum over all kinds of messages whose name begins with `prefix`. */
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
