import { CLIENT_PORT, REDIS_PORT, TLS_CLIENT_PORT } from "../../../common/api/deployment.ts";
import { accessSchema, networkSchema, redisSchema, tlsSchema } from "./access-schema.ts";
import { backupSchema, name, restoreFromSchema } from "./backup.ts";
import { bucketSettingsSchema } from "./bucket-settings.ts";
import {
  inheritedMetadataSchema,
  jobPodSchema,
  labelMap,
  podSchema,
  reservedAnnotationsRule,
  reservedLabelsRule,
  settingsSchema,
  stringMap,
} from "./pod.ts";
import { passedThrough } from "./passthrough.ts";
import { quantity } from "./quantity-schema.ts";
import type { FromSchema, Schema, ValidationRule } from "./schema-type.ts";
import type { statusSchema } from "./status-schema.ts";

/**
 * The DynamoCluster resource. The types describe it as the API server returns it, with defaults applied.
 *
 * Every spec field is optional, and every validation message says how to fix the problem. The
 * API server rejects changes to N and Q.
 */

export const API_GROUP = "dynamokv.io";
export const API_VERSION = "v1beta1";
export const KIND = "DynamoCluster";
export const PLURAL = "dynamoclusters";

export type DynamoClusterSpec = FromSchema<typeof specSchema>;
export type DynamoClusterStatus = FromSchema<typeof statusSchema>;
export type ClusterCondition = NonNullable<DynamoClusterStatus["conditions"]>[number];
export type NodeStatus = NonNullable<DynamoClusterStatus["nodes"]>[number];

export interface DynamoCluster {
  readonly apiVersion: `${typeof API_GROUP}/${typeof API_VERSION}`;
  readonly kind: typeof KIND;
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly uid: string;
    readonly generation: number;
    readonly resourceVersion: string;
    readonly creationTimestamp?: string;
    readonly deletionTimestamp?: string;
    readonly labels?: Readonly<Record<string, string>>;
    readonly annotations?: Readonly<Record<string, string>>;
  };
  readonly spec: DynamoClusterSpec;
  readonly status?: DynamoClusterStatus;
}

const bucketsSchema = {
  type: "array",
  description:
    "Per-bucket quotas, change feeds, and defaults for writes that do not override them. " +
    "A bucket does not have to be listed. " +
    "The operator removes the settings of buckets that are neither in this list nor declared by a DynamoBucket.",
  maxItems: 256,
  items: bucketSettingsSchema,
  "x-kubernetes-list-type": "map",
  "x-kubernetes-list-map-keys": ["name"],
} as const satisfies Schema;

/** The memory request must cover normal load. The limit must also cover the peaks caused by large values. */
const MIN_MEMORY = { requests: "256Mi", limits: "384Mi" } as const;

const quorum = (description: string) =>
  ({
    type: "integer",
    description: `${description}, unless the request overrides it.`,
    default: 2,
    minimum: 1,
    maximum: 7,
  }) as const satisfies Schema;

const replication = {
  type: "object",
  description: "Replication factor and default quorums.",
  default: { factor: 3, readQuorum: 2, writeQuorum: 2 },
  properties: {
    // Not named `n`, because YAML parses an unquoted `n` as false.
    factor: {
      type: "integer",
      description: "N: number of replicas of each key, each on a different node. Immutable.",
      default: 3,
      minimum: 1,
      maximum: 7,
    },
    readQuorum: quorum("R: number of replicas that must respond to a read"),
    writeQuorum: quorum("W: number of replicas that must acknowledge a write"),
  },
  "x-kubernetes-validations": [
    {
      rule: "self.readQuorum <= self.factor",
      message:
        "replication.readQuorum must not exceed replication.factor. Lower it, or create the cluster " +
        "with a larger factor",
    },
    {
      rule: "self.writeQuorum <= self.factor",
      message:
        "replication.writeQuorum must not exceed replication.factor. Lower it, or create the cluster " +
        "with a larger factor",
    },
    {
      rule: "self.factor == oldSelf.factor",
      message: "replication.factor is immutable. Create a new cluster and copy the data",
    },
  ],
} as const satisfies Schema;

