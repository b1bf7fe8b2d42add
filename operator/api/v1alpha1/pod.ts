import {
  CLI_ENV,
  CONTAINER_DATA_DIRECTORY,
  CONTAINER_SECRET_DIRECTORY,
  CONTAINER_TEMPORARY_DIRECTORY,
  ENV,
  type SettingName,
} from "../../../common/api/deployment.ts";
import type { Schema } from "./schema-type.ts";

/**
 * Schemas for node settings and pod customization. The pod fields have the same names as in a pod spec.
 * Validation rules reject the names that the operator reserves, so users cannot override anything that
 * DynamoKV relies on.
 */


/**
 * The node settings that have a field in the spec, under the same names. The operator passes each of them to
 * the nodes. All other settings can be set with `pod.env`.
 */
export const settingsSchema = {
  type: "object",
  description: "Settings of the nodes. A change restarts them one after the other.",
  default: { logLevel: "info" },
  properties: {
    logLevel: {
      type: "string",
      description: "How much the nodes log.",
      enum: ["error", "warn", "info", "debug"],
      default: "info",
    },
    requestTimeoutMs: {
      type: "integer",
      description: "Timeout in milliseconds of requests that set none.",
      minimum: 10,
      maximum: 60_000,
    },
    maxValueBytes: {
      type: "integer",
      description: "Length of the longest value, in bytes.",
      minimum: 1_024,
      maximum: 16_777_216,
    },
    maxSiblings: {
      type: "integer",
      description: "If a put would leave more siblings, it is refused.",
      minimum: 2,
      maximum: 10_000,
    },
    readCacheBytes: {
      type: "integer",
      description: "Memory for recently read records, in bytes. 0 turns it off.",
      minimum: 0,
      maximum: 68_719_476_736,
    },
    maxRequests: {
      type: "integer",
      description: "Concurrency limit for client reads, and for writes.",
      minimum: 1,
      maximum: 100_000,
    },
  },
} as const satisfies Schema;

export const OFFERED_SETTINGS = Object.keys(
  settingsSchema.properties,
) as readonly (keyof typeof settingsSchema.properties)[];

/** Names that the operator reserves in the node pods. */
export const NODE_CONTAINER = "node";
export const DATA_VOLUME = "data";
export const SECRET_VOLUME = "cluster-secret";
export const TEMPORARY_VOLUME = "tmp";
export const POD_NAME_ENV = "POD_NAME";
/** Read by the C library's allocator, which manages all memory outside the JavaScript heap. */
export const MMAP_THRESHOLD_ENV = "MALLOC_MMAP_THRESHOLD_";

/** Settings that have their own spec field or that only the operator may set. */
const SET_BY_OPERATOR: readonly SettingName[] = [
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
  ...OFFERED_SETTINGS,
];

const wordsOf = (words: readonly string[]): string => `[${words.map((word) => `'${word}'`).join(", ")}]`;

const ENV_TAKEN = [
  POD_NAME_ENV,
  MMAP_THRESHOLD_ENV,
  CLI_ENV.endpoints,
  CLI_ENV.adminEndpoints,
  CLI_ENV.caFile,
  ...SET_BY_OPERATOR.map((name) => ENV[name]),
];
const VOLUMES_TAKEN = [DATA_VOLUME, SECRET_VOLUME, TEMPORARY_VOLUME];
const PATHS_TAKEN = [CONTAINER_DATA_DIRECTORY, CONTAINER_SECRET_DIRECTORY, CONTAINER_TEMPORARY_DIRECTORY];
/** Matches any spelling of a path separator: `/etc/./dynamokv/` and `//etc/dynamokv` are `/etc/dynamokv`. */
const SLASH = "/+([.]/+)*";
const IN_PATH_TAKEN = `^([.]?${SLASH})?(${PATHS_TAKEN.map((path) => path.slice(1).replaceAll("/", SLASH)).join("|")})(/|$)`;

export const stringMap = (description: string) =>
  ({
    type: "object",
    description,
    additionalProperties: { type: "string", maxLength: 1_024 },
    maxProperties: 64,
  }) as const satisfies Schema;

/** A map whose values must be valid label values. */
const labelMap = (description: string) =>
  ({
    ...stringMap(description),
    additionalProperties: {
      type: "string",
      maxLength: 63,
      pattern: "^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$",
    },
  }) as const satisfies Schema;

