import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import * as acceptor from "../../../../../node/core/reconfig/paxos.ts";
import { type Ballots, type PaxosMessage, Proposal } from "../../../../../node/core/reconfig/paxos.ts";
import { planChange } from "../../../../../node/core/reconfig/plan.ts";
import { recoveredRing } from "../../../../../node/core/reconfig/ring-state.ts";
import { type Step, takeStep } from "../../../../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import {
  compareRings,
  isAdmitted,
  type NumberedRing,
  type Ring,
  votersOf,
} from "../../../../../node/core/ring/ring.ts";
import { member, membersOf, nodeId, ringOf, storeOf } from "./made-ring.ts";

/** The implementation under test, or a mutant of it. */
export interface Paxos {
  readonly answerBallot: typeof acceptor.answerBallot;
  readonly serveDecided: typeof acceptor.serveDecided;
  readonly Proposal: typeof Proposal;
  /** If false, messages are sent before the state that they depend on is persisted. */
  readonly savesFirst: boolean;
}

export const PAXOS: Paxos = { ...acceptor, Proposal, savesFirst: true };

/** The number of nodes that can become members. */
const POOL = 6;

interface Save {
  readonly next: Ballots;
  readonly sends: readonly Sent[];
}

interface Sent {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: PaxosMessage;
  /** The vote in an "accepted" message, which counts as soon as the message is sent. */
  readonly vote?: { readonly served: NumberedRing; readonly value: NumberedRing };
}

export class BallotNode {
  readonly id: NodeId;
  /** The persisted state, which survives a crash. */
  saved: Ballots | undefined;
  /** The in-memory state, including changes that are still being persisted. */
  ballots: Ballots | undefined;
  store: string;
  proposal: InstanceType<typeof Proposal> | undefined;
  isUp = true;
  readonly saves: Save[] = [];
  #stores = 0;

  constructor(id: NodeId, served: NumberedRing | undefined) {
    this.id = id;
    this.store = storeOf(id);
    this.saved = served && { served, store: this.store, promised: undefined, accepted: undefined };
    this.ballots = this.saved;
  }

  /** The oldest pending save may have reached the disk. */
  crash(firstSaveReachesDisk: boolean): void {
    if (firstSaveReachesDisk && this.saves.length > 0) this.saved = this.saves[0]!.next;
    this.saves.length = 0;
    this.proposal = undefined;
    this.ballots = this.saved;
    this.isUp = false;
  }

  loseStore(): void {
    this.crash(false);
    this.saved = undefined;
    this.ballots = undefined;
    this.store = storeOf(this.id, ++this.#stores);
  }
}

/** A model of the nodes, the messages in flight and the decided rings. The caller triggers every event. */
export class BallotCluster {
  readonly nodes: readonly BallotNode[];
  readonly flight: Sent[] = [];
  violation: string | undefined;
  readonly #paxos: Paxos;
  /** The digest of the ring that was decided for each generation and epoch. */
  readonly #decided = new Map<string, string>();
  /** The nodes that sent "accepted", by base ring, ballot and value. */
  readonly #votes = new Map<string, Set<NodeId>>();
  #changes = 0;

  constructor(paxos: Paxos, members: number) {
    this.#paxos = paxos;
    const ring = numbered(ringOf({ members: membersOf(members), partitions: 8, replicas: 2 }));
    this.nodes = Array.from(
      { length: POOL },
      (_, n) => new BallotNode(nodeId(n), n < members ? ring : undefined),
    );
    this.#serves(ring);
  }

  get epochsDecided(): number {
    return this.#decided.size;
  }

  node(id: NodeId): BallotNode {
    return this.nodes.find((node) => node.id === id)!;
  }

  deliver(at: number, { again }: { again: boolean }): void {
    const sent = this.flight[at]!;
    if (!again) {
      this.flight[at] = this.flight.at(-1)!;
      this.flight.pop();
    }
    const node = this.node(sent.to);
    if (node.isUp) this.#receive(node, sent);
  }

