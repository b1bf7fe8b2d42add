import { expect } from "chai";
import fc from "fast-check";
import { isoTime } from "../../../../node/http/iso-time.ts";
import { scaled } from "../../../property-defaults.ts";

describe("isoTime", () => {
  it("spells every time as a Date does", () => {
    const times = fc.oneof(fc.integer({ min: -8.64e15, max: 8.64e15 }), fc.integer({ min: 0, max: 4e12 }));
    const isSame = fc.property(times, (ms) => isoTime(ms) === new Date(ms).toISOString());
    fc.assert(isSame, { numRuns: scaled(2_000) });
  });

  it("shows 1970 for a time that no Date can hold", () => {
    for (const ms of [9e15, Infinity, NaN]) expect(isoTime(ms)).to.equal("1970-01-01T00:00:00.000Z");
  });
});
