import { expect } from "chai";
import fc from "fast-check";
import { PendingMap } from "../../../../node/core/pending-map.ts";
import { scaled } from "../../../property-defaults.ts";

describe("PendingMap", () => {
  it("has the entries of a Map in the same order, also across its copies", () => {
    const steps = fc.array(fc.tuple(fc.boolean(), fc.nat(9)), { minLength: 600, maxLength: 900 });
    const isSame = fc.property(steps, (changes) => {
      const maps = [new PendingMap<number, number>(), new Map<number, number>()] as const;
      for (const [at, [sets, key]] of changes.entries())
        for (const map of maps) {
          if (sets) map.set(key, at);
          else map.delete(key);
        }
      const [pending, model] = maps;
      expect(pending.entries()).to.deep.equal([...model]);
      expect([pending.size, pending.oldest(), pending.has(0), pending.get(1)]).to.deep.equal([
        model.size,
        [...model.values()][0],
        model.has(0),
        model.get(1),
      ]);
    });
    fc.assert(isSame, { numRuns: scaled(20) });
  });
});
