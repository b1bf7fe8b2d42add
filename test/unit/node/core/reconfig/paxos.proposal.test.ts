import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  type Acceptance,
  MAX_ATTEMPTS,
  type AcceptorState,
  baseRingOf,
  type PaxosResponse,
  Proposal,
} from "../../../../../node/core/reconfig/paxos.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import type { RingWithDigest, Ring } from "../../../../../node/core/ring/ring.ts";
import { join } from "./change-fixtures.ts";
import { applyChange } from "./step-fixtures.ts";
import {
  member,
  makeMembers,
  nodeId,
  makeRing,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";

const withDigest = (ring: Ring): RingWithDigest => ({ ring, digest: ringDigest(ring, md5Digester) });
const active = withDigest(makeRing({ members: makeMembers(5), partitions: 8 }));
const wantedBy = (n: number): RingWithDigest =>
  withDigest(applyChange(makeRing({ members: makeMembers(5), partitions: 8 }), join(member(n))).transfer);
const [mine, theirs, third] = [wantedBy(5), wantedBy(6), wantedBy(7)];
const [self, b, c, d] = [nodeId(0), nodeId(1), nodeId(2), nodeId(3)];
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
