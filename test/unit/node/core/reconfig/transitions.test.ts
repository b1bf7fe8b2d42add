import { expect } from "chai";
import * as fc from "fast-check";
import { InvariantViolation } from "../../../../../node/core/errors.ts";
import { previewChange } from "../../../../../node/core/reconfig/plan.ts";
import {
  applyStep,
  barrierSize,
  computeMoves,
  countReplicasMoved,
  cutoverBlockers,
  endBlockers,
  type PartitionMove,
  type Step,
  stepBetween,
  transferSources,
} from "../../../../../node/core/reconfig/transitions.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import {
  makeMembers,
  makeRing,
  member,
  nodeId,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";
import { changeScenarios, join, leave, mustPlan, replace } from "./change-fixtures.ts";
import { applyChange, makeBeginStep, mustApplyStep } from "./step-fixtures.ts";

const stable = makeRing({ members: makeMembers(4), partitions: 64 });
const { transfer, cutover, ended, canceled } = applyChange(stable, join(member(4)));
const codeOf = (ring: Ring, step: Step): string => {
  const result = applyStep(ring, step);
  return result.kind === "failed" ? result.code : "ok";
};
const changeId = "change-1";

describe("ring change steps", () => {
  it("increment the epoch and preserve the cluster ID, generation and parameters", () => {
    const epochs = [stable, transfer, cutover, ended].map(({ epoch }) => epoch);
    expect(epochs).to.deep.equal([1, 2, 3, 4]);
    expect(canceled.epoch).to.equal(3);
    for (const { clusterId, generation, parameters } of [transfer, cutover, ended, canceled])
      expect({ clusterId, generation, parameters }).to.deep.equal({
        clusterId: stable.clusterId,
        generation: stable.generation,
        parameters: stable.parameters,
      });
  });

  it("fence older requests at begin and cutover, but not at end, cancel or admit", () => {
    expect(
      [stable, transfer, cutover, ended, canceled].map(({ minAcceptedEpoch }) => minAcceptedEpoch),
    ).to.deep.equal([1, 2, 3, 3, 2]);
    const admitted = mustApplyStep(transfer, {
      kind: "admit",
      node: member(1).id,
      ringStore: ringStoreId(member(1).id, 1),
    });
    expect(admitted).to.include({ epoch: 3, minAcceptedEpoch: 2 });
  });

  it("restore the previous members, owners and states on cancel", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const { members, owners, change } = applyChange(ring, request).canceled;
        expect({ members, owners, change }).to.deep.equal({
          members: ring.members,
          owners: ring.owners,
          change: null,
        });
      }),
      { numRuns: scaled(30) },
    );
  });

  it("preserve fields from a newer release", () => {
    const newer = {
      ...stable,
      future: 7,
      members: stable.members.map((listed) => ({ ...listed, weight: 2 })),
    };
    const { ended: after } = applyChange(newer, join(member(4)));
    expect(after).to.include({ future: 7 });
    expect(
      after.members.slice(0, 4).every((listed) => (listed as { weight?: number }).weight === 2),
    ).to.equal(true);
  });

  it("set bucket settings without fencing older requests, and preserve them through a change", () => {
    const buckets = [{ name: "sessions", ttlSeconds: 1_800, maxAgeSeconds: 43_200 }];
    const configured = mustApplyStep(stable, { kind: "configure", buckets });
    expect(configured).to.deep.equal({ ...stable, epoch: 2, buckets });
    expect(applyChange(configured, join(member(4))).ended.buckets).to.deep.equal(buckets);
    expect(mustApplyStep(configured, { kind: "configure", buckets: [] })).to.deep.equal({
      ...stable,
      epoch: 3,
    });
  });

  const cutoverStep: Step = { kind: "cutover", changeId };
  const end: Step = { kind: "end", changeId };
  const cancel: Step = { kind: "cancel", changeId };
  const begin = makeBeginStep(stable, join(member(4)));
  const illegal: readonly (readonly [string, Ring, Step, string])[] = [
    ["a begin while a change is in progress", transfer, begin, "change_in_progress"],
    ["a begin after the cutover", cutover, begin, "change_in_progress"],
    ["a cutover in a stable ring", stable, cutoverStep, "no_change"],
    ["an end in a stable ring", ended, end, "no_change"],
    ["a cancel in a stable ring", canceled, cancel, "no_change"],
    ["a second cutover", cutover, cutoverStep, "invalid_phase"],
    ["an end before the cutover", transfer, end, "invalid_phase"],
    ["a cancel after the cutover", cutover, cancel, "invalid_phase"],
    [
      "a cutover of a different change",
      transfer,
      { kind: "cutover", changeId: "change-2" },
      "change_id_mismatch",
    ],
    [
      "the admission of a non-member",
      stable,
      { kind: "admit", node: member(9).id, ringStore: ringStoreId(member(9).id) },
      "unknown_node",
    ],
    [
      "the admission of a ring store that is already listed",
      stable,
      { kind: "admit", node: member(1).id, ringStore: ringStoreId(member(1).id) },
      "nothing_to_admit",
    ],
    [
      "a begin that assigns partitions to a non-member",
      stable,
      { ...begin, nextOwners: new Array(64).fill(member(9).id) } as Step,
      "invalid_document",
    ],
    ["a begin with too few owners", stable, { ...begin, nextOwners: [] } as Step, "invalid_document"],
    ["a begin with a blank change ID", stable, { ...begin, changeId: " " } as Step, "invalid_document"],
    [
      "bucket settings during a membership change",
      transfer,
      { kind: "configure", buckets: [{ name: "b" }] },
      "change_in_progress",
    ],
    ["unchanged bucket settings", stable, { kind: "configure", buckets: [] }, "nothing_to_configure"],
    [
      "invalid bucket settings",
      stable,
      { kind: "configure", buckets: [{ name: "b", ttlSeconds: 0 }] },
      "invalid_document",
    ],
    ["a begin that adds an existing member", stable, makeJoinStep([member(1)]), "already_member"],
  ];
  for (const [title, ring, step, code] of illegal)
    it(`reject ${title}`, () => expect(codeOf(ring, step)).to.equal(code));

  it("can be inferred from the documents that they produce", async () => {
    await fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const epochs = applyChange(ring, request);
        const kinds = [
          stepBetween(ring, epochs.transfer),
          stepBetween(epochs.transfer, epochs.cutover),
          stepBetween(epochs.cutover, epochs.ended),
          stepBetween(epochs.transfer, epochs.canceled),
        ].map((step) => step?.kind);
        expect(kinds).to.deep.equal(["begin", "cutover", "end", "cancel"]);
      }),
      { numRuns: scaled(30) },
    );
    const lost = member(2).id;
    for (const ring of [stable, transfer, cutover]) {
      const step: Step = { kind: "admit", node: lost, ringStore: ringStoreId(lost, 1) };
      expect(stepBetween(ring, mustApplyStep(ring, step))).to.deep.equal(step);
    }
    const configure: Step = { kind: "configure", buckets: [{ name: "b", ttlSeconds: 60 }] };
    expect(stepBetween(stable, mustApplyStep(stable, configure))).to.deep.equal(configure);
  });

  it("are not inferred unless the document is exactly one step ahead", () => {
    for (const [ring, next] of [
      [stable, stable],
      [stable, cutover],
      [stable, ended],
      [transfer, ended],
      [cutover, canceled],
      [cutover, transfer],
    ] as const)
      expect(stepBetween(ring, next)).to.equal(undefined);
    const other = applyChange(stable, join(member(5))).cutover;
    expect(stepBetween(transfer, other)).to.equal(undefined);
    const tampering: readonly object[] = [
      { epoch: transfer.epoch + 1 },
      { generation: 1 },
      { clusterId: "other" },
      { featureLevel: 2 },
      { minAcceptedEpoch: 1 },
      { future: 7 },
      { buckets: [{ name: "b" }] },
      { owners: [...transfer.owners].reverse() },
      { parameters: { ...transfer.parameters, replicas: 2 } },
      { members: transfer.members.map((listed) => ({ ...listed, ringStore: ringStoreId(listed.id, 3) })) },
    ];
    for (const fault of tampering)
      expect(stepBetween(stable, { ...transfer, ...fault }), JSON.stringify(fault)).to.equal(undefined);
  });

  it("are not inferred from a document whose change would be rejected as a request", () => {
    const three = makeRing({ members: makeMembers(3), partitions: 64 });
    const { transfer: legal } = applyChange(three, replace([member(0)], [member(3)]));
    // Relabeled as a `leave`, this change is invalid because it has a joining node.
    const relabeled = { ...legal, change: { ...legal.change!, type: "leave" } } as Ring;
    expect(stepBetween(three, legal)?.kind).to.equal("begin");
    expect(stepBetween(three, relabeled)).to.equal(undefined);
  });
});

