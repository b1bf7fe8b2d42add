import {
  CLI_ENV,
  CONTAINER_DATA_DIRECTORY,
  CONTAINER_SECRET_DIRECTORY,
  type ENV,
  MAX_TIMEOUT_SCALE,
  settingVariable,
} from "../../../common/api/deployment.ts";
import { name } from "./backup.ts";
import { passedThrough } from "./passthrough.ts";
import { quantityBetween } from "./quantity-schema.ts";
import type { Schema, ValidationRule } from "./schema-type.ts";

/**
 * Schemas for node settings and pod customization. The pod fields have the same names as in a pod spec.
 * Validation rules reject the names that the operator reserves, so users cannot override anything that
 * DynamoKV relies on.
 */

/**
 * The node settings that have a field in the spec. The operator passes each of them to the nodes (`SPEC_SETTINGS`).
 * All other settings can be set with `pod.env`.
 */
export const settingsSchema = {
  type: "object",
  description: "Node settings. Changing them triggers a rolling restart.",
  default: { logLevel: "Info" },
  properties: {
    logLevel: {
      type: "string",
      description: "Log level of the nodes.",
      enum: ["Error", "Warn", "Info", "Debug"],
      default: "Info",
    },
    timeoutScale: {
      type: "integer",
      description:
        "Multiplies the timeouts of the nodes, of their probes and of the operator's requests to them. Raise it if the pods' CPUs are slow or throttled. Failures then take that much longer to detect.",
      minimum: 1,
      maximum: MAX_TIMEOUT_SCALE,
    },
    requestTimeoutMs: {
      type: "integer",
      description: "Default request timeout, in milliseconds.",
      minimum: 10,
      maximum: 60_000,
    },
    maxValueSize: {
      ...quantityBetween("settings.maxValueSize", "1Ki", "16Mi"),
      description:
        "Maximum size of a value, from 1Ki to 16Mi. A memory limit must be at least 256Mi plus 12 times this size.",
    },
    maxSiblings: {
      type: "integer",
      description: "Maximum number of siblings per key. A put that would exceed it is rejected.",
      minimum: 2,
      maximum: 10_000,
    },
    readCacheSize: {
      ...quantityBetween("settings.readCacheSize", "0", "64Gi"),
      description: "Size of the read cache, up to 64Gi. 0 disables it.",
    },
    maxRequests: {
      type: "integer",
      description: "Concurrency limit for client reads and, separately, for client writes.",
      minimum: 1,
      maximum: 100_000,
    },
  },
} as const satisfies Schema;

/** For each field of `spec.settings`, the name of the node's setting. Nodes take a quantity in bytes. */
export const SPEC_SETTINGS = Object.fromEntries(
  Object.keys(settingsSchema.properties).map((field) => [field, field.replace(/Size$/, "Bytes")]),
) as Readonly<Record<keyof typeof settingsSchema.properties, string>>;

/** Names that the operator reserves in the node pods. */
export const NODE_CONTAINER = "node";
export const DATA_VOLUME = "data";
export const SECRET_VOLUME = "cluster-secret";
export const POD_NAME_ENV = "POD_NAME";

/** Settings that only the operator may set. */
const SET_BY_OPERATOR: readonly (keyof typeof ENV)[] = [
  "memoryRequestBytes",
  "dataDir",
  "clientListen",
  "adminListen",
  "peerListen",
  "advertiseAddress",
  "advertiseClientAddress",
  "seeds",
  "zone",
  "clusterSecretFile",
  "tlsCertificateFile",
  "tlsKeyFile",
  "tlsIssuerFile",
  "tlsNames",
  "plaintextClientListen",
  "redisListen",
  "probeListen",
  "consoleListen",
  "anonymous",
  "readQuorum",
  "writeQuorum",
];

const toCelList = (values: readonly string[]): string =>
  `[${values.map((value) => `'${value}'`).join(", ")}]`;

