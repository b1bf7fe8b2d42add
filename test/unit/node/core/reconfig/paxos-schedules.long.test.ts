import { expect } from "chai";
import { answerBallot, Proposal } from "../../../../../node/core/reconfig/paxos.ts";
import { scaled } from "../../../../property-defaults.ts";
import { PAXOS, type Paxos } from "./ballot-cluster.ts";
import { runSchedule } from "./ballot-schedule.ts";
import { type Edit, mutatedPaxos } from "./mutated-paxos.ts";

const SCHEDULES = scaled(500);
/** The search stops at the first seed that catches the mutant. */
const MAX_SEARCH_SEEDS = 2_000;

describe("paxos schedules", () => {
  it("decide one ring a number and generation, whatever fails, and go on when all is quiet", function () {
    expect(PAXOS.answerBallot).to.equal(answerBallot);
    expect(PAXOS.Proposal).to.equal(Proposal);
    const reached = { epochs: 0, recovered: 0, quiet: 0 };
    for (let seed = 1; seed <= SCHEDULES; seed++) {
      const { violation, epochs, recovered, decidedWhenQuiet } = runSchedule(seed, PAXOS);
      expect(violation, `seed ${seed}`).to.equal(undefined);
      expect(decidedWhenQuiet, `seed ${seed}: decides when quiet`).to.not.equal(false);
      reached.epochs += epochs;
      if (recovered) reached.recovered++;
      if (decidedWhenQuiet !== undefined) reached.quiet++;
    }
    expect(reached.epochs).to.be.greaterThan(SCHEDULES * 2);
    expect(reached.recovered).to.be.greaterThan(SCHEDULES / 50);
    expect(reached.quiet).to.be.greaterThan(SCHEDULES / 2);
  });

  const bugs: Readonly<Record<string, Edit>> = {
    "an acceptor keeps no promise": {
      file: "reconfig/paxos",
      search: "promised !== undefined && compareBallots(ballot, promised) < 0",
      replace: "false",
    },
    "a promise does not tell of the vote": {
      file: "reconfig/paxos",
      search: 'kind: "promised", base, ballot, accepted }',
      replace: 'kind: "promised", base, ballot, accepted: undefined }',
    },
    "a proposer puts its own value in the place of the one it found": {
      file: "reconfig/paxos",
      search: "this.#valueFound() ?? this.#wanted",
      replace: "this.#wanted",
    },
    "a proposer takes the lowest vote that it found": {
      file: "reconfig/paxos",
      search: "compareBallots(accepted.ballot, highest.ballot) > 0",
      replace: "compareBallots(accepted.ballot, highest.ballot) < 0",
    },
    "a majority is one too few": {
      file: "reconfig/paxos",
      search: "Math.floor(this.#voters.length / 2) + 1",
      replace: "Math.max(1, Math.floor(this.#voters.length / 2))",
    },
    "an answer to an earlier ballot counts": {
      file: "reconfig/paxos",
      search: "compareBallots(answer.ballot, ballot) !== 0",
      replace: "false",
    },
    "a member that has lost its ring store votes": {
      file: "ring/ring",
      search: "ringStore === store",
      replace: "true",
    },
    "votes on an earlier ring count for a later one": {
      file: "reconfig/paxos",
      search: "promised: undefined, accepted: undefined }",
      replace: "promised: undefined, accepted: ballots.accepted }",
    },
    "an older generation is served again": {
      file: "ring/ring",
      search: "a.generation - b.generation || a.epoch - b.epoch",
      replace: "a.epoch - b.epoch",
    },
  };

  it("catch what is sent before it is saved", () => {
    expect(seedsToCatch({ ...PAXOS, savesFirst: false })).to.be.at.most(MAX_SEARCH_SEEDS);
  });

  for (const [name, edit] of Object.entries(bugs)) {
    it(`catch the bug: ${name}`, async function () {
      expect(seedsToCatch(await mutatedPaxos(edit))).to.be.at.most(MAX_SEARCH_SEEDS);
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
    const real = runSchedule(seed, PAXOS);
    expect(real.violation, `seed ${seed} without the bug`).to.equal(undefined);
    expect(real.decidedWhenQuiet, `seed ${seed} without the bug`).to.not.equal(false);
    return seed;
  }
  return Infinity;
}
