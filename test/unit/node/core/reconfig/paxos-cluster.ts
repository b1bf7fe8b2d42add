import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import * as acceptor from "../../../../../node/core/reconfig/paxos.ts";
import { type AcceptorState, type PaxosMessage, Proposal } from "../../../../../node/core/reconfig/paxos.ts";
import { planChange } from "../../../../../node/core/reconfig/plan.ts";
import { type Step, applyStep } from "../../../../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import {
  compareRings,
  isAdmitted,
  type RingWithDigest,
  type Ring,
  votersOf,
  hasVotingMajority,
  survivorsOf,
  type RingMember,
} from "../../../../../node/core/ring/ring.ts";
import {
  member,
  makeMembers,
  nodeId,
  makeRing,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";

/** The implementation under test, or a mutant of it. */
export interface Paxos {
  readonly handlePaxosRequest: typeof acceptor.handlePaxosRequest;
  readonly applyDecided: typeof acceptor.applyDecided;
  readonly Proposal: typeof Proposal;
  /** If false, messages are sent before the state that they depend on is persisted. */
  readonly savesFirst: boolean;
}

export const PAXOS: Paxos = { ...acceptor, Proposal, savesFirst: true };

/** The number of nodes that can become members. */
const POOL_SIZE = 6;

interface Save {
  readonly next: AcceptorState;
  readonly envelopes: readonly Envelope[];
}

interface Envelope {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: PaxosMessage;
  /** The vote in an "accepted" message, which counts as soon as the message is sent. */
  readonly vote?: { readonly active: RingWithDigest; readonly value: RingWithDigest };
}

export class PaxosNode {
  readonly id: NodeId;
  /** The persisted state, which survives a crash. */
  saved: AcceptorState | undefined;
  /** The in-memory state, including changes that are still being persisted. */
  state: AcceptorState | undefined;
  store: string;
  proposal: InstanceType<typeof Proposal> | undefined;
  isUp = true;
  readonly saves: Save[] = [];
  #stores = 0;

  constructor(id: NodeId, active: RingWithDigest | undefined) {
    this.id = id;
    this.store = ringStoreId(id);
    this.saved = active && { active, store: this.store, promised: undefined, accepted: undefined };
    this.state = this.saved;
  }

  /** The oldest pending save may have reached the disk. */
  crash(firstSaveReachesDisk: boolean): void {
    if (firstSaveReachesDisk && this.saves.length > 0) this.saved = this.saves[0]!.next;
    this.saves.length = 0;
    this.proposal = undefined;
    this.state = this.saved;
    this.isUp = false;
  }

  loseStore(): void {
    this.crash(false);
    this.saved = undefined;
    this.state = undefined;
    this.store = ringStoreId(this.id, ++this.#stores);
  }
}

/** A model of the nodes, the messages in flight and the decided rings. The caller triggers every event. */
export class PaxosCluster {
  readonly nodes: readonly PaxosNode[];
  readonly inFlight: Envelope[] = [];
  violation: string | undefined;
  readonly #paxos: Paxos;
  /** The digest of the ring that was decided for each generation and epoch. */
  readonly #decided = new Map<string, string>();
  /** The nodes that sent "accepted", by base ring, ballot and value. */
  readonly #votes = new Map<string, Set<NodeId>>();
  #changes = 0;

  constructor(paxos: Paxos, members: number) {
    this.#paxos = paxos;
    const ring = withDigest(makeRing({ members: makeMembers(members), partitions: 8, replicas: 2 }));
    this.nodes = Array.from(
      { length: POOL_SIZE },
      (_, n) => new PaxosNode(nodeId(n), n < members ? ring : undefined),
    );
    this.#recordDecision(ring);
  }

  get epochsDecided(): number {
    return this.#decided.size;
  }

  node(id: NodeId): PaxosNode {
    return this.nodes.find((node) => node.id === id)!;
  }

  deliver(index: number, { duplicate }: { duplicate: boolean }): void {
    const envelope = this.inFlight[index]!;
    if (!duplicate) {
      this.inFlight[index] = this.inFlight.at(-1)!;
      this.inFlight.pop();
    }
    const node = this.node(envelope.to);
    if (node.isUp) this.#receive(node, envelope);
  }

  save(node: PaxosNode): void {
    const completed = node.saves.shift();
    if (completed === undefined) return;
    node.saved = completed.next;
    if (this.#paxos.savesFirst) this.#send(completed.envelopes);
  }

  /** Has a node propose a successor of its active ring, selected by `roll` (0 to 1). */
  propose(node: PaxosNode, roll: number): void {
    const { state } = node;
    if (state === undefined || !node.isUp) return;
    const step = this.#stepFor(state.active.ring, roll);
    const result = step && applyStep(state.active.ring, step);
    if (result?.kind !== "stepped") return;
    node.proposal = new this.#paxos.Proposal({
      self: node.id,
      active: state.active,
      proposed: withDigest(result.ring),
    });
    this.retry(node);
  }

  retry(node: PaxosNode): void {
    const attempt = node.state && node.proposal?.attempt(node.state);
    if (attempt === undefined) return;
    const to = node.proposal!.voters;
    this.#emit(
      node,
      attempt.next,
      to.map((id) => ({ from: node.id, to: id, message: attempt.message })),
    );
  }

  /** Sends a node's active ring, which is decided, to a peer. */
  gossip(from: PaxosNode, to: PaxosNode): void {
    const { saved } = from;
    if (from.isUp && saved !== undefined)
      this.#send([{ from: from.id, to: to.id, message: { kind: "decided", ring: saved.active } }]);
  }

  /** Starts a new generation on all survivors atomically. They must be up. Returns false if it is rejected. */
  recover(survivors: readonly PaxosNode[]): boolean {
    const newest = survivors
      .map(({ saved }) => saved?.active)
      .filter((active) => active !== undefined)
      .sort((a, b) => compareRings(b.ring, a.ring))[0];
    if (newest === undefined) return false;
    const stores = new Map(survivors.map(({ id, store }) => [id, store]));
    const nodes = survivorsOf(newest.ring).flatMap(({ id }) => (stores.has(id) ? [] : id));
    const forgotten = applyStep(newest.ring, { kind: "forget", nodes, loss: undefined });
    if (forgotten.kind === "failed") return false;
    const members = forgotten.ring.members.map((each): RingMember => ({
      ...each,
      ringStore: stores.get(each.id) ?? each.ringStore,
    }));
    const remaining = survivorsOf({ members });
    if (remaining.length < survivors.length || hasVotingMajority(newest.ring, remaining)) return false;
    const generation = newest.ring.generation + 1;
    const ring = withDigest({ ...forgotten.ring, generation, members });
    // Recovering the same generation twice would be an administrator's error, which is outside the fault
    // model.
    if (this.#decided.has(keyOf(ring.ring))) return false;
    for (const node of survivors) {
      this.#recordDecision(ring);
      node.saves.length = 0;
      node.proposal = undefined;
      node.saved = { active: ring, store: node.store, promised: undefined, accepted: undefined };
      node.state = node.saved;
    }
    return true;
  }

  #receive(node: PaxosNode, { from, message }: Envelope): void {
    const { state } = node;
    if (message.kind === "prepare" || message.kind === "accept") {
      if (state === undefined) return;
      const { next, response } = this.#paxos.handlePaxosRequest(state, message, node.id);
      const envelope: Envelope = { from: node.id, to: from, message: response };
      const isVote = response.kind === "accepted" && message.kind === "accept";
      const vote = isVote ? { vote: { active: state.active, value: message.value } } : {};
      this.#emit(node, next, [{ ...envelope, ...vote }]);
      return;
    }
    const broadcast = node.proposal?.handleResponse(from, message);
    if (broadcast !== undefined && state !== undefined)
      this.#emit(
        node,
        state,
        node.proposal!.voters.map((to) => ({ from: node.id, to, message: broadcast })),
      );
    const decided = message.kind === "decided" ? message.ring : node.proposal?.decided;
    if (decided !== undefined) this.#install(node, decided);
  }

  #install(node: PaxosNode, ring: RingWithDigest): void {
    this.#recordDecision(ring);
    const { state, store } = node;
    if (state === undefined) {
      if (!ring.ring.members.some(({ id }) => id === node.id)) return;
      this.#emit(node, { active: ring, store, promised: undefined, accepted: undefined }, []);
      return;
    }
    const next = this.#paxos.applyDecided(state, ring);
    if (next === undefined) return;
    if (compareRings(ring.ring, state.active.ring) <= 0)
      this.violation ??= `ring ${keyOf(ring.ring)} was activated after ring ${keyOf(state.active.ring)}`;
    const recipients = new Set([...state.active.ring.members, ...ring.ring.members].map(({ id }) => id));
    const envelopes = [...recipients].map((to): Envelope => ({
      from: node.id,
      to,
      message: { kind: "decided", ring },
    }));
    this.#emit(node, next, node.proposal?.decided === ring ? envelopes : []);
    node.proposal = undefined;
  }

  /** Checks the invariant that each generation and epoch has only one ring. */
  #recordDecision({ ring, digest }: RingWithDigest): void {
    const before = this.#decided.get(keyOf(ring));
    if (before === undefined) this.#decided.set(keyOf(ring), digest);
    else if (before !== digest)
      this.violation ??= `two rings were decided for ${keyOf(ring)}: ${before} and ${digest}`;
  }

  /** A value is decided as soon as a majority has voted for it, even if no node knows that yet. */
  #recordVote({ from, message, vote }: Envelope): void {
    if (vote === undefined || message.kind !== "accepted") return;
    const { active, value } = vote;
    const { round, node } = message.ballot;
    const key = `${active.digest} ${round} ${node} ${value.digest}`;
    const votes = this.#votes.get(key) ?? new Set();
    this.#votes.set(key, votes.add(from));
    const voters = votersOf(active.ring);
    const counted = voters.filter(({ id }) => votes.has(id)).length;
    if (counted > voters.length / 2) this.#recordDecision(value);
  }

  #emit(node: PaxosNode, next: AcceptorState, envelopes: readonly Envelope[]): void {
    if (!this.#paxos.savesFirst) this.#send(envelopes);
    if (next === node.state && node.saves.length === 0) {
      if (this.#paxos.savesFirst) this.#send(envelopes);
      return;
    }
    node.state = next;
    node.saves.push({ next, envelopes });
  }

  #send(envelopes: readonly Envelope[]): void {
    for (const envelope of envelopes) this.#recordVote(envelope);
    this.inFlight.push(...envelopes);
  }

  #stepFor(ring: Ring, roll: number): Step | undefined {
    const lost = ring.members.find(({ id, ringStore }) => this.node(id).store !== ringStore);
    if (lost !== undefined && roll < 0.6)
      return { kind: "admit", node: lost.id, ringStore: this.node(lost.id).store };
    if (ring.change !== null) {
      const { changeId, phase } = ring.change;
      return { kind: phase === "cutover" ? "end" : roll < 0.3 ? "cancel" : "cutover", changeId };
    }
    return this.#beginFor(ring, roll);
  }

  #beginFor(ring: Ring, roll: number): Step | undefined {
    const nonMembers = this.nodes.filter(({ id }) => !ring.members.some((listed) => listed.id === id));
    const joining = nonMembers[Math.floor(roll * 97) % Math.max(1, nonMembers.length)];
    const leaving = ring.members[Math.floor(roll * 89) % ring.members.length]!.id;
    const type =
      joining === undefined
        ? "leave"
        : (["join", "leave", "replace"] as const)[Math.floor(roll * 1_000) % 3]!;
    const joiners = type === "leave" ? [] : [{ ...member(0), id: joining!.id, ringStore: joining!.store }];
    // Most other changes are refused until the forgotten members have left.
    const forgotten = ring.members.flatMap((each) => (each.forgotten ? each.id : []));
    const request =
      forgotten.length > 0 && type === "leave"
        ? { type, joining: [], leaving: forgotten }
        : { type, joining: joiners, leaving: type === "join" ? [] : [leaving] };
    const plan = planChange(ring, request);
    if (plan.kind === "failed") return undefined;
    const { nextOwners } = plan;
    return { kind: "begin", changeId: `change-${++this.#changes}`, ...request, nextOwners };
  }
}

function withDigest(ring: Ring): RingWithDigest {
  return { ring, digest: ringDigest(ring, md5Digester) };
}

function keyOf({ generation, epoch }: Pick<Ring, "generation" | "epoch">): string {
  return `${generation}/${epoch}`;
}

/** Whether the nodes that are up can decide the next epoch of this ring. */
export function canDecide(ring: RingWithDigest, nodes: readonly PaxosNode[]): boolean {
  const voters = votersOf(ring.ring);
  const eligible = voters.filter(({ id }) => {
    const node = nodes.find((one) => one.id === id);
    return node?.isUp === true && isAdmitted(ring.ring, id, node.store);
  });
  return eligible.length > voters.length / 2;
}
