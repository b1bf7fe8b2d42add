import { expect } from "chai";
import { MAX_CHANGED_NODES, refusalOf } from "../../../../../node/core/reconfig/plan.ts";
import type { RingChange } from "../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "./change-scenes.ts";
import { member, membersOf, ringOf } from "./made-ring.ts";

describe("change request", () => {
  const members = membersOf(4);
  const ring = ringOf({ members, partitions: 64 });
  const [a, b] = members;
  const [x, y] = [member(90), member(91)];
  const change: RingChange = { changeId: "c-7", type: "join", phase: "transfer", nextOwners: ring.owners };

  it("is allowed where a ring of at least N members is left", () => {
    for (const request of [join(x, y), leave(a!), replace([a!, b!], [x, y])])
      expect(refusalOf(ring, request)).to.equal(undefined);
  });

  it("lets a ring of fewer members than N grow and be mended, not shrink", () => {
    const small = ringOf({ members: membersOf(2), partitions: 64 });
    expect(refusalOf(small, join(x))).to.equal(undefined);
    expect(refusalOf(small, replace([a!], [x]))).to.equal(undefined);
    expect(refusalOf(small, leave(a!))).to.include({ code: "too_few_members" });
  });

  const many = Array.from({ length: MAX_CHANGED_NODES + 1 }, (_, n) => member(1_000 + n));
  const cases = [
    [
      "another change is under way",
      { ring: { ...ring, change }, request: join(x) },
      "change_in_progress",
      /c-7/,
    ],
    ["it names nobody", { ring, request: join() }, "nothing_to_change", /join names no node/],
    ["a join lets nodes leave", { ring, request: { ...leave(a!), type: "join" } }, "invalid_change_type", /replace/],
    ["a leave lets nodes join", { ring, request: { ...join(x), type: "leave" } }, "invalid_change_type", /replace/],
    [
      "it replaces one by two",
      { ring, request: replace([a!], [x, y]) },
      "replacement_count_mismatch",
      /not 1 leaving and 2 joining/,
    ],
    ["it names a node twice", { ring, request: join(x, x) }, "duplicate_node", new RegExp(x.id)],
    [
      "it replaces a node by itself",
      { ring, request: replace([a!], [a!]) },
      "duplicate_node",
      new RegExp(a!.id),
    ],
    ["who joins is a member", { ring, request: join(x, a!) }, "already_member", new RegExp(a!.id)],
    ["who leaves is none", { ring, request: leave(x) }, "unknown_node", new RegExp(x.id)],
    [
      "fewer than N members were left",
      { ring, request: leave(a!, b!) },
      "too_few_members",
      /2 members .* 3 copies/,
    ],
    ["it names too many at once", { ring, request: join(...many) }, "too_many_members", /501/],
  ] as const;
  for (const [title, { ring: of, request }, code, message] of cases) {
    it(`is refused where ${title}`, () => {
      const refusal = refusalOf(of, request);
      expect(refusal).to.include({ kind: "failed", code });
      expect(refusal?.message).to.match(message);
    });
  }
});
