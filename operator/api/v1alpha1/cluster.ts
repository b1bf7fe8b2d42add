import { accessSchema, networkSchema, redisSchema, tlsSchema } from "./access-schema.ts";
import { backupSchema, restoreFromSchema } from "./backup.ts";
import { podSchema, settingsSchema, stringMap } from "./pod.ts";
import type { FromSchema, Schema, ValidationRule } from "./schema-type.ts";
import type { statusSchema } from "./status-schema.ts";

/**
 * The DynamoCluster resource. The types describe it as the API server returns it, with defaults applied.
 *
 * Every spec field except `size` is optional, and every validation message says how to fix the problem. The
 * API server rejects changes to N, Q and the zones, and to the storage class once a volume exists.
 */

export const API_GROUP = "dynamokv.io";
export const API_VERSION = "v1alpha1";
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

/** Bucket settings, with the same fields and bounds as the admin API (common/api/admin.ts). */
const bucketsSchema = {
  type: "array",
  description:
    "Settings of buckets, for writes that say nothing themselves. A bucket needs none. The operator removes settings that are not in this list.",
  maxItems: 256,
  items: {
    type: "object",
    required: ["name"],
    properties: {
      name: {
        type: "string",
        description: "Name of the bucket, in printable ASCII.",
        minLength: 1,
        maxLength: 255,
        pattern: "^[ -~]+$",
      },
      ttlSeconds: {
        type: "integer",
        description: "How long values live, in seconds. If missing, they live for ever.",
        minimum: 1,
        maximum: 315_360_000,
      },
      maxAgeSeconds: {
        type: "integer",
        description: "How long renewals can make values live, in seconds. If missing, it is ttlSeconds.",
        minimum: 1,
        maximum: 315_360_000,
      },
      conflicts: {
        type: "string",
        description:
          "latest: readers see only the latest of values that were written concurrently. An acknowledged value can vanish. If missing, readers see all of them.",
        enum: ["latest"],
      },
    },
    "x-kubernetes-validations": [
      {
        rule: "!has(self.maxAgeSeconds) || (has(self.ttlSeconds) && self.ttlSeconds <= self.maxAgeSeconds)",
        message:
          "maxAgeSeconds needs a ttlSeconds beside it, and must not be less. Raise it, or leave it out",
      },
    ],
  },
  "x-kubernetes-list-type": "map",
  "x-kubernetes-list-map-keys": ["name"],
} as const satisfies Schema;


/** The memory request must cover normal load. The limit must also cover the peaks caused by large values. */
const MIN_MEMORY = { requests: "256Mi", limits: "384Mi" } as const;

const quantity = (description: string) =>
  ({
    type: "string",
    description,
    maxLength: 32,
    "x-kubernetes-validations": [
      { rule: "isQuantity(self)", message: "not a quantity: use a number with a unit, such as 10Gi" },
    ],
  }) as const satisfies Schema;

const quorum = (description: string) =>
  ({
    type: "integer",
    description: `${description}, if the request sets no other number.`,
    default: 2,
    minimum: 1,
    maximum: 7,
  }) as const satisfies Schema;

const replication = {
  type: "object",
  description: "How many copies each key has, and how many must answer.",
  default: { factor: 3, readQuorum: 2, writeQuorum: 2 },
  properties: {
    // Not named `n`, because YAML parses an unquoted `n` as false.
    factor: {
      type: "integer",
      description: "N: copies of each key, on different nodes. Cannot be changed later.",
      default: 3,
      minimum: 1,
      maximum: 7,
    },
    readQuorum: quorum("R: copies that must answer a read"),
    writeQuorum: quorum("W: copies that must store a write"),
  },
  "x-kubernetes-validations": [
    {
      rule: "self.readQuorum <= self.factor",
      message:
        "replication.readQuorum is larger than replication.factor, the number of copies. Lower it, or create the cluster with a larger factor",
    },
    {
      rule: "self.writeQuorum <= self.factor",
      message:
        "replication.writeQuorum is larger than replication.factor, the number of copies. Lower it, or create the cluster with a larger factor",
    },
    {
      rule: "self.factor == oldSelf.factor",
      message: "replication.factor cannot be changed. Create a new cluster, and copy the data",
    },
  ],
} as const satisfies Schema;

