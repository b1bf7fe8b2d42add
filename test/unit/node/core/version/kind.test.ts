import { expect } from "chai";
import * as fc from "fast-check";
import { type BucketKind, bucketKind } from "../../../../../common/api/http.ts";
import { KeyedHash } from "../../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../../node/adapters/secret.ts";
import { encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { entityTag } from "../../../../../node/core/version/context.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { kindOf, visibleValues } from "../../../../../node/core/version/kind.ts";
import { emptyRecord, type KeyRecord, merge, put } from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { EMPTY_DOCUMENT, increment, set, update } from "./document-writes.ts";

describe("the kind of a bucket", () => {
  /** For a key, for an item, and as clients see it. */
  function kindsOf(bucket: string): BucketKind[] {
    const name = { bucket: encodeUtf8(bucket), key: encodeUtf8("key.doc") };
    return [
      kindOf(name),
      kindOf(toStoredName({ ...name, sort: encodeUtf8("sort.lww") })),
      bucketKind(bucket),
    ];
  }

  const NAMES: Record<BucketKind, string[]> = {
    documents: ["carts.doc", ".doc", "käse.doc", "a.lww.doc", "redis.0.doc"],
    "last-write-wins": ["cache.lww", "a.doc.lww", "redis.0", "redis.15"],
    values: [
      "orders",
      "doc",
      "carts.DOC",
      "carts.docs",
      "a.doc.b",
      "redis.",
      "redis.x",
      "my-redis.0",
      "redis.0\n",
    ],
  };
  for (const [kind, names] of Object.entries(NAMES))
    it(`is ${kind} for names such as ${names[0]}`, () => {
      for (const name of names) expect(kindsOf(name), name).to.deep.equal([kind, kind, kind]);
    });

  it("is the same on nodes and in clients for any name", async () => {
    const part = fc.constantFrom(
      "redis",
      ".",
      "doc",
      "lww",
      ".doc",
      ".lww",
      "redis.",
      "0",
      "17",
      "٣",
      "é",
      "\n",
    );
    await fc.assert(
      fc.property(fc.array(part, { minLength: 1, maxLength: 4 }), (parts) => {
        expect(new Set(kindsOf(parts.join(""))).size).to.equal(1);
      }),
      { numRuns: 1_000 },
    );
  });
});

describe("the entity tag", () => {
  const hash = new KeyedHash(
    new ClusterSecret([{ id: 1, bytes: new Uint8Array(32), retiredMs: undefined }], () => 0),
  );
  const tagOf = (record: KeyRecord): string => entityTag(visibleValues(record, 1, hash), hash);

  it("differs between two documents that were crafted to collide under a non-cryptographic hash", () => {
    const [first, second] = [
      { balance: 100, note: "xdgapmfnb>owh" },
      { balance: 999, note: "xilaomaam{oSp" },
    ].map((json) => tagOf(update(EMPTY_DOCUMENT, [set([], json)])));
    expect(first).not.to.equal(second);
  });

  it("follows the text of a document, also through a merge", () => {
    const [left, right] = [2, 3].map((node) => update(EMPTY_DOCUMENT, [increment(["n"])], { node }));
    expect(tagOf(left!)).to.equal(tagOf(right!));
    expect(tagOf(merge(left!, right!))).not.to.equal(tagOf(left!));
  });

  it("differs for each set of siblings", () => {
    const [a, b, c] = [1, 2, 3].map((n) => {
      const dot = { actor: parseActorId("00000000000000aa#1"), n };
      return put(emptyRecord(keyNamed("k")), { seen: emptyVectorClock, dot, value: writeOf("k", "same") });
    }) as [KeyRecord, KeyRecord, KeyRecord];
    const records = [emptyRecord(keyNamed("k")), a, b, merge(a, b), merge(a, c), merge(merge(a, b), c)];
    expect(new Set(records.map(tagOf)).size).to.equal(records.length);
  });
});