const storage = {
  type: "object",
  description: "The persistent volume of each node.",
  default: { size: "10Gi", reclaimPolicy: "Retain", whenScaled: "Delete" },
  properties: {
    size: {
      ...quantity("10Gi"),
      description:
        "Size of each node's volume. Raising it expands the volumes. Lowering it replaces them one at a time if " +
        "the data fits, which requires a writeQuorum of at least 2.",
      default: "10Gi",
    },
    className: {
      type: "string",
      description:
        "StorageClass of the volumes. Defaults to the default StorageClass. Changing it replaces the volumes " +
        "one at a time, which requires a writeQuorum of at least 2. As in a PVC, an empty string selects " +
        "existing PersistentVolumes that have no class; a running cluster cannot move to those.",
      maxLength: 253,
      pattern: "^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$",
    },
    reclaimPolicy: {
      type: "string",
      description:
        "Whether the volumes and the Secrets outlive the DynamoCluster. If they are retained, a new " +
        "DynamoCluster with the same name adopts them.",
      enum: ["Retain", "Delete"],
      default: "Retain",
    },
    whenScaled: {
      type: "string",
      description:
        "What happens to a node's volume after a scale-down, once the node has handed off all its " +
        "data. A retained volume must be deleted manually before scaling up again.",
      enum: ["Retain", "Delete"],
      default: "Delete",
    },
    whenUnschedulable: {
      type: "string",
      description:
        "What happens if pod.nodeSelector or pod.affinity excludes the host of a local volume. Wait, the default, " +
        "leaves the pod running and reports Stalled. Replace gives one node at a time an empty volume on " +
        "another host, which requires a writeQuorum of at least 2.",
      enum: ["Wait", "Replace"],
    },
    labels: labelMap("Labels of the PVCs that are created from now on."),
    annotations: stringMap("Annotations of the PVCs that are created from now on."),
    ...passedThrough("a PVC, for those that are created from now on", {
      accessModes: "strings",
      selector: "object",
      volumeAttributesClassName: "string",
    }),
  },
  "x-kubernetes-validations": [
    {
      rule: "!isQuantity(string(self.size)) || quantity(string(self.size)).compareTo(quantity('64Mi')) >= 0",
      message: "storage.size must be at least 64Mi",
    },
    reservedLabelsRule("storage"),
    reservedAnnotationsRule("storage"),
  ],
} as const satisfies Schema;

const quantities = {
  type: "object",
  additionalProperties: quantity("512Mi"),
  maxProperties: 8,
} as const satisfies Schema;

/** Builds a CEL rule that passes unless the request exceeds the limit. A loop over all resources costs too much. */
const withinLimitRule = (resource: "cpu" | "memory"): string => {
  const [request, limit] = [`string(self.requests['${resource}'])`, `string(self.limits['${resource}'])`];
  const hasBoth = `has(self.requests) && has(self.limits) && '${resource}' in self.requests && '${resource}' in self.limits`;
  return `!(${hasBoth}) || !isQuantity(${request}) || !isQuantity(${limit}) || quantity(${request}).compareTo(quantity(${limit})) <= 0`;
};

/** Builds a CEL rule that passes if memory is unset or at least the minimum. */
const minMemoryRule = (list: "requests" | "limits"): string => {
  const memory = `string(self.${list}['memory'])`;
  const isEnough = `quantity(${memory}).compareTo(quantity('${MIN_MEMORY[list]}')) >= 0`;
  return `!has(self.${list}) || !('memory' in self.${list}) || !isQuantity(${memory}) || ${isEnough}`;
};

const resources = {
  type: "object",
  description:
    "Compute resources of each node's container, as in a pod spec. Each amount overrides the same amount of " +
    "the default: requests of 100m CPU and 384Mi memory, and no limits. " +
    'Write a fraction of a CPU as 500m or "0.5": the API server rejects an unquoted 0.5 in a custom resource.',
  default: {},
  properties: { requests: quantities, limits: quantities },
  "x-kubernetes-validations": [
    {
      rule: minMemoryRule("limits"),
      message:
        `resources.limits.memory must be at least ${MIN_MEMORY.limits}, or the node would be OOM-killed ` +
        "under load",
    },
    {
      rule: minMemoryRule("requests"),
      message: `resources.requests.memory must be at least ${MIN_MEMORY.requests}`,
    },
    {
      rule: `(${withinLimitRule("cpu")}) && (${withinLimitRule("memory")})`,
      message:
        "resources.requests must not exceed resources.limits, or Kubernetes would reject the pods. " +
        "Lower the request or raise the limit",
    },
  ],
} as const satisfies Schema;

