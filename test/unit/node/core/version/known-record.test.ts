import { expect } from "chai";
import { KeyedHash } from "../../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../../node/adapters/secret.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { KnownRecord, openContext } from "../../../../../node/core/version/context.ts";
import { emptyRecord, put } from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../node/core/version/vector-clock.ts";

const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));
const hashWith = (id: number): KeyedHash =>
  new KeyedHash(
    new ClusterSecret([{ id, bytes: new Uint8Array(32).fill(id), retiredMs: undefined }], () => 0),
  );

describe("known record", () => {
  const scope = { clusterId: "a-cluster", position: new Uint8Array(16).fill(9) };
  const value = {
    tombstone: false,
    value: bytes("v"),
    contentType: "text/plain",
    modifiedMs: 5,
    requestId: "r",
  };
  const dot = { actor: parseActorId("0123456789abcdef#1"), n: 1 };
  const record = put(emptyRecord({ bucket: bytes("b"), key: bytes("k") }), {
    seen: emptyVectorClock,
    dot,
    value,
  });

  it("shows the live values, and a context that covers them, and seals that once", () => {
    const known = new KnownRecord(encodeRecord(record), { isKept: true });
    const hash = hashWith(1);
    const shown = known.show(scope, hash, 0);
    expect(shown.siblings.map(({ contentType, modifiedMs }) => [contentType, modifiedMs])).to.deep.equal([
      ["text/plain", 5],
    ]);
    expect(openContext(shown.context, scope, hash)).to.deep.include({ ok: true, coverage: record.coverage });
    hash.mac = () => expect.fail("the context was sealed again");
    expect(known.show(scope, hash, 0)).to.deep.equal(shown);
  });

  it("seals a new context when the cluster's secret or the cluster is another one", () => {
    const known = new KnownRecord(encodeRecord(record), { isKept: true });
    known.show(scope, hashWith(1), 0);
    for (const [at, hash] of [
      [scope, hashWith(2)],
      [{ ...scope, clusterId: "another" }, hashWith(2)],
    ] as const)
      expect(openContext(known.show(at, hash, 0).context, at, hash).ok).to.equal(true);
  });

  it("seals a new context when the bucket begins or ceases to show only the latest value", () => {
    const known = new KnownRecord(encodeRecord(record), { isKept: true });
    const hash = hashWith(1);
    for (const isLww of [false, true, false]) {
      const { context } = known.show(scope, hash, 0, isLww);
      expect(openContext(context, scope, hash)).to.include({ newestMs: isLww ? value.modifiedMs : 0 });
    }
  });

  it("no longer shows a value that has expired, though it was shown before", () => {
    const expiry = { expiresAtMs: 100, renewableUntilMs: 100 };
    const key = emptyRecord({ bucket: bytes("b"), key: bytes("k") });
    const expiring = put(key, { seen: emptyVectorClock, dot, value: { ...value, expiry } });
    const known = new KnownRecord(encodeRecord(expiring), { isKept: true });
    const hash = hashWith(1);
    expect(known.show(scope, hash, 99).siblings.length).to.equal(1);
    const after = known.show(scope, hash, 100);
    expect([after.siblings.length, after.isDeleted]).to.deep.equal([0, false]);
    expect(known.show(scope, hash, 99).siblings.length, "the clock was corrected").to.equal(1);
  });
});
