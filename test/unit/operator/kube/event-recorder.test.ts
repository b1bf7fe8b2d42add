import type { KubernetesObject } from "@kubernetes/client-node";
import { expect } from "chai";
import type { KubeClient } from "../../../../operator/kube/client.ts";
import { EventRecorder } from "../../../../operator/kube/event-recorder.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

type RecordedEvent = KubernetesObject & {
  readonly note: string;
  readonly regarding: { readonly uid: string };
};

describe("operator: EventRecorder", () => {
  const recorded: RecordedEvent[] = [];
  const errors: string[] = [];
  let shouldReject = false;
  const client = {
    create: (object: RecordedEvent) => {
      if (shouldReject) return Promise.reject(new Error("forbidden"));
      recorded.push(object);
      return Promise.resolve(object);
    },
  } as unknown as KubeClient;
  const recorder = () => new EventRecorder(client, "operator-1", (message) => errors.push(message));
  const event = {
    type: "Warning",
    reason: "QuorumLost",
    note: "3 of 8 partitions",
  } as const;

  beforeEach(() => {
    recorded.length = 0;
    errors.length = 0;
    shouldReject = false;
  });

  it("suppresses a duplicate event and records a different one immediately", () => {
    const events = recorder();
    events.record(makeCluster(), event);
    events.record(makeCluster(), event);
    expect(recorded).to.have.length(1);
    events.record(makeCluster(), { ...event, note: "4 of 8 partitions" });
    const other = makeCluster();
    events.record({ ...other, metadata: { ...other.metadata, uid: "another" } }, event);
    expect(recorded.map(({ regarding }) => regarding.uid)).to.deep.equal([
      makeCluster().metadata.uid,
      makeCluster().metadata.uid,
      "another",
    ]);
  });

  it("truncates a note to the length that the API server accepts", () => {
    recorder().record(makeCluster(), { ...event, note: "x".repeat(5_000) });
    expect(recorded[0]!.note).to.have.length(1_000);
  });

  it("drops an event that cannot be written and reports the error", async () => {
    shouldReject = true;
    recorder().record(makeCluster(), event);
    await new Promise((resolve) => setImmediate(resolve));
    expect(errors).to.deep.equal(["failed to record event QuorumLost for shop/demo: Error: forbidden"]);
  });
});
