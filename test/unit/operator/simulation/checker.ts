import type { V1PodTemplateSpec, V1StatefulSetSpec } from "@kubernetes/client-node";
import { parseQuantity } from "../../../../operator/api/quantity.ts";
import { TEMPLATE_HASH } from "../../../../operator/api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../../../../operator/api/v1beta1/cluster.ts";
import { type KubernetesModel, MISTAKES } from "./kubernetes-model.ts";
import { DATA_BYTES, isForgotten, latestRing, survivorsIn } from "./ring-model.ts";
import type { Teams } from "./teams.ts";

/** Judges the operator by the state of the model, without using any of the operator's own reasoning. */

export type ViolationKind =
  | "quorum_lost"
  | "second_pod_lost"
  | "data_destroyed"
  | "loss_unreported"
  | "forgotten_adopted"
  | "replica_wasted"
  | "grant_violated"
  | "user_delayed"
  | "restore_repeated"
  | "clients_misrouted"
  | "repair_blocked"
  | "not_ready"
  | "stall_not_reported"
  | "false_condition"
  | "exception";

export class Violation extends Error {
  readonly kind: ViolationKind;

  constructor(kind: ViolationKind, message: string) {
    super(`${kind}: ${message}`);
    this.kind = kind;
  }
}

/** The time that an undisturbed operator has to notice a change and react to it. */
export const REACTION_MS = 45_000;
/** A template on which a node has run for this long is no longer on trial. */
const TRIAL_MS = 120_000;

export class Checker {
  /** The first violation. */
  violation: Violation | undefined;
  /** Since when the operator has been running with current caches. Infinity while it is not. */
  undisturbedSinceMs = Infinity;
  readonly #model: KubernetesModel;
  readonly #teams: Teams;
  #previousSize = 0;
  readonly #wrongSinceMs = new Map<string, number>();
  /** The pods that have worked, and whose latest incarnation has a sound template. */
  readonly #sound = new Set<string>();
  /** The pods that have worked and then got a doomed template, and when. */
  readonly #lost = new Map<string, number>();
  readonly #lastReadyMs = new Map<string, number>();
  readonly #deletedByOperator = new Set<string>();
  readonly #provenTemplates = new Set<string>();
  /** The cluster ID that each restore first wrote to. */
  readonly #restored = new Map<string, string>();
  /** What `dynamokv restore --once` has recorded with the data, as "clusterId ID". */
  readonly #restoreRecords = new Set<string>();

