import { expect } from "chai";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { start } from "./loaded-cluster.ts";

describe("slow nodes", () => {
  it("finds a node whose writes all outlast the requests' timeout", async () => {
    const loaded = await start();
    const [sick, ...others] = loaded.cluster.nodes;
    loaded.options = { ...noOptions, timeoutMs: 800 };
    loaded.delayMessages((from, _, endpoint) => (from === sick && endpoint === "replicate" ? 900 : 0));
    await loaded.load(10_000, others);
    expect(loaded.slowNodes()).to.deep.equal([sick!.id]);
    expect(loaded.verdictsOn(sick!)).to.deep.equal(["responses"]);
  });

  it("serves all requests beside a stuck disk", async () => {
    const loaded = await start();
    const [sick, ...others] = loaded.cluster.nodes;
    sick!.stallWriter();
    expect(await loaded.load(9_000, others)).to.deep.equal([]);
    expect(loaded.verdictsOn(sick!)).to.deep.equal(["stuck_disk"]);
    expect(await loaded.load(2_000)).to.deep.equal([]);
  });
});
