import type { V1PodTemplateSpec, V1StatefulSet } from "@kubernetes/client-node";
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