  save(node: BallotNode): void {
    const done = node.saves.shift();
    if (done === undefined) return;
    node.saved = done.next;
    if (this.#paxos.savesFirst) this.#send(done.sends);
  }

  /** Has a node propose a successor of its active ring, selected by `roll` (0 to 1). */
  propose(node: BallotNode, dice: number): void {
    const { ballots } = node;
    if (ballots === undefined || !node.isUp) return;
    const step = this.#stepFor(ballots.served.ring, dice);
    const outcome = step && takeStep(ballots.served.ring, step);
    if (outcome?.kind !== "stepped") return;
    node.proposal = new this.#paxos.Proposal({
      self: node.id,
      served: ballots.served,
      wanted: numbered(outcome.ring),
    });
    this.retry(node);
  }

  retry(node: BallotNode): void {
    const attempt = node.ballots && node.proposal?.attempt(node.ballots);
    if (attempt === undefined) return;
    const to = node.proposal!.voters;
    this.#emit(
      node,
      attempt.next,
      to.map((id) => ({ from: node.id, to: id, message: attempt.message })),
    );
  }

  /** Sends a node's active ring, which is decided, to a peer. */
  gossip(from: BallotNode, to: BallotNode): void {
    const { saved } = from;
    if (from.isUp && saved !== undefined)
      this.#send([{ from: from.id, to: to.id, message: { kind: "decided", ring: saved.served } }]);
  }

  /** Runs `ring recover` on all survivors atomically. They must be up. Returns false if it is rejected. */
  recover(survivors: readonly BallotNode[]): boolean {
    const newest = survivors
      .map(({ saved }) => saved?.served)
      .filter((served) => served !== undefined)
      .sort((a, b) => compareRings(b.ring, a.ring))[0];
    if (newest === undefined) return false;
    const outcome = recoveredRing(
      newest.ring,
      survivors.map(({ id, store }) => ({ id, ringStore: store })),
    );
    if (outcome.kind === "failed") return false;
    const ring = numbered(outcome.ring);
    // Recovering the same generation twice would be an administrator's error, which is outside the fault
    // model.
    if (this.#decided.has(keyOf(ring.ring))) return false;
    for (const node of survivors) {
      this.#serves(ring);
      node.saves.length = 0;
      node.proposal = undefined;
      node.saved = { served: ring, store: node.store, promised: undefined, accepted: undefined };
      node.ballots = node.saved;
    }
    return true;
  }

  #receive(node: BallotNode, { from, message }: Sent): void {
    const { ballots } = node;
    if (message.kind === "prepare" || message.kind === "accept") {
      if (ballots === undefined) return;
      const { next, answer } = this.#paxos.answerBallot(ballots, message, node.id);
      const sent: Sent = { from: node.id, to: from, message: answer };
      const isVote = answer.kind === "accepted" && message.kind === "accept";
      const vote = isVote ? { vote: { served: ballots.served, value: message.value } } : {};
      this.#emit(node, next, [{ ...sent, ...vote }]);
      return;
    }
    const due = node.proposal?.answered(from, message);
    if (due !== undefined && ballots !== undefined)
      this.#emit(
        node,
        ballots,
        node.proposal!.voters.map((to) => ({ from: node.id, to, message: due })),
      );
    const decided = message.kind === "decided" ? message.ring : node.proposal?.decided;
    if (decided !== undefined) this.#install(node, decided);
  }

  #install(node: BallotNode, ring: NumberedRing): void {
    this.#serves(ring);
    const { ballots, store } = node;
    if (ballots === undefined) {
      if (!ring.ring.members.some(({ id }) => id === node.id)) return;
      this.#emit(node, { served: ring, store, promised: undefined, accepted: undefined }, []);
      return;
    }
    const next = this.#paxos.serveDecided(ballots, ring);
    if (next === undefined) return;
    if (compareRings(ring.ring, ballots.served.ring) <= 0)
      this.violation ??= `${keyOf(ring.ring)} is served after ${keyOf(ballots.served.ring)}`;
    const told = new Set([...ballots.served.ring.members, ...ring.ring.members].map(({ id }) => id));
    const sends = [...told].map((to): Sent => ({ from: node.id, to, message: { kind: "decided", ring } }));
    this.#emit(node, next, node.proposal?.decided === ring ? sends : []);
    node.proposal = undefined;
  }

  /** Checks the invariant that each generation and epoch has only one ring. */
  #serves({ ring, digest }: NumberedRing): void {
    const before = this.#decided.get(keyOf(ring));
    if (before === undefined) this.#decided.set(keyOf(ring), digest);
    else if (before !== digest) this.violation ??= `two rings ${keyOf(ring)}: ${before} and ${digest}`;
  }

  /** A value is decided as soon as a majority has voted for it, even if no node knows that yet. */
  #voted({ from, message, vote }: Sent): void {
    if (vote === undefined || message.kind !== "accepted") return;
    const { served, value } = vote;
    const { round, node } = message.ballot;
    const key = `${served.digest} ${round} ${node} ${value.digest}`;
    const votes = this.#votes.get(key) ?? new Set();
    this.#votes.set(key, votes.add(from));
    const voters = votersOf(served.ring);
    const counted = voters.filter(({ id }) => votes.has(id)).length;
    if (counted > voters.length / 2) this.#serves(value);
  }

  #emit(node: BallotNode, next: Ballots, sends: readonly Sent[]): void {
    if (!this.#paxos.savesFirst) this.#send(sends);
    if (next === node.ballots && node.saves.length === 0) {
      if (this.#paxos.savesFirst) this.#send(sends);
      return;
    }
    node.ballots = next;
    node.saves.push({ next, sends });
  }

  #send(sends: readonly Sent[]): void {
    for (const sent of sends) this.#voted(sent);
    this.flight.push(...sends);
  }

  #stepFor(ring: Ring, dice: number): Step | undefined {
    const lost = ring.members.find(({ id, ringStore }) => this.node(id).store !== ringStore);
    if (lost !== undefined && dice < 0.6)
      return { kind: "admit", node: lost.id, ringStore: this.node(lost.id).store };
    if (ring.change !== null) {
      const { changeId, phase } = ring.change;
      return { kind: phase === "flipped" ? "end" : dice < 0.3 ? "cancel" : "flip", changeId };
    }
    return this.#beginFor(ring, dice);
  }

  #beginFor(ring: Ring, dice: number): Step | undefined {
    const outside = this.nodes.filter(({ id }) => !ring.members.some((listed) => listed.id === id));
    const joining = outside[Math.floor(dice * 97) % Math.max(1, outside.length)];
    const leaving = ring.members[Math.floor(dice * 89) % ring.members.length]!.id;
    const type =
      joining === undefined
        ? "leave"
        : (["join", "leave", "replace"] as const)[Math.floor(dice * 1_000) % 3]!;
    const joiners = type === "leave" ? [] : [{ ...member(0), id: joining!.id, ringStore: joining!.store }];
    const request = { type, joining: joiners, leaving: type === "join" ? [] : [leaving] };
    const plan = planChange(ring, request);
    if (plan.kind === "failed") return undefined;
    const { nextOwners } = plan;
    return { kind: "begin", changeId: `change-${++this.#changes}`, ...request, nextOwners };
  }
}

function numbered(ring: Ring): NumberedRing {
  return { ring, digest: ringDigest(ring, md5Digester) };
}

function keyOf({ generation, epoch }: Pick<Ring, "generation" | "epoch">): string {
  return `${generation}/${epoch}`;
}

/** Whether the nodes that are up can decide the next epoch of this ring. */
export function canDecide(ring: NumberedRing, nodes: readonly BallotNode[]): boolean {
  const voters = votersOf(ring.ring);
  const able = voters.filter(({ id }) => {
    const node = nodes.find((one) => one.id === id);
    return node?.isUp === true && isAdmitted(ring.ring, id, node.store);
  });
  return able.length > voters.length / 2;
}
