import { makeCluster } from "../../../support/operator/observed-cluster.ts";
import { LOST_ANNOTATION } from "../../../../operator/api/v1beta1/annotations.ts";
import { generateCa } from "../../../../operator/controller/ca.ts";
import { encodeSecretData } from "../../../../operator/kube/secret-data.ts";
import { certificateNames, objectLabels } from "../../../../operator/resources/metadata.ts";
import { SeededRandom } from "../../../support/seeded-random.ts";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { Administrator } from "./administrator.ts";
import { Checker, REACTION_MS, type Violation } from "./checker.ts";
import { type Disk, KubernetesModel } from "./kubernetes-model.ts";
import { latestRing, listedIn, survivorsIn } from "./ring-model.ts";
import { SimulatedOperator } from "./simulated-operator.ts";
import { Teams } from "./teams.ts";

/**
 * Runs the real operator through one seed's mix of edits, moves, mistakes, faults, disasters and hostile teams, in
 * virtual time:
 *
 * 1. A cluster becomes Ready, and then random actions happen at random intervals.
 * 2. The faults end. Whatever does not depend on a remaining mistake must be repaired, and the cluster must become
 *    Ready or Stalled.
 * 3. The mistakes are reverted, and the cluster must become Ready. A loss of data is then acknowledged.
 */

export interface SimulationResult {
  readonly violation: Violation | undefined;
  readonly trace: readonly string[];
}

/** Time passes in longer steps while nothing changes. */
const [MIN_TICK_MS, MAX_TICK_MS] = [5_000, 40_000];
const CONVERGENCE_MS = 30 * 60_000;

// Generated in advance, because the operator would do that in the thread pool, at no reproducible time.
const ca = await generateCa("simulation", certificateNames(makeCluster()));
const SECRETS = {
  "demo-ca": { "ca.crt": ca.certificate, "issuer.pem": ca.certificate + ca.key },
  "demo-secret": { "cluster-secret": `1 ${Buffer.alloc(32).toString("base64")}` },
};

export async function simulate(seed: number): Promise<SimulationResult> {
  const random = SeededRandom.fromSeed(seed);
  const { random: original } = Math;
  // The operator's backoff has jitter.
  const jitter = random.fork("jitter");
  Math.random = () => jitter.unit();
  try {
    return await new Simulation(random).run();
  } finally {
    Math.random = original;
  }
}

class Simulation {
  readonly #random: SeededRandom;
  readonly #model = new KubernetesModel();
  readonly #teams: Teams;
  readonly #checker: Checker;
  readonly #administrator: Administrator;
  readonly #trace: string[] = [];
  readonly #startMs = this.#model.nowMs;
  #operator: SimulatedOperator | undefined;
  #operatorDownUntilMs = 0;
  #tickMs = MIN_TICK_MS;
  #lastFaultMs = 0;
  #lastMessage = "";

