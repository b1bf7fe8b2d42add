import type {
  V1Container,
  V1Job,
  V1PodSpec,
  V1PodTemplateSpec,
  V1StatefulSetSpec,
} from "@kubernetes/client-node";
import {
  TEMPLATE_HASH,
  TOPOLOGY_ZONE_LABEL,
  ZONE_LABEL,
} from "../../../../operator/api/v1beta1/annotations.ts";
import {
  ObjectStore,
  StatusError,
  type StoredObject,
} from "../../../support/operator/double/object-store.ts";
import { RingModel, type Volume } from "./ring-model.ts";

/**
 * The controllers and kubelets of a simulated Kubernetes, which act once per tick. Every volume is local to a host of
 * its own. Pods terminate gracefully, a PVC outlives its pod, and a pod on a dead host never finishes terminating.
 */

export const NAMESPACE = "shop";

/** Values that make the model misbehave wherever they appear in a spec. */
export const MISTAKES = {
  /** The API server rejects any object that contains this. */
  invalid: "invalid!",
  /** As an image, a PriorityClass, a StorageClass, a zone or a node pool, it does not exist. */
  absent: "absent",
  /** As the name of a variable, it makes the process exit after CRASH_AFTER_MS. */
  crashing: "CRASH",
  /** As `settings.maxRequests`, it makes the process exit at once. */
  fatalSetting: 13,
} as const;

const CRASH_AFTER_MS = 75_000;
const GRACE_MS = 30_000;

export interface Disk {
  readonly volume: Volume;
  readonly host: string;
  /** The host's value of the label `pool`. */
  readonly pool: string | undefined;
  hostState: "up" | "down" | "gone";
  isIsolated: boolean;
}

export interface PodModel {
  readonly name: string;
  readonly spec: V1PodSpec;
  readonly hash: string;
  /** Undefined until it is scheduled. */
  disk: Disk | undefined;
  restarts: number;
  /** The time before which the kubelet does not start the container. */
  backOffUntilMs: number;
  lastExit: object | undefined;
  isReady: boolean;
  readyChangedAt: string;
  /** The last status written, as JSON. */
  status: string;
}

export class KubernetesModel {
  readonly objects = new ObjectStore();
  readonly ring = new RingModel(() => this.nowMs);
  nowMs = Date.parse("2030-01-01T00:00:00Z");
  /** By the name of the pod whose PVC is bound to it. */
  readonly disks = new Map<string, Disk>();
  readonly pods = new Map<string, PodModel>();
  /** Images that have stopped working, so that their containers exit at once. */
  readonly brokenImages = new Set<string>();
  /** Called when a StatefulSet is about to create a pod, even if that then fails. */
  onCreatePod: (name: string, template: V1PodTemplateSpec) => void = () => undefined;
  /** Called when a restore Job runs, with its arguments. Returns whether it succeeds. */
  onRestore: (job: string, args: readonly string[]) => boolean = () => true;

  get now(): string {
    return format(this.nowMs);
  }

  find(kind: string, name: string): StoredObject | undefined {
    return this.objects.find(kind, NAMESPACE, name);
  }

  patch(kind: string, name: string, patch: Record<string, unknown>): void {
    this.objects.mergePatch(kind, NAMESPACE, name, patch);
  }

  create(
    kind: string,
    { metadata, ...fields }: { metadata: object; [field: string]: unknown },
  ): StoredObject {
    const defaults = { namespace: NAMESPACE, creationTimestamp: this.now };
    return this.objects.create({ apiVersion: "v1", kind, ...fields, metadata: { ...defaults, ...metadata } });
  }

  /** Deletes an object as the API server would. Throws StatusError. */
  delete(kind: string, name: string, { force = false, orphan = false } = {}): void {
    const { metadata } = this.objects.get(kind, NAMESPACE, name);
    if (kind === "Pod") this.ring.processes.delete(name);
    const lingers =
      kind === "PersistentVolumeClaim" ||
      (kind === "Pod" && !force && this.pods.get(name)!.disk !== undefined);
    if (lingers) {
      const deletionTimestamp = metadata.deletionTimestamp ?? format(this.nowMs + GRACE_MS);
      return this.patch(kind, name, { metadata: { deletionTimestamp } });
    }
    if (kind === "Pod") this.pods.delete(name);
    if (orphan)
      for (const pod of this.objects.list("Pod"))
        if (pod.metadata.ownerReferences?.[0]?.uid === metadata.uid)
          this.patch("Pod", pod.metadata.name, { metadata: { ownerReferences: null } });
    this.objects.delete(kind, NAMESPACE, name);
  }

