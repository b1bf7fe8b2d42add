import type { EventsV1Event } from "@kubernetes/client-node";
import { expect } from "chai";
import {
  EventReader,
  lastCreationError,
  lastingWarning,
  VolumeHosts,
} from "../../../../operator/controller/diagnose.ts";
import type { KubeClient } from "../../../../operator/kube/client.ts";
import { makeCluster, makeObservedState } from "../../../support/operator/observed-cluster.ts";

describe("operator: VolumeHosts", () => {
  const [HOST, DRIVER] = ["kubernetes.io/hostname", "topology.topolvm.io/node"];
  const on = (key: string, ...values: string[]) => ({ key, operator: "In", values });

  // The volume was provisioned for the Node `a`. `existing` are the selectors that find a Node.
  for (const [volume, terms, existing, isLost] of [
    ["is pinned to a deleted host", [on(HOST, "x")], [], true],
    ["has a driver's label for a deleted host", [on(DRIVER, "a")], [], true],
    ["has a driver that has not labeled its host yet", [on(DRIVER, "a")], ["metadata.name=a"], false],
    ["has moved to another host with its label", [on(DRIVER, "a")], [`${DRIVER}=a`], false],
    ["has one host left", [on(HOST, "a"), on(HOST, "b", "c")], [`${HOST}=c`], false],
    ["is in a zone without hosts", [on("topology.kubernetes.io/zone", "a")], [], false],
    ["is also available in a rack without hosts", [on(HOST, "a"), on("rack", "r")], [], false],
    ["only excludes a host", [{ ...on(HOST, "a"), operator: "NotIn" }], [], false],
    ["has no affinity", [], [], false],
  ] as const)
    it(`${isLost ? "gives up" : "keeps"} a volume that ${volume}`, async () => {
      const nodeSelectorTerms = terms.map((term) => ({ matchExpressions: [term] }));
      const client = {
        get: async () => ({ spec: { nodeAffinity: { required: { nodeSelectorTerms } } } }),
        list: async (_: unknown, { labels, fields }: Record<string, string>) =>
          existing.filter((each) => each === (labels ?? fields)).map(() => ({ metadata: { name: "a" } })),
      };
      const metadata = { name: "data-demo-0", annotations: { "volume.kubernetes.io/selected-node": "a" } };
      const observed = {
        ...makeObservedState(),
        pods: [],
        claims: [{ metadata, spec: { volumeName: "pv" } }],
      };
      expect(await new VolumeHosts(client as unknown as KubeClient).findLost(observed)).to.have.length(
        Number(isLost),
      );
    });

  /** `volumes` has the host of each node's volume, and `pool` the hosts that the spec selects. */
  async function findStranded(volumes: readonly string[], pool: readonly string[]) {
    const key = "kubernetes.io/hostname";
    const host = (name: string) => ({
      metadata: { name, labels: { pool: pool.includes(name) ? "new" : "old" } },
    });
    const client = {
      get: async (_: unknown, { name }: { name: string }) => {
        const matchExpressions = [{ key, operator: "In", values: [volumes[Number(name.at(-1))]] }];
        return { spec: { nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions }] } } } };
      },
      list: async (_: unknown, { labels }: { labels: string }) =>
        (labels === "pool=new" ? pool : [labels.slice(key.length + 1)]).map(host),
    };
    const observed = makeObservedState(makeCluster({ pod: { nodeSelector: { pool: "new" } } }));
    return [...(await new VolumeHosts(client as unknown as KubeClient).findStranded(observed)).values()];
  }

  it("counts the hosts that have the volumes, and those that would take the pods", async () => {
    expect(await findStranded(["a", "b", "c"], ["b", "c"])).to.deep.equal([
      { host: "a", acceptingHosts: 2, currentHosts: 3 },
    ]);
    expect(await findStranded(["a", "a", "a"], ["b", "c"])).to.deep.equal(
      [0, 1, 2].map(() => ({ host: "a", acceptingHosts: 2, currentHosts: 1 })),
    );
  });
});

const QUOTA_ERROR =
  'pods "demo-1" is forbidden: exceeded quota: few, requested: pods=1, used: pods=3, limited: pods=3';

