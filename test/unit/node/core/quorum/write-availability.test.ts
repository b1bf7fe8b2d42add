import { expect } from "chai";
import { predictWrites } from "../../../../../node/core/quorum/write-availability.ts";
import { routesOf } from "../../../../../node/core/ring/routes.ts";
import { join, leave, replace } from "../ring-change/change-scenes.ts";
import { changed } from "../ring-change/changed-rings.ts";
import { member, membersOf, ringOf } from "../ring-change/made-ring.ts";

const PARTITIONS = 8;
const defaults = { readQuorum: 2, writeQuorum: 2 };

describe("predicted write availability during a ring change", () => {
  const cases = [
    { name: "two nodes join three", size: 3, request: join(member(3), member(4)), w: 2 },
    { name: "two nodes join one", size: 1, request: join(member(1), member(2)), w: 2 },
    { name: "two of five nodes leave", size: 5, request: leave(member(3), member(4)), w: 2 },
    { name: "the only node is replaced", size: 1, request: replace([member(0)], [member(1)]), w: 1 },
  ];
  for (const { name, size, request, w } of cases) {
    it(`is all partitions with any ${w} writable members and none with fewer, when ${name}`, () => {
      const { transfer, flipped } = changed(
        ringOf({ members: membersOf(size), partitions: PARTITIONS }),
        request,
      );
      for (const ring of [transfer, flipped]) {
        for (let subset = 0; subset < 2 ** ring.members.length; subset++) {
          const writable = ring.members.filter((_, i) => (subset >> i) % 2 === 1).map(({ id }) => id);
          const predicted = predictWrites(routesOf(ring), defaults, (id) => writable.includes(id));
          expect(predicted).to.include({ w, failingPartitions: writable.length >= w ? 0 : PARTITIONS });
        }
      }
    });
  }
});
