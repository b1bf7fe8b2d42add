import type { V1Node, V1PodSpec } from "@kubernetes/client-node";
import { expect } from "chai";
import { acceptsNewPod, isStartingFor } from "../../../../operator/observe/hosts.ts";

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

describe("operator: a host that is starting", () => {
  const NOT_READY = "node.kubernetes.io/not-ready";
  const UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized";
  const ZONE = "topology.kubernetes.io/zone";
  const tainted = (keys: readonly string[], metadata = {}): V1Node => ({
    metadata,
    spec: { taints: keys.map((key) => ({ key, effect: "NoSchedule" })) },
  });
  const isStarting = (candidate: V1Node, pod = {}): boolean =>
    isStartingFor({ containers: [], ...pod }, candidate);

  for (const key of [
    NOT_READY,
    UNINITIALIZED,
    "node.kubernetes.io/network-unavailable",
    "node.cluster.x-k8s.io/uninitialized",
    "node.cilium.io/agent-not-ready",
    "karpenter.sh/unregistered",
    "efs.csi.aws.com/agent-not-ready",
    "startup-taint.cluster-autoscaler.kubernetes.io/images",
    "ignore-taint.cluster-autoscaler.kubernetes.io/images",
    "readiness.k8s.io/storage",
  ])
    it(`is recognized by ${key}`, () => expect(isStarting(tainted([key]))).to.equal(true));

  for (const key of [
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/unschedulable",
    "node-role.kubernetes.io/control-plane",
    "karpenter.sh/disrupted",
    "ToBeDeletedByClusterAutoscaler",
    "dedicated",
  ])
    it(`is of no use with ${key}, unless the pod tolerates that`, () => {
      const candidate = tainted([NOT_READY, key]);
      expect(isStarting(candidate)).to.equal(false);
      expect(isStarting(candidate, { tolerations: [{ key, operator: "Exists" }] })).to.equal(true);
    });

  it("may have a taint of any name until Karpenter has initialized it", () => {
    const labels = { "karpenter.sh/nodepool": "default" };
    const initialized = { ...labels, "karpenter.sh/initialized": "true" };
    expect(isStarting(tainted(["example.com/warming"], { labels }))).to.equal(true);
    expect(isStarting(tainted(["example.com/warming"], { labels: initialized }))).to.equal(false);
    expect(isStarting(tainted(["node.kubernetes.io/unreachable"], { labels }))).to.equal(false);
  });

  it("is of no use if it is being deleted", () => {
    expect(isStarting(tainted([NOT_READY], { deletionTimestamp: new Date(0) }))).to.equal(false);
  });

  it("must have the labels that the pod requires, except those that its cloud provider has yet to set", () => {
    for (const pod of [requiring(label(ZONE, "In", "a")), { nodeSelector: { [ZONE]: "a" } }]) {
      expect(isStarting(tainted([UNINITIALIZED]), pod)).to.equal(true);
      expect(isStarting(tainted([UNINITIALIZED], { labels: { [ZONE]: "b" } }), pod)).to.equal(false);
      expect(isStarting(tainted([NOT_READY]), pod)).to.equal(false);
    }
    expect(isStarting(tainted([UNINITIALIZED]), { nodeSelector: { pool: "new" } })).to.equal(false);
  });
});
