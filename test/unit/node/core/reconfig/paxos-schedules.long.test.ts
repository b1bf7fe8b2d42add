import { expect } from "chai";
import { handlePaxosRequest, Proposal } from "../../../../../node/core/reconfig/paxos.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { PAXOS, type Paxos } from "./paxos-cluster.ts";
import { runSchedule } from "./paxos-schedule.ts";
import { type Mutation, loadPaxosMutant } from "./mutated-paxos.ts";

const SCHEDULES = scaled(500);
/** The search stops at the first seed that catches the mutant. */
const MAX_SEARCH_SEEDS = 5_000;

describe("randomized Paxos schedules", () => {
  it("decide one ring per generation and epoch under any faults, and make progress once the faults stop", function () {
    expect(PAXOS.handlePaxosRequest).to.equal(handlePaxosRequest);
    expect(PAXOS.Proposal).to.equal(Proposal);
    const totals = { epochs: 0, recovered: 0, quiet: 0 };
    for (let seed = 1; seed <= SCHEDULES; seed++) {
      const { violation, epochs, recovered, decidedWhenQuiet } = runSchedule(seed, PAXOS);
      expect(violation, `seed ${seed}`).to.equal(undefined);
      expect(decidedWhenQuiet, `seed ${seed}: progress after the faults stop`).to.not.equal(false);
      totals.epochs += epochs;
      if (recovered) totals.recovered++;
      if (decidedWhenQuiet !== undefined) totals.quiet++;
    }
    expect(totals.epochs).to.be.greaterThan(SCHEDULES * 2);
    expect(totals.recovered).to.be.greaterThan(SCHEDULES / 50);
    expect(totals.quiet).to.be.greaterThan(SCHEDULES / 2);
  });

  const mutants: Readonly<Record<string, Mutation>> = {
    "an acceptor ignores its promise": {
      file: "reconfig/paxos",
      search: "promised !== undefined && compareEpochBallots(ballot, promised) < 0",
      replace: "false",
    },
    "a promise omits the accepted value": {
      file: "reconfig/paxos",
      search: 'kind: "promised", base, ballot, accepted }',
      replace: 'kind: "promised", base, ballot, accepted: undefined }',
    },
    "a proposer ignores an accepted value and proposes its own": {
      file: "reconfig/paxos",
      search: "this.#highestAcceptedValue() ?? this.#proposed",
      replace: "this.#proposed",
    },
    "a proposer adopts the value of the lowest ballot": {
      file: "reconfig/paxos",
      search: "compareEpochBallots(accepted.ballot, highest.ballot) > 0",
      replace: "compareEpochBallots(accepted.ballot, highest.ballot) < 0",
    },
    "a majority is one vote too small": {
      file: "reconfig/paxos",
      search: "Math.floor(this.#voters.length / 2) + 1",
      replace: "Math.max(1, Math.floor(this.#voters.length / 2))",
    },
    "a response to an earlier ballot counts": {
      file: "reconfig/paxos",
      search: "compareEpochBallots(response.ballot, ballot) !== 0",
      replace: "false",
    },
    "a member that has lost its ring store votes": {
      file: "ring/ring",
      search: "ringStore === store",
      replace: "true",
    },
    "votes carry over to the next ring": {
      file: "reconfig/paxos",
      search: "promised: undefined, accepted: undefined }",
      replace: "promised: undefined, accepted: acceptor.accepted }",
    },
    "an older generation is activated again": {
      file: "ring/ring",
      search: "a.generation - b.generation || a.epoch - b.epoch",
      replace: "a.epoch - b.epoch",
    },
  };

  it("catch the mutant: messages are sent before the state is persisted", () => {
    expect(seedsToCatch({ ...PAXOS, savesFirst: false })).to.be.at.most(MAX_SEARCH_SEEDS);
  });

  for (const [name, mutation] of Object.entries(mutants)) {
    it(`catch the mutant: ${name}`, async function () {
      expect(seedsToCatch(await loadPaxosMutant(mutation))).to.be.at.most(MAX_SEARCH_SEEDS);
    });
  }
});

/**
 * Returns the first seed whose schedule violates an invariant or makes no progress after the faults stop, or
 * Infinity if there is none.
 */
function seedsToCatch(paxos: Paxos): number {
  for (let seed = 1; seed <= MAX_SEARCH_SEEDS; seed++) {
    const { violation, decidedWhenQuiet } = runSchedule(seed, paxos);
    if (violation === undefined && decidedWhenQuiet !== false) continue;
    const original = runSchedule(seed, PAXOS);
    expect(original.violation, `seed ${seed} without the mutation`).to.equal(undefined);
    expect(original.decidedWhenQuiet, `seed ${seed} without the mutation`).to.not.equal(false);
    return seed;
  }
  return Infinity;
}
