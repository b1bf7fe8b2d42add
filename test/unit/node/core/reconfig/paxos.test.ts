import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  type Acceptance,
  type AcceptorState,
  allocateBallot,
  applyDecided,
  baseRingOf,
  type EpochBallot,
  handlePaxosRequest,
  MAX_ATTEMPTS,
  type PaxosMessage,
  type PaxosResponse,
  Proposal,
} from "../../../../../node/core/reconfig/paxos.ts";
import type { Step } from "../../../../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import type { Ring, RingWithDigest } from "../../../../../node/core/ring/ring.ts";
import {
  makeMembers,
  makeRing,
  member,
  nodeId,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";
import { join, leave } from "./change-fixtures.ts";
import { applyChange, makeBeginStep, mustApplyStep } from "./step-fixtures.ts";

const withDigest = (ring: Ring): RingWithDigest => ({ ring, digest: ringDigest(ring, md5Digester) });
const stable = makeRing({ members: makeMembers(3), partitions: 8 });
const epochs = applyChange(stable, join(member(3)));
const [self, other] = [nodeId(0), nodeId(1)];
const ballot = (round: number, node = other): EpochBallot => ({ round, node });
const stateFor = (ring: Ring, n = 0): AcceptorState => ({
  active: withDigest(ring),
  store: ringStoreId(self, n),
  promised: undefined,
  accepted: undefined,
});
const prepare = (ring: Ring, by: EpochBallot) =>
  ({ kind: "prepare", base: baseRingOf(withDigest(ring)), ballot: by }) satisfies PaxosMessage;
const accept = (ring: Ring, by: EpochBallot, next: Ring = epochs.transfer) =>
  ({
    kind: "accept",
    base: baseRingOf(withDigest(ring)),
    ballot: by,
    value: withDigest(next),
  }) satisfies PaxosMessage;

describe("Paxos acceptor", () => {
  it("persists a promise once, and gives a duplicate message the same response", () => {
    const first = handlePaxosRequest(stateFor(stable), prepare(stable, ballot(1)), self);
    expect(first.response).to.include({ kind: "promised", accepted: undefined });
    expect(first.next.promised).to.deep.equal(ballot(1));
    const again = handlePaxosRequest(first.next, prepare(stable, ballot(1)), self);
    expect(again.next).to.equal(first.next);
    expect(again.response).to.deep.equal(first.response);
  });

  it("rejects ballots below its promise, ordering them by round and then by node", () => {
    const { next } = handlePaxosRequest(stateFor(stable), prepare(stable, ballot(2)), self);
    for (const message of [
      prepare(stable, ballot(1)),
      accept(stable, ballot(2, self)),
      accept(stable, ballot(1)),
    ]) {
      const { next: after, response } = handlePaxosRequest(next, message, self);
      expect(after).to.equal(next);
      expect(response).to.deep.include({ kind: "preempted", promised: ballot(2) });
    }
    expect(handlePaxosRequest(next, prepare(stable, ballot(2, nodeId(2))), self).response.kind).to.equal(
      "promised",
    );
  });

  it("accepts a value without a prior promise, and reports it to later ballots", () => {
    const vote = handlePaxosRequest(stateFor(stable), accept(stable, ballot(3)), self);
    expect(vote.response.kind).to.equal("accepted");
    const { response } = handlePaxosRequest(vote.next, prepare(stable, ballot(4)), self);
    expect(response).to.have.nested.property("accepted.value.digest", withDigest(epochs.transfer).digest);
    expect(response).to.have.nested.property("accepted.ballot.round", 3);
  });

  it("sends the decided ring to a proposer that is at an older epoch or generation", () => {
    const { response } = handlePaxosRequest(stateFor(epochs.transfer), prepare(stable, ballot(1)), self);
    expect(response).to.deep.equal({ kind: "decided", ring: withDigest(epochs.transfer) });
    const recovered = { ...stable, generation: 1, epoch: 2 };
    expect(
      handlePaxosRequest(stateFor(recovered), prepare(epochs.ended, ballot(1)), self).response.kind,
    ).to.equal("decided");
  });

  const admit: Step = { kind: "admit", node: self, ringStore: ringStoreId(self, 1) };
  const forked = { ...stable, featureLevel: 2 };
  const leaving = applyChange(makeRing({ members: makeMembers(4), partitions: 8 }), leave(member(0)));
  const cases: readonly (readonly [
    string,
    AcceptorState,
    PaxosMessage & { kind: "prepare" | "accept" },
    RegExp,
  ])[] = [
    ["it is behind", stateFor(stable), prepare(epochs.transfer, ballot(1)), /behind, at epoch 1/],
    [
      "it has a different ring with the same version",
      stateFor(stable),
      prepare(forked, ballot(1)),
      /a different ring/,
    ],
    [
      "it is leaving and the ring has cut over",
      stateFor(leaving.cutover),
      prepare(leaving.cutover, ballot(1)),
      /is not a voter/,
    ],
    ["its ring store is new", stateFor(stable, 1), prepare(stable, ballot(1)), /new ring store/],
    [
      "the value is two steps ahead",
      stateFor(stable),
      accept(stable, ballot(1), epochs.cutover),
      /not a valid successor/,
    ],
    [
      "the value belongs to another cluster",
      stateFor(stable),
      accept(stable, ballot(1), { ...epochs.transfer, clusterId: "x" }),
      /not a valid successor/,
    ],
  ];
  for (const [title, state, message, reason] of cases) {
    it(`abstains if ${title}`, () => {
      const { next, response } = handlePaxosRequest(state, message, self);
      expect(next).to.equal(state);
      expect(response.kind).to.equal("abstained");
      expect(response).to.have.property("reason").that.matches(reason);
    });
  }

  it("votes with a new ring store once an epoch lists it", () => {
    const admitted = mustApplyStep(stable, admit);
    const transfer = mustApplyStep(admitted, makeBeginStep(admitted, join(member(3))));
    expect(
      handlePaxosRequest(stateFor(admitted, 1), accept(admitted, ballot(1), transfer), self).response.kind,
    ).to.equal("accepted");
    expect(
      handlePaxosRequest(stateFor(admitted, 0), accept(admitted, ballot(1), transfer), self).response.kind,
    ).to.equal("abstained");
  });

  it("allocates a ballot above every one it has promised or seen, and records it as a promise", () => {
    const { next } = handlePaxosRequest(stateFor(stable), prepare(stable, ballot(5)), self);
    const allocation = allocateBallot(next, ballot(2), self);
    expect(allocation.ballot).to.deep.equal(ballot(6, self));
    expect(allocation.next.promised).to.deep.equal(allocation.ballot);
    expect(allocateBallot(next, ballot(9), self).ballot).to.deep.equal(ballot(10, self));
    expect(allocateBallot(stateFor(stable), undefined, self).ballot).to.deep.equal(ballot(1, self));
  });

  it("clears its votes when it activates a newer ring, and never activates an older one", () => {
    const { next } = handlePaxosRequest(stateFor(stable), accept(stable, ballot(1)), self);
    const state = applyDecided(next, withDigest(epochs.cutover))!;
    expect(state).to.deep.equal({ ...stateFor(epochs.cutover) });
    expect(applyDecided(state, withDigest(epochs.transfer))).to.equal(undefined);
    expect(applyDecided(state, withDigest({ ...stable, generation: 1 }))).to.have.nested.property(
      "active.ring.epoch",
      1,
    );
    expect(
      applyDecided(applyDecided(state, withDigest({ ...stable, generation: 1 }))!, withDigest(epochs.ended)),
    ).to.equal(undefined);
  });
});

const active = withDigest(makeRing({ members: makeMembers(5), partitions: 8 }));
const wantedBy = (n: number): RingWithDigest =>
  withDigest(applyChange(makeRing({ members: makeMembers(5), partitions: 8 }), join(member(n))).transfer);
const [mine, theirs, third] = [wantedBy(5), wantedBy(6), wantedBy(7)];
const [b, c, d] = [nodeId(1), nodeId(2), nodeId(3)];
const base = baseRingOf(active);
const acceptor: AcceptorState = {
  active,
  store: ringStoreId(self),
  promised: undefined,
  accepted: undefined,
};

/** Starts a proposal's first ballot, and returns helpers that deliver responses to it. */
function startProposal() {
  const proposal = new Proposal({ self, active, proposed: mine });
  const { next, message } = proposal.attempt(acceptor)!;
  if (message.kind !== "prepare") throw new Error(message.kind);
  const { ballot } = message;
  const promise = (from: NodeId, accepted?: Acceptance) =>
    proposal.handleResponse(from, { kind: "promised", base, ballot, accepted });
  const vote = (from: NodeId) => proposal.handleResponse(from, { kind: "accepted", base, ballot });
  return { proposal, next, ballot, promise, vote };
}

describe("Paxos proposal", () => {
  it("sends accept once a majority has promised, and is decided once a majority has accepted", () => {
    const { proposal, promise, vote, ballot, next } = startProposal();
    expect(next.promised).to.deep.equal(ballot);
    expect(proposal.voters).to.have.length(5);
    expect(promise(self)).to.equal(undefined);
    expect(promise(b)).to.equal(undefined);
    expect(promise(b)).to.equal(undefined);
    expect(promise(c)).to.deep.equal({ kind: "accept", base, ballot, value: mine });
    expect(promise(d)).to.equal(undefined);
    for (const from of [self, b, b]) vote(from);
    expect(proposal.decided).to.equal(undefined);
    vote(d);
    expect(proposal.decided).to.equal(mine);
    expect(proposal.won).to.equal(true);
  });

  it("adopts the accepted value with the highest ballot, and then has not won", () => {
    const { proposal, promise, vote } = startProposal();
    promise(self, { ballot: { round: 1, node: c }, value: third });
    promise(b, { ballot: { round: 3, node: b }, value: theirs });
    expect(promise(c, { ballot: { round: 2, node: d }, value: mine })).to.have.property("value", theirs);
    for (const from of [self, b, c]) vote(from);
    expect(proposal.decided).to.equal(theirs);
    expect(proposal.won).to.equal(false);
  });

  it("has won if another proposer completed the same ring", () => {
    const { proposal } = startProposal();
    proposal.handleResponse(b, { kind: "decided", ring: withDigest(mine.ring) });
    expect(proposal.won).to.equal(true);
  });

  it("treats a newer ring as the decision, and ignores one that is not newer", () => {
    const { proposal } = startProposal();
    proposal.handleResponse(b, { kind: "decided", ring: active });
    expect(proposal.decided).to.equal(undefined);
    const later = withDigest({ ...active.ring, generation: 1, epoch: 1 });
    proposal.handleResponse(b, { kind: "decided", ring: later });
    expect(proposal.decided).to.equal(later);
    expect(proposal.won).to.equal(false);
    expect(proposal.attempt(acceptor)).to.equal(undefined);
  });

  it("retries above the preempting ballot, and ignores responses to earlier ballots, to other rings and from non-voters", () => {
    const { proposal, ballot } = startProposal();
    proposal.handleResponse(b, { kind: "preempted", base, ballot, promised: { round: 7, node: b } });
    const { message } = proposal.attempt(acceptor)!;
    expect(message).to.have.deep.property("ballot", { round: 8, node: self });
    const late: PaxosResponse = { kind: "promised", base, ballot, accepted: undefined };
    const current = { ...late, ballot: { round: 8, node: self } };
    for (const from of [self, b, c, d]) expect(proposal.handleResponse(from, late)).to.equal(undefined);
    for (const from of [self, b, c])
      expect(proposal.handleResponse(from, { ...current, base: { ...base, digest: "x" } })).to.equal(
        undefined,
      );
    for (const n of [20, 21, 22]) expect(proposal.handleResponse(nodeId(n), current)).to.equal(undefined);
    proposal.handleResponse(self, current);
    proposal.handleResponse(b, current);
    expect(proposal.handleResponse(c, current)).to.have.property("kind", "accept");
  });

  it("records why voters abstain, and makes a bounded number of attempts", () => {
    const { proposal, ballot } = startProposal();
    proposal.handleResponse(b, { kind: "abstained", base, ballot, reason: "it has a new ring store" });
    expect([...proposal.abstained]).to.deep.equal([[b, "it has a new ring store"]]);
    for (let attempt = 1; attempt < MAX_ATTEMPTS; attempt++)
      expect(proposal.attempt(acceptor)).to.not.equal(undefined);
    expect(proposal.attempt(acceptor)).to.equal(undefined);
  });

  it("does not start on a node that has lost its ring store, is not a member, or has a newer ring", () => {
    const attempt = (overrides: Partial<AcceptorState>, proposer = self) =>
      new Proposal({ self: proposer, active, proposed: mine }).attempt({ ...acceptor, ...overrides });
    expect(attempt({})).to.not.equal(undefined);
    expect(attempt({ store: ringStoreId(self, 1) })).to.equal(undefined);
    expect(attempt({}, nodeId(20))).to.equal(undefined);
    expect(attempt({ active: theirs })).to.equal(undefined);
  });
});
