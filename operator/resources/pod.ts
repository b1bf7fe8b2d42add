import type {
  V1Affinity,
  V1Container,
  V1EnvVar,
  V1PodSecurityContext,
  V1PodSpec,
  V1PodTemplateSpec,
  V1Probe,
  V1ResourceRequirements,
  V1TopologySpreadConstraint,
  V1Volume,
  V1VolumeMount,
} from "@kubernetes/client-node";
import {
  ADMIN_PORT,
  ISSUER_FIELD,
  CA_FIELD,
  CLIENT_PORT,
  CONSOLE_PORT,
  CONTAINER_DATA_DIRECTORY,
  CONTAINER_SECRET_DIRECTORY,
  CONTAINER_SECRET_FILE,
  ENV,
  LIVENESS_PATH,
  NODE_COMMAND,
  PEER_PORT,
  READINESS_PATH,
  REDIS_PORT,
  SECRET_FIELD,
  TLS_ADMIN_PORT,
  TLS_CLIENT_PORT,
} from "../../common/api/deployment.ts";
import { parseQuantity } from "../api/quantity.ts";
import {
  HOST_NAME_LABEL,
  TEMPLATE_HASH,
  TOPOLOGY_ZONE_LABEL,
  ZONE_LABEL,
} from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import {
  DATA_VOLUME,
  NODE_CONTAINER,
  nodePodFields,
  POD_NAME_ENV,
  SECRET_VOLUME,
  sharedPodFields,
} from "../api/v1beta1/pod.ts";
import { nodeSettings } from "./config-map.ts";
import {
  caSecretName,
  certificateNames,
  clientHost,
  configMapName,
  computeDigest,
  nodesServiceName,
  objectLabels,
  secretName,
  selectorLabels,
  serviceAccountName,
  withInherited,
} from "./metadata.ts";

/**
 * Builds the pod template of a node. The pod meets the restricted Pod Security Standard and has a read-only
 * root file system. It has no emptyDir, because `kubectl drain` and the cluster autoscaler refuse to evict those.
 *
 * The template is annotated with a digest of itself, which rollouts compare.
 */

export interface PodTemplateInput {
  readonly zone: string;
  readonly image: string;
  /** A pod whose fields for choosing a host replace those of the spec. */
  readonly placedLike?: V1PodSpec | undefined;
}

const PLACEMENT_FIELDS = ["nodeSelector", "affinity", "tolerations", "topologySpreadConstraints"] as const;

/** Fields that are passed through from `spec.pod`. The API server validates them as part of the pod. */
interface PodOverrides {
  readonly env?: V1EnvVar[];
  readonly volumeMounts?: V1VolumeMount[];
  readonly volumes?: V1Volume[];
  readonly containers?: V1Container[];
  readonly initContainers?: V1Container[];
  readonly topologySpreadConstraints?: V1TopologySpreadConstraint[];
  readonly securityContext?: V1PodSecurityContext;
}

function podOverrides(cluster: DynamoCluster): PodOverrides {
  return cluster.spec.pod as unknown as PodOverrides;
}

/** The group of the image's user. Volumes are owned by this group. */
const FS_GROUP = 1000;

/** Applies to every pod of the cluster. Overriding one field keeps the defaults of the others. */
export function podSecurity(cluster: DynamoCluster): V1PodSecurityContext {
  return {
    runAsNonRoot: true,
    ...(cluster.spec.pod.omitFsGroup === true ? {} : { fsGroup: FS_GROUP }),
    fsGroupChangePolicy: "OnRootMismatch",
    seccompProfile: { type: "RuntimeDefault" },
    ...podOverrides(cluster).securityContext,
  };
}

/** Makes `kubectl logs` and `kubectl exec` default to the node container even if the user adds sidecars. */
const DEFAULT_CONTAINER = { "kubectl.kubernetes.io/default-container": NODE_CONTAINER };
const DEFAULT_RESOURCES = { requests: { cpu: "100m", memory: "384Mi" } };
/** Exceeds a node's shutdown delay plus its waits for clients and storage. */
const TERMINATION_GRACE_SECONDS = 30;

