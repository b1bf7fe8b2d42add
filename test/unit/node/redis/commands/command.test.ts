import { setImmediate as turn } from "node:timers/promises";
import { expect } from "chai";
import { mapConcurrently } from "../../../../../node/redis/commands/command.ts";

describe("mapConcurrently", () => {
  it("returns results in input order", async () => {
    const keys = Array.from({ length: 100 }, (_, i) => i);
    const results = await mapConcurrently(keys, async (key) => {
      if (key % 3 === 0) await turn();
      return key;
    });
    expect(results).to.deep.equal(keys);
  });

  it("rejects only after running steps have finished, and starts no new ones", async () => {
    let [started, finished] = [0, 0];
    const all = mapConcurrently(Array.from({ length: 100 }), async () => {
      const number = ++started;
      await turn();
      if (number === 3) throw new Error("no owner");
      await turn();
      finished += 1;
    });
    const failure = await all.catch((error: unknown) => error);
    expect(failure).to.be.an("error").with.property("message", "no owner");
    expect(finished).to.equal(started - 1);
    expect(started).to.be.below(100);
    const before = started;
    await turn();
    expect(started).to.equal(before);
  });
});