const storage = {
  type: "object",
  description: "The volume of each node.",
  default: { size: "10Gi", reclaimPolicy: "Retain", whenScaled: "Delete" },
  properties: {
    size: {
      ...quantity(
        "Size of each node's volume. You can raise it. If no volume has reached it, you can lower it again.",
      ),
      default: "10Gi",
    },
    className: {
      type: "string",
      description:
        "StorageClass of the volumes. If missing, Kubernetes uses its default class. Cannot be changed once there is a volume.",
      minLength: 1,
      maxLength: 253,
    },
    reclaimPolicy: {
      type: "string",
      description:
        "Whether the volumes and the Secret outlive the DynamoCluster. A new one of the same name then takes them over.",
      enum: ["Retain", "Delete"],
      default: "Retain",
    },
    whenScaled: {
      type: "string",
      description:
        "What happens to a node's volume after you have lowered size and the node has delivered all its data. Delete a retained volume yourself before you raise size again.",
      enum: ["Retain", "Delete"],
      default: "Delete",
    },
  },
  "x-kubernetes-validations": [
    {
      rule: "!isQuantity(self.size) || quantity(self.size).compareTo(quantity('64Mi')) >= 0",
      message: "storage.size is below 64Mi, which is too little for a node. Use at least 64Mi",
    },
  ],
} as const satisfies Schema;

const quantities = {
  type: "object",
  additionalProperties: {
    "x-kubernetes-int-or-string": true,
    maxLength: 32,
    "x-kubernetes-validations": [
      {
        rule: "isQuantity(string(self))",
        message: "not a quantity: use a number with a unit, such as 512Mi",
      },
    ],
  },
  maxProperties: 8,
} as const satisfies Schema;

const REQUEST = "string(self.requests[name])";
const LIMIT = "string(self.limits[name])";
const IS_WITHIN = `!isQuantity(${REQUEST}) || !isQuantity(${LIMIT}) || quantity(${REQUEST}).compareTo(quantity(${LIMIT})) <= 0`;

/** Builds a CEL rule that passes if memory is unset or at least the minimum. */
const enoughMemory = (list: "requests" | "limits"): string => {
  const memory = `string(self.${list}['memory'])`;
  const isEnough = `quantity(${memory}).compareTo(quantity('${MIN_MEMORY[list]}')) >= 0`;
  return `!has(self.${list}) || !('memory' in self.${list}) || !isQuantity(${memory}) || ${isEnough}`;
};

const resources = {
  type: "object",
  description: "CPU and memory of each node's container, as in a pod.",
  default: { requests: { cpu: "100m", memory: "384Mi" } },
  properties: { requests: quantities, limits: quantities },
  "x-kubernetes-validations": [
    {
      rule: enoughMemory("limits"),
      message: `resources.limits.memory is below ${MIN_MEMORY.limits}, so the node would be killed under load. Use at least ${MIN_MEMORY.limits}`,
    },
    {
      rule: enoughMemory("requests"),
      message: `resources.requests.memory is below ${MIN_MEMORY.requests}, which is too little for a node. Use at least ${MIN_MEMORY.requests}`,
    },
    {
      rule: `!has(self.requests) || !has(self.limits) || self.requests.all(name, !(name in self.limits) || ${IS_WITHIN})`,
      message:
        "resources.requests has more than resources.limits, so Kubernetes would make no pod. Lower the request, or raise the limit",
    },
  ],
} as const satisfies Schema;

const service = {
  type: "object",
  description: "The Service that clients connect to.",
  default: { type: "ClusterIP" },
  properties: {
    type: {
      type: "string",
      description:
        "As in a Service. With LoadBalancer and NodePort, clients outside of Kubernetes reach it. Name the address in tls.names.",
      enum: ["ClusterIP", "NodePort", "LoadBalancer"],
      default: "ClusterIP",
    },
    annotations: stringMap("Annotations of the Service, for example for a load balancer."),
  },
} as const satisfies Schema;

/**
 * A node fails to start if its maximum value size exceeds its in-flight request memory limit. On small nodes
 * that limit is one twelfth of the memory above 256 MiB (node/config/memory.ts).
 */
const MEMORY_FOR_VALUES = "double(self.settings.maxValueBytes * 12 + 256 * 1024 * 1024)";
const MEMORY = "string(self.resources.limits['memory'])";
const IS_MEMORY_LIMITED = `has(self.resources.limits) && 'memory' in self.resources.limits && isQuantity(${MEMORY})`;

