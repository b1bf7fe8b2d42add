/** The API server rejects invalid specs and says what to change, without any admission webhook. */
import type { V1Service } from "@kubernetes/client-node";
import { expect } from "chai";
import { CRDS } from "../../operator/api/crds.ts";
import { clusterRules, specSchema } from "../../operator/api/v1alpha1/cluster.ts";
import type { Schema } from "../../operator/api/v1alpha1/schema-type.ts";
import { missingFrom } from "./missing-fields.ts";
import { REFUSED_DATA } from "./refused-data.ts";
import { installOperator } from "./harness/installed-operator.ts";
import { CommandFailed, kubectl } from "./harness/kubectl.ts";
import { TestNamespace } from "./harness/test-namespace.ts";
import { beyondLimits } from "./schema-limits.ts";

const FACTOR_1 = { factor: 1, readQuorum: 1, writeQuorum: 1 };

/** Each entry has a description, an invalid spec and the expected error. */
const REFUSED: readonly (readonly [string, object, string])[] = [
  ["no size", {}, "spec.size: Required value"],
  ["a size of none", { size: 0 }, "spec.size in body should be greater than or equal to 1"],
  [
    "a size below the factor",
    { size: 2 },
    "size is less than replication.factor, the number of copies. Raise size",
  ],
  [
    "a read quorum above the factor",
    { size: 3, replication: { readQuorum: 4 } },
    "replication.readQuorum is larger than replication.factor, the number of copies. Lower it",
  ],
  [
    "a write quorum above the factor",
    { size: 3, replication: { writeQuorum: 4 } },
    "replication.writeQuorum is larger than replication.factor, the number of copies. Lower it",
  ],
  [
    "a factor of none",
    { size: 3, replication: { factor: 0 } },
    "spec.replication.factor in body should be greater than or equal to 1",
  ],
  [
    "more zones than nodes",
    { size: 3, zones: ["a", "b", "c", "d"] },
    "size is less than the number of zones, but each zone needs a node",
  ],
  ["no zone in the list of zones", { size: 3, zones: [] }, "spec.zones in body should have at least 1 items"],
  ["a zone twice", { size: 3, zones: ["a", "a"] }, "Duplicate value"],
  ["a zone that no host can have", { size: 3, zones: ["Zone A"] }, "spec.zones[0] in body should match"],
  [
    "partitions that are no power of two",
    { size: 3, partitions: 100 },
    "partitions is not a power of two. If in doubt, use 256",
  ],
  [
    "too few partitions",
    { size: 3, partitions: 4 },
    "spec.partitions in body should be greater than or equal to 8",
  ],
  [
    "a storage size that is no amount",
    { size: 3, storage: { size: "ten" } },
    "not a quantity: use a number with a unit, such as 10Gi",
  ],
  [
    "a volume in which no node can work",
    { size: 3, storage: { size: "1Mi" } },
    "storage.size is below 64Mi, which is too little for a node. Use at least 64Mi",
  ],
  ...REFUSED_DATA,
  [
    "an unknown reclaim policy",
    { size: 3, storage: { reclaimPolicy: "Keep" } },
    'supported values: "Retain", "Delete"',
  ],
  [
    "an unknown log level",
    { size: 3, settings: { logLevel: "loud" } },
    'supported values: "error", "warn", "info", "debug"',
  ],
  [
    "an unknown update policy",
    { size: 3, updatePolicy: "Never" },
    'supported values: "OnSpecChange", "Automatic"',
  ],
  ["an image with a space", { size: 3, image: "dynamo kv" }, "spec.image in body should match"],
  [
    "a label that the operator needs",
    { size: 3, pod: { labels: { "app.kubernetes.io/name": "mine" } } },
    "pod.labels must not begin with app.kubernetes.io/ or dynamokv.io/. The operator finds its pods by these labels. Choose other names",
  ],
  [
    "a label that no pod can have",
    { size: 3, pod: { labels: { team: "a b" } } },
    "spec.pod.labels.team in body should match",
  ],
  [
    "an annotation that the operator needs",
    { size: 3, pod: { annotations: { "dynamokv.io/template-hash": "0" } } },
    "pod.annotations must not begin with dynamokv.io/. The operator uses these annotations. Choose other names",
  ],
  [
    "a memory limit in which no node can work",
    { size: 3, resources: { limits: { memory: "200Mi" } } },
    "resources.limits.memory is below 384Mi, so the node would be killed under load. Use at least 384Mi",
  ],
  [
    "a request for too little memory, as a number",
    { size: 3, resources: { requests: { memory: 1_000_000 } } },
    "resources.requests.memory is below 256Mi, which is too little for a node. Use at least 256Mi",
  ],
  [
    "a request above the limit",
    { size: 3, resources: { requests: { cpu: "100m", memory: "512Mi" }, limits: { memory: "384Mi" } } },
    "resources.requests has more than resources.limits, so Kubernetes would make no pod. Lower the request, or raise the limit",
  ],
  [
    "values that are too long for the memory",
    { size: 3, resources: { limits: { memory: "384Mi" } }, settings: { maxValueBytes: 16_777_216 } },
    "settings.maxValueBytes is too large for resources.limits.memory, so no node would start. The limit must be at least 256Mi, plus 12 times maxValueBytes",
  ],
  [
    "an amount that is none",
    { size: 3, resources: { limits: { cpu: "much" } } },
    "not a quantity: use a number with a unit, such as 512Mi",
  ],
  [
    "a variable that the operator sets",
    { size: 3, pod: { env: [{ name: "DYNAMOKV_LOG_LEVEL", value: "debug" }] } },
    "pod.env has a variable that the operator sets. If spec.settings or spec.replication has a field for it, use that",
  ],
  [
    "a container of the node's name",
    { size: 3, pod: { containers: [{ name: "node", image: "x" }] } },
    "pod.containers has the name node, which is DynamoKV's own container. Choose another name",
  ],
  [
    "an init container of the node's name",
    { size: 3, pod: { initContainers: [{ name: "node", image: "x" }] } },
    "pod.initContainers has the name node, which is DynamoKV's own container. Choose another name",
  ],
  [
    "a volume of the node's",
    { size: 3, pod: { volumes: [{ name: "data", emptyDir: {} }] } },
    "pod.volumes has a name that the operator uses (data, cluster-secret, tmp). Choose another name",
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
        "pod.volumeMounts has a path with .. in it, or one that the operator uses (/var/lib/dynamokv, /etc/dynamokv, /tmp). Choose another path",
      ] as const,
  ),
  [
    "a type that a Service cannot have",
    { size: 3, service: { type: "Public" } },
    'supported values: "ClusterIP", "NodePort", "LoadBalancer"',
  ],
  [
    "too little time to stop",
    { size: 3, pod: { terminationGracePeriodSeconds: 1 } },
    "spec.pod.terminationGracePeriodSeconds in body should be greater than or equal to 10",
  ],
  ["a field that does not exist", { size: 3, replicas: 3 }, 'unknown field "spec.replicas"'],
];

