import type { V1Node, V1PodSpec } from "@kubernetes/client-node";
import { expect } from "chai";
import { acceptsNewPod } from "../../../../operator/observe/hosts.ts";

const host: V1Node = {
  metadata: { name: "h", labels: { pool: "new", cores: "8" } },
  spec: {
    taints: [
      { key: "dedicated", value: "data", effect: "NoSchedule" },
      { key: "old", effect: "PreferNoSchedule" },
    ],
  },
};
const requiring = (...nodeSelectorTerms: object[]) => ({
  affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } },
});
const label = (key: string, operator: string, ...values: string[]) => ({
  matchExpressions: [{ key, operator, values }],
});

describe("operator: a host", () => {
  for (const [pod, isAccepted] of [
    [{ nodeSelector: { pool: "new" } }, true],
    [{ nodeSelector: { pool: "old" } }, false],
    [requiring(label("pool", "In", "old"), label("pool", "NotIn", "old")), true],
    [
      requiring(label("pool", "NotIn", "new"), label("pool", "DoesNotExist"), label("gpu", "Exists"), {}),
      false,
    ],
    [requiring(label("gpu", "NotIn", "any")), true],
    [requiring(label("cores", "Gt", "4")), true],
    [requiring(label("cores", "Lt", "4")), false],
    [requiring({ matchFields: [{ key: "metadata.name", operator: "NotIn", values: ["h"] }] }), false],
    [{ tolerations: [{ operator: "Exists" }] }, true],
    [
      {
        tolerations: [
          { key: "dedicated", value: "web" },
          { operator: "Exists", effect: "NoExecute" },
        ],
      },
      false,
    ],
  ] as const)
    it(`${isAccepted ? "accepts" : "rejects"} ${JSON.stringify(pod)}`, () => {
      const spec = {
        containers: [],
        tolerations: [{ key: "dedicated", value: "data" }],
        ...pod,
      } as V1PodSpec;
      expect(acceptsNewPod(spec, host)).to.equal(isAccepted);
    });
});
