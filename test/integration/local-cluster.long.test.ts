import { expect } from "chai";
import { expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";
import { sendRequest } from "./local-nodes.ts";

describe("local cluster that is resized", () => {
  it("grows from 3 to 5 nodes and reports monotonically increasing progress", async () => {
    const harness = new LocalClusterHarness();
    try {
      expectCode(await harness.up("--nodes", "3"), 0);
      for (let i = 0; i < 30; i++)
        await sendRequest(harness.nodes(1)[0]!, `grown-${i}`, { method: "PUT", body: "x".repeat(10_000) });
      const { err } = expectCode(await harness.up("--nodes", "5"), 0);
      const percentages = [...err.matchAll(/replicas transferred: (\d+) %/g)].map(([, percent]) =>
        Number(percent),
      );
      expect(percentages, err).to.not.be.empty;
      expect(percentages).to.deep.equal([...new Set(percentages)].toSorted((a, b) => a - b));
      expect(err)
        .to.include("2 nodes joining the ring")
        .and.not.match(/delete|check/i);
      expect((await sendRequest(harness.nodes(5)[4]!, "grown-7")).body).to.have.length(10_000);
    } finally {
      await harness.remove();
    }
  });
});
