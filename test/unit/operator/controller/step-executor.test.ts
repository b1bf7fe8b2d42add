import { expect } from "chai";
import { StepExecutor } from "../../../../operator/controller/step-executor.ts";
import { ApiConnection, isConflict } from "../../../../operator/kube/api-connection.ts";
import { KubeClient } from "../../../../operator/kube/client.ts";
import type { EventRecorder } from "../../../../operator/kube/event-recorder.ts";
import { NodeClients } from "../../../../operator/kube/node-clients.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import type { Step } from "../../../../operator/plan/step.ts";
import type { ClusterEvent } from "../../../../operator/status/cluster-events.ts";
import { ApiServerDouble } from "../../../support/operator/double/api-server-double.ts";
import { makeCluster, makeObservedState } from "../../../support/operator/observed-cluster.ts";

describe("operator: StepExecutor", () => {
  const api = new ApiServerDouble();
  let steps: StepExecutor;
  let recorded: ClusterEvent[];

  before(async () => {
    const client = new KubeClient(new ApiConnection(await api.start()));
    const events = { record: (_: unknown, event: ClusterEvent) => recorded.push(event) };
    steps = new StepExecutor(client, new NodeClients(), events as unknown as EventRecorder);
  });

  beforeEach(() => (recorded = []));

  after(() => api.stop());

  it("deletes a pod that the planner has cleared if the budget allows no eviction because of that pod", async () => {
    const header = { apiVersion: "v1", kind: "Pod", metadata: { name: "demo-0", namespace: "shop" } };
    const { uid, resourceVersion } = api.objects.create(header).metadata;
    const observed = makeObservedState(makeCluster(), [{ state: "read_only", upToDate: false }]);
    await steps.execute(
      { ...nextStep(observed), uid, resourceVersion } as Step,
      { ...observed, pods: [] },
      {
        token: "",
        ca: "unused",
      },
    );
    expect(api.requests.at(-1)).to.equal("DELETE /api/v1/namespaces/shop/pods/demo-0");
  });

  it("restarts no pod if another one was deleted after it was observed", async () => {
    const observed = makeObservedState(makeCluster(), [{ upToDate: false }]);
    const failure = await steps
      .execute(nextStep(observed), observed, { token: "", ca: "unused" })
      .catch((error: unknown) => error);
    expect(isConflict(failure)).to.equal(true);
    expect(api.requests.at(-1)).to.equal("GET /api/v1/namespaces/shop/pods");
  });

  for (const method of ["evict", "delete"] as const) {
    it(`restarts only the exact pod that was observed (${method})`, async () => {
      const header = { apiVersion: "v1", kind: "Pod" };
      const { metadata } = api.objects.create({ ...header, metadata: { name: "demo-0", namespace: "shop" } });
      const description = {
        reason: "RollingUpdate",
        message: `restarting demo-0: ${method}`,
        event: { type: "Normal", reason: "NodeRestarted" },
      } as const;
      const step = { kind: "restart_pod", pod: "demo-0", method, alongWith: [], ...description } as const;
      const { resourceVersion } = metadata;
      const restartWithUid = (uid: string) =>
        steps.execute(
          { ...step, uid, resourceVersion },
          { ...makeObservedState(), pods: [] },
          {
            token: "",
            ca: "unused",
          },
        );
      const failure = await restartWithUid("another").then(
        () => undefined,
        (error: unknown) => error,
      );
      expect(isConflict(failure)).to.equal(true);
      expect(api.objects.find("Pod", "shop", "demo-0")?.metadata.uid).to.equal(metadata.uid);
      await restartWithUid(metadata.uid);
      expect(api.objects.find("Pod", "shop", "demo-0")).to.equal(undefined);
      expect(recorded, "the failed step records no event").to.deep.equal([
        { ...description.event, note: description.message },
      ]);
    });
  }
});
