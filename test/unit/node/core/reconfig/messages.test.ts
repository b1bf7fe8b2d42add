import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { ByteReader } from "../../../../../node/core/codec/bytes.ts";
import { InvalidField } from "../../../../../node/core/codec/schema.ts";
import {
  fromVoteRequest,
  fromVoteResponse,
  RING_VOTE,
  toVoteRequest,
  toVoteResponse,
} from "../../../../../node/core/reconfig/messages.ts";
import {
  baseRingOf,
  type PaxosResponse,
  type PaxosMessage,
} from "../../../../../node/core/reconfig/paxos.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import { join } from "./change-fixtures.ts";
import { applyChange } from "./step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

const stable = makeRing({ members: makeMembers(3), partitions: 8 });
const [one, two] = [stable, applyChange(stable, join(member(3))).transfer].map((ring) => ({
  ring,
  digest: ringDigest(ring, md5Digester),
}));
const common = {
  base: baseRingOf({ ring: stable, digest: ringDigest(stable, md5Digester) }),
  ballot: { round: 3, node: nodeId(1) },
};
const messages: readonly PaxosMessage[] = [
  { kind: "prepare", ...common },
  { kind: "accept", ...common, value: two! },
  { kind: "promised", ...common, accepted: undefined },
  { kind: "promised", ...common, accepted: { ballot: { round: 2, node: nodeId(0) }, value: two! } },
  { kind: "accepted", ...common },
  { kind: "preempted", ...common, promised: { round: 4, node: nodeId(2) } },
  { kind: "abstained", ...common, reason: "it has a new ring store" },
  { kind: "decided", ring: one! },
  { kind: "decided", ring: two! },
];

/** Encodes and decodes a message. `changes` overrides fields of its JSON. */
function roundTrip(message: PaxosMessage, changes: object = {}): PaxosMessage | undefined {
  const reader = (json: object) => new ByteReader(Buffer.from(JSON.stringify({ ...json, ...changes })));
  return message.kind === "prepare" || message.kind === "accept"
    ? fromVoteRequest(RING_VOTE.request.read(reader(toVoteRequest(message))), md5Digester)
    : fromVoteResponse(RING_VOTE.response.read(reader(toVoteResponse(message))), md5Digester);
}

describe("Paxos message codec", () => {
  it("round-trips every message through JSON", () => {
    for (const message of messages) expect(roundTrip(message)).to.deep.equal(message);
  });

  it("has a stable wire format", () => {
    expect(JSON.stringify(toVoteResponse(messages[5] as PaxosResponse))).to.equal(
      `{"kind":"preempted","base":{"generation":0,"epoch":1,"digest":"${common.base.digest}"},` +
        `"ballot":{"round":3,"node":"${nodeId(1)}"},"promised":{"round":4,"node":"${nodeId(2)}"}}`,
    );
  });

  it("computes digests instead of trusting them", () => {
    expect(roundTrip(messages[1]!, { digest: "0" })).to.have.nested.property("value.digest", two!.digest);
  });

  const faults: readonly (readonly [string, number, object])[] = [
    ["base", 0, { base: null }],
    ["base.epoch", 0, { base: { ...common.base, epoch: -1 } }],
    ["base.generation", 0, { base: { ...common.base, generation: 0.5 } }],
    ["base.digest", 0, { base: { ...common.base, digest: "x".repeat(65) } }],
    ["ballot", 0, { ballot: 7 }],
    ["ballot.round", 0, { ballot: { round: 0, node: nodeId(1) } }],
    ["ballot.node", 0, { ballot: { round: 1, node: "node-1" } }],
    ["ballot.node", 0, { ballot: { round: 1 } }],
    ["ring", 1, { ring: undefined }],
    ["members", 1, { ring: { ...two!.ring, members: [] } }],
    ["accepted", 3, { accepted: "yes" }],
    ["accepted.ballot", 3, { accepted: { ring: two!.ring } }],
    ["promised", 5, { promised: null }],
  ];
  for (const [field, index, fault] of faults) {
    it(`rejects ${JSON.stringify(fault).slice(0, 60)}`, () => {
      expect(() => roundTrip(messages[index]!, fault))
        .to.throw(InvalidField)
        .with.property("field", field);
    });
  }

  it("truncates a long reason", () => {
    expect(roundTrip(messages[6]!, { reason: "r".repeat(5_000) }))
      .to.have.property("reason")
      .that.has.length(4_096);
  });
});
