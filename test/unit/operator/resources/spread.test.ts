import type { V1Pod, V1PodTemplateSpec, V1StatefulSet } from "@kubernetes/client-node";
import { expect } from "chai";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { desiredObjects } from "../../../../operator/resources/resources.ts";
import { readProvenTemplates } from "../../../../operator/resources/statefulset.ts";
import {
  IMAGE,
  makeCluster,
  makeObservedState,
  UNRESPONSIVE,
} from "../../../support/operator/observed-cluster.ts";

const OPERATOR = {
  image: IMAGE,
  namespace: "dynamokv",
  serviceAccount: "a",
  watchNamespaces: [],
  metricsPeers: [],
};

function desiredSet(observed: ObservedState): V1StatefulSet {
  return desiredObjects(observed, OPERATOR).find(({ kind }) => kind === "StatefulSet") as V1StatefulSet;
}

function requirementOf({ spec }: V1PodTemplateSpec): object | undefined {
  return spec!.topologySpreadConstraints!.find(
    ({ whenUnsatisfiable }) => whenUnsatisfiable === "DoNotSchedule",
  );
}

function isRequired(observed: ObservedState): boolean {
  return requirementOf(desiredSet(observed).spec!.template) !== undefined;
}

describe("operator: spreading pods over the hosts", () => {
  const healthy = makeObservedState();
  const pods = healthy.pods.map((pod) => ({ ...pod, spec: { nodeName: "host-a", containers: [] } }));
  const running = { ...healthy, pods };
  const fresh = { ...healthy, pods: [], claims: [] };
  const growing = { ...running, cluster: makeCluster({ size: 4 }) };

  it("is required of a new cluster, among the hosts that accept its pods, however few", () => {
    expect(requirementOf(desiredSet(fresh).spec!.template))
      .to.include({ topologyKey: "kubernetes.io/hostname", maxSkew: 1, nodeTaintsPolicy: "Honor" })
      .and.not.have.property("minDomains");
  });

  it("is required of an additional pod, and of one whose volume is about to be replaced", () => {
    expect(isRequired(growing)).to.equal(true);
    expect(isRequired({ ...running, pods: pods.slice(1), lostClaims: ["data-demo-0"] })).to.equal(true);
  });

  it("is not required of pods that have volumes", () => {
    expect(isRequired(running)).to.equal(false);
    expect(isRequired({ ...running, pods: [] })).to.equal(false);
    expect(isRequired({ ...growing, pods: pods.slice(1) })).to.equal(false);
  });

  it("gives way to the constraints of the spec", () => {
    expect(
      isRequired({ ...fresh, cluster: makeCluster({ pod: { topologySpreadConstraints: [] } }) }),
    ).to.equal(false);
  });

  it("does not become part of the proven template", () => {
    const set = desiredSet(fresh);
    const proven = readProvenTemplates(undefined, [set], healthy.pods)["demo"];
    expect(proven?.template).to.deep.equal(healthy.templates.get("demo")!.template);
  });

  it("is dropped for a new pod that it has kept from every host for minutes", () => {
    const observed = { ...makeObservedState(makeCluster(), [UNRESPONSIVE]), claims: healthy.claims.slice(1) };
    const { annotations } = desiredSet(fresh).spec!.template.metadata!;
    const waitingFor = (ageMs: number): ObservedState => {
      const creationTimestamp = new Date(Date.parse(observed.now) - ageMs).toISOString() as unknown as Date;
      const message = "1 Insufficient cpu, 3 node(s) didn't match pod topology spread constraints";
      const stuck = {
        metadata: { ...pods[0]!.metadata, annotations: annotations!, creationTimestamp },
        status: { conditions: [{ type: "PodScheduled", status: "False", message }] },
      };
      return { ...observed, pods: [stuck, ...pods.slice(1)] };
    };
    expect([60_000, 240_000].map((ageMs) => isRequired(waitingFor(ageMs)))).to.deep.equal([true, false]);
    expect(nextStep(waitingFor(240_000))).to.include({ kind: "restart_pod", pod: "demo-0" });
  });

  it("recreates a pod that got the requirement although it has a volume, once the StatefulSet has lost it", () => {
    const observed = makeObservedState(makeCluster(), [UNRESPONSIVE]);
    const set = desiredSet(fresh);
    const stuck = {
      metadata: { ...observed.pods[0]!.metadata, annotations: set.spec!.template.metadata!.annotations! },
      status: { conditions: [{ type: "PodScheduled", status: "False" }] },
    };
    const state = { ...observed, pods: observed.pods.with(0, stuck) };
    expect(nextStep(state)).to.include({ kind: "restart_pod", pod: "demo-0" });
    expect(nextStep({ ...state, statefulSets: [set] }).kind).to.equal("wait");
  });
});

