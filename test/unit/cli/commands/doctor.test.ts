import { expect } from "chai";
import { findLatentIssues } from "../../../../cli/commands/doctor.ts";
import { SERVING_NODE } from "../../common/api/serving-node.ts";

describe("issues that only doctor reports", () => {
  it("reports a certificate that expires within 14 days", () => {
    const messages = [null, 15, 2.5, -1].flatMap((certificateDaysRemaining) => {
      const trends = {
        shedRatio: 0,
        timeToFullMs: null,
        siblings: 1,
        clockOffsetSeconds: 0,
        certificateDaysRemaining,
      };
      const nodes = [{ ...SERVING_NODE, report: { ...SERVING_NODE.report, trends } }];
      return findLatentIssues({ reportedBy: "node-1", ring: null, nodes }, [], []).map(
        ({ message }) => message,
      );
    });
    expect(messages).to.deep.equal([
      "The certificate of node-1 expires within 3 d.",
      "The certificate of node-1 has expired.",
    ]);
  });

  it("warns when a node's index outgrows its memory", () => {
    const issues = [20e6, 30e6].map((keys) => {
      const nodes = [{ ...SERVING_NODE, report: { ...SERVING_NODE.report, keys, memoryBytes: 2 ** 30 } }];
      return findLatentIssues({ reportedBy: "node-1", ring: null, nodes }, [], []).map(
        ({ action }) => action,
      );
    });
    expect(issues).to.deep.equal([[], ["Give it at least 1.2 GiB of memory, or add nodes."]]);
  });
});
