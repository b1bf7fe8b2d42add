import { expect } from "chai";
import * as fc from "fast-check";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  createFirstRing,
  parseRing,
  encodeRing,
  ringDigest,
  RingInvalid,
} from "../../../../../node/core/ring/document.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { join } from "../reconfig/change-fixtures.ts";
import { applyChange } from "../reconfig/step-fixtures.ts";
import {
  member,
  makeMembers,
  nodeId,
  makeRing,
  ringStoreId,
} from "../../../../support/virtual/ring-fixtures.ts";

const bytesOf = (value: unknown): Uint8Array => new TextEncoder().encode(JSON.stringify(value));
const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
const small = makeRing({ members: makeMembers(2, 2), owners: [0, 1, 0, 1, 0, 1, 0, 1], replicas: 2 });

function reversed(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(reversed);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value)
      .reverse()
      .map(([name, part]) => [name, reversed(part)]),
  );
}

const namedBuckets = (count: number) => Array.from({ length: count }, (_, n) => ({ name: `bucket-${n}` }));

describe("ring document", () => {
  it("has a stable canonical encoding and digest", () => {
    expect(textOf(encodeRing(small))).to.equal(
      '{"format":1,"clusterId":"test","generation":0,"epoch":1,' +
        '"parameters":{"partitions":8,"replicas":2,"hash":"md5","leafFormat":1},"featureLevel":1,' +
        '"members":[{"id":"00000000-0000-4000-8000-000000000000","zone":"zone-0","state":"active",' +
        '"ringStore":"0000000000000000"},' +
        '{"id":"00000000-0000-4000-8000-000000000001","zone":"zone-1","state":"active",' +
        '"ringStore":"0000000000010000"}],' +
        '"owners":[0,1,0,1,0,1,0,1],"change":null,"minAcceptedEpoch":1}',
    );
    expect(ringDigest(small, md5Digester)).to.equal("e7028b329535a6456971684949824524");
  });

  it("round-trips through its encoding", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 40 }), fc.integer({ min: 0, max: 4 }), (count, zones) => {
        const ring = makeRing({ members: makeMembers(count, zones), partitions: 64 });
        expect(parseRing(encodeRing(ring))).to.deep.equal(ring);
      }),
      { numRuns: scaled(30) },
    );
  });

  it("has a digest that depends on every value but not on the order of the fields", () => {
    const other = reversed(small) as Ring;
    expect(ringDigest(other, md5Digester)).to.equal(ringDigest(small, md5Digester));
    expect(ringDigest({ ...small, epoch: 2 }, md5Digester)).to.not.equal(ringDigest(small, md5Digester));
    const [first, second] = small.members;
    const moved = { ...small, members: [first!, { ...second!, zone: "elsewhere" }] };
    expect(ringDigest(moved, md5Digester)).to.not.equal(ringDigest(small, md5Digester));
  });

  it("preserves unknown fields in the ring, its members, its parameters and its change", () => {
    const { transfer } = applyChange(small, join(member(2)));
    const newer = {
      future: { b: [{ z: 1, a: 2 }], a: "x" },
      ...transfer,
      parameters: { ...small.parameters, compression: "zstd" },
      members: transfer.members.map((listed) => ({ ...listed, weight: 3 })),
      change: { ...transfer.change, moved: 7 },
      buckets: [{ name: "sessions", ttlSeconds: 60, shards: 2 }],
    };
    const read = parseRing(bytesOf(newer));
    expect(read).to.deep.equal(newer);
    expect(parseRing(encodeRing(read))).to.deep.equal(newer);
    expect(textOf(encodeRing(read))).to.match(/"future":\{"a":"x","b":\[\{"a":2,"z":1\}\]\}\}$/);
    expect(ringDigest(parseRing(bytesOf(reversed(newer))), md5Digester)).to.equal(
      ringDigest(read, md5Digester),
    );
  });

  it("is created from a bootstrap request and the members' ring stores, regardless of member order", () => {
    const { parameters } = small;
    const members = makeMembers(5, 3);
    const ringStores = new Map(members.map(({ id, ringStore }) => [id, ringStore]));
    const ring = createFirstRing({ clusterId: "cart", members, parameters }, ringStores);
    expect(ring).to.deep.include({
      format: 1,
      clusterId: "cart",
      generation: 0,
      epoch: 1,
      featureLevel: 1,
      change: null,
      minAcceptedEpoch: 1,
    });
    expect(ring.members).to.deep.equal(members);
    const reordered = { clusterId: "cart", members: [...members].reverse(), parameters };
    expect(createFirstRing(reordered, ringStores)).to.deep.equal(ring);
  });

  describe("is rejected with the name of the field if", () => {
    const [first, second] = small.members;
    const change = { changeId: "c", type: "join", phase: "transfer", nextOwners: small.owners };
    const cases: readonly (readonly [string, string, object])[] = [
      ["its format is newer", "format", { format: 2 }],
      ["its cluster ID has uppercase letters", "clusterId", { clusterId: "Cart" }],
      ["its generation is negative", "generation", { generation: -1 }],
      ["its epoch is 0", "epoch", { epoch: 0 }],
      ["its epoch is a fraction", "epoch", { epoch: 1.5 }],
      ["its feature level is missing", "featureLevel", { featureLevel: undefined }],
      ["its parameters are missing", "parameters", { parameters: null }],
      [
        "Q is not a power of two",
        "parameters.partitions",
        { parameters: { ...small.parameters, partitions: 12 } },
      ],
      ["Q is too small", "parameters.partitions", { parameters: { ...small.parameters, partitions: 4 } }],
      ["N is too large", "parameters.replicas", { parameters: { ...small.parameters, replicas: 8 } }],
      [
        "its hash function is unsupported",
        "parameters.hash",
        { parameters: { ...small.parameters, hash: "sha1" } },
      ],
      [
        "its leaf format is unsupported",
        "parameters.leafFormat",
        { parameters: { ...small.parameters, leafFormat: 2 } },
      ],
      ["it has no members", "members", { members: [] }],
      ["a member's ID is not a UUID", "members[0].id", { members: [{ ...first, id: "node-1" }, second] }],
      ["a member is listed twice", "members[1].id", { members: [first, first] }],
      ["members are out of order", "members[1].id", { members: [second, first] }],
      ["a member's zone is not a string", "members[1].zone", { members: [first, { ...second, zone: 7 }] }],
      ["a member's state is unknown", "members[1].state", { members: [first, { ...second, state: "gone" }] }],
      ["an owner is missing", "owners", { owners: [0, 1] }],
      ["an owner is not a member", "owners[2]", { owners: [0, 1, 2, 1, 0, 1, 0, 1] }],
      ["its change is not an object", "change", { change: 7 }],
      ["its change has an unknown type", "change.type", { change: { ...change, type: "merge" } }],
      ["it has an empty list of buckets", "buckets", { buckets: [] }],
      ["too many buckets have settings", "buckets", { buckets: namedBuckets(257) }],
      ["a bucket has no name", "buckets[0].name", { buckets: [{ name: "" }] }],
      ["a bucket's name is too long", "buckets[0].name", { buckets: [{ name: "é".repeat(128) }] }],
      ["a bucket's name is not valid Unicode", "buckets[0].name", { buckets: [{ name: "\ud800" }] }],
      ["a bucket is listed twice", "buckets[1].name", { buckets: [{ name: "b" }, { name: "b" }] }],
      [
        "a default TTL is too long",
        "buckets[0].ttlSeconds",
        { buckets: [{ name: "b", ttlSeconds: 315_360_001 }] },
      ],
      [
        "a bucket has a maximum age but no TTL",
        "buckets[0].maxAgeSeconds",
        { buckets: [{ name: "b", maxAgeSeconds: 9 }] },
      ],
      [
        "a bucket's maximum age is less than its TTL",
        "buckets[0].maxAgeSeconds",
        { buckets: [{ name: "b", ttlSeconds: 9, maxAgeSeconds: 8 }] },
      ],
      ["its change has too few next owners", "change.nextOwners", { change: { ...change, nextOwners: [0] } }],
    ];
    for (const [title, field, fault] of cases) {
      it(title, () => {
        const read = (): Ring => parseRing(bytesOf({ ...small, ...fault }));
        expect(read).to.throw(RingInvalid, `invalid ring document: ${field}:`).with.property("field", field);
      });
    }

    it("it is not JSON, not UTF-8, not an object, or too long", () => {
      for (const bytes of [new Uint8Array(), new Uint8Array([0xff, 0x7b]), bytesOf([]), bytesOf(null)]) {
        expect(() => parseRing(bytes)).to.throw(RingInvalid, "document");
      }
      expect(() => parseRing(new Uint8Array(4 * 1024 * 1024 + 1))).to.throw(RingInvalid, "exceed");
    });

    it("any single byte is removed, unless the result is a different valid ring", () => {
      const bytes = encodeRing(small);
      for (let at = 0; at < bytes.length; at++) {
        const shortened = new Uint8Array([...bytes.subarray(0, at), ...bytes.subarray(at + 1)]);
        try {
          expect(ringDigest(parseRing(shortened), md5Digester)).to.not.equal(ringDigest(small, md5Digester));
        } catch (error) {
          expect(error).to.be.instanceOf(RingInvalid);
        }
      }
    });
  });

  it("rejects a bootstrap request with no members or a duplicate member before assigning partitions", () => {
    const { parameters } = small;
    const id = nodeId(1);
    expect(() => createFirstRing({ clusterId: "c", members: [], parameters }, new Map())).to.throw(
      RingInvalid,
      "members: must not have fewer than 1",
    );
    const twice = [
      { id, zone: "" },
      { id, zone: "" },
    ];
    expect(() =>
      createFirstRing({ clusterId: "c", members: twice, parameters }, new Map([[id, ringStoreId(id)]])),
    ).to.throw(RingInvalid, "twice");
  });
});
