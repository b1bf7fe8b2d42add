import { expect } from "chai";
import { StepTaker } from "../../../../operator/controller/step-taker.ts";
import { ApiConnection, isConflict } from "../../../../operator/kube/api-connection.ts";
import { KubeClient } from "../../../../operator/kube/client.ts";
import type { EventRecorder } from "../../../../operator/kube/event-recorder.ts";
import { NodeInquiry } from "../../../../operator/kube/node-inquiry.ts";
import type { ClusterEvent } from "../../../../operator/status/cluster-events.ts";
import { ApiServerDouble } from "../double/api-server-double.ts";
import { clusterOf, observedOf } from "../observed-cluster.ts";

describe("operator: taking a step", () => {
  const api = new ApiServerDouble();
  let steps: StepTaker;
  let recorded: ClusterEvent[];

  before(async () => {
    const client = new KubeClient(new ApiConnection(await api.start()));
    const events = { record: (_: unknown, event: ClusterEvent) => recorded.push(event) };
    steps = new StepTaker(client, new NodeInquiry(), events as unknown as EventRecorder);
  });

  beforeEach(() => (recorded = []));

  after(() => api.stop());

  for (const how of ["evict", "delete"] as const) {
    it(`by ${how} takes only the very pod that was looked at`, async () => {
      const header = { apiVersion: "v1", kind: "Pod" };
      const { metadata } = api.objects.create({ ...header, metadata: { name: "demo-0", namespace: "shop" } });
      const words = {
        reason: "RollingUpdate",
        message: `demo-0 is replaced: ${how}`,
        event: { type: "Normal", reason: "NodeRestarted" },
      } as const;
      const step = { kind: "restart_pod", pod: "demo-0", how, ...words } as const;
      const { resourceVersion } = metadata;
      const of = (uid: string) =>
        steps.take({ ...step, uid, resourceVersion }, observedOf(clusterOf()), { token: "", ca: "" });
      const refused = await of("another").then(
        () => undefined,
        (error: unknown) => error,
      );
      expect(isConflict(refused)).to.equal(true);
      expect(api.objects.find("Pod", "shop", "demo-0")?.metadata.uid).to.equal(metadata.uid);
      await of(metadata.uid);
      expect(api.objects.find("Pod", "shop", "demo-0")).to.equal(undefined);
      expect(recorded, "the refused step has no event").to.deep.equal([
        { ...words.event, note: words.message },
      ]);
    });
  }
});
