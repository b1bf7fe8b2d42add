import { expect } from "chai";
import fc from "fast-check";
import { InvariantBroken } from "../../../../../node/core/errors.ts";
import { previewChange } from "../../../../../node/core/reconfig/plan.ts";
import {
  barrierOf,
  endBlockers,
  flipBlockers,
  movesOf,
  type PartitionMove,
  type Step,
  stepBetween,
  takeStep,
  transferSources,
} from "../../../../../node/core/reconfig/transitions.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../property-defaults.ts";
import { join, leave, planned, replace, scenes } from "./change-scenes.ts";
import { beginningOf, changed, stepped } from "./changed-rings.ts";
import { member, membersOf, nodeId, ringOf, storeOf } from "./made-ring.ts";

const settled = ringOf({ members: membersOf(4), partitions: 64 });
const { transfer, flipped, ended, cancelled } = changed(settled, join(member(4)));
const codeOf = (ring: Ring, step: Step): string => {
  const outcome = takeStep(ring, step);
  return outcome.kind === "failed" ? outcome.code : "ok";
};
const changeId = "change-1";

describe("change steps", () => {
  it("count one epoch each and keep cluster, generation and parameters", () => {
    const epochs = [settled, transfer, flipped, ended].map(({ epoch }) => epoch);
    expect(epochs).to.deep.equal([1, 2, 3, 4]);
    expect(cancelled.epoch).to.equal(3);
    for (const { clusterId, generation, parameters } of [transfer, flipped, ended, cancelled])
      expect({ clusterId, generation, parameters }).to.deep.equal({
        clusterId: settled.clusterId,
        generation: settled.generation,
        parameters: settled.parameters,
      });
  });

  it("stop older requests at begin and flip, and at no other step", () => {
    expect(
      [settled, transfer, flipped, ended, cancelled].map(({ minAcceptedEpoch }) => minAcceptedEpoch),
    ).to.deep.equal([1, 2, 3, 3, 2]);
    const admitted = stepped(transfer, {
      kind: "admit",
      node: member(1).id,
      ringStore: storeOf(member(1).id, 1),
    });
    expect(admitted).to.include({ epoch: 3, minAcceptedEpoch: 2 });
  });

  it("undo a cancelled change: members, owners and states are those of before", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request }) => {
        const { members, owners, change } = changed(ring, request).cancelled;
        expect({ members, owners, change }).to.deep.equal({
          members: ring.members,
          owners: ring.owners,
          change: null,
        });
      }),
      { numRuns: scaled(30) },
    );
  });

  it("keep fields of a newer release", () => {
    const newer = { ...settled, future: 7, members: settled.members.map((of) => ({ ...of, weight: 2 })) };
    const { ended: after } = changed(newer, join(member(4)));
    expect(after).to.include({ future: 7 });
    expect(after.members.slice(0, 4).every((of) => (of as { weight?: number }).weight === 2)).to.equal(true);
  });

  it("set bucket settings without stopping older requests, and keep them through a change", () => {
    const buckets = [{ name: "sessions", ttlSeconds: 1_800, maxAgeSeconds: 43_200 }];
    const set = stepped(settled, { kind: "configure", buckets });
    expect(set).to.deep.equal({ ...settled, epoch: 2, buckets });
    expect(changed(set, join(member(4))).ended.buckets).to.deep.equal(buckets);
    expect(stepped(set, { kind: "configure", buckets: [] })).to.deep.equal({ ...settled, epoch: 3 });
  });

  const flip: Step = { kind: "flip", changeId };
  const end: Step = { kind: "end", changeId };
  const cancel: Step = { kind: "cancel", changeId };
  const begin = beginningOf(settled, join(member(4)));
  const illegal: readonly (readonly [string, Ring, Step, string])[] = [
    ["begin while a change is under way", transfer, begin, "change_in_progress"],
    ["begin after the flip", flipped, begin, "change_in_progress"],
    ["flip of a settled ring", settled, flip, "no_change"],
    ["end of a settled ring", ended, end, "no_change"],
    ["cancel of a settled ring", cancelled, cancel, "no_change"],
    ["a second flip", flipped, flip, "invalid_phase"],
    ["end before the flip", transfer, end, "invalid_phase"],
    ["cancel after the flip", flipped, cancel, "invalid_phase"],
    ["flip of another change", transfer, { kind: "flip", changeId: "change-2" }, "change_id_mismatch"],
    [
      "admission of a stranger",
      settled,
      { kind: "admit", node: member(9).id, ringStore: storeOf(member(9).id) },
      "unknown_node",
    ],
    [
      "admission of a listed store",
      settled,
      { kind: "admit", node: member(1).id, ringStore: storeOf(member(1).id) },
      "nothing_to_admit",
    ],
    [
      "begin that gives to a stranger",
      settled,
      { ...begin, nextOwners: new Array(64).fill(member(9).id) } as Step,
      "invalid_document",
    ],
    ["begin that gives too few", settled, { ...begin, nextOwners: [] } as Step, "invalid_document"],
    ["begin with a name of spaces", settled, { ...begin, changeId: " " } as Step, "invalid_document"],
    [
      "settings while members change",
      transfer,
      { kind: "configure", buckets: [{ name: "b" }] },
      "change_in_progress",
    ],
    ["the settings that are there", settled, { kind: "configure", buckets: [] }, "nothing_to_configure"],
    [
      "settings with a fault",
      settled,
      { kind: "configure", buckets: [{ name: "b", ttlSeconds: 0 }] },
      "invalid_document",
    ],
    ["begin of a node that is there", settled, beginningLike([member(1)]), "already_member"],
  ];
  for (const [title, ring, step, code] of illegal)
    it(`refuse ${title}`, () => expect(codeOf(ring, step)).to.equal(code));

  it("are found again from the documents that they lead to", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request }) => {
        const epochs = changed(ring, request);
        const kinds = [
          stepBetween(ring, epochs.transfer),
          stepBetween(epochs.transfer, epochs.flipped),
          stepBetween(epochs.flipped, epochs.ended),
          stepBetween(epochs.transfer, epochs.cancelled),
        ].map((step) => step?.kind);
        expect(kinds).to.deep.equal(["begin", "flip", "end", "cancel"]);
      }),
      { numRuns: scaled(30) },
    );
    const lost = member(2).id;
    for (const ring of [settled, transfer, flipped]) {
      const step: Step = { kind: "admit", node: lost, ringStore: storeOf(lost, 1) };
      expect(stepBetween(ring, stepped(ring, step))).to.deep.equal(step);
    }
    const configure: Step = { kind: "configure", buckets: [{ name: "b", ttlSeconds: 60 }] };
    expect(stepBetween(settled, stepped(settled, configure))).to.deep.equal(configure);
  });

  it("are not found where a document is anything but one step ahead", () => {
    for (const [ring, next] of [
      [settled, settled],
      [settled, flipped],
      [settled, ended],
      [transfer, ended],
      [flipped, cancelled],
      [flipped, transfer],
    ] as const)
      expect(stepBetween(ring, next)).to.equal(undefined);
    const other = changed(settled, join(member(5))).flipped;
    expect(stepBetween(transfer, other)).to.equal(undefined);
    const smuggled: readonly object[] = [
      { epoch: transfer.epoch + 1 },
      { generation: 1 },
      { clusterId: "other" },
      { featureLevel: 2 },
      { minAcceptedEpoch: 1 },
      { future: 7 },
      { buckets: [{ name: "b" }] },
      { owners: [...transfer.owners].reverse() },
      { parameters: { ...transfer.parameters, replicas: 2 } },
      { members: transfer.members.map((of) => ({ ...of, ringStore: storeOf(of.id, 3) })) },
    ];
    for (const fault of smuggled)
      expect(stepBetween(settled, { ...transfer, ...fault }), JSON.stringify(fault)).to.equal(undefined);
  });

  it("are not found where a document refuses what a request would be refused", () => {
    const three = ringOf({ members: membersOf(3), partitions: 64 });
    const { transfer: legal } = changed(three, replace([member(0)], [member(3)]));
    // Relabeled as a `leave`, this change is invalid because it has a joining node.
    const relabelled = { ...legal, change: { ...legal.change!, type: "leave" } } as Ring;
    expect(stepBetween(three, legal)?.kind).to.equal("begin");
    expect(stepBetween(three, relabelled)).to.equal(undefined);
  });
});

