import { setImmediate as turn } from "node:timers/promises";
import { expect } from "chai";
import { forEachOf } from "../../../../../node/redis/commands/command.ts";

describe("a command about several keys", () => {
  it("has its results in the order of the keys", async () => {
    const keys = Array.from({ length: 100 }, (_, i) => i);
    const found = await forEachOf(keys, async (key) => {
      if (key % 3 === 0) await turn();
      return key;
    });
    expect(found).to.deep.equal(keys);
  });

  it("has ended when it fails: nothing is written behind its answer", async () => {
    let [begun, ended] = [0, 0];
    const all = forEachOf(Array.from({ length: 100 }), async () => {
      const number = ++begun;
      await turn();
      if (number === 3) throw new Error("no owner");
      await turn();
      ended += 1;
    });
    const failed = await all.catch((error: unknown) => error);
    expect(failed).to.be.an("error").with.property("message", "no owner");
    expect(ended).to.equal(begun - 1);
    expect(begun).to.be.below(100);
    const before = begun;
    await turn();
    expect(begun).to.equal(before);
  });
});
