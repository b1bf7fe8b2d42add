import { expect } from "chai";
import {
  allowedCores,
  parseCoreList,
  pinToCores,
  partitionCores,
} from "../../../../bench/overload/measure.ts";

describe("CPU affinity in the overload benchmark", () => {
  it("parses the kernel's core list format", () => {
    expect(parseCoreList("0-2,5")).to.deep.equal([0, 1, 2, 5]);
    expect(parseCoreList("7")).to.deep.equal([7]);
    expect(parseCoreList("")).to.deep.equal([]);
  });

  it("gives the last core to the generator and the rest to the nodes", () => {
    expect(partitionCores([0, 1, 4])).to.deep.equal({ nodes: "0,1", generator: "4" });
    expect(partitionCores([0, 3])).to.deep.equal({ nodes: "0", generator: "3" });
  });

  it("does not split fewer than two cores", () => {
    expect(partitionCores([2])).to.equal(undefined);
    expect(partitionCores([])).to.equal(undefined);
  });

  it("pins this process to the given cores and can undo it", () => {
    const allowed = allowedCores();
    try {
      pinToCores(String(allowed.at(-1)));
      expect(allowedCores()).to.deep.equal(allowed.slice(-1));
    } finally {
      pinToCores(allowed.join(","));
    }
    expect(allowedCores()).to.deep.equal(allowed);
  });
});
