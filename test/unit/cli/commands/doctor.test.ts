import { expect } from "chai";
import { furtherFindings } from "../../../../cli/commands/doctor.ts";
import { SERVING_NODE } from "../../common/api/serving-node.ts";

describe("what only doctor finds", () => {
  it("is a certificate that ends within 14 days", () => {
    const said = [null, 15, 2.5, -1].flatMap((certificateDaysRemaining) => {
      const trends = { shedRatio: 0, timeToFullMs: null, siblings: 1, clockOffsetSeconds: 0, certificateDaysRemaining };
      const nodes = [{ ...SERVING_NODE, report: { ...SERVING_NODE.report, trends } }];
      return furtherFindings({ reportedBy: "node-1", ring: null, nodes }, [], []).map(({ text }) => text);
    });
    expect(said).to.deep.equal([
      "The certificate of node-1 ends within 3 d.",
      "The certificate of node-1 has ended.",
    ]);
  });
});
