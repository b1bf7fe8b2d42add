/**
 * Clusters that never start because of typical mistakes in the spec. Editing the spec must be enough to fix
 * them.
 */
import type { CoreV1Event } from "@kubernetes/client-node";
import { installOperator } from "../support/kubectl/installed-operator.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";

const STORAGE = { size: "1Gi", reclaimPolicy: "Delete" };
/** One node each, so that all clusters fit at the same time. */
const SINGLE_NODE = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 }, storage: STORAGE };

/** Each case has a faulty spec, the expected text in the status, and the patch that fixes it. */
const CASES = [
  {
    name: "typo",
    spec: { size: 3, storage: STORAGE, image: "localhost/no-such-image:1", imagePullPolicy: "Never" },
    expectedMessage: "ErrImageNeverPull",
    remedy: { image: null, imagePullPolicy: "IfNotPresent" },
  },
  {
    name: "nowhere",
    spec: { ...SINGLE_NODE, pod: { nodeSelector: { "example.org/disk": "none" } } },
    expectedMessage: "cannot be scheduled",
    remedy: { pod: { nodeSelector: null } },
  },
  {
    name: "greedy",
    spec: { ...SINGLE_NODE, resources: { requests: { cpu: "999" } } },
    expectedMessage: "Insufficient cpu",
    remedy: { resources: { requests: { cpu: "50m" } } },
  },
  {
    name: "rejected",
    spec: { ...SINGLE_NODE, pod: { priorityClassName: "no-such-class" } },
    expectedMessage: "no PriorityClass with name no-such-class was found",
    remedy: { pod: { priorityClassName: null } },
  },
  {
    name: "bad-env",
    spec: { ...SINGLE_NODE, pod: { env: [{ name: "DYNAMOKV_READERS", value: "0" }] } },
    expectedMessage: "dynamokv node: DYNAMOKV_READERS=0 must be an integer from 1 to 64",
    remedy: { pod: { env: null } },
  },
  {
    name: "classless",
    spec: { ...SINGLE_NODE, storage: { ...STORAGE, className: "no-such-class" } },
    expectedMessage: '"no-such-class" not found',
    remedy: { storage: { className: null } },
  },
  {
    name: "unmounted",
    spec: {
      ...SINGLE_NODE,
      pod: {
        volumes: [{ name: "extra", secret: { secretName: "absent" } }],
        volumeMounts: [{ name: "extra", mountPath: "/extra" }],
      },
    },
    expectedMessage: 'secret "absent" not found',
    remedy: { pod: { volumes: null, volumeMounts: null } },
  },
] as const;

describe("kubernetes: a misconfigured cluster that never starts", function () {
  this.timeout(300_000);
  const namespace = new TestNamespace("misconfiguration");

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    for (const { name, spec } of CASES) await namespace.applyCluster(name, spec);
  });

  after(() => namespace.delete());

  it("reports Kubernetes' own error in its status and in an event", async () => {
    for (const { name, expectedMessage } of CASES)
      await until(`the status of ${name} reports the error`, 60_000, async () => {
        const { status } = await namespace.cluster(name);
        if (status?.message?.includes(expectedMessage) !== true) throw new Error(status?.message);
        const selector = `--field-selector=reason=PodFailing,involvedObject.name=${name}`;
        const events = await namespace.list<CoreV1Event>("events", selector);
        return events.find(({ message }) => message?.includes(expectedMessage));
      });
  });

  it("recovers when its spec is fixed, without deleting any pod manually", async () => {
    for (const { name, remedy } of CASES) await namespace.patchCluster(name, remedy);
    for (const { name } of CASES) await namespace.untilSettled(name, 90_000);
  });
});
