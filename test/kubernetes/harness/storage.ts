/**
 * The harness's volume provisioner. Each volume is a directory, bound to the host on which its first pod was
 * scheduled.
 *
 * Usage: node storage.js KUBECONFIG DIRECTORY
 */
import { chmod, mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as wait } from "node:timers/promises";

import {
  ApiException,
  CoreV1Api,
  KubeConfig,
  type KubernetesObject,
  type ListPromise,
  makeInformer,
  type ObjectCache,
  type V1PersistentVolume,
  type V1PersistentVolumeClaim,
} from "@kubernetes/client-node";

import { parseQuantity } from "../../../operator/api/quantity.ts";

const PROVISIONER = "local/directory";
const PROVISIONED_BY = "pv.kubernetes.io/provisioned-by";
const STORAGE_PROVISIONER = "volume.kubernetes.io/storage-provisioner";
const SELECTED_NODE = "volume.kubernetes.io/selected-node";

const POLL_MS = 100;
const RECONNECT_MS = 500;

/** Emulates a provider's maximum disk size: an expansion beyond it stays pending forever. */
const MAX_VOLUME_BYTES = 2 ** 40;

const [kubeconfig, root] = process.argv.slice(2);
if (kubeconfig === undefined || root === undefined) throw new Error("usage: storage.js KUBECONFIG DIRECTORY");
const config = new KubeConfig();
config.loadFromFile(kubeconfig);
const api = config.makeApiClient(CoreV1Api);

const claims = startInformer("/api/v1/persistentvolumeclaims", () =>
  api.listPersistentVolumeClaimForAllNamespaces(),
);
const volumes = startInformer("/api/v1/persistentvolumes", () => api.listPersistentVolume());

for (;;) {
  try {
    for (const claim of claims.list()) {
      if (needsVolume(claim)) await provisionVolume(claim, root);
      else if (needsExpansion(claim)) await expandVolume(claim);
    }
    for (const volume of volumes.list()) if (isReleased(volume)) await deleteVolume(volume);
  } catch (error) {
    // A write conflicted, or a test has stopped the API server. The next pass handles the rest.
    process.stderr.write(`retrying: ${error instanceof Error ? error.message : String(error)}\n`);
  }
  await wait(POLL_MS);
}

/** Returns an informer cache of these objects, which reconnects after a test has stopped the API server. */
function startInformer<T extends KubernetesObject>(path: string, list: ListPromise<T>): ObjectCache<T> {
  const informer = makeInformer(config, path, list);
  const start = (): void => void informer.start().catch(reconnect);
  const reconnect = (): void => void setTimeout(start, RECONNECT_MS);
  informer.on("error", reconnect);
  start();
  return informer;
}

function needsVolume({ metadata, spec, status }: V1PersistentVolumeClaim): boolean {
  const { [STORAGE_PROVISIONER]: provisioner, [SELECTED_NODE]: host } = metadata?.annotations ?? {};
  const unbound = status?.phase === "Pending" && spec?.volumeName === undefined;
  return (
    unbound && provisioner === PROVISIONER && host !== undefined && metadata?.deletionTimestamp === undefined
  );
}

function needsExpansion({ spec, status }: V1PersistentVolumeClaim): boolean {
  const requestedBytes = parseQuantity(spec?.resources?.requests?.["storage"] ?? "");
  const currentBytes = parseQuantity(status?.capacity?.["storage"] ?? "");
  return status?.phase === "Bound" && requestedBytes > currentBytes && requestedBytes <= MAX_VOLUME_BYTES;
}

function isReleased({ metadata, spec, status }: V1PersistentVolume): boolean {
  const isOurs =
    metadata?.annotations?.[PROVISIONED_BY] === PROVISIONER && metadata.deletionTimestamp === undefined;
  return isOurs && status?.phase === "Released" && spec?.persistentVolumeReclaimPolicy === "Delete";
}

async function provisionVolume(
  { metadata, spec }: V1PersistentVolumeClaim,
  directory: string,
): Promise<void> {
  const { name, namespace, uid, annotations } = metadata!;
  const path = join(directory, `pvc-${uid}`);
  await mkdir(path, { recursive: true });
  // mkdir applies the umask, and the containers run as users that do not exist on this machine.
  await chmod(path, 0o777);
  // CSI drivers use labels of their own.
  const key = spec!.storageClassName === "csi" ? "topology.topolvm.io/node" : "kubernetes.io/hostname";
  const onHost = { key, operator: "In", values: [annotations![SELECTED_NODE]!] };
  const volume: V1PersistentVolume = {
    metadata: { name: `pvc-${uid}`, annotations: { [PROVISIONED_BY]: PROVISIONER } },
    spec: {
      // Kubernetes does not delete the volumes of external provisioners, so `isReleased` finds them.
      persistentVolumeReclaimPolicy: "Delete",
      storageClassName: spec!.storageClassName!,
      accessModes: spec!.accessModes!,
      capacity: { storage: spec!.resources!.requests!["storage"]! },
      claimRef: {
        apiVersion: "v1",
        kind: "PersistentVolumeClaim",
        name: name!,
        namespace: namespace!,
        uid: uid!,
      },
      hostPath: { path, type: "Directory" },
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [onHost] }] } },
    },
  };
  try {
    await api.createPersistentVolume({ body: volume });
  } catch (error) {
    // An earlier pass created the volume, but it is not bound yet.
    if (!(error instanceof ApiException && error.code === 409)) throw error;
  }
}

/** A directory has no size, so only the API objects change. */
async function expandVolume(claim: V1PersistentVolumeClaim): Promise<void> {
  const capacity = { storage: claim.spec!.resources!.requests!["storage"]! };
  const volume = await api.readPersistentVolume({ name: claim.spec!.volumeName! });
  volume.spec!.capacity = capacity;
  await api.replacePersistentVolume({ name: volume.metadata!.name!, body: volume });
  const { name, namespace } = claim.metadata!;
  Object.assign(claim.status!, { capacity, conditions: [] });
  await api.replaceNamespacedPersistentVolumeClaimStatus({ name: name!, namespace: namespace!, body: claim });
}

async function deleteVolume({ metadata, spec }: V1PersistentVolume): Promise<void> {
  await rm(spec!.hostPath!.path, { recursive: true, force: true });
  await api.deletePersistentVolume({ name: metadata!.name! });
}
