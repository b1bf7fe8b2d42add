import { expect } from "chai";
import { findLatentIssues } from "../../../../cli/commands/doctor.ts";
import type { ClusterRing } from "../../../../common/api/cluster.ts";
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

  it("warns if one of several zones holds a majority of a partition's owners", () => {
    const ring = {
      replicas: 3,
      readQuorum: 2,
      writeQuorum: 2,
      owners: [
        [0, 1, 2],
        [1, 2, 3],
      ],
    } as unknown as ClusterRing;
    const messages = ["a a a a", "a b c a", "a a b c"].map((zones) => {
      const nodes = zones.split(" ").map((zone) => ({ ...SERVING_NODE, zone }));
      return findLatentIssues({ reportedBy: "node-1", ring, nodes }, [], []).map(({ message }) => message);
    });
    expect(messages).to.deep.equal([
      [],
      [],
      ['Losing zone "a" would leave 1 of 2 partitions without a majority of their owners.'],
    ]);
  });

  it("warns when a node's index outgrows its memory", () => {
    const issues = [5e6, 7e6].map((keys) => {
      const nodes = [{ ...SERVING_NODE, report: { ...SERVING_NODE.report, keys, memoryBytes: 2 ** 30 } }];
      return findLatentIssues({ reportedBy: "node-1", ring: null, nodes }, [], []).map(
        ({ action }) => action,
      );
    });
    expect(issues).to.deep.equal([[], ["Give it at least 1.1 GiB of memory, or add nodes."]]);
  });
});
