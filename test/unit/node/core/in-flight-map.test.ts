import { expect } from "chai";
import { InFlightMap } from "../../../../node/core/in-flight-map.ts";

describe("InFlightMap", () => {
  it("keeps its order and skips deleted entries, even if it is copied during an iteration", () => {
    const map = new InFlightMap<number, string>();
    for (const key of [3, 1, 2]) map.set(key, `value ${key}`);
    const visited: string[] = [];
    for (const [, value] of map) {
      visited.push(value);
      for (let key = 10; key < 1_000; key++) {
        map.set(key, "short-lived");
        map.delete(key);
      }
      map.delete(1);
    }
    expect(visited).to.deep.equal(["value 3", "value 2"]);
    expect([...map].map(([key]) => key)).to.deep.equal([3, 2]);
  });
});