const RESERVED_ENV = [
  POD_NAME_ENV,
  CLI_ENV.endpoints,
  CLI_ENV.adminEndpoints,
  CLI_ENV.caFile,
  ...[...SET_BY_OPERATOR, ...Object.values(SPEC_SETTINGS)].map(settingVariable),
];
/** GitOps tools may prune what has the label `instance` (operator/resources/metadata.ts). */
const RESERVED_LABELS = ["name", "component", "managed-by", "instance"].map(
  (label) => `app.kubernetes.io/${label}`,
);
const RESERVED_VOLUMES = [DATA_VOLUME, SECRET_VOLUME];
const RESERVED_PATHS = [CONTAINER_DATA_DIRECTORY, CONTAINER_SECRET_DIRECTORY];
/** Matches any spelling of a path separator: `/etc/./dynamokv/` and `//etc/dynamokv` are `/etc/dynamokv`. */
const SLASH = "/+([.]/+)*";
const RESERVED_PATH_PATTERN = `^([.]?${SLASH})?(${RESERVED_PATHS.map((path) => path.slice(1).replaceAll("/", SLASH)).join("|")})(/|$)`;

export const stringMap = (description: string) =>
  ({
    type: "object",
    description,
    additionalProperties: { type: "string" },
    maxProperties: 64,
  }) as const satisfies Schema;

/** A map whose values must be valid label values. */
export const labelMap = (description: string) =>
  ({
    ...stringMap(description),
    additionalProperties: {
      type: "string",
      maxLength: 63,
      pattern: "^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$",
    },
  }) as const satisfies Schema;

const passthroughObject = (description: string) =>
  ({ type: "object", description, "x-kubernetes-preserve-unknown-fields": true }) as const satisfies Schema;

/** A list of Kubernetes objects that requires `key` and passes all other fields through. */
const passthroughList = (key: string, description: string): Schema => ({
  type: "array",
  description,
  maxItems: 32,
  items: {
    type: "object",
    description: "As in a pod spec.",
    required: [key],
    properties: { [key]: { type: "string", maxLength: 512 } },
    "x-kubernetes-preserve-unknown-fields": true,
  },
  "x-kubernetes-list-type": "atomic",
});

/** The fields that Job pods inherit from `pod`, unless `jobPod` replaces them. */
export const sharedPodFields = {
  nodeSelector: labelMap("Node selector of the pods."),
  ...passedThrough("a pod spec", {
    dnsConfig: "object",
    dnsPolicy: "string",
    hostAliases: "objects",
    hostUsers: "boolean",
    os: "object",
    preemptionPolicy: "string",
    priorityClassName: "string",
    runtimeClassName: "string",
    schedulerName: "string",
    tolerations: "objects",
  }),
} as const;

/** The other fields of `pod` that are copied into the node pods as they are. */
export const nodePodFields = passedThrough("a pod spec", {
  automountServiceAccountToken: "boolean",
  enableServiceLinks: "boolean",
  hostIPC: "boolean",
  hostPID: "boolean",
  readinessGates: "objects",
  resourceClaims: "objects",
  resources: "object",
  schedulingGates: "objects",
  schedulingGroup: "object",
  shareProcessNamespace: "boolean",
});

export const podSchema = {
  type: "object",
  description: "Customization of the node pods. Names that the operator reserves are rejected.",
  default: {},
  properties: {
    labels: labelMap("Labels added to the pods."),
    annotations: stringMap("Annotations added to the pods."),
    ...sharedPodFields,
    ...nodePodFields,
    serviceAccountName: name(
      "ServiceAccount of the pods. It must have the label `dynamokv.io/allow-pods=true`. Defaults to one " +
        "without permissions.",
    ),
    affinity: passthroughObject(
      "Affinity, as in a pod spec. The operator adds the zone constraint, or without zones a preference for distinct ones.",
    ),
    topologySpreadConstraints: {
      ...passthroughList(
        "topologyKey",
        "As in a pod spec. Replaces the default, an even spread over the hosts that is required for pods without a " +
          "volume and preferred for the others. labelSelector defaults to the pods of this cluster.",
      ),
      maxItems: 8,
    },
    securityContext: passthroughObject(
      "As in a pod spec. Each field overrides the same field of the default: runAsNonRoot, the " +
        "RuntimeDefault seccomp profile, and fsGroup 1000.",
    ),
    omitFsGroup: {
      type: "boolean",
      description: "Whether to omit the default fsGroup, on platforms that assign one, such as OpenShift.",
    },
    terminationGracePeriodSeconds: {
      type: "integer",
      description:
        "Termination grace period, as in a pod spec. Defaults to 30 times `settings.timeoutScale`.",
      minimum: 10,
    },
    env: passthroughList("name", "Additional environment variables of the node container."),
    volumeMounts: passthroughList("mountPath", "Additional volume mounts of the node container."),
    volumes: passthroughList("name", "Additional volumes, as in a pod spec."),
    containers: passthroughList("name", "Sidecar containers, as in a pod spec."),
    initContainers: passthroughList("name", "Init containers, as in a pod spec."),
  },
  "x-kubernetes-validations": [
    ...reservedNameRules("pod"),
    {
      rule: `!has(self.containers) || self.containers.all(c, c.name != '${NODE_CONTAINER}')`,
      message: `pod.containers must not use the name ${NODE_CONTAINER}, which is reserved for the DynamoKV container`,
    },
    {
      rule: `!has(self.initContainers) || self.initContainers.all(c, c.name != '${NODE_CONTAINER}')`,
      message:
        `pod.initContainers must not use the name ${NODE_CONTAINER}, which is reserved for the DynamoKV ` +
        "container",
    },
  ],
} as const satisfies Schema;