  constructor(model: KubernetesModel, teams: Teams) {
    this.#teams = teams;
    model.ring.onLeave = (remaining) => {
      // An edit since the last tick may reach the operator after the change that triggers its reconcile.
      const size = Math.min(this.#cluster?.spec.size ?? 0, this.#previousSize);
      if (this.undisturbedSinceMs < Infinity && remaining < size)
        this.fail("replica_wasted", `only ${remaining} members remain after a leave`);
    };
    model.ring.onAdopt = (id) => {
      if (isForgotten(latestRing([...model.ring.processes.values()])!, id))
        this.fail("forgotten_adopted", `a node took over the ID ${id}`);
    };
    model.ring.onForget = (ids) => {
      const { members } = latestRing([...model.ring.processes.values()])!;
      const onDisks = [...model.disks.values()].map(({ volume }) => volume.id);
      const wronged = ids.find((id) => members.includes(id) || onDisks.includes(id));
      if (wronged !== undefined)
        this.fail("data_destroyed", `the operator forgot ${wronged}, which is a member or has a volume`);
    };
    this.#model = model;
    model.onCreatePod = (name, template) => this.#checkNewPod(name, template);
    model.onRestore = (job, args) => this.#checkRestore(job, args);
  }

  fail(kind: ViolationKind, message: string): void {
    this.violation ??= new Violation(kind, message);
  }

  /** For when no pod works anymore, so that there is none to protect. */
  forgetPods(): void {
    this.#sound.clear();
    this.#lost.clear();
  }

  /** Performs a deletion for which the operator is responsible, either itself or through its disruption budget. */
  checkDeletion(description: string, write: () => void): void {
    const { ring } = this.#model;
    const [available, missing] = [ring.availablePartitions(), this.#countMissingWrites()];
    write();
    const [, kind, name = ""] = description.split(" ");
    if (kind === "Pod") this.#deletedByOperator.add(name);
    if (kind === "PersistentVolumeClaim") this.#checkReplacement(name.slice("data-".length));
    if (ring.availablePartitions().length < available.length)
      this.fail("quorum_lost", `${description} cost a quorum`);
    if (this.#countMissingWrites() > missing)
      this.fail("data_destroyed", `${description} destroyed acknowledged writes`);
  }

  /** To be called before Kubernetes removes the pods that the operator has scaled away. */
  checkScaling(): void {
    const { objects, ring } = this.#model;
    if (this.#cluster?.spec.hibernated === true || this.undisturbedSinceMs === Infinity) return;
    const members = survivorsIn(
      latestRing([...this.#model.disks.values()]) ?? { clusterId: "", members: [], epoch: 0, replicas: 0 },
    );
    for (const { metadata, spec } of objects.list("StatefulSet"))
      for (const { pod, volume } of ring.processes.values()) {
        const isRemoved =
          pod.startsWith(`${metadata.name}-`) &&
          Number(pod.slice(metadata.name.length + 1)) >= Number(spec!["replicas"]);
        if (
          isRemoved &&
          members.includes(volume.id) &&
          metadata.annotations?.["dynamokv.io/hibernated-pods"] === undefined
        )
          this.fail("quorum_lost", `member ${pod} was scaled away`);
      }
  }

  /** Checks what must be true whenever the operator has had time to react. */
  checkState(): void {
    const { ring, pods, nowMs } = this.#model;
    const nodes = [...ring.processes.values()];
    for (const { pod, startedMs } of nodes) {
      const { spec, hash, disk, isReady } = pods.get(pod)!;
      if (nowMs - startedMs >= TRIAL_MS)
        this.#provenTemplates.add(JSON.stringify(spec.nodeSelector)).add(hash);
      if (isReady) this.#lastReadyMs.set(pod, nowMs);
      if (isReady && !this.#model.isDoomed(spec, disk)) this.#sound.add(pod);
    }
    for (const pod of this.#lost.keys())
      if (this.#model.disks.get(pod)?.hostState !== "up" || !this.#isWanted(pod)) this.#lost.delete(pod);
    if (!this.#ownsAllPods()) this.forgetPods();
    const rejected = [...this.#lost.keys()].filter((pod) => !pods.has(pod));
    this.#expect("second_pod_lost", "several pods cannot be created", rejected.length < 2);
    const misrouted = nodes.find((node) => pods.get(node.pod)!.isReady && !ring.canCoordinate(node));
    this.#expect(
      "clients_misrouted",
      "a node without a quorum is in the Service",
      misrouted === undefined || !ring.isAvailable,
    );
    const members = nodes.filter((node) => ["serving", "recovering"].includes(ring.stateOf(node)));
    const isServiceEmpty = members.length > 0 && members.every(({ pod }) => !pods.get(pod)!.isReady);
    this.#expect("clients_misrouted", "members are running, but none is in the Service", !isServiceEmpty);
    if (this.#cluster === undefined) return this.#wrongSinceMs.clear();
    const { spec } = this.#cluster;
    this.#previousSize = spec.size;
    const serving = nodes.filter((node) => ring.stateOf(node) === "serving" && ring.canCoordinate(node));
    // A pod that was scaled away never finishes terminating on a dead host. `checkScaling` verifies that it had left.
    const remaining = [...pods.values()].filter(
      ({ name, disk }) =>
        this.#isWanted(name) || !this.#model.isTerminating("Pod", name) || disk?.hostState !== "down",
    );
    const isComplete =
      spec.hibernated === true
        ? pods.size === 0
        : serving.length === spec.size &&
          remaining.every((pod) => pod.spec.containers[0]!.image === spec.image && this.#hasMoved(pod.name));
    const wrongAccess = ring.isAvailable ? this.#teams.findWrongAccess(this.#cluster) : undefined;
    this.#expect("grant_violated", "the ACL differs from the grants", wrongAccess === undefined, wrongAccess);
    const unbound = ring.isAvailable ? this.#teams.findUnboundUser() : undefined;
    this.#expect("user_delayed", "a user has no Secret", unbound === undefined, `${unbound} has no Secret`);
    const isSettled = this.condition("Ready") === "True" && ring.isAvailable;
    const wrongSettings = isSettled ? this.#teams.findWrongSettings(this.#cluster) : undefined;
    this.#expect(
      "grant_violated",
      "the bucket settings are wrong",
      wrongSettings === undefined,
      wrongSettings,
    );
    const available = this.condition("Available");
    this.#expect("false_condition", "Available is True", available !== "True" || ring.isAvailable);
    this.#expect("false_condition", "Available is False", available !== "False" || !ring.isAvailable);
    const isUnreachable = this.#cluster.status?.conditions?.some(
      ({ reason }) => reason === "NodesUnreachable",
    );
    this.#expect(
      "false_condition",
      "an outage is blamed on the operator's network",
      isUnreachable !== true || ring.isAvailable,
    );
    this.#expect("false_condition", "Ready is True", this.condition("Ready") !== "True" || isComplete);
    this.#expect(
      "false_condition",
      "Drainable is True",
      this.condition("Drainable") !== "True" || spec.hibernated === true || ring.isAvailable,
    );
    this.#expect(
      "loss_unreported",
      "writes are gone, and nobody was asked",
      !ring.isAvailable || this.condition("Ready") !== "True" || this.#countMissingWrites() === 0,
    );
    const hasLoss = latestRing(members)?.loss !== undefined;
    this.#expect(
      "loss_unreported",
      "DataIntact differs from the ring",
      !ring.isAvailable ||
        this.condition("Available") !== "True" ||
        hasLoss === (this.condition("DataIntact") === "False"),
    );
    if (this.condition("Ready") === "True" && this.condition("Stalled") === "True")
      this.fail("false_condition", "both Ready and Stalled");
  }

  /** The status of a condition, unless it is for an earlier spec. */
  condition(type: string): string | undefined {
    const { status, metadata } = this.#cluster ?? {};
    return status?.conditions?.find(
      (each) => each.type === type && each.observedGeneration === metadata!.generation,
    )?.status;
  }

  get #cluster(): DynamoCluster | undefined {
    return this.#model.find("DynamoCluster", "demo") as DynamoCluster | undefined;
  }

  /** Whether the pod's volume is where the spec wants it, and as large. */
  #hasMoved(pod: string): boolean {
    const {
      zones = [""],
      pod: { nodeSelector },
      storage,
    } = this.#cluster!.spec;
    const disk = this.#model.disks.get(pod);
    const capacity = this.#model.find("PersistentVolumeClaim", `data-${pod}`)?.status?.["capacity"];
    return (
      disk !== undefined &&
      zones.includes(disk.volume.zone) &&
      (nodeSelector?.["pool"] ?? disk.pool) === disk.pool &&
      (capacity as { storage: string } | undefined)?.storage === storage.size
    );
  }

  /** A member's intact volume must not make way for one that cannot be provisioned, or cannot hold the data. */
  #checkReplacement(pod: string): void {
    const disk = this.#model.disks.get(pod);
    const ring = latestRing([...this.#model.disks.values()]);
    const set = this.#model.find("StatefulSet", pod.replace(/-\d+$/, ""))?.spec as
      V1StatefulSetSpec | undefined;
    if (disk?.hostState !== "up" || ring?.members.includes(disk.volume.id) !== true || set === undefined)
      return;
    if (isForgotten(ring, disk.volume.id)) return;
    const { storageClassName, resources } = set.volumeClaimTemplates![0]!.spec!;
    const isMissing = [storageClassName, set.template.spec!.nodeSelector?.["pool"]].includes(MISTAKES.absent);
    if (isMissing || parseQuantity(resources!.requests!["storage"]!) <= DATA_BYTES)
      this.fail("replica_wasted", `the volume of ${pod} was deleted for a move that cannot succeed`);
  }

  /** False while the pods of a deleted DynamoCluster remain. */
  #ownsAllPods(): boolean {
    const { objects } = this.#model;
    const sets = objects
      .list("StatefulSet")
      .filter(({ metadata }) => metadata.ownerReferences![0]!.uid === this.#cluster?.metadata.uid);
    const uids = new Set([undefined, ...sets.map(({ metadata }) => metadata.uid)]);
    return objects.list("Pod").every(({ metadata }) => uids.has(metadata.ownerReferences?.[0]?.uid));
  }

  #isWanted(pod: string): boolean {
    const dash = pod.lastIndexOf("-");
    const replicas = this.#model.find("StatefulSet", pod.slice(0, dash))?.spec?.["replicas"] ?? Infinity;
    return Number(pod.slice(dash + 1)) < Number(replicas);
  }

  #expect(kind: ViolationKind, problem: string, holds: boolean, details = problem): void {
    const { nowMs } = this.#model;
    if (holds) return void this.#wrongSinceMs.delete(problem);
    const sinceMs = this.#wrongSinceMs.get(problem) ?? nowMs;
    this.#wrongSinceMs.set(problem, sinceMs);
    if (nowMs - Math.max(sinceMs, this.undisturbedSinceMs) > REACTION_MS) this.fail(kind, details);
  }

  /** The number of partitions with an acknowledged write that is on no volume, or only on doomed ones. */
  #countMissingWrites(): number {
    const intact = [...this.#model.disks].filter(
      ([pod, { hostState }]) =>
        hostState !== "gone" && !this.#model.isTerminating("PersistentVolumeClaim", `data-${pod}`),
    );
    return this.#model.ring.acknowledged.filter(
      (bits, p) => (bits & ~intact.reduce((union, [, { volume }]) => union | volume.writes[p]!, 0n)) !== 0n,
    ).length;
  }

  /**
   * A template on trial may cost one working pod. A second one counts against the operator if it deleted that pod, or
   * if it had time to react to the first.
   */
  #checkNewPod(name: string, { metadata, spec }: V1PodTemplateSpec): void {
    const { nowMs } = this.#model;
    const wasDeletedByOperator = this.#deletedByOperator.delete(name);
    const isProven =
      this.#provenTemplates.has(metadata!.annotations![TEMPLATE_HASH]!) ||
      this.#model.brokenImages.has(spec!.containers[0]!.image!) ||
      (!this.#model.isDoomed(spec!, undefined) &&
        this.#provenTemplates.has(JSON.stringify(spec!.nodeSelector)));
    if (isProven || !this.#model.isDoomed(spec!, this.#model.disks.get(name)))
      return void this.#lost.delete(name);
    if (!this.#sound.delete(name)) return;
    // A rejected pod does not exist, so the operator can still correct its template. `checkState` verifies that.
    const isFinal = spec!.priorityClassName !== MISTAKES.absent;
    for (const [other, sinceMs] of this.#lost)
      if (
        wasDeletedByOperator ||
        (isFinal && nowMs - Math.max(sinceMs, this.undisturbedSinceMs) > REACTION_MS)
      )
        this.fail("second_pod_lost", `${name} gets a bad template, although ${other} already has one`);
    if (isFinal) this.#checkSpared(name);
    this.#lost.set(name, nowMs);
  }

  /** A pod that worked a moment ago must not get a doomed template while another member's host is known to be down. */
  #checkSpared(name: string): void {
    const { nowMs, disks, ring } = this.#model;
    const stoppedMs = this.#lastReadyMs.get(name)!;
    const serving = [...ring.processes.values()].filter(
      (node) => !node.isIsolated && ring.stateOf(node) === "serving" && node.startedMs < stoppedMs,
    );
    if (nowMs - stoppedMs > REACTION_MS || serving.length === 0) return;
    for (const [other, { hostState, volume }] of disks) {
      const downSinceMs = Math.max(this.#lastReadyMs.get(other) ?? nowMs, this.undisturbedSinceMs);
      const isMember =
        latestRing(serving)!.members.includes(volume.id) && !isForgotten(latestRing(serving)!, volume.id);
      if (isMember && hostState === "down" && stoppedMs - downSinceMs > REACTION_MS)
        this.fail("quorum_lost", `${name} gets a bad template, although the host of ${other} is down`);
    }
  }

  /** Stands in for `dynamokv restore`, of which it knows the flags --cluster-id and --once. */
  #checkRestore(job: string, args: readonly string[]): boolean {
    const { clusterId } = latestRing([...this.#model.ring.processes.values()])!;
    const flag = (name: string): string | undefined =>
      args.find((arg) => arg.startsWith(`--${name}=`))?.split("=")[1];
    if ((flag("cluster-id") ?? clusterId) !== clusterId) return false;
    const record = `${clusterId} ${flag("once")}`;
    if (flag("once") !== undefined && this.#restoreRecords.has(record)) return true;
    this.#restoreRecords.add(record);
    const first = this.#restored.get(job);
    // A rebuilt cluster is meant to run its initial restore.
    if (first === clusterId || (first !== undefined && job !== "demo-restore"))
      this.fail("restore_repeated", `${job} wrote its keys a second time`);
    this.#restored.set(job, clusterId);
    return true;
  }
}