const FIXED_PORTS = `{'client': ${TLS_CLIENT_PORT}, 'plain': ${CLIENT_PORT}, 'redis': ${REDIS_PORT}}`;

const service = {
  type: "object",
  description: "The Service that clients connect to.",
  default: { type: "ClusterIP" },
  properties: {
    type: {
      type: "string",
      description:
        "Service type. LoadBalancer and NodePort expose the cluster outside Kubernetes; add the " +
        "external address to tls.names.",
      enum: ["ClusterIP", "NodePort", "LoadBalancer"],
      default: "ClusterIP",
    },
    annotations: stringMap("Annotations of the Service, for example for a load balancer."),
    labels: labelMap("Labels of the Service."),
    ports: {
      type: "array",
      description:
        "Ports, as in a Service. An entry named client, plain or redis adds to that port, for example a nodePort. " +
        "Any other is an additional port, whose targetPort defaults to client.",
      maxItems: 8,
      items: {
        type: "object",
        required: ["name"],
        properties: {
          name: { type: "string", description: "Name of the port.", maxLength: 63 },
          port: { type: "integer", description: "Number of the port.", minimum: 1, maximum: 65_535 },
          targetPort: { "x-kubernetes-int-or-string": true, description: "As in a Service." },
          ...passedThrough("a Service", { appProtocol: "string", nodePort: "integer", protocol: "string" }),
        },
        "x-kubernetes-validations": [
          {
            rule: `self.name in ${FIXED_PORTS} ? !has(self.port) || self.port == ${FIXED_PORTS}[self.name] : has(self.port)`,
            message:
              "the ports client, plain and redis keep their numbers, because applications are bound to them. " +
              "For another number, add a port with another name",
          },
        ],
      },
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["name"],
    },
    ...passedThrough("a Service", {
      allocateLoadBalancerNodePorts: "boolean",
      clusterIP: "string",
      clusterIPs: "strings",
      externalTrafficPolicy: "string",
      healthCheckNodePort: "integer",
      internalTrafficPolicy: "string",
      ipFamilies: "strings",
      ipFamilyPolicy: "string",
      loadBalancerClass: "string",
      loadBalancerIP: "string",
      loadBalancerSourceRanges: "strings",
      sessionAffinity: "string",
      sessionAffinityConfig: "object",
      trafficDistribution: "string",
    }),
  },
  "x-kubernetes-validations": [reservedLabelsRule("service")],
} as const satisfies Schema;

/**
 * A node fails to start if its maximum value size exceeds its in-flight request memory limit. On small nodes
 * that limit is one twelfth of the memory above 256 MiB (node/config/memory.ts).
 */
const VALUE_SIZE = "string(self.settings.maxValueSize)";
const MEMORY_FOR_VALUES = `quantity(${VALUE_SIZE}).asApproximateFloat() * 12.0 + double(256 * 1024 * 1024)`;
const MEMORY = "string(self.resources.limits['memory'])";
const IS_MEMORY_LIMITED = `has(self.resources.limits) && 'memory' in self.resources.limits && isQuantity(${MEMORY})`;

/** `zoneInName` (operator/resources/metadata.ts) in CEL. */
const zoneInName = (zone: string): string => `${zone}.lowerAscii().replace('_', '-').replace('.', '-')`;

