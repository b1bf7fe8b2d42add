import { expect } from "chai";
import { MAX_CHANGED_NODES, validateChange } from "../../../../../node/core/reconfig/plan.ts";
import type { RingChange } from "../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "./change-fixtures.ts";
import { member, makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

describe("ring change validation", () => {
  const members = makeMembers(4);
  const ring = makeRing({ members, partitions: 64 });
  const [a, b] = members;
  const [x, y] = [member(90), member(91)];
  const change: RingChange = { changeId: "c-7", type: "join", phase: "transfer", nextOwners: ring.owners };

  it("accepts a change that leaves at least N members", () => {
    for (const request of [join(x, y), leave(a!), replace([a!, b!], [x, y])])
      expect(validateChange(ring, request)).to.equal(undefined);
  });

  it("allows a join or a replace but no leave in a ring with fewer than N members", () => {
    const small = makeRing({ members: makeMembers(2), partitions: 64 });
    expect(validateChange(small, join(x))).to.equal(undefined);
    expect(validateChange(small, replace([a!], [x]))).to.equal(undefined);
    expect(validateChange(small, leave(a!))).to.include({ code: "too_few_members" });
  });

  const many = Array.from({ length: MAX_CHANGED_NODES + 1 }, (_, n) => member(1_000 + n));
  const cases = [
    [
      "another change is in progress",
      { ring: { ...ring, change }, request: join(x) },
      "change_in_progress",
      /c-7/,
    ],
    ["it lists no nodes", { ring, request: join() }, "nothing_to_change", /join request lists no nodes/],
    [
      "a join lists leaving nodes",
      { ring, request: { ...leave(a!), type: "join" } },
      "invalid_change_type",
      /replace/,
    ],
    [
      "a leave lists joining nodes",
      { ring, request: { ...join(x), type: "leave" } },
      "invalid_change_type",
      /replace/,
    ],
    [
      "it replaces one node with two",
      { ring, request: replace([a!], [x, y]) },
      "replacement_count_mismatch",
      /got 1 leaving and 2 joining/,
    ],
    ["it lists a node twice", { ring, request: join(x, x) }, "duplicate_node", new RegExp(x.id)],
    [
      "it replaces a node with itself",
      { ring, request: replace([a!], [a!]) },
      "duplicate_node",
      new RegExp(a!.id),
    ],
    [
      "a joining node is already a member",
      { ring, request: join(x, a!) },
      "already_member",
      new RegExp(a!.id),
    ],
    ["a leaving node is not a member", { ring, request: leave(x) }, "unknown_node", new RegExp(x.id)],
    [
      "fewer than N members would remain",
      { ring, request: leave(a!, b!) },
      "too_few_members",
      /2 members .* 3 replicas/,
    ],
    ["it lists too many nodes", { ring, request: join(...many) }, "too_many_members", /501/],
  ] as const;
  for (const [title, { ring: current, request }, code, message] of cases) {
    it(`rejects a change if ${title}`, () => {
      const error = validateChange(current, request);
      expect(error).to.include({ kind: "failed", code });
      expect(error?.message).to.match(message);
    });
  }
});
