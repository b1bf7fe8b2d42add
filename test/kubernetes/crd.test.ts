/** The API server rejects invalid specs and says what to change, without any admission webhook. */
import type { V1Service } from "@kubernetes/client-node";
import { expect } from "chai";
import { CRDS } from "../../operator/api/crds.ts";
import { clusterRules, specSchema } from "../../operator/api/v1beta1/cluster.ts";
import type { Schema } from "../../operator/api/v1beta1/schema-type.ts";
import { findMismatchedFields } from "./mismatched-fields.ts";
import { INVALID_DATA_SPECS } from "./invalid-data-specs.ts";
import { installOperator } from "../support/kubectl/installed-operator.ts";
import { CommandFailed, kubectl } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { generateLimitViolations } from "./schema-limits.ts";

const FACTOR_1 = { factor: 1, readQuorum: 1, writeQuorum: 1 };

/** Each entry has a description, an invalid spec and the expected error. */
const INVALID_SPECS: readonly (readonly [string, object, string])[] = [
  [
    "a value size below the minimum",
    { settings: { maxValueSize: 1_000 } },
    "settings.maxValueSize must be a quantity from 1Ki to 16Mi",
  ],
  [
    "a cache size that is not a quantity",
    { settings: { readCacheSize: "1GB" } },
    "settings.readCacheSize must be a quantity from 0 to 64Gi",
  ],
  ...["pod", "storage", "service"].map(
    (parent) =>
      [
        `a misspelled field in ${parent}`,
        { [parent]: { tpye: "x" } },
        `unknown field "spec.${parent}.tpye"`,
      ] as const,
  ),
  [
    "a CA in the Secret that the operator manages",
    { size: 3, tls: { ca: { secretName: "bad-ca" } } },
    "tls.ca.secretName must not be the cluster's name with the suffix -ca, because the operator manages that Secret. Give your CA's Secret another name",
  ],
  ["a size of zero", { size: 0 }, "spec.size in body should be greater than or equal to 1"],
  ["a size below the replication factor", { size: 2 }, "size is less than replication.factor. Increase size"],
  [
    "a read quorum above the replication factor",
    { size: 3, replication: { readQuorum: 4 } },
    "replication.readQuorum must not exceed replication.factor. Lower it",
  ],
  [
    "a write quorum above the replication factor",
    { size: 3, replication: { writeQuorum: 4 } },
    "replication.writeQuorum must not exceed replication.factor. Lower it",
  ],
  [
    "a replication factor of zero",
    { size: 3, replication: { factor: 0 } },
    "spec.replication.factor in body should be greater than or equal to 1",
  ],
  [
    "more zones than nodes",
    { size: 3, zones: ["a", "b", "c", "d"] },
    "size is less than the number of zones, but each zone needs a node",
  ],
  ["an empty list of zones", { size: 3, zones: [] }, "spec.zones in body should have at least 1 items"],
  ["a duplicate zone", { size: 3, zones: ["a", "a"] }, "Duplicate value"],
  ["an invalid zone name", { size: 3, zones: ["Zone A"] }, "spec.zones[0] in body should match"],
  [
    "zones whose pods would have the same names",
    { size: 3, zones: ["EU_1.a", "eu-1-a"] },
    "zones must differ in more than case and punctuation, or their pods would have the same names",
  ],
  [
    "a partition count that is not a power of two",
    { size: 3, partitions: 100 },
    "partitions must be a power of two. If in doubt, use 256",
  ],
  [
    "too few partitions",
    { size: 3, partitions: 4 },
    "spec.partitions in body should be greater than or equal to 8",
  ],
  [
    "a storage size that is not a quantity",
    { size: 3, storage: { size: "ten" } },
    "invalid quantity: use a number with a unit, such as 10Gi",
  ],
  [
    "a volume that is too small for a node",
    { size: 3, storage: { size: "1Mi" } },
    "storage.size must be at least 64Mi",
  ],
  [
    "an integer storage size that is too small",
    { size: 3, storage: { size: 10 } },
    "storage.size must be at least 64Mi",
  ],
  [
    "an invalid class name",
    { size: 3, storage: { className: "a/b" } },
    "spec.storage.className in body should match",
  ],
  [
    "an unquoted fraction of a CPU, as the documentation warns",
    { size: 3, resources: { requests: { cpu: 0.5 } } },
    "must be of type",
  ],
  ...INVALID_DATA_SPECS,
  [
    "an unknown reclaim policy",
    { size: 3, storage: { reclaimPolicy: "Keep" } },
    'supported values: "Retain", "Delete"',
  ],
  [
    "an unknown log level",
    { size: 3, settings: { logLevel: "loud" } },
    'supported values: "Error", "Warn", "Info", "Debug"',
  ],
  [
    "an unknown update policy",
    { size: 3, update: { policy: "Never" } },
    'supported values: "OnSpecChange", "Automatic"',
  ],
  ["an image with a space", { size: 3, image: "dynamo kv" }, "spec.image in body should match"],
  [
    "a label that the operator reserves",
    { size: 3, pod: { labels: { "app.kubernetes.io/name": "mine" } } },
    "pod.labels must not use the prefix dynamokv.io/ or a reserved label (app.kubernetes.io/name, app.kubernetes.io/component, app.kubernetes.io/managed-by, app.kubernetes.io/instance)",
  ],
  [
    "an invalid label value",
    { size: 3, pod: { labels: { team: "a b" } } },
    "spec.pod.labels.team in body should match",
  ],
  [
    "an annotation that the operator reserves",
    { size: 3, pod: { annotations: { "dynamokv.io/template-hash": "0" } } },
    "pod.annotations must not use the prefix dynamokv.io/, which the operator reserves",
  ],
  ...(
    [
      ["jobPod", "labels", { "app.kubernetes.io/component": "node" }],
      ["jobPod", "annotations", { "dynamokv.io/template-hash": "0" }],
      ["jobPod", "env", [{ name: "DYNAMOKV_ENDPOINTS", value: "" }]],
      ["jobPod", "volumes", [{ name: "data" }]],
      ["jobPod", "volumeMounts", [{ mountPath: "/etc/dynamokv" }]],
      ["storage", "labels", { "dynamokv.io/cluster": "other" }],
      ["storage", "annotations", { "dynamokv.io/lost": "true" }],
      ["service", "labels", { "dynamokv.io/cluster": "other" }],
      ["inheritedMetadata", "labels", { "dynamokv.io/allow-pods": "true" }],
      ["inheritedMetadata", "annotations", { "dynamokv.io/lost": "true" }],
    ] as const
  ).map(([parent, field, value]) => {
    const error = `${parent}.${field} ${field === "env" ? "contains a variable" : "must not use"}`;
    return [
      `a reserved name in ${parent}.${field}`,
      { size: 3, [parent]: { [field]: value } },
      error,
    ] as const;
  }),
  [
    "a memory limit that is too low for a node",
    { size: 3, resources: { limits: { memory: "200Mi" } } },
    "resources.limits.memory must be at least 384Mi, or the node would be OOM-killed under load",
  ],
  [
    "a numeric memory request that is too low",
    { size: 3, resources: { requests: { memory: 1_000_000 } } },
    "resources.requests.memory must be at least 256Mi",
  ],
  [
    "a request above the limit",
    { size: 3, resources: { requests: { cpu: "100m", memory: "512Mi" }, limits: { memory: "384Mi" } } },
    "resources.requests must not exceed resources.limits, or Kubernetes would reject the pods. Lower the request or raise the limit",
  ],
  [
    "a maximum value size that is too large for the memory limit",
    { size: 3, resources: { limits: { memory: "384Mi" } }, settings: { maxValueSize: "16Mi" } },
    "settings.maxValueSize is too large for resources.limits.memory, so the nodes would fail to start. The limit must be at least 256Mi plus 12 times maxValueSize",
  ],
  [
    "a resource limit that is not a quantity",
    { size: 3, resources: { limits: { cpu: "much" } } },
    "invalid quantity: use a number with a unit, such as 512Mi",
  ],
  [
    "a variable that the operator sets",
    { size: 3, pod: { env: [{ name: "DYNAMOKV_LOG_LEVEL", value: "debug" }] } },
    "pod.env contains a variable that the operator sets. Use the matching field in spec.settings or spec.replication",
  ],
  [
    "a container with the name of the node container",
    { size: 3, pod: { containers: [{ name: "node", image: "x" }] } },
    "pod.containers must not use the name node, which is reserved for the DynamoKV container",
  ],
  [
    "an init container with the name of the node container",
    { size: 3, pod: { initContainers: [{ name: "node", image: "x" }] } },
    "pod.initContainers must not use the name node, which is reserved for the DynamoKV container",
  ],
  [
    "a volume name that the operator reserves",
    { size: 3, pod: { volumes: [{ name: "data", emptyDir: {} }] } },
    "pod.volumes must not use a reserved name (data, cluster-secret)",
  ],
  ...[
    "/var/lib/dynamokv",
    "/var/lib/dynamokv/",
    "//var/./lib/dynamokv",
    "/var/lib/dynamokv/data.db",
    "/a/../tmp",
  ].map(
    (mountPath) =>
      [
        `a mount at ${mountPath}`,
        { size: 3, pod: { volumeMounts: [{ name: "x", mountPath }] } },
        "pod.volumeMounts must not use a path that contains .. or lies in a reserved directory (/var/lib/dynamokv, /etc/dynamokv)",
      ] as const,
  ),
  [
    "an invalid Service type",
    { size: 3, service: { type: "Public" } },
    'supported values: "ClusterIP", "NodePort", "LoadBalancer"',
  ],
  ["a Service selector", { size: 3, service: { selector: { app: "mine" } } }, "spec.service.selector"],
  [
    "another number for the client port",
    { size: 3, service: { ports: [{ name: "client", port: 443 }] } },
    "keep their numbers",
  ],
  [
    "a node port for a disabled port",
    { size: 3, service: { type: "NodePort", ports: [{ name: "redis", nodePort: 30_001 }] } },
    "service.ports names a port that is disabled",
  ],
  [
    "a termination grace period that is too short",
    { size: 3, pod: { terminationGracePeriodSeconds: 1 } },
    "spec.pod.terminationGracePeriodSeconds in body should be greater than or equal to 10",
  ],
  ...["$(NAMESPACE)-*", "$(NAMESPACE)*", "carts.$(NAMESPACE)", "t-$(NAMESPACE).*", "$(NAMESPAC).*"].map(
    (name) =>
      [
        `a grant on ${name}`,
        granting("shop", name),
        "spec.access.grants[0].buckets[0].name in body should match",
      ] as const,
  ),
  [
    "a grant that lets anyone choose a prefix",
    granting("*", "$(NAMESPACE).*"),
    "needs a prefix before $(NAMESPACE)",
  ],
  ["an unknown field", { size: 3, replicas: 3 }, 'unknown field "spec.replicas"'],
];

