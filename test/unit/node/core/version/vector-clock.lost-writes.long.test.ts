import { expect } from "chai";
import { InvariantViolation } from "../../../../../node/core/errors.ts";
import {
  type VectorClock,
  type Dot,
  compareDots,
  contiguousCounter,
} from "../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { fixedIdentity, identityPerStart } from "./schedule-replica.ts";
import { type Rules, Schedule, productionRules, type Step } from "./schedule.ts";
import { SeededRandom } from "../../../../support/seeded-random.ts";

// Tests the rules of docs/contributing/decisions/0001 by running random schedules on five replicas, with
// the production rules and with plausible but incorrect ones. The seeds are fixed, so the figures are
// reproducible. Set `PROPERTY_SCALE=4 PRINT_TABLE=1` to print them.
const REPLICAS = 5;
const CLIENTS = 4;
const STEPS = 40;
const SCHEDULES = scaled(500);

type Fault = Extract<Step, { kind: "loseRow" | "snapshotDisk" | "restartOnSnapshot" | "failCommit" }>["kind"];
const noFaults: readonly Fault[] = [];
const lostRows: readonly Fault[] = ["loseRow"];
const rolledBackDisks: readonly Fault[] = ["snapshotDisk", "restartOnSnapshot", "failCommit"];

/**
 * Incorrect: the client's clock with this node's entry raised to n. That claims all of 1…n, including writes
 * that the client has never seen.
 */
const plainVectorEntry: Rules = {
  ...productionRules,
  contextOfPut: ({ seen, dot }) => raiseEntry(seen, dot),
};
/** Incorrect: the stored record's clock, which also covers siblings that the put did not supersede. */
const vectorOfRecord: Rules = { ...productionRules, contextOfPut: ({ after }) => after.vectorClock };
/** Incorrect: a node is always the same actor, so it repeats a dot after its disk loses data. */
const fixedActor: Rules = { ...productionRules, createDotSource: fixedIdentity };
/** Incorrect: each process start gets a new actor, but a row that is lost while it runs does not. */
const oneActorPerStart: Rules = { ...productionRules, createDotSource: identityPerStart };

function raiseEntry(seen: VectorClock, { actor, n }: Dot): VectorClock {
  const others = seen.vector.filter((dot) => dot.actor !== actor);
  const vector = [...others, { actor, n: Math.max(n, contiguousCounter(seen, actor)) }].sort(compareDots);
  return { vector, dotCloud: seen.dotCloud };
}

interface Violations {
  /** Schedules in which a value disappeared, although no writer of the remaining values had seen it. */
  lost: number;
  /** Schedules in which a value survived next to one whose writer had seen it. */
  falseSiblings: number;
  /** Schedules in which two writes got the same dot. */
  repeatedDots: number;
  /** Schedules that ended early because a put got a dot that its record or context already covered. */
  failedPuts: number;
}

const results = new Map<string, Violations>();

function countViolations(
  name: string,
  rules: Rules,
  faults: readonly Fault[],
  schedules = SCHEDULES,
): Violations {
  const result: Violations = { lost: 0, falseSiblings: 0, repeatedDots: 0, failedPuts: 0 };
  for (let seed = 1; seed <= schedules; seed++) {
    const schedule = new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules });
    if (!tryRun(schedule, randomSteps(seed, faults))) result.failedPuts++;
    if (schedule.lost > 0) result.lost++;
    if (schedule.falseSiblings > 0) result.falseSiblings++;
    if (schedule.repeatedDots > 0) result.repeatedDots++;
  }
  results.set(name, result);
  return result;
}

function tryRun(schedule: Schedule, steps: readonly Step[]): boolean {
  try {
    schedule.run(steps);
    return true;
  } catch (error) {
    if (error instanceof InvariantViolation) return false;
    throw error;
  }
}

/** Every rule gets the same schedule for the same seed and faults. */
function randomSteps(seed: number, faults: readonly Fault[]): Step[] {
  const random = SeededRandom.fromSeed(seed);
  const below = (bound: number) => random.below(bound);
  const someReplicas = () => Array.from({ length: REPLICAS }, (_, i) => i).filter(() => random.unit() < 0.4);
  const fault = (kind: Fault): Step => {
    const replica = below(REPLICAS);
    if (kind === "restartOnSnapshot")
      return { kind, replica, of: random.unit() < 0.8 ? replica : below(REPLICAS) };
    if (kind === "failCommit") return { kind, replica, client: below(CLIENTS), deliverTo: someReplicas() };
    return { kind, replica };
  };
  return Array.from({ length: STEPS }, (): Step => {
    const kind = random.unit();
    const client = below(CLIENTS);
    if (faults.length > 0 && kind < 0.15) return fault(faults[below(faults.length)]!);
    if (kind < 0.35) return { kind: "get", client, replicas: someReplicas() };
    if (kind < 0.55) return { kind: "exchange", from: below(REPLICAS), to: below(REPLICAS) };
    const replica = below(REPLICAS);
    return {
      kind: "put",
      client,
      replica,
      deliverTo: someReplicas(),
      blind: random.unit() < 0.2,
      acknowledged: random.unit() < 0.9,
    };
  });
}

describe(`lost writes in ${SCHEDULES} schedules of ${STEPS} steps on ${REPLICAS} replicas`, () => {
  after(() => {
    if (process.env["PRINT_TABLE"] !== undefined) console.table(Object.fromEntries(results));
  });

  it("loses writes if a put's context is a plain vector entry", () => {
    expect(countViolations("plain vector entry", plainVectorEntry, noFaults).lost).to.be.greaterThan(
      SCHEDULES / 10,
    );
  });

  it("loses writes if a put's context is the record's vector clock", () => {
    expect(countViolations("the record's vector clock", vectorOfRecord, noFaults).lost).to.be.greaterThan(
      SCHEDULES / 10,
    );
  });

  const noViolations = { lost: 0, falseSiblings: 0, repeatedDots: 0, failedPuts: 0 };

  it("loses nothing and has no false siblings if a put's context is the client's context plus the new dot", () => {
    expect(countViolations("production", productionRules, noFaults)).to.deep.equal(noViolations);
  });

  it("loses nothing when rows are lost", () => {
    expect(countViolations("production, rows lost", productionRules, lostRows)).to.deep.equal(noViolations);
  });

  it("loses nothing when disks are rolled back or swapped and commits fail", () => {
    expect(countViolations("production, disks rolled back", productionRules, rolledBackDisks)).to.deep.equal(
      noViolations,
    );
  });

  it("repeats dots if a node is always the same actor and a row is lost, and put detects only some repeats", () => {
    const result = countViolations("fixed actor, rows lost", fixedActor, lostRows, SCHEDULES / 4);
    expect(result.lost).to.be.greaterThan(0);
    expect(result.repeatedDots).to.be.greaterThan(result.failedPuts);
  });

  it("repeats dots if the actor changes only at process start and a row is lost", () => {
    const result = countViolations(
      "one actor per start, rows lost",
      oneActorPerStart,
      lostRows,
      SCHEDULES / 4,
    );
    expect(result.lost).to.be.greaterThan(0);
    expect(result.repeatedDots).to.be.greaterThan(result.failedPuts);
  });

  it("repeats dots if a node is always the same actor and a disk is rolled back, and put detects only some repeats", () => {
    const result = countViolations(
      "fixed actor, disks rolled back",
      fixedActor,
      rolledBackDisks,
      SCHEDULES / 4,
    );
    expect(result.lost).to.be.greaterThan(0);
    expect(result.repeatedDots).to.be.greaterThan(result.failedPuts);
  });
});