/** Names that are too long for pods. Each entry has the name, the zones and the expected error. */
const REFUSED_NAMES: readonly (readonly [string, readonly string[] | undefined, string])[] = [
  ["n".repeat(41), undefined, "metadata.name: Too long: may not be more than 40 bytes"],
  [
    "n".repeat(40),
    ["europe-west1-b", "a"],
    "metadata.name and the longest zone have more than 51 characters together, which is too long for a pod. Choose a shorter name",
  ],
];

/** The initial spec for the changes in `IMMUTABLE_CHANGES`, which the API server must reject. */
const BEFORE = {
  size: 3,
  zones: ["a", "b", "c"],
  replication: { factor: 3 },
  storage: { size: "2Gi", className: "one" },
};
const UNCHANGEABLE: readonly (readonly [string, object, string])[] = [
  [
    "the factor",
    { replication: FACTOR_1 },
    "replication.factor cannot be changed. Create a new cluster, and copy the data",
  ],
  [
    "the partitions",
    { partitions: 512 },
    "partitions cannot be changed. Create a new cluster, and copy the data",
  ],
  [
    "the zones",
    { zones: ["a", "b"] },
    "zones cannot be changed, because nodes cannot move between zones. Create a new cluster",
  ],
  [
    "a living cluster to one that is restored",
    { restoreFrom: { volumeClaim: "backups" } },
    "restoreFrom is for a new cluster, and cannot be added later",
  ],
  [
    "the storage class",
    { storage: { className: "two" } },
    "storage.className cannot be changed, because volumes cannot move to another class. Create a new cluster",
  ],
  [
    "a volume to a smaller one",
    { storage: { size: "1Gi" } },
    "storage.size cannot shrink, because volumes only grow",
  ],
];