function makeJoinStep(joining: readonly ReturnType<typeof member>[]): Step {
  return {
    kind: "begin",
    changeId,
    type: "join",
    joining: joining.map((listed) => ({ ...listed, ringStore: ringStoreId(listed.id) })),
    leaving: [],
    nextOwners: [],
  };
}

const [a, b, c, d] = [nodeId(0), nodeId(1), nodeId(2), nodeId(3)];
const move: PartitionMove = {
  partition: 7,
  before: [a, b, c],
  sources: [a, b, c],
  after: [b, c, d],
  gaining: [d],
};
const among =
  (...nodes: readonly string[]) =>
  (node: string): boolean =>
    nodes.includes(node);

describe("change progress", () => {
  it("has the moves that the preview listed, and none without a change", () => {
    const ring = makeRing({ members: makeMembers(5) });
    for (const request of [join(member(5)), leave(member(1))]) {
      const rings = applyChange(ring, request);
      const moves = computeMoves(rings.transfer);
      const previewed = previewChange(ring, mustPlan(ring, request)).transfers;
      expect(
        moves.flatMap(({ partition, gaining }) => gaining.map((to) => ({ partition, to }))),
      ).to.deep.equal(previewed.map(({ partition, to }) => ({ partition, to })));
      expect(computeMoves(rings.cutover)).to.deep.equal(moves);
      expect(computeMoves(rings.ended)).to.deep.equal([]);
    }
  });

  it("requires enough owners to intersect every quorum", () => {
    for (let owners = 1; owners <= 7; owners++)
      for (let quorum = 1; quorum <= owners; quorum++)
        expect(barrierSize({ owners, quorum })).to.equal(owners - quorum + 1);
    expect(barrierSize({ owners: 1, quorum: 2 })).to.equal(1);
    expect(() => barrierSize({ owners: 0, quorum: 1 })).to.throw(InvariantViolation);
  });

  it("starts a transfer once N-W+1 owners are fencing, and uses only those as sources", () => {
    expect(transferSources(move, { w: 2, isFencing: among(a) })).to.equal(undefined);
    expect(transferSources(move, { w: 2, isFencing: among(a, d) })).to.equal(undefined);
    expect(transferSources(move, { w: 2, isFencing: among(a, c) })).to.deep.equal([a, c]);
    expect(transferSources(move, { w: 3, isFencing: among(c) })).to.deep.equal([c]);
    expect(transferSources(move, { w: 1, isFencing: among(a, b) })).to.equal(undefined);
  });

  it("allows the cutover once each gaining node has synced with N-W+1 distinct previous owners", () => {
    const blockers = (...synced: readonly (typeof a)[]) =>
      cutoverBlockers([move], { w: 2, syncedWith: () => synced });
    expect(blockers(a)).to.deep.equal([{ partition: 7, node: d, actual: 1, required: 2 }]);
    expect(blockers(a, a, d)).to.deep.equal([{ partition: 7, node: d, actual: 1, required: 2 }]);
    expect(blockers(a, c)).to.deep.equal([]);
  });

  it("allows the end once N-R+1 previous owners have acknowledged the cutover", () => {
    const blockers = (r: number, ...fencing: readonly (typeof a)[]) =>
      endBlockers([move], { r, isFencing: among(...fencing) });
    expect(blockers(2, a, d)).to.deep.equal([{ partition: 7, node: undefined, actual: 1, required: 2 }]);
    expect(blockers(2, a, b)).to.deep.equal([]);
    expect(blockers(1, a, b)).to.deep.equal([{ partition: 7, node: undefined, actual: 2, required: 3 }]);
  });
});

