import { expect } from "chai";
import * as fc from "fast-check";
import { LEAF_COUNT } from "../../../../../../node/core/ports/replica-store.ts";
import { partitionOf } from "../../../../../../node/core/ring/ring.ts";
import {
  BLOCK_COUNT,
  blockOf,
  leafLowerBound,
  LeafChanges,
  leafOf,
  LEAVES_PER_BLOCK,
} from "../../../../../../node/core/storage/merkle/leaves.ts";

const position = fc.uint8Array({ minLength: 16, maxLength: 16 });
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

describe("leaf", () => {
  it("is the top 18 bits of a position", async () => {
    await fc.assert(
      fc.property(position, (bytes) => {
        const top = BigInt(`0x${hex(bytes)}`) >> 110n;
        expect(leafOf(bytes)).to.equal(Number(top));
      }),
    );
  });

  it("is in the block that equals its partition in a ring of 256 partitions", async () => {
    await fc.assert(
      fc.property(position, (bytes) => {
        expect(blockOf(leafOf(bytes))).to.equal(partitionOf(bytes, BLOCK_COUNT));
      }),
    );
    expect(BLOCK_COUNT * LEAVES_PER_BLOCK).to.equal(LEAF_COUNT);
  });

  it("has bounds that contain exactly its positions", async () => {
    const leafOrEdge = fc.oneof(
      fc.nat(LEAF_COUNT - 1),
      fc.constantFrom(0, 1, 3, 4, 1_023, 1_024, LEAF_COUNT - 1),
    );
    const filler = fc.oneof(position, fc.constantFrom(new Uint8Array(16), new Uint8Array(16).fill(0xff)));
    await fc.assert(
      fc.property(leafOrEdge, leafOrEdge, filler, (leaf, other, rest) => {
        const inside = rest.slice();
        inside[0] = leaf >> 10;
        inside[1] = (leaf >> 2) & 0xff;
        inside[2] = ((leaf & 3) << 6) | (rest[2]! & 0x3f);
        const isBetween =
          hex(inside) > hex(leafLowerBound(other)) && hex(inside) < hex(leafLowerBound(other + 1));
        expect(leafOf(inside)).to.equal(leaf);
        expect(isBetween).to.equal(leaf === other);
      }),
    );
  });
});

const hash = fc.uint8Array({ minLength: 16, maxLength: 16 });

describe("LeafChanges", () => {
  it("returns the added changes, also after they are serialized, copied or appended to", async () => {
    const change = fc.record({ leaf: fc.nat(LEAF_COUNT - 1), keys: fc.integer({ min: -9, max: 9 }), hash });
    await fc.assert(
      fc.property(fc.array(change), fc.array(change), (first, second) => {
        const changes = new LeafChanges();
        for (const { leaf, keys, hash: xor } of first) changes.add(leaf, keys, xor);
        const loaded = new LeafChanges(changes.bytes());
        for (const { leaf, keys, hash: xor } of second) loaded.add(leaf, keys, xor);
        const copied = new LeafChanges();
        for (let i = 0; i < loaded.count; i++) copied.copyFrom(loaded, i);
        expect(listOf(copied)).to.deep.equal([...first, ...second]);
      }),
    );
  });

  it("records the XOR of the old and new digests and the change in the row count", () => {
    const changes = new LeafChanges();
    const at = new Uint8Array(16).fill(0xff);
    const [a, b] = [new Uint8Array(16).fill(0x0f), new Uint8Array(16).fill(0x33)];
    changes.recordRowChange(at, undefined, a);
    changes.recordRowChange(at, a, b);
    changes.recordRowChange(at, b, undefined);
    const leaf = LEAF_COUNT - 1;
    expect(listOf(changes)).to.deep.equal([
      { leaf, keys: 1, hash: a },
      { leaf, keys: 0, hash: new Uint8Array(16).fill(0x3c) },
      { leaf, keys: -1, hash: b },
    ]);
  });

  it("decodes arbitrary bytes as changes to valid leaves", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
        const changes = new LeafChanges(bytes);
        expect(changes.count).to.equal(Math.floor(bytes.length / 24));
        for (const { leaf } of listOf(changes)) expect(leaf).to.be.within(0, LEAF_COUNT - 1);
      }),
    );
  });
});

function listOf(changes: LeafChanges) {
  return Array.from({ length: changes.count }, (_, i) => {
    const xor = new Uint8Array(16);
    changes.xorInto(xor, 0, i);
    return { leaf: changes.leafAt(i), keys: changes.keysAt(i), hash: xor };
  });
}