const BLOCKED = "1 node(s) didn't match pod topology spread constraints, 2 node(s) had untolerated taint(s)";
const NO_HOSTS = "no nodes available to schedule pods";

/** A new cluster of three pods, whose clock, scheduler and StatefulSet controller a test moves by hand. */
class NewCluster {
  observed: ObservedState;
  readonly #healthy = makeObservedState();

  constructor(accepting: number, starting: number) {
    const claims = this.#healthy.claims.map(({ metadata }) => ({ metadata: metadata!, spec: {} }));
    this.observed = { ...this.#healthy, pods: [], reports: [], claims };
    this.setHosts(accepting, starting);
    this.reconcile();
  }

  get requirement(): object | undefined {
    return requirementOf(this.observed.statefulSets[0]!.spec!.template);
  }

  setHosts(accepting: number, starting: number): void {
    this.observed = { ...this.observed, hostCounts: new Map([["demo", { accepting, starting }]]) };
  }

  /** Creates the pod from the current template unless it exists, and has the scheduler reject it. */
  reject(ordinal: number, message: string): void {
    this.#put(ordinal, { status: { conditions: [{ type: "PodScheduled", status: "False", message }] } });
  }

  /** Like the scheduler, binds the volume first, and leaves the pod as it is. */
  bindVolume(ordinal: number): void {
    const { metadata, spec } = this.#healthy.claims[ordinal]!;
    const annotations = { "volume.kubernetes.io/selected-node": "host" };
    const claims = this.observed.claims.with(ordinal, {
      metadata: { ...metadata, annotations },
      spec: spec!,
    });
    this.observed = { ...this.observed, claims };
  }

  schedule(ordinal: number): void {
    this.bindVolume(ordinal);
    const conditions = [{ type: "PodScheduled", status: "True", lastTransitionTime: this.#now }];
    this.#put(ordinal, { spec: { nodeName: "host", containers: [] }, status: { conditions } });
  }

  /** Reconciles after this many seconds until the operator waits, and returns the pods that it has deleted. */
  reconcile(afterSeconds = 0): string[] {
    const now = new Date(Date.parse(this.observed.now) + afterSeconds * 1_000).toISOString();
    const deleted: string[] = [];
    for (;;) {
      this.observed = { ...this.observed, now, statefulSets: [desiredSet({ ...this.observed, now })] };
      const step = nextStep(this.observed);
      if (step.kind !== "restart_pod") return deleted;
      deleted.push(step.pod);
      const pods = this.observed.pods.filter(({ metadata }) => metadata!.name !== step.pod);
      this.observed = { ...this.observed, pods };
    }
  }

  get #now(): Date {
    return this.observed.now as unknown as Date;
  }

  #put(ordinal: number, fields: V1Pod): void {
    const { pods, statefulSets } = this.observed;
    const existing = pods.find(({ metadata }) => metadata!.name === `demo-${ordinal}`);
    const metadata = existing?.metadata ?? {
      ...this.#healthy.pods[ordinal]!.metadata,
      annotations: statefulSets[0]!.spec!.template.metadata!.annotations!,
      creationTimestamp: this.#now,
    };
    this.observed = {
      ...this.observed,
      pods: [...pods.filter((pod) => pod !== existing), { metadata, ...fields }],
    };
  }
}

describe("operator: pods that wait for a host", () => {
  /** The first pod has taken the only host that can have one. */
  function blockedCluster(accepting: number, starting: number): NewCluster {
    const cluster = new NewCluster(accepting, starting);
    cluster.schedule(0);
    for (const ordinal of [1, 2]) cluster.reject(ordinal, BLOCKED);
    expect(cluster.reconcile()).to.deep.equal([]);
    return cluster;
  }

  for (const [cause, accepting, starting] of [
    ["stay full", 3, 0],
    ["never finish starting", 1, 2],
  ] as const)
    it(`may share a host if the others ${cause}, however late they are recreated`, () => {
      const cluster = blockedCluster(accepting, starting);
      expect(cluster.reconcile(170)).to.deep.equal([]);
      expect(cluster.reconcile(10)).to.deep.equal(["demo-1", "demo-2"]);
      cluster.reconcile(3_600);
      expect(cluster.requirement).to.equal(undefined);
    });

  it("do not relax the requirement for later pods", () => {
    const cluster = blockedCluster(3, 0);
    cluster.reconcile(180);
    for (const ordinal of [1, 2]) cluster.schedule(ordinal);
    cluster.observed = { ...cluster.observed, cluster: makeCluster({ size: 4 }) };
    expect(isRequired(cluster.observed)).to.equal(true);
  });

  it("do not relax the requirement in other zones", () => {
    const zonal = makeObservedState(makeCluster({ size: 4, zones: ["a", "b"] }));
    const { metadata, status } = blockedCluster(3, 0).observed.pods.at(-1)!;
    const pods = [{ metadata: { ...metadata, name: "demo-a-0" }, status: status! }];
    const sets = desiredObjects({ ...zonal, pods, claims: [], now: "2026-01-01T01:00:00Z" }, OPERATOR).filter(
      ({ kind }) => kind === "StatefulSet",
    ) as V1StatefulSet[];
    expect(sets.map(({ spec }) => requirementOf(spec!.template) !== undefined)).to.deep.equal([false, true]);
  });

  it("wait for hosts that appear long after them, for the full time", () => {
    const cluster = new NewCluster(0, 0);
    for (const ordinal of [0, 1, 2]) cluster.reject(ordinal, NO_HOSTS);
    cluster.setHosts(0, 3);
    expect(cluster.reconcile(600)).to.deep.equal(["demo-0", "demo-1", "demo-2"]);
    expect(cluster.requirement).to.include({ minDomains: 3 });
    for (const ordinal of [0, 1, 2]) cluster.reject(ordinal, "3 node(s) had untolerated taint(s)");
    expect(cluster.reconcile(600)).to.deep.equal([]);
    // The scheduler has chosen a host for the first pod, but has not recorded that anywhere yet.
    cluster.setHosts(1, 2);
    for (const ordinal of [1, 2]) cluster.reject(ordinal, BLOCKED);
    expect(cluster.reconcile()).to.deep.equal([]);
    cluster.schedule(0);
    expect(cluster.reconcile(170)).to.deep.equal([]);
  });

  it("are left alone while the scheduler places them", () => {
    for (const cluster of [blockedCluster(1, 2), blockedCluster(3, 0)]) {
      cluster.setHosts(3, 0);
      expect(cluster.reconcile(60)).to.deep.equal([]);
      cluster.bindVolume(1);
      expect(cluster.reconcile()).to.deep.equal([]);
    }
  });

  it("stop waiting as soon as the hosts that were starting are gone", () => {
    const cluster = blockedCluster(1, 2);
    cluster.setHosts(1, 0);
    expect(cluster.reconcile(1)).to.deep.equal(["demo-1", "demo-2"]);
    expect(cluster.requirement).to.include({ maxSkew: 1 }).and.not.have.property("minDomains");
  });

  it("wait no longer in all if hosts keep coming and going", () => {
    const cluster = blockedCluster(1, 2);
    for (const starting of [1, 2, 1]) {
      expect(cluster.requirement).not.to.equal(undefined);
      cluster.setHosts(1, starting);
      expect(cluster.reconcile(60)).to.deep.equal(["demo-1", "demo-2"]);
      for (const ordinal of [1, 2]) cluster.reject(ordinal, BLOCKED);
    }
    expect(cluster.requirement).to.equal(undefined);
  });
});