export function podTemplate(cluster: DynamoCluster, input: PodTemplateInput): V1PodTemplateSpec {
  const { pod, settings } = cluster.spec;
  const overrides = podOverrides(cluster);
  const template: V1PodTemplateSpec = {
    metadata: withInherited(cluster, {
      labels: {
        ...pod.labels,
        ...objectLabels(cluster),
        ...(input.zone === "" ? {} : { [ZONE_LABEL]: input.zone }),
      },
      annotations: { ...DEFAULT_CONTAINER, ...pod.annotations },
    }),
    spec: {
      serviceAccountName: pod.serviceAccountName ?? serviceAccountName(cluster),
      automountServiceAccountToken: false,
      enableServiceLinks: false,
      terminationGracePeriodSeconds:
        pod.terminationGracePeriodSeconds ?? TERMINATION_GRACE_SECONDS * (settings.timeoutScale ?? 1),
      securityContext: podSecurity(cluster),
      topologySpreadConstraints: spreadConstraints(cluster),
      ...(overrides.initContainers === undefined ? {} : { initContainers: overrides.initContainers }),
      containers: [container(cluster, input), ...(overrides.containers ?? [])],
      volumes: [
        secretVolume(cluster, [CA_FIELD, ISSUER_FIELD], cluster.spec.tls.secretName),
        ...(overrides.volumes ?? []),
      ],
      ...placement(cluster, input.zone),
      ...pickFields(pod, { ...sharedPodFields, ...nodePodFields }),
    },
  };
  if (input.placedLike !== undefined)
    for (const field of PLACEMENT_FIELDS) {
      delete template.spec![field];
      if (field in input.placedLike) Object.assign(template.spec!, { [field]: input.placedLike[field] });
    }
  const hash = computeDigest(template);
  return {
    ...template,
    metadata: {
      ...template.metadata,
      annotations: { ...template.metadata!.annotations, [TEMPLATE_HASH]: hash },
    },
  };
}

/** The fields of `source` that have a schema in `fields`. */
export function pickFields(source: object, fields: object): object {
  return Object.fromEntries(Object.entries(source).filter(([name]) => name in fields));
}

function container(cluster: DynamoCluster, { zone, image }: PodTemplateInput): V1Container {
  const { imagePullPolicy, resources } = cluster.spec;
  const scale = cluster.spec.settings.timeoutScale ?? 1;
  const overrides = podOverrides(cluster);
  return {
    name: NODE_CONTAINER,
    image,
    imagePullPolicy,
    args: [NODE_COMMAND],
    env: [...environment(cluster, zone), ...(overrides.env ?? [])],
    envFrom: [{ configMapRef: { name: configMapName(cluster) } }],
    ports: [
      { name: "client", containerPort: TLS_CLIENT_PORT },
      ...(cluster.spec.access.plaintext ? [{ name: "plain", containerPort: CLIENT_PORT }] : []),
      ...(cluster.spec.redis.enabled ? [{ name: "redis", containerPort: REDIS_PORT }] : []),
      { name: "admin", containerPort: TLS_ADMIN_PORT },
      { name: "probes", containerPort: ADMIN_PORT },
      { name: "peer", containerPort: PEER_PORT },
    ],
    resources: withDefaultResources(resources, DEFAULT_RESOURCES),
    // Surfaces a crashing node's last log lines in the pod status, and from there in the cluster status.
    terminationMessagePolicy: "FallbackToLogsOnError",
    securityContext: {
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ["ALL"] },
    },
    startupProbe: probe(LIVENESS_PATH, {
      periodSeconds: 1,
      failureThreshold: 300,
      ...(scale > 1 && { timeoutSeconds: scale }),
    }),
    livenessProbe: probe(LIVENESS_PATH, {
      periodSeconds: 10,
      failureThreshold: 6,
      timeoutSeconds: 5 * scale,
    }),
    readinessProbe: probe(READINESS_PATH, {
      periodSeconds: 2,
      failureThreshold: 2,
      timeoutSeconds: 2 * scale,
    }),
    volumeMounts: [
      { name: DATA_VOLUME, mountPath: CONTAINER_DATA_DIRECTORY },
      { name: SECRET_VOLUME, mountPath: CONTAINER_SECRET_DIRECTORY, readOnly: true },
      ...(overrides.volumeMounts ?? []),
    ],
  };
}

