import { expect } from "chai";
import { UnservedAsks } from "../../../../node/telemetry/unserved-asks.ts";

const MINUTE_MS = 60_000;

describe("what Redis clients ask for in vain", () => {
  it("is told once an hour, and forgotten an hour after the last time", () => {
    const asks = new UnservedAsks();
    const told = [0, 59, 60, 100].map((minute) => asks.note("LPUSH", minute * MINUTE_MS));
    expect(told).to.deep.equal([true, false, true, false]);
    expect(asks.recent(159 * MINUTE_MS)).to.deep.equal(["LPUSH"]);
    expect(asks.recent(160 * MINUTE_MS)).to.deep.equal([]);
  });

  it("fills neither memory nor the log", () => {
    const asks = new UnservedAsks();
    const told = Array.from({ length: 1_000 }, (_, i) => asks.note(String(i), 0));
    expect(told.filter(Boolean)).to.have.length(32);
  });
});
