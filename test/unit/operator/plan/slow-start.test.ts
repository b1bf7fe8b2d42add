import { expect } from "chai";
import type { DynamoClusterStatus } from "../../../../operator/api/v1beta1/cluster.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  type NodeOverrides,
  UNRESPONSIVE,
} from "../../../support/operator/observed-cluster.ts";

const REASON = "migrating data.db to schema 7: 42%";
/** The pods of the fixture have no timestamps, so they count as not ready for a long time. */
const MIGRATING: NodeOverrides = { ...UNRESPONSIVE, startupReason: REASON };
const OUTDATED: NodeOverrides = { upToDate: false };

const CASES: Readonly<Record<string, readonly NodeOverrides[]>> = {
  "the first node of a rollout": [MIGRATING, OUTDATED, OUTDATED],
  "the last node of a rollout": [{}, {}, MIGRATING],
  "a node whose template has changed again": [{ ...MIGRATING, ...OUTDATED }, OUTDATED, OUTDATED],
  "the only outdated node": [{ ...MIGRATING, ...OUTDATED }, {}, {}],
  "the only node": [{ ...MIGRATING, ...OUTDATED }],
  "all nodes at once": [MIGRATING, MIGRATING, MIGRATING],
};

function statusOf(observed: ObservedState): DynamoClusterStatus {
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

function observe(nodes: readonly NodeOverrides[]): ObservedState {
  const cluster = makeCluster({ size: nodes.length });
  return makeObservedState({ ...cluster, status: statusOf(makeObservedState(cluster)) }, nodes);
}

describe("operator: a long migration at a node's start", () => {
  for (const [name, nodes] of Object.entries(CASES)) {
    it(`waits for ${name}, and says why`, () => {
      const observed = observe(nodes);
      const status = statusOf(observed);
      expect(nextStep(observed).kind).to.equal("wait");
      expect(status.conditions?.find(({ type }) => type === "Stalled")?.status).to.equal("False");
      expect(status.message).to.include(REASON);
    });
  }
});
