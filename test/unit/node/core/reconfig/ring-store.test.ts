import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { type RingState, serving } from "../../../../../node/core/reconfig/ring-state.ts";
import {
  decodeRingState,
  encodeRingState,
  newRingStore,
} from "../../../../../node/core/reconfig/ring-store.ts";
import { ringDigest, RingInvalid } from "../../../../../node/core/ring/document.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { join } from "./change-fixtures.ts";
import { applyChange } from "./step-fixtures.ts";
import {
  member,
  makeMembers,
  nodeId,
  makeRing,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";

const withDigest = (ring: Ring) => ({ ring, digest: ringDigest(ring, md5Digester) });
const stable = makeRing({ members: makeMembers(3), partitions: 8 });
const store = ringStoreId(nodeId(0));
const ballot = { round: 3, node: nodeId(1) };
const plain = serving({
  active: withDigest(stable),
  store,
  promised: undefined,
  accepted: undefined,
});
const voted = serving({
  active: withDigest(stable),
  store,
  promised: ballot,
  accepted: { ballot, value: withDigest(applyChange(stable, join(member(3))).transfer) },
});
const promised = serving({ ...voted.acceptor, accepted: undefined });
const recovering = serving({ ...promised.acceptor, recovery: withDigest({ ...stable, generation: 1 }) });
const proposed: RingState = { state: "proposed", store, ...withDigest(stable) };
const none: RingState = { state: "none", store };

const bytesOf = (value: unknown): Uint8Array => new TextEncoder().encode(JSON.stringify(value));
const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
const fieldsOf = (state: RingState): Record<string, unknown> =>
  JSON.parse(textOf(encodeRingState(state))) as Record<string, unknown>;
const decode = (bytes: Uint8Array): RingState => decodeRingState(bytes, md5Digester);

describe("ring state codec", () => {
  it("round-trips a node's proposal, promise, vote and ring store ID", () => {
    for (const state of [none, proposed, plain, promised, voted, recovering])
      expect(decode(encodeRingState(state))).to.deep.equal(state);
  });

  it("starts without a ring", () => {
    expect(decode(newRingStore(store))).to.deep.equal(none);
  });

  it("rejects an unreadable file, because a promise must never be lost", () => {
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
      expect(() => decode(bytesOf({ ...fieldsOf(voted), ...fault })), JSON.stringify(fault)).to.throw(
        RingInvalid,
      );
    for (const bytes of [new Uint8Array(), bytesOf(null), encodeRingState(voted).slice(0, -1)])
      expect(() => decode(bytes)).to.throw(RingInvalid);
  });
});
