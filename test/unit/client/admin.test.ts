import { expect } from "chai";
import { findCapacityShortfalls, formatCapacityShortfall } from "../../../client/admin.ts";

const MIB = 2 ** 20;

describe("findCapacityShortfalls", () => {
  const node = (id: string, incomingBytes: number | null) => ({
    id,
    name: id,
    address: "",
    zone: "",
    owned: { before: 0, after: 1 },
    replicas: { before: 0, after: 1 },
    incomingBytes,
  });

  it("requires 20 % more than the estimate, plus the node's reserve", () => {
    const plan = { nodes: [node("a", 100 * MIB)] };
    expect(findCapacityShortfalls(plan, new Map([["a", 248 * MIB]]))).to.deep.equal([]);
    const [shortfall] = findCapacityShortfalls(plan, new Map([["a", 248 * MIB - 1]]));
    expect(shortfall).to.deep.equal({
      id: "a",
      incomingBytes: 100 * MIB,
      freeBytes: 248 * MIB - 1,
      requiredBytes: 248 * MIB,
    });
    expect(formatCapacityShortfall(shortfall!, "demo-1")).to.equal(
      "demo-1 would receive about 100 MiB and needs 248 MiB free, but has 248 MiB",
    );
  });

  it("ignores nodes that receive nothing, did not report their free space, or have no estimate", () => {
    const plan = { nodes: [node("a", 0), node("b", 9 * MIB), node("c", null)] };
    const free = new Map([
      ["a", 0],
      ["c", 0],
    ]);
    expect(findCapacityShortfalls(plan, free)).to.deep.equal([]);
  });
});
