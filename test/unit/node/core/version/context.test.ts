import { createHash, createHmac } from "node:crypto";
import { expect } from "chai";
import * as fc from "fast-check";
import { ByteWriter } from "../../../../../node/core/codec/bytes.ts";
import { isError } from "../../../../../node/core/errors.ts";
import type { Hash } from "../../../../../node/core/ports/runtime.ts";
import { vectorClockCodec } from "../../../../../node/core/version/codec.ts";
import {
  MAX_CONTEXT_BYTES,
  type ContextScope,
  vectorClockForRead,
  verifyContext,
  signContext,
  type CausalContext,
  contextForRecord,
} from "../../../../../node/core/version/context.ts";
import { recordLimits } from "../../../../../node/core/version/limits.ts";
import { emptyRecord, type KeyRecord, put } from "../../../../../node/core/version/record.ts";
import {
  type VectorClock,
  type Dot,
  emptyVectorClock,
  parseActorId,
  sameVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { encode } from "../../../../../node/core/codec/codec.ts";
import { parseBytes, type DecodedContext, toVectorClock, goldenFiles } from "../rpc/golden-files.ts";

/** A `Hash` that computes MACs with the given [key ID, secret] pairs. The last one is the current key. */
function hashWith(...secrets: readonly (readonly [number, Uint8Array])[]): Hash {
  const byId = new Map(secrets);
  return {
    md5: (bytes) => createHash("md5").update(bytes).digest(),
    sha256: (bytes) => createHash("sha256").update(bytes).digest().subarray(0, 16),
    mac: (keyId, bytes) => {
      const secret = byId.get(keyId);
      if (secret === undefined) return undefined;
      return createHmac("sha256", secret).update(bytes).digest().subarray(0, 16);
    },
    currentKeyId: () => secrets.at(-1)![0],
  };
}

const oldKey = [1, parseBytes("utf8:the old secret")] as const;
const newKey = [2, parseBytes("utf8:the new secret")] as const;
const hash = hashWith(newKey);
const scope: ContextScope = { clusterId: "a-cluster", position: new Uint8Array(16).fill(9) };
const actor = parseActorId("0123456789abcdef#1");
const seen: VectorClock = [1, 2, 5].reduce(
  (vectorClock, n) => withDot(vectorClock, { actor, n }),
  emptyVectorClock,
);
const context = signContext(withoutExpiry(seen), scope, hash);
const NAME = { bucket: parseBytes("utf8:b"), key: parseBytes("utf8:k") };
const VALUE = {
  tombstone: false,
  value: NAME.key,
  contentType: "",
  modifiedMs: 0,
  requestHash: "",
};

/** The context of a read in which some value never expires. */
function withoutExpiry(vectorClock: VectorClock): CausalContext {
  return { vectorClock, untilMs: Infinity, newestMs: 0, originMs: 0, deletedMs: 0 };
}

function verify(bytes: Uint8Array, contextScope: ContextScope, keyedHash: Hash): VectorClock {
  const result = verifyContext(bytes, contextScope, keyedHash);
  if (isError(result)) throw new Error(`context was rejected: ${result.code}: ${result.message}`);
  return result.vectorClock;
}

function expectRejected(
  bytes: Uint8Array,
  contextScope = scope,
  keyedHash = hash,
): { code: string; message: string } {
  const result = verifyContext(bytes, contextScope, keyedHash);
  if (!isError(result)) throw new Error("expected the context to be rejected");
  return { code: result.code, message: result.message };
}

describe("the context of a delete", () => {
  it("has its origin after the delete, even if it was signed with the delete's own time", () => {
    const signed = signContext(
      { ...withoutExpiry(seen), newestMs: 9, originMs: 9, deletedMs: 9 },
      scope,
      hash,
    );
    expect(verifyContext(signed, scope, hash)).to.include({ originMs: 10, deletedMs: 9 });
  });
});

describe("golden contexts", () => {
  const goldens = goldenFiles<DecodedContext>("context");

  it("include the context of a get and of a put", () => {
    expect(goldens.map(({ name }) => name)).to.deep.equal(["context-get", "context-put"]);
  });

  for (const { name, bytes, meaning } of goldens) {
    const secret = hashWith([meaning.keyId, parseBytes(meaning.secret)]);
    const goldenScope = { clusterId: meaning.clusterId, position: parseBytes(meaning.position) };

    it(`${name}.json is signed as ${name}.bin: ${meaning.about}`, () => {
      expect(
        Buffer.from(
          signContext(
            {
              vectorClock: toVectorClock(meaning),
              untilMs: meaning.untilMs ?? Infinity,
              newestMs: meaning.newestMs,
              originMs: meaning.originMs,
              deletedMs: meaning.deletedMs,
            },
            goldenScope,
            secret,
          ),
        ).toString("hex"),
      ).to.equal(Buffer.from(bytes).toString("hex"));
    });

    it(`${name}.bin verifies and decodes to ${name}.json`, () => {
      expect(sameVectorClock(verify(bytes, goldenScope, secret), toVectorClock(meaning))).to.equal(true);
    });
  }
});

describe("a context", () => {
  it("round-trips its vector clock", async () => {
    const dots: fc.Arbitrary<Dot[]> = fc.array(
      fc.record({ actor: fc.constant(actor), n: fc.integer({ min: 1, max: 9 }) }),
    );
    await fc.assert(
      fc.property(dots, (dotList) => {
        const vectorClock = dotList.reduce(withDot, emptyVectorClock);
        expect(verify(signContext(withoutExpiry(vectorClock), scope, hash), scope, hash)).to.deep.equal(
          vectorClock,
        );
      }),
    );
  });

  it("records when the values that it covers expire", () => {
    for (const untilMs of [0, 1, 1_700_000_000_000, Infinity]) {
      const result = verifyContext(
        signContext({ vectorClock: seen, untilMs, newestMs: 7, originMs: 5, deletedMs: 3 }, scope, hash),
        scope,
        hash,
      );
      expect(result).to.deep.include({ untilMs, newestMs: 7, originMs: 5, deletedMs: 3 });
    }
    expect(verifyContext(new Uint8Array(0), scope, hash)).to.deep.include({ untilMs: 0, newestMs: 0 });
  });

  it("is rejected if any one bit is flipped", () => {
    for (let bit = 0; bit < context.length * 8; bit++) {
      const forged = context.slice();
      forged[bit >> 3]! ^= 1 << (bit & 7);
      expectRejected(forged);
    }
  });

  it("is rejected if it is truncated anywhere or has a trailing byte", () => {
    for (let length = 1; length < context.length; length++) expectRejected(context.subarray(0, length));
    expectRejected(new Uint8Array([...context, 0]));
  });

  it("is rejected if the client has forged its vector clock", () => {
    const forged = encode(vectorClockCodec, { vector: [{ actor, n: 1_000_000 }], dotCloud: new Map() });
    const header = context.subarray(0, 18);
    expect(expectRejected(new Uint8Array([...header, ...forged])).code).to.equal("context_mismatch");
  });

  it("is rejected for another key or cluster, with advice to read the key again", () => {
    const otherScopes = [
      { ...scope, position: new Uint8Array(16).fill(8) },
      { ...scope, clusterId: "b-cluster" },
    ];
    for (const other of otherScopes) {
      const { code, message } = expectRejected(context, other);
      expect(code).to.equal("context_mismatch");
      expect(message).to.match(/another key or cluster; read the key again/);
    }
  });

  it("verifies with a previous signing key until that key is removed", () => {
    const oldContext = signContext(withoutExpiry(seen), scope, hashWith(oldKey));
    expect(verify(oldContext, scope, hashWith(oldKey, newKey))).to.deep.equal(seen);
    expect(expectRejected(oldContext, scope, hashWith(newKey))).to.deep.equal({
      code: "invalid_context",
      message:
        "invalid context: signed with an unknown or retired key; read the key again, and send its context unchanged",
    });
  });

  it("is rejected if its key ID refers to a different secret", () => {
    expect(expectRejected(context, scope, hashWith([newKey[0], oldKey[1]])).code).to.equal(
      "context_mismatch",
    );
  });

  it("covers nothing if it is empty", () => {
    expect(verify(new Uint8Array(0), scope, hash)).to.deep.equal(emptyVectorClock);
  });

  it("is rejected for excessive length before its MAC is computed", () => {
    const broken: Hash = { ...hash, mac: () => expect.fail("hashed") };
    expect(expectRejected(new Uint8Array(MAX_CONTEXT_BYTES + 1).fill(1), scope, broken).message).to.match(
      /longer than 12288/,
    );
  });

  it("covers only the siblings if a key has very many actors, and can still be used to write the key", () => {
    const recordWithWriters = (writers: number): KeyRecord =>
      Array.from({ length: writers }, (_, i) => i).reduce((record, i) => {
        const writer = parseActorId(`${i.toString(16).padStart(16, "0")}#4000000000`);
        // The last 100 writers have an empty context, so their values remain as siblings.
        const writerContext = i < writers - 100 ? record.vectorClock : emptyVectorClock;
        return put(record, { seen: writerContext, dot: { actor: writer, n: 1 }, value: VALUE });
      }, emptyRecord(NAME));
    const few = recordWithWriters(recordLimits.readDots);
    expect(vectorClockForRead(few)).to.equal(few.vectorClock);
    const many = recordWithWriters(2_000);
    const bytes = signContext(contextForRecord(many), scope, hash);
    expect(bytes.length).to.be.below(MAX_CONTEXT_BYTES / 2);
    const after = put(many, { seen: verify(bytes, scope, hash), dot: { actor, n: 1 }, value: VALUE });
    expect(after.siblings.map(({ dot }) => dot)).to.deep.equal([{ actor, n: 1 }]);
  });

  it("is rejected if it has an unknown version", () => {
    const later = context.slice();
    later[0] = 2;
    expect(expectRejected(later)).to.deep.equal({
      code: "invalid_context",
      message: "invalid context: unknown version 2; read the key again, and send its context unchanged",
    });
  });

  it("is rejected if its MAC is valid but its vector clock is not canonical", () => {
    const body = new Uint8Array(7);
    const macInput = new ByteWriter().u8(1).text(scope.clusterId).raw(scope.position).raw(body).finish();
    const signed = new Uint8Array([1, 2, ...hash.mac(2, macInput)!, ...body]);
    expect(expectRejected(signed).code).to.equal("invalid_context");
  });

  it("cannot be signed by a node that lacks the secret for its current key ID", () => {
    expect(() => signContext(withoutExpiry(seen), scope, { ...hash, currentKeyId: () => 9 })).to.throw(
      "current key ID 9",
    );
  });
});