/** Names that are too long for pods. Each entry has the name, the zones and the expected error. */
const INVALID_NAMES: readonly (readonly [string, readonly string[] | undefined, string])[] = [
  ["n".repeat(41), undefined, "metadata.name: Too long: may not be more than 40 bytes"],
  [
    "n".repeat(40),
    ["europe-west1-b", "a"],
    "metadata.name and the longest zone name together exceed 51 characters, which is too long for a pod. Choose a shorter name",
  ],
];

/** The initial spec for the changes in `IMMUTABLE_CHANGES`, which the API server must reject. */
const BEFORE = {
  size: 3,
  zones: ["a", "b", "c"],
  replication: { factor: 3 },
  storage: { size: "2Gi", className: "one" },
};
const IMMUTABLE_CHANGES: readonly (readonly [string, object, string])[] = [
  [
    "the replication factor",
    { replication: FACTOR_1 },
    "replication.factor is immutable. Create a new cluster and copy the data",
  ],
  [
    "the partition count",
    { partitions: 512 },
    "partitions is immutable. Create a new cluster and copy the data",
  ],
  [
    "only the case of a zone",
    { zones: ["a", "b", "C"] },
    "a new zone must differ from the old ones in more than case and punctuation",
  ],
  [
    "restoreFrom on an existing cluster",
    { restoreFrom: { volumeClaim: "backups" } },
    "restoreFrom can only be set when the cluster is created",
  ],
  [
    "the storage class with a single replica",
    { replication: FACTOR_1, storage: { className: "two" } },
    "storage.className cannot be changed with replication.factor 1",
  ],
  [
    "the storage size to a smaller one with a single replica",
    { replication: FACTOR_1, storage: { size: "1Gi" } },
    "storage.size cannot be reduced with replication.factor 1",
  ],
  [
    "the storage size to a smaller integer with a single replica",
    { replication: FACTOR_1, storage: { size: 2 ** 30 } },
    "storage.size cannot be reduced with replication.factor 1",
  ],
];

