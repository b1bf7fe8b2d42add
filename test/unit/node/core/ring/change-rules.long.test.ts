import { expect } from "chai";
import { cutoverBlockers } from "../../../../../node/core/reconfig/transitions.ts";
import { computeRoutes } from "../../../../../node/core/ring/preference-list.ts";
import { fence } from "../../../../../node/core/ring/ring.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { type ChangeRules, RULES, runChange } from "./change-model.ts";

const SEEDS = scaled(500);
/** The search stops at the first seed that catches the mutant. */
const MAX_SEARCH_SEEDS = 2_000;

describe("ring change rules", () => {
  it("never let a read miss an acknowledged write, whichever epochs the nodes are in", () => {
    let ended = 0;
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { missed, hasEnded } = runChange(seed);
      expect(missed, `seed ${seed}`).to.equal(undefined);
      if (hasEnded) ended++;
    }
    expect(ended).to.be.greaterThan(SEEDS / 4);
  });

  const mutants: Readonly<Record<string, Partial<ChangeRules>>> = {
    "there is no fencing": {
      fence: (ring, requestVersion) => (fence(ring, requestVersion) === "fetch" ? "fetch" : "serve"),
    },
    "acks from an unlisted ring store count": { isAdmitted: () => true },
    "writes go only to the previous owners": {
      computeRoutes: (ring) =>
        computeRoutes(ring).map((routes) => ({ ...routes, writeSets: routes.writeSets.slice(0, 1) })),
    },
    "writes go only to the next owners": {
      computeRoutes: (ring) =>
        computeRoutes(ring).map((routes) => ({ ...routes, writeSets: routes.writeSets.slice(-1) })),
    },
    "W is counted over the union of both sets": {
      computeRoutes: (ring) =>
        computeRoutes(ring).map((routes) => ({
          ...routes,
          writeSets: [{ ...routes.read, owners: routes.writeOwners }],
        })),
    },
    "the transfer starts before the fence": { transferSources: ({ before }) => before },
    "one owner too few is synced": {
      cutoverBlockers: (...args) =>
        cutoverBlockers(...args).filter(({ actual, required }) => actual < required - 1),
    },
    "the cutover precedes the transfer": { cutoverBlockers: () => [] },
    "the change ends immediately after the cutover": { endBlockers: () => [] },
  };
  for (const [name, mutation] of Object.entries(mutants)) {
    it(`are all necessary: reads miss writes if ${name}`, () => {
      let seed = 1;
      while (seed <= MAX_SEARCH_SEEDS && runChange(seed, { ...RULES, ...mutation }).missed === undefined)
        seed++;
      expect(seed).to.be.at.most(MAX_SEARCH_SEEDS);
      expect(runChange(seed).missed, `seed ${seed} without the mutation`).to.equal(undefined);
    });
  }
});
