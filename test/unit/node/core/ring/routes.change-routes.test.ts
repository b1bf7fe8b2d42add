import { expect } from "chai";
import fc from "fast-check";
import { preferenceLists, routesOf } from "../../../../../node/core/ring/preference-list.ts";
import { scaled } from "../../../../property-defaults.ts";
import { planned, ringAfter, scenes } from "../reconfig/change-scenes.ts";
import { changed } from "../reconfig/changed-rings.ts";

describe("change routes", () => {
  it("are the preference lists where no change is under way", () => {
    fc.assert(
      fc.property(scenes, ({ ring }) => {
        preferenceLists(ring).forEach((list, partition) =>
          expect(routesOf(ring)[partition]).to.deep.equal({
            read: list,
            writeSets: [list],
            writeOwners: list.owners,
          }),
        );
      }),
      { numRuns: scaled(5) },
    );
  });

  it("lead reads to the owners before until the flip, to those after it from then on, and writes to both", () => {
    fc.assert(
      fc.property(scenes, ({ ring, request }) => {
        const before = preferenceLists(ring);
        const after = preferenceLists(ringAfter(ring, planned(ring, request)));
        const { transfer, flipped } = changed(ring, request);
        const [early, late] = [routesOf(transfer), routesOf(flipped)];
        before.forEach((list, partition) => {
          const next = after[partition]!;
          const isMoved =
            new Set([...list.owners, ...next.owners]).size > list.owners.length ||
            next.owners.length < list.owners.length;
          expect(early[partition]!.read.owners).to.deep.equal(list.owners);
          expect(late[partition]!.read.owners).to.deep.equal(next.owners);
          const union = new Set([...list.owners, ...next.owners]);
          const both = list.owners.filter((id) => next.owners.includes(id));
          for (const { read, writeOwners, writeSets } of [early[partition]!, late[partition]!]) {
            const sets = writeSets.map(({ owners }) => owners);
            expect(sets).to.deep.equal(isMoved ? [list.owners, next.owners] : [read.owners]);
            expect(writeSets).to.include(read);
            expect(writeOwners).to.have.members([...union]);
            if (isMoved) expect(writeOwners.slice(0, both.length)).to.deep.equal(both);
            for (const { owners, fallbacks } of writeSets)
              expect([...owners, ...fallbacks]).to.have.members(transfer.members.map(({ id }) => id));
          }
        });
      }),
      { numRuns: scaled(6) },
    );
  });
});
