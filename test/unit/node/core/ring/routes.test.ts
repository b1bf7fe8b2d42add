import { expect } from "chai";
import fc from "fast-check";
import { preferenceLists, computeRoutes } from "../../../../../node/core/ring/preference-list.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { mustPlan, ringAfter, changeScenarios } from "../reconfig/change-fixtures.ts";
import { applyChange } from "../reconfig/step-fixtures.ts";

describe("partition routes", () => {
  it("are the preference lists if no change is in progress", () => {
    fc.assert(
      fc.property(changeScenarios, ({ ring }) => {
        preferenceLists(ring).forEach((list, partition) =>
          expect(computeRoutes(ring)[partition]).to.deep.equal({
            read: list,
            writeSets: [list],
            writeOwners: list.owners,
          }),
        );
      }),
      { numRuns: scaled(5) },
    );
  });

  it("send reads to the previous owners until the cutover and to the next owners afterward, and writes to both", () => {
    fc.assert(
      fc.property(changeScenarios, ({ ring, request }) => {
        const before = preferenceLists(ring);
        const after = preferenceLists(ringAfter(ring, mustPlan(ring, request)));
        const { transfer, cutover } = applyChange(ring, request);
        const [transferRoutes, cutoverRoutes] = [computeRoutes(transfer), computeRoutes(cutover)];
        before.forEach((list, partition) => {
          const next = after[partition]!;
          const isMoved =
            new Set([...list.owners, ...next.owners]).size > list.owners.length ||
            next.owners.length < list.owners.length;
          expect(transferRoutes[partition]!.read.owners).to.deep.equal(list.owners);
          expect(cutoverRoutes[partition]!.read.owners).to.deep.equal(next.owners);
          const union = new Set([...list.owners, ...next.owners]);
          const both = list.owners.filter((id) => next.owners.includes(id));
          for (const { read, writeOwners, writeSets } of [
            transferRoutes[partition]!,
            cutoverRoutes[partition]!,
          ]) {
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
