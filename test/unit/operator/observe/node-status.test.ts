import { expect } from "chai";
import type { AdminStatus } from "../../../../common/api/admin.ts";
import { completeStatus } from "../../../../operator/observe/node-status.ts";
import type { SuccessfulReport } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import { makeCluster, makeObservedState } from "../../../support/operator/observed-cluster.ts";

describe("operator: the status of a node of another version", () => {
  const rolling = makeObservedState(makeCluster(), [{ upToDate: false }]);
  const reports = rolling.reports as SuccessfulReport[];

  /** Plans and reports after `change` has altered every node's status. Throws if the status is unusable. */
  function reconcile(change: (status: Record<string, Record<string, unknown>>) => void) {
    const changed = reports.map((report) => {
      const status = structuredClone(report.status);
      change(status as never);
      return { ...report, status: completeStatus(status) };
    });
    const observed = { ...rolling, reports: changed };
    const step = nextStep(observed);
    return { step, status: buildClusterStatus(summarizeCluster({ observed, step, failure: undefined })) };
  }

  it("may lack any field, except those that must not be guessed", () => {
    const paths = Object.entries(reports[0]!.status satisfies AdminStatus).flatMap(([name, value]) => [
      [name],
      ...(typeof value === "object" ? Object.keys(value).map((field) => [name, field]) : []),
    ]);
    const errors = paths.flatMap(([name, field]) => {
      try {
        reconcile((status) => (field === undefined ? delete status[name!] : delete status[name!]![field]));
        return [];
      } catch (error) {
        return [/its status lacks (\S+)\./.exec(String(error))?.[1] ?? String(error)];
      }
    });
    expect([...new Set(errors)]).to.have.members([
      "node.id",
      "state",
      "ring.hash",
      "storage.keys",
      "hints.count",
      "hints.pending",
    ]);
  });

  it("does not count as in sync if it lacks the evidence", () => {
    expect(reconcile((status) => delete status["antiEntropy"]).step.kind).to.equal("wait");
  });

  it("may have unknown fields and states", () => {
    expect(reconcile((status) => (status["regions"] = {})).step.kind).to.equal("restart_pod");
    expect(reconcile((status) => Object.assign(status, { state: "thawing" })).status.message).to.include(
      "the state thawing",
    );
  });
});
