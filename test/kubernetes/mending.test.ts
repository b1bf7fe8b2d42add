/**
 * Clusters that never start because of typical mistakes in the spec. Editing the spec must be enough to fix
 * them.
 */
import { installOperator } from "./harness/installed-operator.ts";
import { TestNamespace } from "./harness/test-namespace.ts";
import { until } from "./harness/until.ts";

const STORAGE = { size: "1Gi", reclaimPolicy: "Delete" };
/** One node each, so that all clusters fit at the same time. */
const ONE = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 }, storage: STORAGE };

/** Each case has a faulty spec, the expected text in the status, and the patch that fixes it. */
const CASES = [
  {
    name: "typo",
    spec: { size: 3, storage: STORAGE, image: "localhost/no-such-image:1", imagePullPolicy: "Never" },
    said: "ErrImageNeverPull",
    remedy: { image: null, imagePullPolicy: "IfNotPresent" },
  },
  {
    name: "nowhere",
    spec: { ...ONE, pod: { nodeSelector: { "example.org/disk": "none" } } },
    said: "cannot be scheduled",
    remedy: { pod: { nodeSelector: null } },
  },
  {
    name: "greedy",
    spec: { ...ONE, resources: { requests: { cpu: "999" } } },
    said: "Insufficient cpu",
    remedy: { resources: { requests: { cpu: "50m" } } },
  },
  {
    name: "refused",
    spec: { ...ONE, pod: { priorityClassName: "no-such-class" } },
    said: "no PriorityClass with name no-such-class was found",
    remedy: { pod: { priorityClassName: null } },
  },
  {
    name: "misset",
    spec: { ...ONE, pod: { env: [{ name: "DYNAMOKV_READERS", value: "0" }] } },
    said: "It ended with code 2: dynamokv node: DYNAMOKV_READERS=0 is not an integer from 1 to 64",
    remedy: { pod: { env: null } },
  },
  {
    name: "classless",
    spec: { ...ONE, storage: { ...STORAGE, className: "no-such-class" } },
    said: "kubectl describe pvc data-classless-0",
    remedy: { storage: { className: null } },
  },
] as const;

describe("kubernetes: a cluster that never came up", function () {
  this.timeout(300_000);
  const namespace = new TestNamespace("mending");

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    for (const { name, spec } of CASES) await namespace.applyCluster(name, spec);
  });

  after(() => namespace.delete());

  it("says what is wrong, in Kubernetes' words", async () => {
    for (const { name, said } of CASES)
      await until(`the trouble of ${name} is told`, 60_000, async () => {
        const { status } = await namespace.cluster(name);
        if (status?.message?.includes(said) === true) return true;
        throw new Error(status?.message);
      });
  });

  it("is mended by its spec, with no pod deleted by hand", async () => {
    for (const { name, remedy } of CASES) await namespace.patchCluster(name, remedy);
    for (const { name } of CASES) await namespace.untilSettled(name, 90_000);
  });
});
