import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { decideServing } from "../../../../../node/core/reconfig/ring-state.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import { departing, type Ring } from "../../../../../node/core/ring/ring.ts";
import { membersOf, nodeId, ringOf } from "./made-ring.ts";

const numbered = (ring: Ring) => ({ ring, digest: ringDigest(ring, md5Digester) });
const settled = ringOf({ members: membersOf(3), partitions: 8 });
const self = nodeId(7);
const nothing = { state: "none", store: "00000000000000aa" } as const;

describe("a node without a ring that meets one which does not list it as a member", () => {
  it("takes it over where that lists it as departed: it has lost its ring store, and has copies to hand over", () => {
    const ring = numbered(departing(settled, [self]));
    const decision = decideServing(nothing, ring, self);
    if (decision.kind !== "install") throw new Error(decision.kind);
    expect(decision.next.digest).to.equal(ring.digest);
    expect(decision.next.store).to.equal(nothing.store);
  });

  it("waits as a spare where that lists it not at all", () => {
    expect(decideServing(nothing, numbered(settled), self)).to.deep.equal({
      kind: "not_member",
    });
    const other = numbered(departing(settled, [nodeId(8)]));
    expect(decideServing(nothing, other, self)).to.deep.equal({ kind: "not_member" });
  });
});