export const jobPodSchema = {
  type: "object",
  description:
    "Customization of the backup, archive and restore pods. They inherit securityContext from `pod`, and every field " +
    "below except affinity, resources, volumeMounts, volumes and initContainers. Labels, annotations and env " +
    "are merged by name; the other fields replace the inherited value.",
  properties: {
    labels: podSchema.properties.labels,
    annotations: podSchema.properties.annotations,
    ...sharedPodFields,
    affinity: passthroughObject("Affinity, as in a pod spec."),
    resources: passthroughObject(
      "As in a pod spec. Each amount overrides the same amount of the default: requests of 100m CPU and " +
        "256Mi memory, and a memory limit of 512Mi.",
    ),
    env: passthroughList("name", "Additional environment variables, for example for a proxy."),
    volumeMounts: passthroughList("mountPath", "Additional volume mounts."),
    volumes: podSchema.properties.volumes,
    initContainers: passthroughList(
      "name",
      "Init containers, as in a pod spec. Use `restartPolicy: Always` for a sidecar.",
    ),
  },
  "x-kubernetes-validations": reservedNameRules("jobPod"),
} as const satisfies Schema;

export const inheritedMetadataSchema = {
  type: "object",
  description:
    "Labels and annotations for every object that the operator generates in the cluster's namespace, " +
    "including pods, PVCs and Secrets. Changing them triggers a rolling restart.",
  properties: {
    labels: labelMap("Labels added to the objects."),
    annotations: stringMap("Annotations added to the objects."),
  },
  "x-kubernetes-validations": [
    reservedLabelsRule("inheritedMetadata"),
    reservedAnnotationsRule("inheritedMetadata"),
  ],
} as const satisfies Schema;

function reservedNameRules(field: string): readonly ValidationRule[] {
  return [
    reservedLabelsRule(field),
    reservedAnnotationsRule(field),
    {
      rule: `!has(self.env) || self.env.all(e, !(e.name in ${toCelList(RESERVED_ENV)}))`,
      message:
        `${field}.env contains a variable that the operator sets. Use the matching field in spec.settings ` +
        "or spec.replication if there is one; otherwise it cannot be changed",
    },
    {
      rule: `!has(self.volumes) || self.volumes.all(v, !(v.name in ${toCelList(RESERVED_VOLUMES)}))`,
      message: `${field}.volumes must not use a reserved name (${RESERVED_VOLUMES.join(", ")})`,
    },
    {
      rule: `!has(self.volumeMounts) || self.volumeMounts.all(m, !m.mountPath.matches('${RESERVED_PATH_PATTERN}|(^|/)[.][.](/|$)'))`,
      message:
        `${field}.volumeMounts must not use a path that contains .. or lies in a reserved directory ` +
        `(${RESERVED_PATHS.join(", ")})`,
    },
  ];
}

export function reservedLabelsRule(field: string): ValidationRule {
  return {
    rule: `!has(self.labels) || self.labels.all(k, !(k in ${toCelList(RESERVED_LABELS)}) && !k.startsWith('dynamokv.io/'))`,
    message: `${field}.labels must not use the prefix dynamokv.io/ or a reserved label (${RESERVED_LABELS.join(", ")})`,
  };
}

export function reservedAnnotationsRule(field: string): ValidationRule {
  return {
    rule: "!has(self.annotations) || self.annotations.all(k, !k.startsWith('dynamokv.io/'))",
    message: `${field}.annotations must not use the prefix dynamokv.io/, which the operator reserves`,
  };
}
