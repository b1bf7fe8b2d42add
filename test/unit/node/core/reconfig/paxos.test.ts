import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  handlePaxosRequest,
  type EpochBallot,
  type AcceptorState,
  baseRingOf,
  type PaxosMessage,
  applyDecided,
  allocateBallot,
} from "../../../../../node/core/reconfig/paxos.ts";
import type { Step } from "../../../../../node/core/reconfig/transitions.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import type { RingWithDigest, Ring } from "../../../../../node/core/ring/ring.ts";
import { join, leave } from "./change-fixtures.ts";
import { makeBeginStep, applyChange, mustApplyStep } from "./step-fixtures.ts";
import {
  member,
  makeMembers,
  nodeId,
  makeRing,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";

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