  /** Throws StatusError if the PodDisruptionBudget forbids it. */
  evict(name: string): void {
    const { minAvailable = 0, unhealthyPodEvictionPolicy } =
      this.find("PodDisruptionBudget", "demo")?.spec ?? {};
    const isHealthy = (pod: PodModel): boolean => pod.isReady && !this.isTerminating("Pod", pod.name);
    const spare = [...this.pods.values()].filter(isHealthy).length - Number(minAvailable);
    const isAllowed = isHealthy(this.pods.get(name)!)
      ? spare > 0
      : unhealthyPodEvictionPolicy === "AlwaysAllow" || spare >= 0;
    if (!isAllowed) throw new StatusError(429, "TooManyRequests", "the eviction would violate the budget");
    this.delete("Pod", name);
  }

  isTerminating(kind: string, name: string): boolean {
    return this.find(kind, name)?.metadata.deletionTimestamp !== undefined;
  }

  /** Ends the pod's process. The kubelet restarts it with exponential backoff. */
  crash(pod: PodModel): void {
    const ranMs = this.nowMs - (this.ring.processes.get(pod.name)?.startedMs ?? this.nowMs);
    this.ring.processes.delete(pod.name);
    pod.restarts = ranMs > 600_000 ? 1 : pod.restarts + 1;
    pod.backOffUntilMs = this.nowMs + Math.min(300_000, 5_000 * 2 ** pod.restarts);
    pod.lastExit = { terminated: { exitCode: 1, finishedAt: this.now } };
  }

  /** Whether a pod with this spec could never run for long on this disk, or on a new one. */
  isDoomed(spec: V1PodSpec, disk: Disk | undefined): boolean {
    const container = spec.containers[0]!;
    return (
      [spec.priorityClassName, container.image, spec.nodeSelector?.["pool"]].includes(MISTAKES.absent) ||
      (disk !== undefined && !fitsPool(spec, disk)) ||
      hasVariable(container, MISTAKES.crashing) ||
      this.#exitsAtOnce(container)
    );
  }

  tick(): void {
    this.#collectGarbage();
    for (const set of this.objects.list("StatefulSet")) this.#syncStatefulSet(set);
    for (const claim of this.objects.list("PersistentVolumeClaim")) this.#syncClaim(claim);
    for (const pod of this.pods.values()) this.#runContainer(pod);
    this.ring.tick();
    for (const pod of this.pods.values()) this.#reportStatus(pod);
    for (const job of this.objects.list("Job")) this.#runJob(job);
  }

