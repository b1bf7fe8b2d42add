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

import { bytesOf } from "../../../operator/api/quantity.ts";

const PROVISIONER = "local/directory";
const MADE_BY = "pv.kubernetes.io/provisioned-by";
const ASKED_OF = "volume.kubernetes.io/storage-provisioner";
const PLACED_ON = "volume.kubernetes.io/selected-node";

const LOOK_EVERY_MS = 100;
const CONNECT_AGAIN_MS = 500;

/** Emulates a provider's maximum disk size: an expansion beyond it stays pending forever. */
const LARGEST_BYTES = 2 ** 40;

const [kubeconfig, root] = process.argv.slice(2);
if (kubeconfig === undefined || root === undefined) throw new Error("usage: storage.js KUBECONFIG DIRECTORY");
const config = new KubeConfig();
config.loadFromFile(kubeconfig);
const api = config.makeApiClient(CoreV1Api);

const claims = follow("/api/v1/persistentvolumeclaims", () =>
  api.listPersistentVolumeClaimForAllNamespaces(),
);
const volumes = follow("/api/v1/persistentvolumes", () => api.listPersistentVolume());

for (;;) {
  try {
    for (const claim of claims.list()) {
      if (isWaiting(claim)) await makeVolume(claim, root);
      else if (wantsMore(claim)) await grow(claim);
    }
    for (const volume of volumes.list()) if (isLeft(volume)) await deleteVolume(volume);
  } catch (error) {
    // A write conflicted, or a test has stopped the API server. The next pass handles the rest.
    process.stderr.write(`trying again: ${error instanceof Error ? error.message : String(error)}\n`);
  }
  await wait(LOOK_EVERY_MS);
}

/** Returns an informer cache of these objects, which reconnects after a test has stopped the API server. */
function follow<T extends KubernetesObject>(path: string, list: ListPromise<T>): ObjectCache<T> {
  const informer = makeInformer(config, path, list);
  const start = (): void => void informer.start().catch(again);
  const again = (): void => void setTimeout(start, CONNECT_AGAIN_MS);
  informer.on("error", again);
  start();
  return informer;
}

function isWaiting({ metadata, spec, status }: V1PersistentVolumeClaim): boolean {
  const { [ASKED_OF]: asked, [PLACED_ON]: host } = metadata?.annotations ?? {};
  const unbound = status?.phase === "Pending" && spec?.volumeName === undefined;
  return unbound && asked === PROVISIONER && host !== undefined && metadata?.deletionTimestamp === undefined;
}

function wantsMore({ spec, status }: V1PersistentVolumeClaim): boolean {
  const wanted = bytesOf(spec?.resources?.requests?.["storage"] ?? "");
  const has = bytesOf(status?.capacity?.["storage"] ?? "");
  return status?.phase === "Bound" && wanted > has && wanted <= LARGEST_BYTES;
}

function isLeft({ metadata, spec, status }: V1PersistentVolume): boolean {
  const ours = metadata?.annotations?.[MADE_BY] === PROVISIONER && metadata.deletionTimestamp === undefined;
  return ours && status?.phase === "Released" && spec?.persistentVolumeReclaimPolicy === "Delete";
}

async function makeVolume({ metadata, spec }: V1PersistentVolumeClaim, directory: string): Promise<void> {
  const { name, namespace, uid, annotations } = metadata!;
  const path = join(directory, `pvc-${uid}`);
  await mkdir(path, { recursive: true });
  // mkdir applies the umask, and the containers run as users that do not exist on this machine.
  await chmod(path, 0o777);
  const onHost = { key: "kubernetes.io/hostname", operator: "In", values: [annotations![PLACED_ON]!] };
  const volume: V1PersistentVolume = {
    metadata: { name: `pvc-${uid}`, annotations: { [MADE_BY]: PROVISIONER } },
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
async function grow(claim: V1PersistentVolumeClaim): Promise<void> {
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
