import { expect } from "chai";
import fc from "fast-check";
import { scheduleFromJson, scheduleToJson } from "./schedule.ts";
import { ddmin } from "./shrink.ts";
import { simulate } from "./simulation.ts";
import { scaled } from "../property-defaults.ts";

describe("simulator: shrinking", () => {
  it("keeps exactly the items that the failure requires", async () => {
    const requiredItems = fc.uniqueArray(fc.nat(39), { minLength: 1, maxLength: 6 });
    await fc.assert(
      fc.asyncProperty(requiredItems, async (required) => {
        const all = Array.from({ length: 40 }, (_, i) => i);
        const remaining = await ddmin(all, (items) =>
          Promise.resolve(required.every((each) => items.includes(each))),
        );
        expect(remaining).to.have.members(required);
      }),
      { numRuns: scaled(50) },
    );
  });

  it("returns an empty list if the failure requires no items", async () => {
    expect(await ddmin([1, 2, 3], () => Promise.resolve(true))).to.deep.equal([]);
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