/** Valid specs that resemble invalid ones. */
const ACCEPTED: readonly (readonly [string, object])[] = [
  [
    "mounts beside the node's own",
    { pod: { volumeMounts: ["/var/lib/dynamokv-more", "/logs/tmp/", "/etc/..x"].map(mountAt) } },
  ],
  [
    "values for which the memory is just enough",
    { resources: { limits: { memory: "448Mi" } }, settings: { maxValueBytes: 16_777_216 } },
  ],
  ["requests that equal the limits", { resources: { requests: { cpu: 1 }, limits: { cpu: "1000m" } } }],
];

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

  for (const [what, spec, sentence] of REFUSED) {
    it(`refuses ${what}`, async () => {
      const manifest = { ...header("bad"), spec };
      const said = await refusal(
        namespace.kubectl(["create", "--dry-run=server", "--validate=strict", "-f", "-"], {
          input: JSON.stringify(manifest),
        }),
      );
      expect(said).to.contain(sentence);
    });
  }

  for (const [what, spec] of ACCEPTED) {
    it(`accepts ${what}`, async () => {
      const input = JSON.stringify({ ...header("good"), spec: { size: 3, ...spec } });
      await namespace.kubectl(["create", "--dry-run=server", "-f", "-"], { input });
    });
  }

  it("is asked for something bad for each rule of its schema, by the tests above", () => {
    const told = [...REFUSED, ...REFUSED_NAMES, ...UNCHANGEABLE].map(([, , sentence]) => sentence);
    const rules = [...messagesOf(specSchema), ...clusterRules.map(({ message }) => message)];
    expect(rules).to.have.length.above(12);
    expect(rules.filter((message) => !told.some((sentence) => message.includes(sentence)))).to.deep.equal([]);
  });

  it("refuses what is beyond any limit, and names the limit", async () => {
    const cases = beyondLimits();
    expect(cases).to.have.length.above(30);
    const input = cases
      .map(({ spec }, index) => JSON.stringify({ ...header(`bad-${index}`), spec }))
      .join("\n---\n");
    const said = await refusal(namespace.kubectl(["create", "--dry-run=server", "-f", "-"], { input }));
    expect(said).to.not.contain(" created ");
    expect(cases.filter(({ sentence }) => !said.includes(sentence))).to.deep.equal([]);
  });

  it("refuses names that its pods could not have, and none that they can", async () => {
    const create = (name: string, zones: readonly string[] | undefined): Promise<string> => {
      const input = JSON.stringify({ ...header(name), spec: { size: 3, zones } });
      return namespace.kubectl(["create", "--dry-run=server", "-f", "-"], { input });
    };
    for (const [name, zones, sentence] of REFUSED_NAMES)
      expect(await refusal(create(name, zones))).to.contain(sentence);
    await create("n".repeat(37), ["europe-west1-b"]);
  });

  it("lets a wrong class and a wrong size of the volumes be corrected before there is one", async () => {
    const storage = { size: "100Ti", className: "typo" };
    await namespace.applyCluster("wrong", { size: 3, storage, paused: true });
    await namespace.patchCluster("wrong", { storage: { className: "two" } });
    await namespace.patchCluster("wrong", { storage: { size: "1Gi", className: null } });
  });

  describe("of a cluster that has volumes", () => {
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

    for (const [what, change, sentence] of UNCHANGEABLE) {
      it(`refuses to change ${what}`, async () => {
        expect(await refusal(namespace.patchCluster("fixed", change))).to.contain(sentence);
      });
    }

    it("lets a volume grow", () => namespace.patchCluster("fixed", { storage: { size: "3Gi" } }));
  });

  it("fills in every default of a spec that only says how many", async () => {
    await namespace.applyCluster("defaults", { size: 3, paused: true });
    const { spec } = await namespace.cluster("defaults");
    expect(spec).to.deep.include({
      size: 3,
      partitions: 256,
      replication: { factor: 3, readQuorum: 2, writeQuorum: 2 },
      storage: { size: "10Gi", reclaimPolicy: "Retain", whenScaled: "Delete" },
      updatePolicy: "OnSpecChange",
      disruptionBudget: true,
    });
  });

  it("is kept by the API server as it is written: else it is out of sync for ever where it comes from Git", async () => {
    for (const definition of CRDS) {
      const kept = await kubectl(["get", "crd", definition.metadata.name, "--output", "json"]);
      expect(missingFrom(JSON.parse(kept), definition)).to.deep.equal([]);
    }
  });

  it("lets no cluster take over what another application has, and makes nothing for it", async () => {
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

  it("is known to kubectl by its short name and explains its fields", async () => {
    expect(await kubectl(["explain", "dyn.spec.storage.reclaimPolicy"])).to.contain(
      "outlive the DynamoCluster",
    );
  });
});

function header(name: string) {
  return { apiVersion: "dynamokv.io/v1alpha1", kind: "DynamoCluster", metadata: { name } };
}

/**
 * Returns the messages of all validation rules in the schema. The API server returns one when its rule fails.
 */
function messagesOf(schema: Schema): readonly string[] {
  const own = (schema["x-kubernetes-validations"] ?? []).map(({ message }) => message);
  return [...own, ...Object.values(schema.properties ?? {}).flatMap(messagesOf)];
}

/** Returns the API server's error for a request that must be rejected. Throws if the request is accepted. */
async function refusal(asked: Promise<unknown>): Promise<string> {
  try {
    await asked;
  } catch (error) {
    if (error instanceof CommandFailed) return error.output;
    throw error;
  }
  throw new Error("it was accepted");
}
