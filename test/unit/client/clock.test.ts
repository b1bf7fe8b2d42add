import { expect } from "chai";
import { ClusterClock } from "../../../client/clock.ts";
import { FakeClock } from "../fake-clock.ts";

describe("the client's cluster time", () => {
  const time = new FakeClock();

  it("is not spoiled by a slow response, follows a jump in either direction, and expires", () => {
    time.freeze();
    const clock = new ClusterClock();
    const after = (clusterMs: number, roundTripMs: number): number | undefined => {
      clock.record(clusterMs, performance.now() - roundTripMs);
      return clock.nowMs();
    };
    expect([after(9_200, 900), clock.needsSample]).to.deep.equal([9_200, true]);
    expect([after(10_000, 1), after(9_200, 900), after(5_000, 1)]).to.deep.equal([10_000, 10_000, 5_002]);
    time.skip(30_000);
    expect([clock.nowMs(), clock.needsSample]).to.deep.equal([35_002, false]);
    time.skip(30_000);
    expect(clock.needsSample).to.equal(true);
  });
});