/** The advertised address contains the pod's name, which peers may learn before it resolves in DNS. */
function environment(cluster: DynamoCluster, zone: string): V1EnvVar[] {
  const { metadata, spec } = cluster;
  const { namespace } = metadata;
  return [
    { name: POD_NAME_ENV, valueFrom: { fieldRef: { fieldPath: "metadata.name" } } },
    { name: ENV.dataDir, value: CONTAINER_DATA_DIRECTORY },
    { name: ENV.clusterSecretFile, value: CONTAINER_SECRET_FILE },
    { name: ENV.clientListen, value: `[::]:${TLS_CLIENT_PORT}` },
    ...(spec.access.plaintext ? [{ name: ENV.plaintextClientListen, value: `[::]:${CLIENT_PORT}` }] : []),
    ...redisEnv(cluster),
    { name: ENV.adminListen, value: `[::]:${TLS_ADMIN_PORT}` },
    { name: ENV.probeListen, value: `[::]:${ADMIN_PORT}` },
    { name: ENV.consoleListen, value: `127.0.0.1:${CONSOLE_PORT}` },
    ...tlsEnv(cluster),
    { name: ENV.peerListen, value: `[::]:${PEER_PORT}` },
    {
      name: ENV.advertiseAddress,
      value: `$(POD_NAME).${nodesServiceName(cluster)}.${namespace}.svc:${PEER_PORT}`,
    },
    {
      name: ENV.advertiseClientAddress,
      value: `$(POD_NAME).${nodesServiceName(cluster)}.${namespace}.svc:${TLS_CLIENT_PORT}`,
    },
    { name: ENV.zone, value: zone },
    // An admission policy or a vertical autoscaler may change the request, so it is read from the pod.
    {
      name: ENV.memoryRequestBytes,
      valueFrom: { resourceFieldRef: { resource: "requests.memory", divisor: "1" } },
    },
    ...Object.entries(nodeSettings(cluster)).map(([name, value]) => ({ name, value })),
  ];
}

/**
 * A node that shuts down redirects its Redis clients to the Service, and they keep using that address. It is
 * therefore set only if no client can have connected by a name from outside Kubernetes.
 */
function redisEnv(cluster: DynamoCluster): V1EnvVar[] {
  const { redis, access, tls } = cluster.spec;
  if (!redis.enabled) return [];
  const hasOtherNames = access.plaintext || tls.secretName !== undefined || (tls.names ?? []).length > 0;
  return [
    { name: ENV.redisListen, value: `[::]:${REDIS_PORT}` },
    ...(hasOtherNames ? [] : [{ name: ENV.redisAddress, value: `${clientHost(cluster)}:${REDIS_PORT}` }]),
  ];
}

/** Each node issues its own certificate. */
function tlsEnv(cluster: DynamoCluster): V1EnvVar[] {
  const { secretName: tlsSecret } = cluster.spec.tls;
  const file = (name: string): string => `${CONTAINER_SECRET_DIRECTORY}/${name}`;
  return [
    { name: ENV.tlsIssuerFile, value: file(ISSUER_FIELD) },
    { name: ENV.tlsNames, value: certificateNames(cluster).join(",") },
    ...(tlsSecret === undefined
      ? []
      : [
          { name: ENV.tlsCertificateFile, value: file("tls.crt") },
          { name: ENV.tlsKeyFile, value: file("tls.key") },
        ]),
  ];
}

/** Prefers distinct hosts unless the user specifies other constraints. For new volumes, spread.ts requires them. */
function spreadConstraints(cluster: DynamoCluster): V1TopologySpreadConstraint[] {
  const labelSelector = { matchLabels: { ...selectorLabels(cluster) } };
  const preferred = {
    maxSkew: 1,
    topologyKey: HOST_NAME_LABEL,
    whenUnsatisfiable: "ScheduleAnyway",
  };
  const constraints = podOverrides(cluster).topologySpreadConstraints ?? [preferred];
  return constraints.map((constraint) => ({ labelSelector, ...constraint }));
}

