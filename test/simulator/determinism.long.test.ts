import { expect } from "chai";
import { FAULT_KINDS, generateScenario } from "./scenario.ts";
import { scheduleFromJson, scheduleToJson } from "./schedule.ts";
import { simulate } from "./simulation.ts";

describe("simulator: determinism", () => {
  it("produces the same trace for the same seed and different traces for different seeds", async () => {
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

  it("produces the same trace hash whether or not the trace is printed", async () => {
    const lines: string[] = [];
    const untraced = await simulate(5);
    const printed = await simulate(5, (line) => lines.push(line));
    expect(printed.traceHash).to.equal(untraced.traceHash);
    expect(lines.length).to.be.greaterThan(100);
  });

  it("enables each fault kind in a good share of the seeds, and no faults at all in some", () => {
    const counts = new Map<string, number>();
    let faultFreeSeeds = 0;
    for (let seed = 1; seed <= 400; seed++) {
      const { faults } = generateScenario(seed);
      if (faults.size === 0) faultFreeSeeds += 1;
      for (const kind of faults) counts.set(kind, (counts.get(kind) ?? 0) + 1);
    }
    // Targeted scenarios have few faults.
    for (const kind of FAULT_KINDS) expect(counts.get(kind), kind).to.be.within(70, 220);
    expect(faultFreeSeeds).to.be.greaterThan(10);
  });

  it("allows data loss on fewer than W nodes, so one replica of every acknowledged write survives", () => {
    for (let seed = 1; seed <= 400; seed++) {
      const { dataLossNodes, writeQuorum } = generateScenario(seed);
      expect(dataLossNodes.size, `seed ${seed}`).to.be.lessThan(writeQuorum);
    }
  });

  it("replays a run event for event from its saved schedule", async () => {
    for (const seed of [3, 5, 11]) {
      const original = await simulate(seed);
      const json: unknown = JSON.parse(JSON.stringify(scheduleToJson(original.schedule)));
      const replayed = await simulate(scheduleFromJson(json));
      expect(replayed.traceHash, `seed ${seed}`).to.equal(original.traceHash);
      expect(replayed.schedule).to.deep.equal(original.schedule);
    }
  });

  it("leaves the rest of a run unchanged when operations are removed", async () => {
    const { schedule } = await simulate(3);
    const operations = schedule.operations.filter((_, i) => i % 3 !== 0);
    const reduced = await simulate({ ...schedule, operations });
    expect(reduced.schedule.operations.map(({ client, n }) => `${client}.${n}`)).to.have.members(
      operations.map(({ client, n }) => `${client}.${n}`),
    );
    expect(reduced.schedule.faults).to.deep.equal(schedule.faults);
    expect(reduced.violations).to.deep.equal([]);
  });
});
