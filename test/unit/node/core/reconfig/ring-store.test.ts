import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { type RingState, serving } from "../../../../../node/core/reconfig/ring-state.ts";
import { decodeKept, encodeKept, newRingStore } from "../../../../../node/core/reconfig/ring-store.ts";
import { ringDigest, RingInvalid } from "../../../../../node/core/ring/document.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { join } from "./change-scenes.ts";
import { changed } from "./changed-rings.ts";
import { member, membersOf, nodeId, ringOf, storeOf } from "./made-ring.ts";

const numbered = (ring: Ring) => ({ ring, digest: ringDigest(ring, md5Digester) });
const settled = ringOf({ members: membersOf(3), partitions: 8 });
const own = storeOf(nodeId(0));
const ballot = { round: 3, node: nodeId(1) };
const plain = serving({
  served: numbered(settled),
  store: own,
  promised: undefined,
  accepted: undefined,
});
const voted = serving({
  served: numbered(settled),
  store: own,
  promised: ballot,
  accepted: { ballot, value: numbered(changed(settled, join(member(3))).transfer) },
});
const promised = serving({ ...voted.ballots, accepted: undefined });
const recovering = serving({ ...promised.ballots, recovery: numbered({ ...settled, generation: 1 }) });
const proposed: RingState = { state: "proposed", store: own, ...numbered(settled) };
const none: RingState = { state: "none", store: own };

const bytesOf = (value: unknown): Uint8Array => new TextEncoder().encode(JSON.stringify(value));
const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
const fieldsOf = (kept: RingState): Record<string, unknown> =>
  JSON.parse(textOf(encodeKept(kept))) as Record<string, unknown>;
const decoded = (bytes: Uint8Array): RingState => decodeKept(bytes, md5Digester);

describe("kept ring codec", () => {
  it("brings back what a node accepted, promised and voted for, and its ring store", () => {
    for (const kept of [none, proposed, plain, promised, voted, recovering])
      expect(decoded(encodeKept(kept))).to.deep.equal(kept);
  });

  it("begins with no ring", () => {
    expect(decoded(newRingStore(own))).to.deep.equal(none);
  });

  it("is refused where it cannot be read: what was promised must not be forgotten", () => {
    const faults: readonly object[] = [
      { version: 2 },
      { state: "melting" },
      { ringStore: undefined },
      { ring: null },
      { ringStore: "store" },
      { promised: { round: 0, node: nodeId(1) } },
      { accepted: { ballot } },
      { accepted: null },
      { recovery: null },
    ];
    for (const fault of faults)
      expect(() => decoded(bytesOf({ ...fieldsOf(voted), ...fault })), JSON.stringify(fault)).to.throw(
        RingInvalid,
      );
    for (const bytes of [new Uint8Array(), bytesOf(null), encodeKept(voted).slice(0, -1)])
      expect(() => decoded(bytes)).to.throw(RingInvalid);
  });
});
