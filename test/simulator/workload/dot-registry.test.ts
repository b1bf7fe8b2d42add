import { expect } from "chai";
import { FIRST_RING_VERSION } from "../../../node/core/ring/ring.ts";
import { encodeRequest } from "../../../node/core/rpc/messages.ts";
import { REPLICATE } from "../../../node/core/rpc/replica-endpoints.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import { emptyRecord, type KeyRecord, put } from "../../../node/core/version/record.ts";
import { parseActorId } from "../../../node/core/version/vector-clock.ts";
import { DotRegistry } from "./dot-registry.ts";
import { decodeValue, encodeValue } from "./written-value.ts";

const utf8 = new TextEncoder();
const actor = parseActorId("00000000000000aa#1");
const emptyClock = { vector: [], dotCloud: new Map() };

function createRecord(requestId: string): KeyRecord {
  const empty = emptyRecord({ bucket: utf8.encode("b"), key: utf8.encode("k") });
  const value = {
    tombstone: false,
    value: utf8.encode(requestId),
    contentType: "",
    modifiedMs: 1,
    requestHash: requestId.slice(1).padStart(16, "0"),
  };
  return put(empty, { seen: emptyClock, dot: { actor, n: 1 }, value });
}

describe("simulator: dot registry", () => {
  it("reports a dot that identifies two values, whether stored or sent", () => {
    const reported: string[] = [];
    const registry = new DotRegistry(
      () => 0,
      ({ kind }) => reported.push(kind),
    );
    registry.onRequest("0000000000000001", "w1");
    registry.onStore(createRecord("w1"));
    registry.onStore(createRecord("w1"));
    expect(reported).to.deep.equal([]);
    const body = { position: new Uint8Array(16), hintFor: [], record: encodeRecord(createRecord("w2")) };
    registry.onSend(
      encodeRequest(REPLICATE, { call: 1, remainingMs: 100 }, { body, ringVersion: FIRST_RING_VERSION }),
    );
    expect(reported).to.deep.equal(["dot_reused"]);
  });

  it("lists the dots of a vector clock that no node allocated", () => {
    const registry = new DotRegistry(
      () => 0,
      () => undefined,
    );
    registry.onRequest("0000000000000001", "w1");
    registry.onStore(createRecord("w1"));
    const vectorClock = { vector: [{ actor, n: 2 }], dotCloud: new Map([[actor, [5]]]) };
    expect(registry.findUnallocated("k", vectorClock)).to.deep.equal([`${actor}:2`, `${actor}:5`]);
    expect(registry.covered("k", vectorClock).map(({ writeId }) => writeId)).to.deep.equal(["w1"]);
  });
});

describe("simulator: written values", () => {
  it("survive a round trip and fail to decode if any bit is flipped", () => {
    const value = { id: "c1.2", key: "k", observedIds: ["c1.1", "c2.9"] };
    const bytes = encodeValue(value, 10);
    expect(decodeValue(bytes)).to.deep.equal(value);
    for (let i = 0; i < bytes.length * 8; i++) {
      const corrupt = bytes.slice();
      corrupt[i >> 3]! ^= 1 << (i & 7);
      expect(decodeValue(corrupt), `bit ${i}`).to.equal(undefined);
    }
  });
});