const rules: readonly ValidationRule[] = [
  {
    rule: "!has(self.service.ports) || self.service.ports.all(p, (p.name != 'plain' || self.access.plaintext) && (p.name != 'redis' || self.redis.enabled))",
    message:
      "service.ports names a port that is disabled. Remove it, or set access.plaintext or redis.enabled",
  },
  {
    rule: `!has(self.settings.maxValueSize) || !isQuantity(${VALUE_SIZE}) || !(${IS_MEMORY_LIMITED}) || quantity(${MEMORY}).asApproximateFloat() >= ${MEMORY_FOR_VALUES}`,
    message:
      "settings.maxValueSize is too large for resources.limits.memory, so the nodes would fail to " +
      "start. The limit must be at least 256Mi plus 12 times maxValueSize",
  },
  {
    rule: "self.size >= self.replication.factor",
    message:
      "size is less than replication.factor. Increase size, or create the cluster with replication: " +
      "{factor: 1, readQuorum: 1, writeQuorum: 1}",
  },
  {
    rule: "!has(self.zones) || self.size >= self.zones.size()",
    message:
      "size is less than the number of zones, but each zone needs a node. Increase size, or list fewer zones",
  },
  {
    rule: `!has(self.zones) || !has(oldSelf.zones) || self.zones.all(a, oldSelf.zones.all(b, a == b || ${zoneInName("a")} != ${zoneInName("b")}))`,
    message:
      "a new zone must differ from the old ones in more than case and punctuation, or their pods would have " +
      "the same names. Remove the old zone first, and wait until its StatefulSet is gone",
  },
  {
    rule: "!has(self.restoreFrom) || has(oldSelf.restoreFrom)",
    message:
      "restoreFrom can only be set when the cluster is created. To restore into an existing cluster, " +
      "create a DynamoRestore",
  },
  {
    rule: "self.partitions == oldSelf.partitions",
    message: "partitions is immutable. Create a new cluster and copy the data",
  },
];

const HAS_NO_VOLUME = "!has(self.status) || !has(self.status.volumeSize)";
const KEEPS_VOLUMES =
  "!has(self.spec.storage.className) || (has(oldSelf.spec.storage.className) && self.spec.storage.className == oldSelf.spec.storage.className)";
const SIZE = "string(self.spec.storage.size)";
const OLD_SIZE = "string(oldSelf.spec.storage.size)";
const IS_NOT_REDUCED = `quantity(${SIZE}).compareTo(quantity(${OLD_SIZE})) >= 0`;
const EXCEEDS_VOLUME_SIZE = `isQuantity(self.status.volumeSize) && quantity(${SIZE}).compareTo(quantity(self.status.volumeSize)) > 0`;

/**
 * Rules that need fields outside the spec. The storage class and size can be changed freely until a volume
 * exists. After that, volumes can be replaced only if there is another replica. A size that no volume has reached
 * can always be lowered, because Kubernetes allows reducing a PVC's request as long as it stays above the capacity.
 */
export const clusterRules: readonly ValidationRule[] = [
  {
    // Kubernetes labels each pod with its StatefulSet's name plus 11 characters, and a label value is limited
    // to 63 characters.
    rule: "!has(self.spec.zones) || self.spec.zones.all(zone, self.metadata.name.size() + 1 + zone.size() <= 52)",
    message:
      "metadata.name and the longest zone name together exceed 51 characters, which is too long for a " +
      "pod. Choose a shorter name",
  },
  {
    rule: "!has(self.spec.tls.ca) || !has(self.spec.tls.ca.secretName) || self.spec.tls.ca.secretName != self.metadata.name + '-ca'",
    message:
      "tls.ca.secretName must not be the cluster's name with the suffix -ca, because the operator manages " +
      "that Secret. Give your CA's Secret another name",
  },
  {
    rule: `${HAS_NO_VOLUME} || self.spec.replication.factor > 1 || ${KEEPS_VOLUMES}`,
    message:
      "storage.className cannot be changed with replication.factor 1, because no other replica could refill " +
      "a new volume. Restore a backup into a new cluster",
  },
  {
    rule: `${HAS_NO_VOLUME} || self.spec.replication.factor > 1 || !isQuantity(${SIZE}) || !isQuantity(${OLD_SIZE}) || ${IS_NOT_REDUCED} || (${EXCEEDS_VOLUME_SIZE})`,
    message:
      "storage.size cannot be reduced with replication.factor 1, because no other replica could refill a new " +
      "volume. Use a size above status.volumeSize, the current volume size",
  },
];

