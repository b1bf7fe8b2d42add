import { expect } from "chai";
import fc from "fast-check";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  formedRing,
  parseRing,
  ringBytes,
  ringDigest,
  RingInvalid,
} from "../../../../../node/core/ring/document.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../property-defaults.ts";
import { join } from "../reconfig/change-scenes.ts";
import { changed } from "../reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf, storeOf } from "../reconfig/made-ring.ts";

const bytesOf = (value: unknown): Uint8Array => new TextEncoder().encode(JSON.stringify(value));
const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
const small = ringOf({ members: membersOf(2, 2), owners: [0, 1, 0, 1, 0, 1, 0, 1], replicas: 2 });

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
  it("has these canonical bytes and this digest, for ever", () => {
    expect(textOf(ringBytes(small))).to.equal(
      '{"format":1,"clusterId":"test","generation":0,"epoch":1,' +
        '"parameters":{"partitions":8,"replicas":2,"hash":"md5","leafFormat":1},"featureLevel":1,' +
        '"members":[{"id":"00000000-0000-4000-8000-000000000000","zone":"zone-0","state":"active",' +
        '"ringStore":"0000000000000000"},' +
        '{"id":"00000000-0000-4000-8000-000000000001","zone":"zone-1","state":"active",' +
        '"ringStore":"0000000000010000"}],' +
        '"owners":[0,1,0,1,0,1,0,1],"change":null,"minAcceptedEpoch":1}',
    );
    expect(ringDigest(small, md5Digester)).to.equal("eb19cf9ca10772db8ba41828ef6e9767");
  });

  it("comes back from its bytes unchanged", () => {
    fc.assert(
      fc.property(fc.integer({ min: 1, max: 40 }), fc.integer({ min: 0, max: 4 }), (count, zones) => {
        const ring = ringOf({ members: membersOf(count, zones), partitions: 64 });
        expect(parseRing(ringBytes(ring))).to.deep.equal(ring);
      }),
      { numRuns: scaled(30) },
    );
  });

  it("has a digest that does not depend on the order of fields, but does on every value", () => {
    const other = reversed(small) as Ring;
    expect(ringDigest(other, md5Digester)).to.equal(ringDigest(small, md5Digester));
    expect(ringDigest({ ...small, epoch: 2 }, md5Digester)).to.not.equal(ringDigest(small, md5Digester));
    const [first, second] = small.members;
    const moved = { ...small, members: [first!, { ...second!, zone: "elsewhere" }] };
    expect(ringDigest(moved, md5Digester)).to.not.equal(ringDigest(small, md5Digester));
  });

  it("keeps fields it does not know, in the ring, its members, its parameters and its change", () => {
    const { transfer } = changed(small, join(member(2)));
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
    expect(parseRing(ringBytes(read))).to.deep.equal(newer);
    expect(textOf(ringBytes(read))).to.match(/"future":\{"a":"x","b":\[\{"a":2,"z":1\}\]\}\}$/);
    expect(ringDigest(parseRing(bytesOf(reversed(newer))), md5Digester)).to.equal(
      ringDigest(read, md5Digester),
    );
  });

  it("is formed of the request and the ring stores of the members, in whatever order these come", () => {
    const { parameters } = small;
    const members = membersOf(5, 3);
    const ringStores = new Map(members.map(({ id, ringStore }) => [id, ringStore]));
    const ring = formedRing({ clusterId: "cart", members, parameters }, ringStores);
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
    expect(formedRing(reordered, ringStores)).to.deep.equal(ring);
  });

  describe("is refused, naming the field, where", () => {
    const [first, second] = small.members;
    const change = { changeId: "c", type: "join", phase: "transfer", nextOwners: small.owners };
    const cases: readonly (readonly [string, string, object])[] = [
      ["its format is newer", "format", { format: 2 }],
      ["its cluster id has capitals", "clusterId", { clusterId: "Cart" }],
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
      ["its hash is another", "parameters.hash", { parameters: { ...small.parameters, hash: "sha1" } }],
      [
        "its leaf format is another",
        "parameters.leafFormat",
        { parameters: { ...small.parameters, leafFormat: 2 } },
      ],
      ["it has no members", "members", { members: [] }],
      ["a member has no UUID", "members[0].id", { members: [{ ...first, id: "node-1" }, second] }],
      ["a member is there twice", "members[1].id", { members: [first, first] }],
      ["members are out of order", "members[1].id", { members: [second, first] }],
      ["a member's zone is no text", "members[1].zone", { members: [first, { ...second, zone: 7 }] }],
      ["a member's state is unknown", "members[1].state", { members: [first, { ...second, state: "gone" }] }],
      ["an owner is missing", "owners", { owners: [0, 1] }],
      ["an owner is no member", "owners[2]", { owners: [0, 1, 2, 1, 0, 1, 0, 1] }],
      ["its change is no object", "change", { change: 7 }],
      ["its change has an unknown type", "change.type", { change: { ...change, type: "merge" } }],
      ["it has an empty list of buckets", "buckets", { buckets: [] }],
      ["too many buckets have settings", "buckets", { buckets: namedBuckets(257) }],
      ["a bucket has no name", "buckets[0].name", { buckets: [{ name: "" }] }],
      ["a bucket's name is too long", "buckets[0].name", { buckets: [{ name: "é".repeat(128) }] }],
      ["a bucket's name is no text", "buckets[0].name", { buckets: [{ name: "\ud800" }] }],
      ["a bucket is there twice", "buckets[1].name", { buckets: [{ name: "b" }, { name: "b" }] }],
      [
        "a default is too long",
        "buckets[0].ttlSeconds",
        { buckets: [{ name: "b", ttlSeconds: 315_360_001 }] },
      ],
      [
        "only renewals have a bound",
        "buckets[0].maxAgeSeconds",
        { buckets: [{ name: "b", maxAgeSeconds: 9 }] },
      ],
      [
        "renewals end before the value",
        "buckets[0].maxAgeSeconds",
        { buckets: [{ name: "b", ttlSeconds: 9, maxAgeSeconds: 8 }] },
      ],
      ["its next owners are too few", "change.nextOwners", { change: { ...change, nextOwners: [0] } }],
    ];
    for (const [title, field, fault] of cases) {
      it(title, () => {
        const read = (): Ring => parseRing(bytesOf({ ...small, ...fault }));
        expect(read).to.throw(RingInvalid, `ring document refused: ${field}:`).with.property("field", field);
      });
    }

    it("it is not JSON, not UTF-8, not an object or too long", () => {
      for (const bytes of [new Uint8Array(), new Uint8Array([0xff, 0x7b]), bytesOf([]), bytesOf(null)]) {
        expect(() => parseRing(bytes)).to.throw(RingInvalid, "document");
      }
      expect(() => parseRing(new Uint8Array(4 * 1024 * 1024 + 1))).to.throw(RingInvalid, "exceed");
    });

    it("any one byte of it is lost, unless what is left is a ring too", () => {
      const whole = ringBytes(small);
      for (let at = 0; at < whole.length; at++) {
        const cut = new Uint8Array([...whole.subarray(0, at), ...whole.subarray(at + 1)]);
        try {
          expect(ringDigest(parseRing(cut), md5Digester)).to.not.equal(ringDigest(small, md5Digester));
        } catch (error) {
          expect(error).to.be.instanceOf(RingInvalid);
        }
      }
    });
  });

  it("refuses to form a ring without members or with a member twice, before it claims anything", () => {
    const { parameters } = small;
    const id = nodeId(1);
    expect(() => formedRing({ clusterId: "c", members: [], parameters }, new Map())).to.throw(
      RingInvalid,
      "members: must not have fewer than 1",
    );
    const twice = [
      { id, zone: "" },
      { id, zone: "" },
    ];
    expect(() =>
      formedRing({ clusterId: "c", members: twice, parameters }, new Map([[id, storeOf(id)]])),
    ).to.throw(RingInvalid, "twice");
  });
});
