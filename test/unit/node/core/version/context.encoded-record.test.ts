import { expect } from "chai";
import { KeyedHash } from "../../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../../node/adapters/secret.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { EncodedRecord, verifyContext } from "../../../../../node/core/version/context.ts";
import { emptyRecord, put } from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../node/core/version/vector-clock.ts";

const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));
const hashWith = (id: number): KeyedHash =>
  new KeyedHash(
    new ClusterSecret([{ id, bytes: new Uint8Array(32).fill(id), retiredMs: undefined }], () => 0),
  );

describe("EncodedRecord", () => {
  const scope = { clusterId: "a-cluster", position: new Uint8Array(16).fill(9) };
  const value = {
    tombstone: false,
    value: bytes("v"),
    contentType: "text/plain",
    modifiedMs: 5,
    requestHash: "",
  };
  const dot = { actor: parseActorId("0123456789abcdef#1"), n: 1 };
  const record = put(emptyRecord({ bucket: bytes("b"), key: bytes("k") }), {
    seen: emptyVectorClock,
    dot,
    value,
  });

  it("returns the live values and a context that covers them, and signs that context only once", () => {
    const encoded = new EncodedRecord(encodeRecord(record), { isCached: true });
    const hash = hashWith(1);
    const view = encoded.view(scope, hash, 0);
    expect(view.siblings.map(({ contentType, modifiedMs }) => [contentType, modifiedMs])).to.deep.equal([
      ["text/plain", 5],
    ]);
    expect(verifyContext(view.context!, scope, hash)).to.deep.include({
      vectorClock: record.vectorClock,
    });
    hash.mac = () => expect.fail("the context was signed again");
    expect(encoded.view(scope, hash, 0)).to.deep.equal(view);
  });

  it("signs a new context if the cluster secret or the cluster ID changes", () => {
    const encoded = new EncodedRecord(encodeRecord(record), { isCached: true });
    encoded.view(scope, hashWith(1), 0);
    for (const [contextScope, hash] of [
      [scope, hashWith(2)],
      [{ ...scope, clusterId: "another" }, hashWith(2)],
    ] as const)
      expect(
        verifyContext(encoded.view(contextScope, hash, 0).context!, contextScope, hash),
      ).to.have.property("vectorClock");
  });

  it("stops returning a value once it has expired, even if it was returned before", () => {
    const expiry = { expiresAtMs: 100, renewableUntilMs: 100 };
    const key = emptyRecord({ bucket: bytes("b"), key: bytes("k") });
    const expiring = put(key, { seen: emptyVectorClock, dot, value: { ...value, expiry } });
    const encoded = new EncodedRecord(encodeRecord(expiring), { isCached: true });
    const hash = hashWith(1);
    expect(encoded.view(scope, hash, 99).siblings.length).to.equal(1);
    const after = encoded.view(scope, hash, 100);
    expect(after.siblings).to.deep.equal([]);
    expect(verifyContext(after.context!, scope, hash)).to.deep.include({ vectorClock: expiring.vectorClock });
    expect(encoded.view(scope, hash, 99).siblings.length, "the clock was corrected").to.equal(1);
  });
});