const rules: readonly ValidationRule[] = [
  {
    rule: `!has(self.settings.maxValueBytes) || !(${IS_MEMORY_LIMITED}) || quantity(${MEMORY}).asApproximateFloat() >= ${MEMORY_FOR_VALUES}`,
    message:
      "settings.maxValueBytes is too large for resources.limits.memory, so no node would start. The limit must be at least 256Mi, plus 12 times maxValueBytes",
  },
  {
    rule: "self.size >= self.replication.factor",
    message:
      "size is less than replication.factor, the number of copies. Raise size, or create the cluster with replication: {factor: 1, readQuorum: 1, writeQuorum: 1}",
  },
  {
    rule: "!has(self.zones) || self.size >= self.zones.size()",
    message:
      "size is less than the number of zones, but each zone needs a node. Raise size, or create the cluster with fewer zones",
  },
  {
    rule: "has(self.zones) == has(oldSelf.zones) && (!has(self.zones) || self.zones == oldSelf.zones)",
    message: "zones cannot be changed, because nodes cannot move between zones. Create a new cluster",
  },
  {
    rule: "!has(self.restoreFrom) || has(oldSelf.restoreFrom)",
    message:
      "restoreFrom is for a new cluster, and cannot be added later. To restore into this one, make a DynamoRestore",
  },
  {
    rule: "self.partitions == oldSelf.partitions",
    message: "partitions cannot be changed. Create a new cluster, and copy the data",
  },
];

const HAS_NO_VOLUME = "!has(self.status) || !has(self.status.volumeSize)";
const SAME_CLASS =
  "has(self.spec.storage.className) == has(oldSelf.spec.storage.className) && (!has(self.spec.storage.className) || self.spec.storage.className == oldSelf.spec.storage.className)";
const GROWS = "quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0";
const HOLDS =
  "isQuantity(self.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) > 0";

/**
 * Rules that need fields outside the spec. The storage class and size can be changed freely until a volume
 * exists. After that, a size that no volume has reached can still be lowered, because Kubernetes allows
 * reducing a PVC's request as long as it stays above the volume's capacity.
 */
export const clusterRules: readonly ValidationRule[] = [
  {
    // Kubernetes labels each pod with its StatefulSet's name plus 11 characters, and a label value is limited
    // to 63 characters.
    rule: "!has(self.spec.zones) || self.spec.zones.all(zone, self.metadata.name.size() + 1 + zone.size() <= 52)",
    message:
      "metadata.name and the longest zone have more than 51 characters together, which is too long for a pod. Choose a shorter name",
  },
  {
    rule: `${HAS_NO_VOLUME} || (${SAME_CLASS})`,
    message:
      "storage.className cannot be changed, because volumes cannot move to another class. Create a new cluster",
  },
  {
    rule: `${HAS_NO_VOLUME} || !isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || ${GROWS} || (${HOLDS})`,
    message:
      "storage.size cannot shrink, because volumes only grow. Use a size above status.volumeSize, which the volumes have now",
  },
];

export const specSchema = {
  type: "object",
  description: "What you want the cluster to be.",
  required: ["size"],
  properties: {
    size: {
      type: "integer",
      description:
        "Number of nodes. Change it at any time, also with kubectl scale. The cluster serves meanwhile.",
      minimum: 1,
      maximum: 100,
    },
    replication,
    partitions: {
      type: "integer",
      description: "Q: slices of the ring, a power of two. Cannot be changed later.",
      default: 256,
      minimum: 8,
      maximum: 4_096,
      "x-kubernetes-validations": [
        {
          rule: "self in [8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]",
          message: "partitions is not a power of two. If in doubt, use 256",
        },
      ],
    },
    zones: {
      type: "array",
      description:
        "Zones for nodes and copies: values of the label topology.kubernetes.io/zone. Cannot be changed later.",
      minItems: 1,
      maxItems: 9,
      items: {
        type: "string",
        minLength: 1,
        maxLength: 40,
        pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$",
      },
      "x-kubernetes-list-type": "set",
    },
    storage,
    resources,
    image: {
      type: "string",
      description: "Image of the nodes. If missing, they use the image of the operator.",
      minLength: 1,
      maxLength: 512,
      pattern: "^\\S+$",
    },
    imagePullPolicy: {
      type: "string",
      description: "As in a pod.",
      enum: ["Always", "IfNotPresent", "Never"],
      default: "IfNotPresent",
    },
    imagePullSecrets: {
      type: "array",
      description: "Names of the Secrets that are needed to pull the image.",
      maxItems: 8,
      items: { type: "string", minLength: 1, maxLength: 253 },
      "x-kubernetes-list-type": "set",
    },
    updatePolicy: {
      type: "string",
      description:
        "Whether an upgrade of the operator may restart nodes. OnSpecChange: no, only a change of the spec. Automatic: yes.",
      enum: ["OnSpecChange", "Automatic"],
      default: "OnSpecChange",
    },
    paused: {
      type: "boolean",
      description: "If true, the operator changes nothing. It still reports the status.",
      default: false,
    },
    disruptionBudget: {
      type: "boolean",
      description:
        "Whether drains take at most one node at a time. Without effect if there is only one node or one copy.",
      default: true,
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
  },
  "x-kubernetes-validations": rules,
} as const satisfies Schema;