/** Valid specs that resemble invalid ones. */
const VALID_SPECS: readonly (readonly [string, object])[] = [
  [
    "mount paths that are similar to the reserved ones",
    { pod: { volumeMounts: ["/var/lib/dynamokv-more", "/logs/tmp/", "/etc/..x"].map(mountAt) } },
  ],
  [
    "a maximum value size that just fits the memory limit",
    { resources: { limits: { memory: "448Mi" } }, settings: { maxValueSize: "16Mi" } },
  ],
  [
    "what a pod spec accepts",
    {
      imagePullSecrets: [{ name: "pull" }],
      pod: {
        labels: { "app.kubernetes.io/part-of": "shop" },
        annotations: { "example.com/template": "x".repeat(4_000) },
        volumeMounts: [mountAt("/tmp")],
        terminationGracePeriodSeconds: 3_600,
      },
    },
  ],
  ["a grant that lets anyone choose a name under a prefix", granting("*", "teams.$(NAMESPACE).*")],
  ["fractions of a CPU", { resources: { requests: { cpu: "0.5" }, limits: { cpu: "500m" } } }],
  ["what a PVC accepts", { storage: { size: 10_000_000_000, className: "" } }],
  ["zones that are label values but not host names", { zones: ["PHX-AD-1", "az_2", "dc.3"] }],
  ["requests that equal the limits", { resources: { requests: { cpu: 1 }, limits: { cpu: "1000m" } } }],
];

