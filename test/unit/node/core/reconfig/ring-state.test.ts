import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { decideActivation } from "../../../../../node/core/reconfig/ring-state.ts";
import { ringDigest } from "../../../../../node/core/ring/document.ts";
import { withDeparted, type Ring } from "../../../../../node/core/ring/ring.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

const withDigest = (ring: Ring) => ({ ring, digest: ringDigest(ring, md5Digester) });
const stable = makeRing({ members: makeMembers(3), partitions: 8 });
const self = nodeId(7);
const noRing = { state: "none", store: "00000000000000aa" } as const;

describe("a node without a ring that receives one in which it is not a member", () => {
  it("adopts the ring if it is listed as departed, because it has lost its ring store and has data to hand off", () => {
    const ring = withDigest(withDeparted(stable, [self]));
    const decision = decideActivation(noRing, ring, self);
    if (decision.kind !== "install") throw new Error(decision.kind);
    expect(decision.next.digest).to.equal(ring.digest);
    expect(decision.next.store).to.equal(noRing.store);
  });

  it("stays unjoined if it is not listed at all", () => {
    expect(decideActivation(noRing, withDigest(stable), self)).to.deep.equal({
      kind: "not_member",
    });
    const other = withDigest(withDeparted(stable, [nodeId(8)]));
    expect(decideActivation(noRing, other, self)).to.deep.equal({ kind: "not_member" });
  });
});