export const specSchema = {
  type: "object",
  description: "Desired state of the cluster.",
  properties: {
    size: {
      type: "integer",
      description:
        "Number of nodes. It can be changed at any time, including with kubectl scale, without downtime.",
      default: 3,
      minimum: 1,
      maximum: 100,
    },
    replication,
    partitions: {
      type: "integer",
      description:
        "Q: number of partitions in the ring, a power of two. Immutable. Choose 1024 if the cluster may grow " +
        "beyond 30 nodes.",
      default: 256,
      minimum: 8,
      maximum: 4_096,
      "x-kubernetes-validations": [
        {
          rule: "self in [8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]",
          message: "partitions must be a power of two. If in doubt, use 256",
        },
      ],
    },
    zones: {
      type: "array",
      description:
        "Zones to spread nodes and replicas across, as values of the hosts' label topologyKey. After a change, the " +
        "new nodes join before the old ones leave. In the names of pods, a zone appears in lower case, with " +
        "hyphens for dots and underscores.",
      minItems: 1,
      maxItems: 9,
      items: {
        type: "string",
        minLength: 1,
        maxLength: 40,
        pattern: "^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$",
      },
      "x-kubernetes-list-type": "set",
      "x-kubernetes-validations": [
        {
          rule: `self.all(a, self.exists_one(b, ${zoneInName("a")} == ${zoneInName("b")}))`,
          message:
            "zones must differ in more than case and punctuation, or their pods would have the same names. " +
            "List only one of them",
        },
      ],
    },
    topologyKey: {
      type: "string",
      description:
        "The label that gives the zone of a host, or its rack. Defaults to topology.kubernetes.io/zone.",
      maxLength: 317,
      pattern: "^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$",
    },
    storage,
    resources,
    image: {
      type: "string",
      description: "Container image of the nodes. Defaults to the operator's image.",
      minLength: 1,
      maxLength: 512,
      pattern: "^\\S+$",
    },
    imagePullPolicy: {
      type: "string",
      description: "Image pull policy, as in a pod spec.",
      enum: ["Always", "IfNotPresent", "Never"],
      default: "IfNotPresent",
    },
    imagePullSecrets: {
      type: "array",
      description: "The Secrets needed to pull the image, as in a pod spec.",
      maxItems: 8,
      items: { type: "object", required: ["name"], properties: { name: name("Name of the Secret.") } },
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["name"],
    },
    update: {
      type: "object",
      description: "How changes reach the pods.",
      default: { policy: "OnSpecChange", canarySeconds: 120 },
      properties: {
        policy: {
          type: "string",
          description:
            "Whether an operator upgrade may restart nodes. OnSpecChange: nodes restart only after a spec " +
            "change. Automatic: an operator upgrade may restart them too.",
          enum: ["OnSpecChange", "Automatic"],
          default: "OnSpecChange",
        },
        canarySeconds: {
          type: "integer",
          description:
            "How long the first updated pod must run without a crash before any other pod is updated, in seconds.",
          default: 120,
          minimum: 0,
          maximum: 86_400,
        },
      },
    },
    paused: {
      type: "boolean",
      description: "Pauses reconciliation. The operator makes no changes but continues to report status.",
      default: false,
    },
    hibernated: {
      type: "boolean",
      description:
        "Stops all pods and suspends backups. The volumes, Services and Secrets are kept. Unset it to resume.",
    },
    disruptionBudget: {
      type: "object",
      description: "The PodDisruptionBudget, which allows an eviction only if it costs no quorum.",
      default: { enabled: true },
      properties: {
        enabled: {
          type: "boolean",
          description: "Whether to create it. Ignored if size or replication.factor is 1.",
          default: true,
        },
      },
    },
    settings: settingsSchema,
    buckets: bucketsSchema,
    backup: backupSchema,
    access: accessSchema,
    redis: redisSchema,
    tls: tlsSchema,
    network: networkSchema,
    restoreFrom: restoreFromSchema,
    service,
    pod: podSchema,
    jobPod: jobPodSchema,
    inheritedMetadata: inheritedMetadataSchema,
  },
  "x-kubernetes-validations": rules,
} as const satisfies Schema;
