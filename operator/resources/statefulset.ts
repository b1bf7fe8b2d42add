import type {
  V1ConfigMap,
  V1PersistentVolumeClaim,
  V1Pod,
  V1PodTemplateSpec,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { parseQuantity } from "../api/quantity.ts";
import {
  PROVEN_TEMPLATES,
  SPEC_HASH,
  SPEC_SIZE,
  STORAGE_HASH,
  TEMPLATE_HASH,
  ZONE_LABEL,
} from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { DATA_VOLUME } from "../api/v1beta1/pod.ts";
import {
  allShares,
  computeDigest,
  type Labels,
  nodesServiceName,
  objectLabels,
  objectMetadata,
  selectorLabels,
  withTrackedInherited,
  type ZoneShare,
  type ZoneSources,
} from "./metadata.ts";
import { podTemplate, type PodTemplateInput } from "./pod.ts";
import { withoutRequiredSpread, withRequiredSpread } from "./spread.ts";

/**
 * Builds the StatefulSet of one zone.
 *
 * - `Parallel`: a cluster that has lost all its pods needs a majority to start at once.
 * - `OnDelete`: the operator decides when an update may replace a pod.
 * - `Retain`: Kubernetes never deletes PVCs; the operator applies the user's policy instead. Scaling the
 *   StatefulSet manually therefore loses no data.
 */

export interface StatefulSetInput {
  readonly share: ZoneShare;
  readonly template: SpecTemplate;
  readonly live: V1StatefulSet | undefined;
  /** Number of pods that a deleted StatefulSet had. They may include members, whatever the current size is. */
  readonly orphanedPods?: number;
  /** The least number of hosts that the pods must spread over. Undefined if they need not spread. */
  readonly spreadHosts?: number | undefined;
  readonly annotations?: Labels;
}

export function statefulSet(
  cluster: DynamoCluster,
  { share, template, live, orphanedPods = 0, spreadHosts, annotations: setAnnotations }: StatefulSetInput,
): V1StatefulSet {
  const { zone } = share;
  const { metadata, spec } =
    spreadHosts === undefined
      ? template.template
      : withRequiredSpread(template.template, cluster, spreadHosts);
  // A template cannot be rebuilt from its pod, which admission has changed, so each pod carries a copy.
  const annotations = { ...metadata?.annotations, ...saveTemplates({ [share.statefulSet]: template }) };
  return {
    apiVersion: "apps/v1",
    kind: "StatefulSet",
    metadata: objectMetadata(cluster, share.statefulSet, {
      labels: zone === "" ? {} : { [ZONE_LABEL]: zone },
      annotations: { ...setAnnotations, [SPEC_HASH]: template.specHash },
    }),
    spec: {
      // Keep the live count. The planner adjusts it as nodes join and leave (operator/plan/scale.ts).
      replicas: live?.spec?.replicas ?? Math.max(share.nodes, orphanedPods),
      serviceName: nodesServiceName(cluster),
      podManagementPolicy: "Parallel",
      updateStrategy: { type: "OnDelete" },
      persistentVolumeClaimRetentionPolicy: { whenDeleted: "Retain", whenScaled: "Retain" },
      selector: {
        matchLabels: { ...selectorLabels(cluster), ...(zone === "" ? {} : { [ZONE_LABEL]: zone }) },
      },
      template: { metadata: { ...metadata, annotations }, spec: spec! },
      volumeClaimTemplates: [claimTemplate(cluster, live)],
    },
  };
}

/** Reads the digest annotation of a template, which its pods inherit. */
export function templateHash(template: V1PodTemplateSpec | undefined): string | undefined {
  return template?.metadata?.annotations?.[TEMPLATE_HASH];
}

/** A pod template, and the digest of the spec fields that it was built from. */
export interface SpecTemplate {
  readonly template: V1PodTemplateSpec;
  readonly specHash: string;
}

/**
 * The last templates that are known to work, by StatefulSet. Those of an earlier spec or operator cannot be built
 * again, so the ConfigMap keeps a copy.
 */
export type ProvenTemplates = Readonly<Record<string, SpecTemplate>>;

export type ResolvedTemplate = SpecTemplate & { readonly isDeferred: boolean };

/**
 * The desired template of each StatefulSet, by name. `defaultImage` is the operator's.
 *
 * The pods of a retired zone stay where they are. They must run until they have handed off their data, and a node
 * pool or `topologyKey` that comes with the new zones may match no host in theirs.
 */
export function resolveTemplates(
  { cluster, statefulSets, claims = [], provenTemplates }: TemplateSources,
  defaultImage: string,
): ReadonlyMap<string, ResolvedTemplate> {
  const image = cluster.spec.image ?? defaultImage;
  return new Map(
    allShares({ cluster, statefulSets, claims }).map(({ zone, statefulSet: name, nodes }) => {
      const live = statefulSets.find(({ metadata }) => metadata?.name === name);
      const proven = provenTemplates[name];
      const placedLike = nodes === 0 ? proven?.template.spec : undefined;
      return [name, resolveTemplate(cluster, { zone, image, placedLike, live, proven })];
    }),
  );
}

interface TemplateSources {
  readonly cluster: DynamoCluster;
  readonly statefulSets: readonly V1StatefulSet[];
  readonly claims?: ZoneSources["claims"];
  readonly provenTemplates: ProvenTemplates;
}

/** The annotations in which the ConfigMap keeps the templates, and a pod its own. */
export function saveTemplates(templates: ProvenTemplates): Labels {
  return { [PROVEN_TEMPLATES]: JSON.stringify(templates) };
}

/**
 * If the ConfigMap has no copy, a StatefulSet's template counts as proven once a pod that has it is ready.
 *
 * If the StatefulSet is gone too, the template of the oldest ready pod counts, because a younger pod may be a canary.
 * That happens if the cluster is deleted and applied again while its StatefulSet is being recreated.
 */
export function readProvenTemplates(
  configMap: V1ConfigMap | undefined,
  statefulSets: readonly V1StatefulSet[],
  readyPods: readonly V1Pod[],
): ProvenTemplates {
  const running = statefulSets
    .filter(({ spec }) => readyPods.some((pod) => templateHash(pod) === templateHash(spec?.template)))
    .map((set) => [set.metadata!.name!, liveTemplate(set)] as const);
  const createdAt = ({ metadata }: V1Pod): string => String(metadata?.creationTimestamp);
  const orphaned = readyPods
    .filter(({ metadata }) => !metadata?.ownerReferences?.length && metadata?.deletionTimestamp === undefined)
    .toSorted((a, b) => (createdAt(a) > createdAt(b) ? -1 : 1))
    .flatMap((pod) => Object.entries(savedTemplates(pod)));
  return { ...Object.fromEntries([...orphaned, ...running]), ...savedTemplates(configMap) };
}

function savedTemplates(object: V1ConfigMap | V1Pod | undefined): ProvenTemplates {
  return JSON.parse(object?.metadata?.annotations?.[PROVEN_TEMPLATES] ?? "{}") as ProvenTemplates;
}

function liveTemplate({ metadata, spec }: V1StatefulSet): SpecTemplate {
  const { [PROVEN_TEMPLATES]: _copy, ...annotations } = spec!.template.metadata?.annotations ?? {};
  const template = withoutRequiredSpread({
    ...spec!.template,
    metadata: { ...spec!.template.metadata, annotations },
  });
  return { template, specHash: metadata?.annotations?.[SPEC_HASH] ?? "" };
}

/**
 * A new operator version may build a different template from the same spec. Unless update.policy is Automatic,
 * the existing template is kept until the spec changes, so upgrading the operator does not restart nodes.
 */
export function resolveTemplate(
  cluster: DynamoCluster,
  {
    live,
    proven,
    ...input
  }: PodTemplateInput & {
    readonly live: V1StatefulSet | undefined;
    readonly proven?: SpecTemplate | undefined;
  },
): ResolvedTemplate {
  const template = podTemplate(cluster, input);
  // If a retired zone returns to the spec, its old placement must not pass for the work of an earlier operator.
  const followsSpec =
    input.placedLike === undefined ||
    templateHash(template) === templateHash(podTemplate(cluster, { ...input, placedLike: undefined }));
  const built = { template, specHash: `${computeSpecHash(cluster)}${followsSpec ? "" : "-retired"}` };
  const existing = [proven, live && liveTemplate(live)].find((each) => each?.specHash === built.specHash);
  const isDeferred =
    existing !== undefined &&
    templateHash(existing.template) !== templateHash(built.template) &&
    cluster.spec.update.policy !== "Automatic";
  return { ...(isDeferred ? existing : built), isDeferred };
}

/** Digest of the spec fields that the pod template is built from. */
function computeSpecHash({ spec }: DynamoCluster): string {
  const { replication, settings, resources, image, imagePullPolicy, imagePullSecrets, pod, access } = spec;
  // Nodes load a new CA without a restart.
  const { ca: _ca, ...tls } = spec.tls;
  const { plaintext } = access;
  const containerFields = { replication, settings, resources, image, imagePullPolicy, tls, plaintext };
  const redis = spec.redis.enabled ? spec.redis : undefined;
  return computeDigest({
    ...containerFields,
    imagePullSecrets,
    pod,
    redis,
    topologyKey: spec.topologyKey,
    metadata: spec.inheritedMetadata,
  });
}

// Kubernetes creates each new pod's PVC from the PVC template. Every PVC carries a digest of its request, so
// the operator can detect those that no longer match the spec.

/** A PVC's storage request. If no class is set, Kubernetes writes the default class into the PVC. */
export interface Storage {
  readonly className?: string | undefined;
  readonly size: string;
}

/** The request of the spec, in which the size may be an integer. */
export function desiredStorage({ spec: { storage } }: DynamoCluster): Storage {
  return { className: storage.className, size: String(storage.size) };
}

/**
 * Digest of what the spec asks of a new PVC. The size counts in bytes, because the same quantity has several forms.
 */
export function storageHash({ spec }: DynamoCluster): string {
  const {
    size,
    reclaimPolicy: _reclaim,
    whenScaled: _whenScaled,
    whenUnschedulable: _when,
    ...rest
  } = spec.storage;
  return computeDigest({ ...rest, bytes: parseQuantity(String(size)) });
}

/** The storage request in the StatefulSet's PVC template. */
export function storageOf({ spec }: V1StatefulSet): Storage | undefined {
  const claim = spec?.volumeClaimTemplates?.[0]?.spec;
  const size = claim?.resources?.requests?.["storage"];
  return size === undefined ? undefined : { className: claim?.storageClassName, size };
}

/** The PVC template is immutable, so the live one is kept until the StatefulSet is recreated. */
export function claimTemplate(
  cluster: DynamoCluster,
  live: V1StatefulSet | undefined,
): V1PersistentVolumeClaim {
  const [current] = live?.spec?.volumeClaimTemplates ?? [];
  const { className, size, labels, annotations, ...storage } = cluster.spec.storage;
  const { accessModes = ["ReadWriteOnce"], selector, volumeAttributesClassName } = storage;
  const optional = { storageClassName: className, selector, volumeAttributesClassName };
  const metadata =
    current?.metadata ??
    withTrackedInherited(cluster, {
      labels: { ...labels, ...objectLabels(cluster) },
      annotations: { ...annotations, [STORAGE_HASH]: storageHash(cluster), [SPEC_SIZE]: String(size) },
    });
  return {
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: { name: DATA_VOLUME, labels: metadata.labels ?? {}, annotations: metadata.annotations ?? {} },
    spec: current?.spec ?? {
      accessModes: [...accessModes],
      volumeMode: "Filesystem",
      ...Object.fromEntries(Object.entries(optional).filter(([, value]) => value !== undefined)),
      resources: { requests: { storage: String(size) } },
    },
  };
}