function beginningLike(joining: readonly ReturnType<typeof member>[]): Step {
  return {
    kind: "begin",
    changeId,
    type: "join",
    joining: joining.map((of) => ({ ...of, ringStore: storeOf(of.id) })),
    leaving: [],
    nextOwners: [],
  };
}

const [a, b, c, d] = [nodeId(0), nodeId(1), nodeId(2), nodeId(3)];
const move: PartitionMove = { partition: 7, before: [a, b, c], after: [b, c, d], gaining: [d] };
const among =
  (...nodes: readonly string[]) =>
  (node: string): boolean =>
    nodes.includes(node);

describe("change progress", () => {
  it("has the moves that the preview promised, and none without a change", () => {
    const ring = ringOf({ members: membersOf(5) });
    for (const request of [join(member(5)), leave(member(1))]) {
      const rings = changed(ring, request);
      const moves = movesOf(rings.transfer);
      const promised = previewChange(ring, planned(ring, request)).transfers;
      expect(
        moves.flatMap(({ partition, gaining }) => gaining.map((to) => ({ partition, to }))),
      ).to.deep.equal(promised.map(({ partition, to }) => ({ partition, to })));
      expect(movesOf(rings.flipped)).to.deep.equal(moves);
      expect(movesOf(rings.ended)).to.deep.equal([]);
    }
  });

  it("needs so many owners that no quorum is left without one of them", () => {
    for (let owners = 1; owners <= 7; owners++)
      for (let quorum = 1; quorum <= owners; quorum++)
        expect(barrierOf({ owners, quorum })).to.equal(owners - quorum + 1);
    expect(barrierOf({ owners: 1, quorum: 2 })).to.equal(1);
    expect(() => barrierOf({ owners: 0, quorum: 1 })).to.throw(InvariantBroken);
  });

  it("begins to transfer when N-W+1 owners fence, and then from those alone", () => {
    expect(transferSources(move, { w: 2, isFencing: among(a) })).to.equal(undefined);
    expect(transferSources(move, { w: 2, isFencing: among(a, d) })).to.equal(undefined);
    expect(transferSources(move, { w: 2, isFencing: among(a, c) })).to.deep.equal([a, c]);
    expect(transferSources(move, { w: 3, isFencing: among(c) })).to.deep.equal([c]);
    expect(transferSources(move, { w: 1, isFencing: among(a, b) })).to.equal(undefined);
  });

  it("flips when each gaining node has compared with so many of them, whoever else it met", () => {
    const blockers = (...compared: readonly (typeof a)[]) =>
      flipBlockers([move], { w: 2, comparedWith: () => compared });
    expect(blockers(a)).to.deep.equal([{ partition: 7, node: d, has: 1, needs: 2 }]);
    expect(blockers(a, a, d)).to.deep.equal([{ partition: 7, node: d, has: 1, needs: 2 }]);
    expect(blockers(a, c)).to.deep.equal([]);
  });

  it("ends when N-R+1 of the owners before have acknowledged the flip", () => {
    const blockers = (r: number, ...fencing: readonly (typeof a)[]) =>
      endBlockers([move], { r, isFencing: among(...fencing) });
    expect(blockers(2, a, d)).to.deep.equal([{ partition: 7, node: undefined, has: 1, needs: 2 }]);
    expect(blockers(2, a, b)).to.deep.equal([]);
    expect(blockers(1, a, b)).to.deep.equal([{ partition: 7, node: undefined, has: 2, needs: 3 }]);
  });
});