  #collectGarbage(): void {
    const owners = ["DynamoCluster", "DynamoRestore", "StatefulSet"];
    const uids = new Set(
      owners.flatMap((kind) => this.objects.list(kind)).map(({ metadata }) => metadata.uid),
    );
    for (const { metadata } of this.objects.list("Pod")) {
      const hostState = this.pods.get(metadata.name)!.disk?.hostState;
      if (hostState === "gone" || (metadata.deletionTimestamp !== undefined && hostState === "up"))
        this.delete("Pod", metadata.name, { force: true });
    }
    const kinds = [
      "Service",
      "ConfigMap",
      "ServiceAccount",
      "NetworkPolicy",
      "PodDisruptionBudget",
      "Job",
      "Pod",
    ];
    for (const { kind, metadata } of [...owners, ...kinds].flatMap((each) => this.objects.list(each)))
      if (metadata.ownerReferences?.some(({ uid }) => !uids.has(uid)) === true)
        this.delete(kind, metadata.name);
    for (const { metadata } of this.objects.list("PersistentVolumeClaim")) {
      const pod = metadata.name.slice("data-".length);
      if (metadata.deletionTimestamp === undefined || this.pods.get(pod)?.disk !== undefined) continue;
      this.disks.delete(pod);
      this.objects.delete("PersistentVolumeClaim", NAMESPACE, metadata.name);
    }
  }

  #syncStatefulSet(set: StoredObject): void {
    const {
      replicas = 0,
      template,
      volumeClaimTemplates,
      serviceName,
      selector,
    } = set.spec as unknown as V1StatefulSetSpec;
    const { name: setName, uid } = set.metadata;
    const ownerReferences = [{ kind: "StatefulSet", name: setName, uid, controller: true }];
    for (const { metadata } of this.objects.list("Pod")) {
      if (metadata.name.replace(/-\d+$/, "") !== setName) continue;
      if (metadata.ownerReferences === undefined)
        this.patch("Pod", metadata.name, { metadata: { ownerReferences } });
      if (Number(metadata.name.slice(setName.length + 1)) >= replicas) this.delete("Pod", metadata.name);
    }
    for (let ordinal = 0; ordinal < replicas; ordinal++) {
      const name = `${setName}-${ordinal}`;
      if (this.isTerminating("PersistentVolumeClaim", `data-${name}`)) continue;
      const [claim] = volumeClaimTemplates!;
      if (this.find("PersistentVolumeClaim", `data-${name}`) === undefined)
        this.create("PersistentVolumeClaim", {
          metadata: {
            ...claim!.metadata,
            name: `data-${name}`,
            labels: { ...claim!.metadata!.labels, ...selector.matchLabels },
          },
          spec: claim!.spec,
        });
      if (this.pods.has(name)) continue;
      this.onCreatePod(name, template);
      const isRejected = template.spec!.priorityClassName === MISTAKES.absent;
      this.#recordCreation(set, name, isRejected);
      if (isRejected) continue;
      const metadata = { ...template.metadata, name, ownerReferences };
      const { containers, nodeSelector, affinity } = template.spec!;
      this.create("Pod", {
        metadata,
        spec: { containers, nodeSelector, affinity, subdomain: serviceName },
      });
      this.pods.set(name, {
        name,
        spec: template.spec!,
        hash: template.metadata!.annotations![TEMPLATE_HASH]!,
        disk: undefined,
        restarts: 0,
        backOffUntilMs: this.nowMs + 1,
        lastExit: undefined,
        isReady: false,
        readyChangedAt: this.now,
        status: "",
      });
    }
  }

  #recordCreation({ metadata: { name, uid } }: StoredObject, pod: string, isRejected: boolean): void {
    const note = `create Pod ${pod} in StatefulSet ${name} ${isRejected ? "failed error: no such PriorityClass" : "successful"}`;
    if (this.find("Event", pod) !== undefined) this.objects.delete("Event", NAMESPACE, pod);
    if (isRejected)
      this.create("Event", { metadata: { name: pod }, note, regarding: { name, uid }, eventTime: this.now });
  }

  /** Provisions a volume for the PVC's pod, or expands it. */
  #syncClaim({ metadata, spec, status }: StoredObject): void {
    const name = metadata.name.slice("data-".length);
    const pod = this.pods.get(name);
    if (
      pod === undefined ||
      metadata.deletionTimestamp !== undefined ||
      spec!["storageClassName"] === MISTAKES.absent
    )
      return;
    const capacity = (spec!["resources"] as { requests: object }).requests;
    if (!this.disks.has(name)) {
      const zone = this.find("Pod", name)!.metadata.labels![ZONE_LABEL] ?? "";
      const pool = pod.spec.nodeSelector?.["pool"];
      if ([zone, pool].includes(MISTAKES.absent)) return;
      const volume = this.ring.createVolume(zone);
      const host = `host-${volume.id}`;
      this.disks.set(name, {
        volume,
        host,
        pool,
        hostState: "up",
        isIsolated: false,
      });
      const labels = { "kubernetes.io/hostname": host, [TOPOLOGY_ZONE_LABEL]: zone, pool };
      const matchExpressions = [{ key: "kubernetes.io/hostname", operator: "In", values: [host] }];
      const nodeAffinity = { required: { nodeSelectorTerms: [{ matchExpressions }] } };
      this.create("Node", { metadata: { namespace: "", name: host, labels } });
      this.create("PersistentVolume", { metadata: { namespace: "", name: host }, spec: { nodeAffinity } });
    }
    if (JSON.stringify(status?.["capacity"]) !== JSON.stringify(capacity))
      this.patch("PersistentVolumeClaim", metadata.name, {
        spec: { volumeName: this.disks.get(name)!.host },
        status: { capacity },
      });
    const disk = this.disks.get(name)!;
    if (pod.disk !== undefined || disk.hostState !== "up" || !fitsPool(pod.spec, disk)) return;
    pod.disk = disk;
    this.patch("Pod", name, { spec: { nodeName: disk.host } });
  }

  #runContainer(pod: PodModel): void {
    const { name, disk, spec } = pod;
    const container = spec.containers[0]!;
    const node = this.ring.processes.get(name);
    if (node !== undefined) {
      node.isIsolated = disk!.isIsolated;
      const isDue =
        hasVariable(container, MISTAKES.crashing) && this.nowMs - node.startedMs >= CRASH_AFTER_MS;
      if (isDue || disk!.hostState !== "up" || this.brokenImages.has(container.image!)) this.crash(pod);
      return;
    }
    if (disk?.hostState !== "up" || this.isTerminating("Pod", name)) return;
    if (this.nowMs < pod.backOffUntilMs || container.image === MISTAKES.absent) return;
    if (this.#exitsAtOnce(container)) this.crash(pod);
    else this.ring.start(name, disk.volume, disk.isIsolated);
  }

  /** A container reads the ConfigMap whenever it starts. */
  #exitsAtOnce({ image, env }: V1Container): boolean {
    const variable = "DYNAMOKV_MAX_REQUESTS";
    const shared = this.find("ConfigMap", "demo-nodes")?.["data"] as Record<string, string> | undefined;
    const value = env!.find(({ name }) => name === variable)?.value ?? shared?.[variable];
    return value === String(MISTAKES.fatalSetting) || this.brokenImages.has(image!);
  }

  #reportStatus(pod: PodModel): void {
    const { name, disk, spec, restarts, lastExit } = pod;
    const node = this.ring.processes.get(name);
    const isReady = node !== undefined && this.ring.isReady(node);
    if (isReady !== pod.isReady) Object.assign(pod, { isReady, readyChangedAt: this.now });
    const ready = {
      type: "Ready",
      status: isReady ? "True" : "False",
      lastTransitionTime: pod.readyChangedAt,
    };
    const cause = this.disks.has(name)
      ? "didn't match PersistentVolume's node affinity"
      : "has unbound PersistentVolumeClaims";
    const unscheduled = {
      type: "PodScheduled",
      status: "False",
      message: `0/9 nodes are available: ${cause}`,
    };
    const waiting =
      spec.containers[0]!.image === MISTAKES.absent
        ? "ImagePullBackOff"
        : lastExit
          ? "CrashLoopBackOff"
          : "ContainerCreating";
    const state =
      node === undefined
        ? { waiting: { reason: waiting } }
        : { running: { startedAt: format(node.startedMs) } };
    const object = this.find("Pod", name)!;
    const reported = (object.status?.["conditions"] ?? []) as { type: string }[];
    const status =
      disk === undefined
        ? { conditions: [unscheduled] }
        : disk.hostState === "up"
          ? {
              podIP: object.metadata.uid,
              conditions: [ready, { ...ready, type: "ContainersReady" }],
              containerStatuses: [{ name: "node", restartCount: restarts, state, lastState: lastExit }],
            }
          : // A dead kubelet reports nothing. Only the node controller marks its pods as not ready.
            {
              ...object.status,
              conditions: [ready, ...reported.filter(({ type }) => type === "ContainersReady")],
            };
    const text = JSON.stringify(status);
    if (text !== pod.status) this.objects.replace({ ...object, status });
    pod.status = text;
  }

  #runJob({ metadata: { name }, spec, status }: StoredObject): void {
    if (status !== undefined || !this.ring.isAvailable) return;
    const { args } = (spec as unknown as NonNullable<V1Job["spec"]>).template.spec!.containers[0]!;
    const type = this.onRestore(name, args!) ? "Complete" : "Failed";
    this.patch("Job", name, { status: { conditions: [{ type, status: "True" }] } });
  }
}

function fitsPool({ nodeSelector }: V1PodSpec, { pool }: Disk): boolean {
  return (nodeSelector?.["pool"] ?? pool) === pool;
}

function hasVariable({ env }: V1Container, variable: string): boolean {
  return env!.some(({ name }) => name === variable);
}

function format(timeMs: number): string {
  return `${new Date(timeMs).toISOString().slice(0, 19)}Z`;
}
