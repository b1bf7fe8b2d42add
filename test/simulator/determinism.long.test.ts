import { expect } from "chai";
import { DESTRUCTIVE_FAULTS, FAULT_KINDS, scenarioOf } from "./scenario.ts";
import { simulate } from "./simulation.ts";

describe("simulator: determinism", () => {
  it("gives the same trace for the same seed, another one for another seed", async () => {
    const hashes = new Set<string>();
    for (const seed of [2, 7, 11]) {
      const first = await simulate(seed);
      const second = await simulate(seed);
      expect(second.traceHash, `seed ${seed}`).to.equal(first.traceHash);
      expect(second.events, `seed ${seed}`).to.equal(first.events);
      hashes.add(first.traceHash);
    }
    expect(hashes.size).to.equal(3);
  });

  it("prints the trace that it hashes, and printing changes nothing", async () => {
    const lines: string[] = [];
    const silent = await simulate(5);
    const printed = await simulate(5, (line) => lines.push(line));
    expect(printed.traceHash).to.equal(silent.traceHash);
    expect(lines.length).to.be.greaterThan(100);
  });

  it("draws each kind of fault in about half of the seeds, and none at all in some", () => {
    const counts = new Map<string, number>();
    let calm = 0;
    for (let seed = 1; seed <= 400; seed++) {
      const { faults } = scenarioOf(seed);
      if (faults.size === 0) calm += 1;
      for (const kind of faults) counts.set(kind, (counts.get(kind) ?? 0) + 1);
    }
    // Some seeds with tombstone GC or ring changes have no destructive faults, and targeted scenarios have
    // few faults.
    for (const kind of FAULT_KINDS)
      expect(counts.get(kind), kind).to.be.within(DESTRUCTIVE_FAULTS.has(kind) ? 70 : 100, 220);
    expect(calm).to.be.greaterThan(10);
  });

  it("never lets a disk lose rows that hold the last copy of an acknowledged write", () => {
    for (let seed = 1; seed <= 400; seed++) {
      const { fragile, writeQuorum } = scenarioOf(seed);
      expect(fragile.size, `seed ${seed}`).to.be.lessThan(writeQuorum);
    }
  });
});