  constructor(random: SeededRandom) {
    this.#random = random;
    this.#teams = new Teams(this.#model, random.fork("teams"));
    this.#checker = new Checker(this.#model, this.#teams);
    this.#administrator = new Administrator(this.#model, random);
    for (const [name, texts] of Object.entries(SECRETS))
      this.#model.create("Secret", {
        metadata: { name, labels: objectLabels(makeCluster()) },
        data: encodeSecretData(texts),
      });
  }

  async run(): Promise<SimulationResult> {
    this.#administrator.edit(this.#teams.grants());
    await this.#expectReady();
    for (
      let actions = 3 + this.#random.below(8);
      actions > 0 && this.#checker.violation === undefined;
      actions--
    ) {
      this.#log(await this.#random.pick(this.#actions())());
      if (actions % 2 === 0) this.#log(this.#teams.edit());
      this.#tickMs = MIN_TICK_MS;
      await this.#runFor(this.#random.skewed(0, 300_000));
    }
    this.#endFaults();
    if (this.#administrator.hasMistake) await this.#expectContained();
    this.#log(this.#administrator.revert());
    await this.#expectReady();
    const acknowledged = this.#administrator.acknowledgeLoss();
    this.#log(acknowledged);
    if (acknowledged !== undefined) await this.#runFor(3 * REACTION_MS);
    await this.#operator?.stop();
    return { violation: this.#checker.violation, trace: this.#trace };
  }

  /** An action returns a description, or undefined if it was not possible. Likely ones are listed repeatedly. */
  #actions(): (() => string | undefined | Promise<string>)[] {
    const [model, random, administrator] = [this.#model, this.#random, this.#administrator];
    const onPod = (name: string, fault: (pod: string, disk: Disk) => unknown) => () => {
      const scheduled = [...model.pods.values()].filter(({ disk }) => disk?.hostState === "up");
      const pod = scheduled.length === 0 ? undefined : random.pick(scheduled);
      if (pod === undefined || fault(pod.name, pod.disk!) === false) return undefined;
      this.#lastFaultMs = model.nowMs;
      return `${name} ${pod.name}`;
    };
    const repeat = <T>(count: number, action: T): T[] => Array<T>(count).fill(action);
    return [
      ...repeat(5, () => administrator.editWell()),
      ...repeat(6, () => administrator.editBadly()),
      ...repeat(7, () => administrator.move()),
      ...repeat(3, () => this.#teams.attack()),
      () => administrator.edit(this.#teams.grants()),
      () => administrator.revert(),
      () => administrator.addRestore(),
      () => this.#hibernate(),
      ...repeat(2, () => this.#reapply()),
      () => this.#deleteObject(),
      ...repeat(
        3,
        onPod("crash", (pod) => model.crash(model.pods.get(pod)!)),
      ),
      ...repeat(
        2,
        onPod("delete pod", (pod) => model.delete("Pod", pod)),
      ),
      ...repeat(
        2,
        onPod("drain", (pod) => this.#drain(pod)),
      ),
      ...repeat(
        2,
        onPod("isolate", (_, disk) => (disk.isIsolated = true)),
      ),
      onPod("power off the host of", (_, disk) => (disk.hostState = "down")),
      onPod("remove the host of", (pod, disk) => this.#isReplicated(pod) && this.#removeHost(disk)),
      ...repeat(
        2,
        onPod("delete the PVC and pod", (pod) => this.#isReplicated(pod) && this.#deleteVolume(pod)),
      ),
      ...repeat(4, () => this.#strikeDisaster()),
      () => this.#forgetDownHost(),
      ...repeat(2, () => this.#loseLeavingNode()),
      ...repeat(2, () => administrator.followAdvice()),
      () => administrator.acknowledgeLoss(),
      () => this.#breakImage(),
      () => this.#healHosts(),
      () => this.#killOperator(),
      () => this.#delayWatch(),
    ];
  }

  async #hibernate(): Promise<string> {
    this.#log(this.#administrator.edit({ hibernated: true }));
    await this.#runFor(this.#random.between(0, 60_000));
    return this.#administrator.edit({ hibernated: false });
  }

  /** As a GitOps tool or Velero would. Sometimes the volumes are deleted too, so that the cluster is rebuilt. */
  async #reapply(): Promise<string> {
    const isRebuilt = this.#random.chance(0.25);
    this.#log(`delete the manifests${isRebuilt ? " and the PVCs" : ""}`);
    this.#healHosts();
    this.#administrator.deleteManifests();
    for (const { kind, metadata } of isRebuilt ? this.#model.objects.list("PersistentVolumeClaim") : [])
      this.#model.delete(kind, metadata.name);
    if (isRebuilt) this.#model.ring.acknowledged.fill(0n);
    await this.#runFor(this.#random.between(isRebuilt ? 20_000 : 0, 40_000));
    this.#checker.forgetPods();
    this.#administrator.apply();
    return "apply the manifests again";
  }

  #deleteObject(): string | undefined {
    const kind = this.#random.pick(["Service", "PodDisruptionBudget", "StatefulSet", "DynamoRestore"]);
    const [object] = this.#random.shuffled(this.#model.objects.list(kind));
    if (object === undefined) return undefined;
    this.#model.delete(kind, object.metadata.name, { orphan: true });
    this.#lastFaultMs = this.#model.nowMs;
    return `delete ${kind} ${object.metadata.name}`;
  }

  /** The budget can protect a quorum only once the operator has seen the latest fault. */
  #drain(pod: string): boolean {
    const evict = (): void => this.#model.evict(pod);
    const isCurrent =
      this.#model.nowMs - Math.max(this.#lastFaultMs, this.#checker.undisturbedSinceMs) > REACTION_MS;
    try {
      if (isCurrent && this.#model.find("PodDisruptionBudget", "demo") !== undefined)
        this.#checker.checkDeletion(`drain of ${pod}`, evict);
      else evict();
      return true;
    } catch (error) {
      if (error instanceof StatusError) return false;
      throw error;
    }
  }

  /** Whether all other members have intact volumes. Losing two is a decision for the administrator. */
  #isReplicated(pod: string): boolean {
    const intact = [...this.#model.disks]
      .filter(([name]) => name !== pod && !this.#model.isTerminating("PersistentVolumeClaim", `data-${name}`))
      .map(([, disk]) => disk)
      .filter(
        ({ hostState, volume }) => hostState !== "gone" && !volume.isRecovering && volume.ring !== undefined,
      );
    const ring = latestRing(intact);
    const ids = new Set([this.#model.disks.get(pod)!.volume.id, ...intact.map(({ volume }) => volume.id)]);
    return ring !== undefined && listedIn(ring).every((id) => ids.has(id));
  }

  /** The pods of the members that would remain, whose intact volumes have the latest ring. */
  #findSurvivors(): string[] {
    const { disks } = this.#model;
    const ring = latestRing([...disks.values()]);
    const staying =
      ring === undefined
        ? []
        : survivorsIn(ring).filter((id) => ring.members.includes(id) && !ring.change?.leaving.includes(id));
    return [...disks]
      .filter(
        ([pod, { volume, hostState }]) =>
          volume.ring === ring &&
          staying.includes(volume.id) &&
          hostState !== "gone" &&
          !this.#model.isTerminating("PersistentVolumeClaim", `data-${pod}`),
      )
      .map(([pod]) => pod);
  }

  /** Destroys any number of volumes, in any of the ways in which the operator can learn of it. One member survives. */
  async #strikeDisaster(): Promise<string> {
    const [model, random] = [this.#model, this.#random];
    if (random.chance(0.4)) {
      this.#log(this.#administrator.edit({ size: 3 + random.below(4) }));
      await this.#runFor(random.between(5_000, 30_000));
    }
    const [survivor] = random.shuffled(this.#findSurvivors());
    const others = [...model.pods.values()].filter(
      ({ name, disk }) => name !== survivor && disk?.hostState === "up",
    );
    if (survivor === undefined || others.length === 0) return "no disaster is possible";
    const victims = random.shuffled(others).slice(random.below(others.length));
    const losses = victims.map(({ name, disk }) => {
      const way = random.pick(["host", "PVC", "disk"]);
      if (way === "PVC") this.#deleteVolume(name);
      else if (way === "host") this.#removeHost(disk!);
      else {
        disk!.hostState = "gone";
        model.patch("PersistentVolumeClaim", `data-${name}`, {
          metadata: { annotations: { [LOST_ANNOTATION]: "true" } },
        });
      }
      return `the ${way} of ${name}`;
    });
    this.#lastFaultMs = model.nowMs;
    // The survivors then no longer know where the others ran.
    const isOutage = random.chance(0.25);
    if (isOutage) for (const pod of model.ring.processes.keys()) model.crash(model.pods.get(pod)!);
    return `lose ${losses.join(", ")}${isOutage ? " in a power outage" : ""}`;
  }

  /** Shrinks the cluster, and destroys the volume of a node once it is leaving. */
  async #loseLeavingNode(): Promise<string> {
    const { disks, pods } = this.#model;
    const findLeaving = (): string | undefined => {
      const leaving = latestRing([...disks.values()])?.change?.leaving;
      return [...pods.values()].find(
        ({ disk }) => disk?.hostState === "up" && leaving?.includes(disk.volume.id),
      )?.name;
    };
    this.#log(this.#administrator.edit({ size: 3 }));
    await this.#runFor(60_000, () => findLeaving() !== undefined);
    const pod = findLeaving();
    if (pod === undefined || !this.#isReplicated(pod)) return "no node is leaving";
    this.#deleteVolume(pod);
    this.#lastFaultMs = this.#model.nowMs;
    return `delete the PVC and pod ${pod}`;
  }

  /** The operator may be too slow to replace the volume before the host is back. */
  async #forgetDownHost(): Promise<string> {
    const [victim, via] = this.#random.shuffled(this.#findSurvivors());
    if (via === undefined) return "no member can be forgotten";
    const disk = this.#model.disks.get(victim!)!;
    disk.hostState = "down";
    this.#log(`power off the host of ${victim}`);
    await this.#runFor(20_000);
    if (this.#operator !== undefined && this.#random.chance(0.5)) this.#operator.writesLeft = 0;
    if (this.#findSurvivors().includes(via)) this.#log(this.#administrator.forget(disk.volume.id, via));
    this.#lastFaultMs = this.#model.nowMs;
    return this.#healHosts();
  }

  #removeHost(disk: Disk): void {
    disk.hostState = "gone";
    this.#model.objects.delete("Node", "", disk.host);
  }

  #deleteVolume(pod: string): void {
    this.#model.delete("PersistentVolumeClaim", `data-${pod}`);
    this.#model.delete("Pod", pod);
  }

  #breakImage(): string | undefined {
    const image = this.#administrator.cluster?.spec.image;
    if (image === undefined || !image.startsWith("dynamokv")) return undefined;
    this.#model.brokenImages.add(image);
    this.#lastFaultMs = this.#model.nowMs;
    this.#checker.forgetPods();
    return `image ${image} stops working`;
  }

  #healHosts(): string {
    for (const disk of this.#model.disks.values())
      Object.assign(disk, { isIsolated: false, hostState: disk.hostState === "gone" ? "gone" : "up" });
    return "heal hosts and network";
  }

  #killOperator(): string | undefined {
    if (this.#operator === undefined) return undefined;
    this.#operator.writesLeft = this.#random.below(4);
    return `kill the operator after ${this.#operator.writesLeft} writes`;
  }

  #delayWatch(): string {
    const kind = this.#random.pick([
      "Pod",
      "StatefulSet",
      "PersistentVolumeClaim",
      "DynamoCluster",
      "ConfigMap",
      "DynamoRestore",
      "DynamoBucket",
    ]);
    const seconds = 10 + this.#random.below(80);
    this.#operator?.staleUntilMs.set(kind, this.#model.nowMs + seconds * 1_000);
    return `delay the watch of ${kind} by ${seconds} s`;
  }

  #endFaults(): void {
    this.#log(this.#healHosts());
    this.#log(this.#administrator.replaceBrokenImage());
    if (this.#operator?.isAlive === true) this.#operator.writesLeft = Infinity;
  }

  /** With a mistake in the spec, everything else must be repaired, and the status must not leave anyone waiting. */
  async #expectContained(): Promise<void> {
    const [checker, { ring, brokenImages }] = [this.#checker, this.#model];
    const isRepaired = (): boolean => {
      const serving = [...ring.processes.values()].filter((node) => ring.stateOf(node) === "serving");
      return (
        serving.length === this.#administrator.cluster!.spec.size &&
        latestRing(serving)!.members.length === serving.length
      );
    };
    // Pods depend on their template, and a new cluster on all of its objects.
    const mustRepair = !this.#administrator.mayCostPod && brokenImages.size === 0 && this.#hasAllObjects();
    const isReported = (): boolean =>
      [checker.condition("Ready"), checker.condition("Stalled")].includes("True");
    await this.#runFor(CONVERGENCE_MS, () => isReported() && (!mustRepair || isRepaired()), true);
    if (!isReported()) checker.fail("stall_not_reported", this.#lastMessage);
    if (mustRepair && !isRepaired() && !this.#administrator.isRevertRejected)
      checker.fail("repair_blocked", this.#lastMessage);
  }

  #hasAllObjects(): boolean {
    const { uid } = this.#administrator.cluster!.metadata;
    const sets = this.#model.objects
      .list("StatefulSet")
      .filter(({ metadata }) => metadata.ownerReferences?.[0]?.uid === uid);
    const names = this.#administrator.cluster!.spec.zones?.map((zone) => `demo-${zone}`) ?? ["demo"];
    return names.every((name) => sets.some(({ metadata }) => metadata.name === name));
  }

  async #expectReady(): Promise<void> {
    const isReady = (): boolean =>
      this.#checker.condition("Ready") === "True" &&
      this.#model.nowMs - Math.max(this.#lastFaultMs, this.#checker.undisturbedSinceMs) > REACTION_MS;
    await this.#runFor(CONVERGENCE_MS, isReady, true);
    if (!isReady()) this.#checker.fail("not_ready", this.#lastMessage);
  }

  async #runFor(durationMs: number, isDone = (): boolean => false, followsAdvice = false): Promise<void> {
    const untilMs = this.#model.nowMs + durationMs;
    while (this.#model.nowMs + MIN_TICK_MS <= untilMs && this.#checker.violation === undefined && !isDone()) {
      await this.#tick(Math.min(this.#tickMs, untilMs - this.#model.nowMs));
      if (followsAdvice) this.#log(this.#administrator.followAdvice());
    }
  }

  async #tick(durationMs: number): Promise<void> {
    const [model, checker] = [this.#model, this.#checker];
    const { length: before } = model.objects.changes;
    model.nowMs += durationMs - (durationMs % MIN_TICK_MS);
    checker.checkScaling();
    model.tick();
    await this.#restartOperator();
    await this.#operator?.tick();
    const isUndisturbed = this.#operator?.isAlive === true && !this.#operator.hasStaleCache;
    checker.undisturbedSinceMs = isUndisturbed ? Math.min(checker.undisturbedSinceMs, model.nowMs) : Infinity;
    checker.checkState();
    const { phase, message = "" } = this.#administrator.cluster?.status ?? {};
    const text = `${phase}: ${message}`;
    if (text !== this.#lastMessage) this.#log(`    status ${text}`);
    this.#lastMessage = text;
    const isQuiet = model.objects.changes
      .slice(before)
      .every(({ object }) => ["DynamoCluster", "Event"].includes(object.kind));
    // What the operator tells an isolated node expires, so it must get the chance to repeat it.
    const maxMs = [...model.disks.values()].some(({ isIsolated }) => isIsolated)
      ? 2 * MIN_TICK_MS
      : MAX_TICK_MS;
    this.#tickMs = isQuiet ? Math.min(maxMs, 2 * this.#tickMs) : MIN_TICK_MS;
  }

  async #restartOperator(): Promise<void> {
    if (this.#operator?.isAlive === false) {
      await this.#operator.stop();
      this.#operator = undefined;
      this.#operatorDownUntilMs = this.#model.nowMs + this.#random.skewed(0, 120_000);
    }
    if (this.#operator !== undefined || this.#model.nowMs < this.#operatorDownUntilMs) return;
    this.#log("  the operator starts");
    this.#operator = new SimulatedOperator(this.#model, this.#random.fork("watches", this.#model.nowMs), {
      onDelete: (description, write) =>
        this.#checker.checkDeletion(description, () => {
          write();
          this.#log(`  operator: ${description}`);
        }),
      onEvent: (text) => this.#log(`    event ${text}`),
      onException: (error) => this.#checker.fail("exception", error.stack!),
    });
  }

  #log(text: string | undefined): void {
    if (text !== undefined)
      this.#trace.push(`${String((this.#model.nowMs - this.#startMs) / 1_000).padStart(5)} s  ${text}`);
  }
}