describe("count of moved replicas", () => {
  const request = { type: "join", joining: [member(3), member(4)], leaving: [] } as const;
  const twoJoin = applyChange(makeRing({ members: makeMembers(3), partitions: 16 }), request);

  it("includes one replica for each partition that a node gains", () => {
    const { moved, total, nodes } = countReplicasMoved(twoJoin.transfer, []);
    const gaining = computeMoves(twoJoin.transfer).flatMap((each) => each.gaining);
    expect([moved, total]).to.deep.equal([gaining.length, gaining.length]);
    expect(nodes.map(({ id }) => id)).to.deep.equal([nodeId(3), nodeId(4)]);
  });

  it("treats a replica with a blocker as not moved, until the cutover", () => {
    const blockers = computeMoves(twoJoin.transfer)
      .slice(0, 2)
      .flatMap(({ partition, gaining }) =>
        gaining.map((node) => ({ partition, node, actual: 0, required: 2 })),
      );
    const { moved, total } = countReplicasMoved(twoJoin.transfer, blockers);
    expect(total - moved)
      .to.equal(blockers.length)
      .and.be.greaterThan(0);
    const remaining = [{ partition: 0, node: undefined, actual: 1, required: 2 }];
    expect(countReplicasMoved(twoJoin.cutover, remaining).moved).to.equal(total);
  });

  it("is zero in a stable ring", () => {
    expect(countReplicasMoved(stable, [])).to.deep.equal({ moved: 0, total: 0, nodes: [] });
  });
});
