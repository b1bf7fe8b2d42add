import { expect } from "chai";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import {
  makeCluster,
  makeObservedState,
  type NodeOverrides,
  UNRESPONSIVE,
} from "../../../support/operator/observed-cluster.ts";

const LONG_AGO = "2025-12-31T20:00:00Z";
const FULL: NodeOverrides = { state: "read_only" };

/** The pod that is restarted next if every file system has been waiting for a resize since this time. */
function nextRestart(nodes: readonly NodeOverrides[], { since = LONG_AGO, replaced = 0 } = {}) {
  const observed = makeObservedState(makeCluster(), nodes);
  const conditions = [
    { type: "FileSystemResizePending", status: "True", lastTransitionTime: since as never },
  ];
  const claims = observed.claims.map((claim) => ({ ...claim, status: { ...claim.status, conditions } }));
  const pods = observed.pods.map((pod, index) => {
    const creationTimestamp = (index < replaced ? observed.now : "2025-01-01T00:00:00Z") as never;
    return { ...pod, metadata: { ...pod.metadata, creationTimestamp } };
  });
  const step = nextStep({ ...observed, claims, pods });
  return step.kind === "restart_pod" ? step.pod : undefined;
}

describe("operator: a file system that is expanded only when it is mounted", () => {
  it("gets time to be expanded in place first", () => {
    expect(nextRestart([], { since: "2025-12-31T23:59:50Z" })).to.equal(undefined);
  });

  it("has its pod restarted once, and one pod at a time", () => {
    expect(nextRestart([])).to.equal("demo-0");
    expect(nextRestart([{ terminating: true }])).to.equal(undefined);
    expect(nextRestart([UNRESPONSIVE], { replaced: 1 })).to.equal(undefined);
    expect(nextRestart([], { replaced: 1 })).to.equal("demo-1");
    expect(nextRestart([], { replaced: 3 })).to.equal(undefined);
  });

  it("does not wait for full disks, and starts with them", () => {
    expect(nextRestart([FULL, FULL, FULL])).to.equal("demo-0");
    expect(nextRestart([{}, FULL, FULL], { replaced: 1 })).to.equal("demo-1");
    expect(nextRestart([{}, {}, FULL])).to.equal("demo-2");
    expect(nextRestart([{ state: "recovering" }, FULL, FULL], { replaced: 1 })).to.equal(undefined);
  });
});
