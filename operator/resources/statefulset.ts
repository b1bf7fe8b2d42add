import type { V1PersistentVolumeClaim, V1PodTemplateSpec, V1StatefulSet } from "@kubernetes/client-node";
import { bytesOf } from "../api/quantity.ts";
import { SPEC_HASH, STORAGE_HASH, TEMPLATE_HASH, ZONE_LABEL } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { DATA_VOLUME } from "../api/v1alpha1/pod.ts";
import {
  digestOf,
  nodesServiceName,
  objectLabels,
  ownerOf,
  selectorLabels,
  type ZoneShare,
} from "./metadata.ts";
import { podTemplate } from "./pod.ts";

/**
 * The nodes of one zone.
 *
 * - `Parallel`: a cluster that lost all its pods needs a majority at once.
 * - `OnDelete`: the operator decides when an update may replace a pod.
 * - `Retain`: Kubernetes never deletes claims by itself. The operator applies the user's policy. If a person
 *   scales the StatefulSet by hand, no data is lost.
 */
export interface StatefulSetInput {
  readonly share: ZoneShare;
  readonly image: string;
  /** The existing StatefulSet. */
  readonly live: V1StatefulSet | undefined;
  /**
   * Number of pods that a replaced StatefulSet has left behind. Members may be among them, whatever the size
   * is now.
   */
  readonly podsLeft?: number;
}

export function statefulSet(
  cluster: DynamoCluster,
  { share, image, live, podsLeft = 0 }: StatefulSetInput,
): V1StatefulSet {
  const { zone } = share;
  const template = templateFor(cluster, { zone, image, live });
  return {
    apiVersion: "apps/v1",
    kind: "StatefulSet",
    metadata: {
      name: share.statefulSet,
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster), ...(zone === "" ? {} : { [ZONE_LABEL]: zone }) },
      annotations: { [SPEC_HASH]: template.specHash },
      ownerReferences: [ownerOf(cluster)],
    },
    spec: {
      // The existing number. It changes step by step, as nodes join and leave (operator/plan/scale.ts).
      replicas: live?.spec?.replicas ?? Math.max(share.nodes, podsLeft),
      serviceName: nodesServiceName(cluster),
      podManagementPolicy: "Parallel",
      updateStrategy: { type: "OnDelete" },
      persistentVolumeClaimRetentionPolicy: { whenDeleted: "Retain", whenScaled: "Retain" },
      selector: {
        matchLabels: { ...selectorLabels(cluster), ...(zone === "" ? {} : { [ZONE_LABEL]: zone }) },
      },
      template: template.template,
      volumeClaimTemplates: [claimTemplate(cluster, live)],
    },
  };
}

/** Digest of a template. It is noted on the template and on the pods made from it. */
export function templateHash(template: V1PodTemplateSpec | undefined): string | undefined {
  return template?.metadata?.annotations?.[TEMPLATE_HASH];
}

/**
 * A new version of the operator may build another template from the same spec. Unless the user allowed that,
 * the old template stays until the spec changes. So an upgrade of the operator alone restarts no node.
 */
export function templateFor(
  cluster: DynamoCluster,
  { zone, image, live }: { zone: string; image: string; live: V1StatefulSet | undefined },
): { template: V1PodTemplateSpec; specHash: string; isHeldBack: boolean } {
  const wanted = podTemplate(cluster, { zone, image });
  const specHash = specHashOf(cluster);
  const current = live?.spec?.template;
  const isSpecUnchanged = live?.metadata?.annotations?.[SPEC_HASH] === specHash;
  const differs = templateHash(current) !== templateHash(wanted);
  if (current === undefined || !differs || !isSpecUnchanged || cluster.spec.updatePolicy === "Automatic") {
    return { template: wanted, specHash, isHeldBack: false };
  }
  return { template: current, specHash, isHeldBack: true };
}

/** The parts of the spec that a pod is made of. */
function specHashOf({ spec }: DynamoCluster): string {
  const { replication, settings, resources, image, imagePullPolicy, imagePullSecrets, pod, tls, access } =
    spec;
  const { plaintext } = access;
  const ofContainer = { replication, settings, resources, image, imagePullPolicy, tls, plaintext };
  return digestOf({ ...ofContainer, imagePullSecrets, pod });
}

/**
 * Kubernetes makes the claim of each new pod from this template. Each claim carries a digest of what it asks
 * for. So the operator finds claims that ask for something that is no longer wanted.
 */

/** What a claim asks for. Without a class, Kubernetes writes the default one into the claim. */
export interface Storage {
  readonly className?: string | undefined;
  readonly size: string;
}

/** The API server may write the size in other words. */
export function storageHash({ className, size }: Storage): string {
  return digestOf({ className, bytes: bytesOf(size) });
}

/** What the claims of new pods ask for. */
export function storageOf({ spec }: V1StatefulSet): Storage | undefined {
  const claim = spec?.volumeClaimTemplates?.[0]?.spec;
  const size = claim?.resources?.requests?.["storage"];
  return size === undefined ? undefined : { className: claim?.storageClassName, size };
}

/** A claim template cannot change in place. The live one stays until the StatefulSet is replaced. */
export function claimTemplate(
  cluster: DynamoCluster,
  live: V1StatefulSet | undefined,
): V1PersistentVolumeClaim {
  const storage = (live === undefined ? undefined : storageOf(live)) ?? cluster.spec.storage;
  const { className, size } = storage;
  return {
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: {
      name: DATA_VOLUME,
      labels: { ...objectLabels(cluster) },
      annotations: { [STORAGE_HASH]: storageHash(storage) },
    },
    spec: {
      accessModes: ["ReadWriteOnce"],
      volumeMode: "Filesystem",
      ...(className === undefined ? {} : { storageClassName: className }),
      resources: { requests: { storage: size } },
    },
  };
}