/** Builds an event with either the deprecated timestamp field or a series. */
function event(note: string, at: string, isSeries = false): EventsV1Event {
  const time = isSeries ? { series: { count: 2, lastObservedTime: at } } : { deprecatedLastTimestamp: at };
  return { note, ...time } as unknown as EventsV1Event;
}

function failedEvent(pod: string, at: string, isSeries = false): EventsV1Event {
  return event(`create Pod ${pod} in StatefulSet demo failed error: ${QUOTA_ERROR}`, at, isSeries);
}

describe("operator: lastCreationError", () => {
  const createdEvent = event("create Pod demo-1 in StatefulSet demo successful", "2026-01-01T00:00:10Z");

  it("returns the latest error for exactly this pod", () => {
    expect(
      lastCreationError([failedEvent("demo-1", "2026-01-01T00:00:20Z"), createdEvent], "demo-1"),
    ).to.equal(QUOTA_ERROR);
    expect(
      lastCreationError([failedEvent("demo-1", "2026-01-01T00:00:20.000000Z", true), createdEvent], "demo-1"),
    ).to.equal(QUOTA_ERROR);
    expect(lastCreationError([failedEvent("demo-11", "2026-01-01T00:00:20Z")], "demo-1")).to.equal(undefined);
  });

  it("returns nothing if the pod has been created since or never failed", () => {
    expect(
      lastCreationError([createdEvent, failedEvent("demo-1", "2026-01-01T00:00:05Z")], "demo-1"),
    ).to.equal(undefined);
    expect(lastCreationError([], "demo-1")).to.equal(undefined);
  });
});

describe("operator: lastingWarning", () => {
  const at = (second: number): string => `2026-01-01T00:00:${second}Z`;
  const podEvent = (type: string, reason: string, first: number, last = first): EventsV1Event =>
    ({
      ...event(reason, at(last)),
      type,
      reason,
      deprecatedFirstTimestamp: at(first),
    }) as unknown as EventsV1Event;

  it("reports a warning only after the kubelet has had time to retry", () => {
    const events = [podEvent("Warning", "FailedScheduling", 10), podEvent("Warning", "FailedMount", 30, 38)];
    expect(lastingWarning(events, at(40))).to.equal(undefined);
    expect(lastingWarning(events, at(45))).to.equal("FailedMount");
    expect(lastingWarning([...events, podEvent("Normal", "Pulling", 41)], at(45))).to.equal(undefined);
    const recent = [podEvent("Normal", "Pulling", 41), podEvent("Warning", "Failed", 44)];
    expect(lastingWarning([...events, ...recent], at(45))).to.equal(undefined);
  });

  it("does not report a mount that has stopped failing, but a volume that another host holds", () => {
    expect(lastingWarning([podEvent("Warning", "FailedMount", 10, 11)], at(45))).to.equal(undefined);
    expect(lastingWarning([podEvent("Warning", "FailedAttachVolume", 10)], at(45))).to.equal(
      "FailedAttachVolume",
    );
  });

  it("reports the failed probes of a sidecar, which block the pod, but not those of a main container", () => {
    const probed = (fieldPath: string) =>
      lastingWarning([{ ...podEvent("Warning", "Unhealthy", 11, 40), regarding: { fieldPath } }], at(45));
    expect(probed("spec.initContainers{proxy}")).to.equal("Unhealthy");
    expect(probed("spec.containers{node}")).to.equal(undefined);
  });
});

describe("operator: EventReader", () => {
  it("ignores the events of a deleted StatefulSet with the same name", async () => {
    const observed = makeObservedState(makeCluster(), [{}, { missing: "pod" }]);
    const errorsWith = (uid: string) => {
      const failure = event(
        `create Pod demo-1 in StatefulSet demo failed error: ${QUOTA_ERROR}`,
        observed.now,
      );
      const labels = ["regarding.kind=StatefulSet", "regarding.name=demo", `regarding.uid=${uid}`];
      const list = (_: unknown, { fields }: { fields: string }) =>
        Promise.resolve(fields.split(",").every((term) => labels.includes(term)) ? [failure] : []);
      return new EventReader({ list } as unknown as KubeClient).findCreationErrors(observed);
    };
    expect([...(await errorsWith("uid-of-demo")).keys()]).to.deep.equal(["demo-1"]);
    expect((await errorsWith("earlier")).size).to.equal(0);
  });
});
