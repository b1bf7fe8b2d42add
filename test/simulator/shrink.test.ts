import { expect } from "chai";
import * as fc from "fast-check";
import { ddmin } from "./shrink.ts";
import { scaled } from "../support/property-defaults.ts";

describe("simulator: shrinking", () => {
  it("keeps exactly the items that the failure requires", async () => {
    const requiredItems = fc.uniqueArray(fc.nat(39), { minLength: 1, maxLength: 6 });
    await fc.assert(
      fc.property(requiredItems, async (required) => {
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
});
