import type { EventsV1Event } from "@kubernetes/client-node";
import { expect } from "chai";
import { hostsOf, lastRefusal } from "../../../../operator/controller/diagnose.ts";

describe("operator: the hosts that a volume is bound to", () => {
  const bound = (...terms: { key: string; operator: string; values?: string[] }[][]) => ({
    spec: {
      nodeAffinity: {
        required: { nodeSelectorTerms: terms.map((matchExpressions) => ({ matchExpressions })) },
      },
    },
  });
  const host = (...values: string[]) => ({ key: "kubernetes.io/hostname", operator: "In", values });

  it("are those that it names, of all its terms", () => {
    expect(hostsOf(bound([host("a")], [host("b", "c")]))).to.deep.equal(["a", "b", "c"]);
  });

  it("are none of a volume that can move: it is never lost with a host", () => {
    expect(hostsOf({ spec: {} })).to.deep.equal([]);
    const zone = { key: "topology.kubernetes.io/zone", operator: "In", values: ["z"] };
    expect(hostsOf(bound([host("a")], [zone]))).to.deep.equal([]);
    expect(
      hostsOf(bound([{ key: "kubernetes.io/hostname", operator: "NotIn", values: ["a"] }])),
    ).to.deep.equal([]);
  });
});

const REFUSED =
  'pods "demo-1" is forbidden: exceeded quota: few, requested: pods=1, used: pods=3, limited: pods=3';

/** Builds an event with either the deprecated timestamp field or a series. */
function event(note: string, at: string, isSeries = false): EventsV1Event {
  const time = isSeries ? { series: { count: 2, lastObservedTime: at } } : { deprecatedLastTimestamp: at };
  return { note, ...time } as unknown as EventsV1Event;
}

function failed(pod: string, at: string, isSeries = false): EventsV1Event {
  return event(`create Pod ${pod} in StatefulSet demo failed error: ${REFUSED}`, at, isSeries);
}

describe("operator: why a pod is missing", () => {
  const made = event("create Pod demo-1 in StatefulSet demo successful", "2026-01-01T00:00:10Z");

  it("is what the API server said last, of this very pod", () => {
    expect(lastRefusal([failed("demo-1", "2026-01-01T00:00:20Z"), made], "demo-1")).to.equal(REFUSED);
    expect(lastRefusal([failed("demo-1", "2026-01-01T00:00:20.000000Z", true), made], "demo-1")).to.equal(
      REFUSED,
    );
    expect(lastRefusal([failed("demo-11", "2026-01-01T00:00:20Z")], "demo-1")).to.equal(undefined);
  });

  it("is nothing that is over", () => {
    expect(lastRefusal([made, failed("demo-1", "2026-01-01T00:00:05Z")], "demo-1")).to.equal(undefined);
    expect(lastRefusal([], "demo-1")).to.equal(undefined);
  });
});