export function topologyKey({ spec }: DynamoCluster): string {
  return spec.topologyKey ?? TOPOLOGY_ZONE_LABEL;
}

function placement(cluster: DynamoCluster, zone: string) {
  const { pod, imagePullSecrets = [] } = cluster.spec;
  const own = pod.affinity as V1Affinity | undefined;
  const affinity =
    zone === "" ? addZonePreference(own, cluster) : addZoneAffinity(own, topologyKey(cluster), zone);
  return {
    ...(affinity === undefined ? {} : { affinity }),
    ...(imagePullSecrets.length === 0 ? {} : { imagePullSecrets: [...imagePullSecrets] }),
  };
}

/**
 * Prefers distinct zones unless the user spreads the pods in another way. This is not a topology spread constraint,
 * because the scheduler ignores all of those on a host that lacks one of their labels.
 */
function addZonePreference(affinity: V1Affinity | undefined, cluster: DynamoCluster): V1Affinity | undefined {
  if (cluster.spec.pod.topologySpreadConstraints !== undefined) return affinity;
  const podAffinityTerm = {
    topologyKey: topologyKey(cluster),
    labelSelector: { matchLabels: { ...selectorLabels(cluster) } },
  };
  return {
    podAntiAffinity: { preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm }] },
    ...affinity,
  };
}

/** Node selector terms are ORed, so the zone requirement is added to each of them. */
function addZoneAffinity(affinity: V1Affinity | undefined, key: string, zone: string): V1Affinity {
  const requirement = { key, operator: "In", values: [zone] };
  const required = affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution;
  const terms = required?.nodeSelectorTerms ?? [{}];
  return {
    ...affinity,
    nodeAffinity: {
      ...affinity?.nodeAffinity,
      requiredDuringSchedulingIgnoredDuringExecution: {
        nodeSelectorTerms: terms.map((term) => ({
          ...term,
          matchExpressions: [...(term.matchExpressions ?? []), requirement],
        })),
      },
    },
  };
}

function probe(path: string, timing: Omit<V1Probe, "httpGet">): V1Probe {
  return { httpGet: { path, port: "probes" }, ...timing };
}

type Resources = DynamoCluster["spec"]["resources"];

/**
 * Each amount overrides the same amount of the defaults. A default also gives way to an amount that it conflicts
 * with, because a request must not exceed its limit.
 */
export function withDefaultResources(resources: Resources, defaults: Resources): V1ResourceRequirements {
  const amounts = (list: keyof Resources): Record<string, string> => {
    const opposite = resources[list === "requests" ? "limits" : "requests"] ?? {};
    const fitted = Object.entries(defaults[list] ?? {}).map(([name, amount]) => {
      const excess = parseQuantity(String(amount), 3) - parseQuantity(String(opposite[name]), 3);
      return [name, (list === "requests" ? excess > 0 : excess < 0) ? opposite[name]! : amount] as const;
    });
    // The API server converts numbers to strings, and a second apply must see no difference.
    const all = [...fitted, ...Object.entries(resources[list] ?? {})];
    return Object.fromEntries(all.map(([name, amount]) => [name, String(amount)]));
  };
  const limits = amounts("limits");
  return { requests: amounts("requests"), ...(Object.keys(limits).length === 0 ? {} : { limits }) };
}

/**
 * Projects the cluster secret and the given keys of the CA Secret into one directory. `certificate` names an
 * optional user-provided TLS Secret.
 */
export function secretVolume(
  cluster: DynamoCluster,
  caFields: readonly string[],
  certificate?: string,
): V1Volume {
  const source = (name: string, fields: readonly string[]) => ({
    secret: { name, items: fields.map((field) => ({ key: field, path: field })) },
  });
  return {
    name: SECRET_VOLUME,
    projected: {
      defaultMode: 0o440,
      sources: [
        source(secretName(cluster), [SECRET_FIELD]),
        source(caSecretName(cluster), caFields),
        ...(certificate === undefined ? [] : [source(certificate, ["tls.crt", "tls.key"])]),
      ],
    },
  };
}