const asInPod = (type: "object", description: string) =>
  ({ type, description, "x-kubernetes-preserve-unknown-fields": true }) as const satisfies Schema;

/** A list of Kubernetes objects that requires `key` and passes all other fields through. */
const listAsInPod = (key: string, description: string): Schema => ({
  type: "array",
  description,
  maxItems: 32,
  items: {
    type: "object",
    description: "As in a pod.",
    required: [key],
    properties: { [key]: { type: "string", maxLength: 512 } },
    "x-kubernetes-preserve-unknown-fields": true,
  },
  "x-kubernetes-list-type": "atomic",
});

export const podSchema = {
  type: "object",
  description: "Additions to the nodes' pods. Names that the operator uses itself are refused.",
  default: { terminationGracePeriodSeconds: 30 },
  properties: {
    labels: labelMap("Labels added to the pods."),
    annotations: stringMap("Annotations added to the pods."),
    nodeSelector: labelMap("Hosts that the pods may run on."),
    tolerations: {
      type: "array",
      description: "As in a pod.",
      maxItems: 32,
      items: asInPod("object", "As in a pod."),
      "x-kubernetes-list-type": "atomic",
    },
    affinity: asInPod("object", "As in a pod. The operator adds the zones."),
    topologySpreadConstraints: {
      ...listAsInPod(
        "topologyKey",
        "As in a pod. They replace the default, which prefers distinct hosts. Without labelSelector, the pods of this cluster count.",
      ),
      maxItems: 8,
    },
    priorityClassName: { type: "string", description: "As in a pod.", maxLength: 253 },
    securityContext: asInPod(
      "object",
      "As in a pod, in place of the operator's own, which sets fsGroup. Without fsGroup, the platform must give the nodes a group that can read their Secret, as OpenShift does.",
    ),
    terminationGracePeriodSeconds: {
      type: "integer",
      description: "As in a pod.",
      default: 30,
      minimum: 10,
      maximum: 600,
    },
    env: listAsInPod("name", "Environment variables added to the nodes' containers, as in a container."),
    volumeMounts: listAsInPod("mountPath", "Added to the nodes' containers, as in a container."),
    volumes: listAsInPod("name", "Added to the pods, as in a pod."),
    containers: listAsInPod("name", "Run beside the node in each pod, as in a pod."),
    initContainers: listAsInPod("name", "Run before the node in each pod, as in a pod."),
  },
  "x-kubernetes-validations": [
    {
      rule: "!has(self.labels) || self.labels.all(k, !k.startsWith('app.kubernetes.io/') && !k.startsWith('dynamokv.io/'))",
      message:
        "pod.labels must not begin with app.kubernetes.io/ or dynamokv.io/. The operator finds its pods by these labels. Choose other names",
    },
    {
      rule: "!has(self.annotations) || self.annotations.all(k, !k.startsWith('dynamokv.io/'))",
      message:
        "pod.annotations must not begin with dynamokv.io/. The operator uses these annotations. Choose other names",
    },
    {
      rule: `!has(self.env) || self.env.all(e, !(e.name in ${wordsOf(ENV_TAKEN)}))`,
      message:
        "pod.env has a variable that the operator sets. If spec.settings or spec.replication has a field for it, use that. Else it cannot be changed",
    },
    {
      rule: `!has(self.containers) || self.containers.all(c, c.name != '${NODE_CONTAINER}')`,
      message: `pod.containers has the name ${NODE_CONTAINER}, which is DynamoKV's own container. Choose another name`,
    },
    {
      rule: `!has(self.initContainers) || self.initContainers.all(c, c.name != '${NODE_CONTAINER}')`,
      message: `pod.initContainers has the name ${NODE_CONTAINER}, which is DynamoKV's own container. Choose another name`,
    },
    {
      rule: `!has(self.volumes) || self.volumes.all(v, !(v.name in ${wordsOf(VOLUMES_TAKEN)}))`,
      message: `pod.volumes has a name that the operator uses (${VOLUMES_TAKEN.join(", ")}). Choose another name`,
    },
    {
      rule: `!has(self.volumeMounts) || self.volumeMounts.all(m, !m.mountPath.matches('${IN_PATH_TAKEN}|(^|/)[.][.](/|$)'))`,
      message: `pod.volumeMounts has a path with .. in it, or one that the operator uses (${PATHS_TAKEN.join(", ")}). Choose another path`,
    },
  ],
} as const satisfies Schema;