function granting(namespace: string, name: string) {
  return { access: { grants: [{ namespaces: [namespace], buckets: [{ name, permissions: ["Read"] }] }] } };
}

function mountAt(mountPath: string) {
  return { name: "x", mountPath };
}

describe("kubernetes: the CRD", function () {
  this.timeout(120_000);
  const namespace = new TestNamespace("crd");

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
  });

  after(() => namespace.delete());

  for (const [what, spec, expectedError] of INVALID_SPECS) {
    it(`rejects ${what}`, async () => {
      const manifest = { ...header("bad"), spec };
      const output = await expectRejection(
        namespace.kubectl(["create", "--dry-run=server", "--validate=strict", "-f", "-"], {
          input: JSON.stringify(manifest),
        }),
      );
      expect(output).to.contain(expectedError);
    });
  }

  for (const [what, spec] of VALID_SPECS) {
    it(`accepts ${what}`, async () => {
      const input = JSON.stringify({ ...header("good"), spec: { size: 3, ...spec } });
      await namespace.kubectl(["create", "--dry-run=server", "-f", "-"], { input });
    });
  }

  it("has a failing case above for every validation rule in its schema", () => {
    const coveredErrors = [...INVALID_SPECS, ...INVALID_NAMES, ...IMMUTABLE_CHANGES].map(
      ([, , expectedError]) => expectedError,
    );
    const rules = [...collectMessages(specSchema), ...clusterRules.map(({ message }) => message)];
    expect(rules).to.have.length.above(12);
    expect(
      rules.filter((message) => !coveredErrors.some((expectedError) => message.includes(expectedError))),
    ).to.deep.equal([]);
  });

  it("rejects every value that exceeds a schema limit, and names the limit", async () => {
    const cases = generateLimitViolations();
    expect(cases).to.have.length.above(30);
    const input = cases
      .map(({ spec }, index) => JSON.stringify({ ...header(`bad-${index}`), spec }))
      .join("\n---\n");
    const output = await expectRejection(
      namespace.kubectl(["create", "--dry-run=server", "-f", "-"], { input }),
    );
    expect(output).to.not.contain(" created ");
    expect(cases.filter(({ expectedError }) => !output.includes(expectedError))).to.deep.equal([]);
  });

  it("rejects exactly the names that would be too long for its pods", async () => {
    const create = (name: string, zones: readonly string[] | undefined): Promise<string> => {
      const input = JSON.stringify({ ...header(name), spec: { size: 3, zones } });
      return namespace.kubectl(["create", "--dry-run=server", "-f", "-"], { input });
    };
    for (const [name, zones, expectedError] of INVALID_NAMES)
      expect(await expectRejection(create(name, zones))).to.contain(expectedError);
    await create("n".repeat(37), ["europe-west1-b"]);
  });

  it("allows the storage class and size to be corrected before any volume exists", async () => {
    const storage = { size: "100Ti", className: "typo" };
    await namespace.applyCluster("wrong", { size: 3, storage, paused: true });
    await namespace.patchCluster("wrong", { storage: { className: "two" } });
    await namespace.patchCluster("wrong", { storage: { size: "1Gi", className: null } });
  });

  describe("for a cluster that has volumes", () => {
    before(async () => {
      // Paused, because this tests the API server and needs no pods.
      await namespace.applyCluster("fixed", { ...BEFORE, paused: true });
      const status = JSON.stringify({ status: { volumeSize: BEFORE.storage.size } });
      await namespace.kubectl([
        "patch",
        "dyn",
        "fixed",
        "--subresource=status",
        "--type=merge",
        "-p",
        status,
      ]);
    });

    for (const [what, change, expectedError] of IMMUTABLE_CHANGES) {
      it(`rejects changing ${what}`, async () => {
        expect(await expectRejection(namespace.patchCluster("fixed", change))).to.contain(expectedError);
      });
    }

    it("allows the storage size to grow, as a string or an integer", async () => {
      for (const size of ["3Gi", 4 * 2 ** 30, "5Gi"])
        await namespace.patchCluster("fixed", { storage: { size } });
    });
  });

  it("fills in all defaults for a spec that sets nothing", async () => {
    const annotations = { "dynamokv.io/paused": "true" };
    await namespace.apply({ ...header("defaults"), metadata: { name: "defaults", annotations }, spec: {} });
    const { spec } = await namespace.cluster("defaults");
    expect(spec).to.deep.include({
      size: 3,
      partitions: 256,
      replication: { factor: 3, readQuorum: 2, writeQuorum: 2 },
      storage: { size: "10Gi", reclaimPolicy: "Retain", whenScaled: "Delete" },
      update: { policy: "OnSpecChange", canarySeconds: 120 },
      disruptionBudget: { enabled: true },
    });
  });

  it("requires the cluster's ID for a restore that replaces keys", async () => {
    const spec = { cluster: { name: "demo" }, mode: "Replace" };
    const output = await expectRejection(
      namespace.apply({ ...header("monday"), kind: "DynamoRestore", spec }),
    );
    expect(output).to.contain("mode Replace requires clusterId");
  });

  it("is stored by the API server unchanged, so GitOps tools never see it as out of sync", async () => {
    for (const definition of CRDS) {
      const stored = await kubectl(["get", "crd", definition.metadata.name, "--output", "json"]);
      expect(findMismatchedFields(JSON.parse(stored), definition)).to.deep.equal([]);
    }
  });

  it("neither takes over another application's Service nor creates any objects for the conflicting cluster", async () => {
    await namespace.kubectl(["create", "service", "clusterip", "taken", "--tcp=80:80"]);
    const before = await namespace.get<V1Service>("service", "taken");
    await namespace.applyCluster("taken", { size: 3, storage: { size: "1Gi" } });
    const { status } = await namespace.untilCondition("taken", "Reconciled", "False", 30_000);
    const reconciled = status?.conditions?.find(({ type }) => type === "Reconciled");
    expect(reconciled).to.include({ reason: "NameConflict" });
    expect(reconciled?.message).to.contain("Service taken exists and belongs to another application");
    expect(await namespace.get("service", "taken")).to.deep.equal(before);
    const ours = [
      "statefulsets,configmaps,secrets,services",
      "--selector",
      "dynamokv.io/cluster=taken",
    ] as const;
    expect(await namespace.list(...ours)).to.deep.equal([]);
    await namespace.kubectl(["delete", "dyn", "taken"]);
    expect(await namespace.get("service", "taken")).to.deep.equal(before);
  });

  it("supports kubectl explain by its short name", async () => {
    expect(await kubectl(["explain", "dyn.spec.storage.reclaimPolicy"])).to.contain(
      "outlive the DynamoCluster",
    );
  });
});

function header(name: string) {
  return { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoCluster", metadata: { name } };
}

/**
 * Returns the messages of all validation rules in the schema. The API server returns one when its rule fails.
 */
function collectMessages(schema: Schema): readonly string[] {
  const own = (schema["x-kubernetes-validations"] ?? []).map(({ message }) => message);
  return [...own, ...Object.values(schema.properties ?? {}).flatMap(collectMessages)];
}

/** Returns the API server's error for a request that must be rejected. Throws if the request is accepted. */
async function expectRejection(request: Promise<unknown>): Promise<string> {
  try {
    await request;
  } catch (error) {
    if (error instanceof CommandFailed) return error.output;
    throw error;
  }
  throw new Error("the API server accepted the request");
}
