import type { V1StatefulSet } from "@kubernetes/client-node";
import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const NOT_READY = "node.kubernetes.io/not-ready";

describe("operator: hosts that are starting", () => {
  let harness: OperatorHarness;
  /** The `minDomains` of the StatefulSet at the moment when each pod was created, by pod. */
  let minDomains: Record<string, number | undefined>;

  beforeEach(() => {
    harness = new OperatorHarness();
    minDomains = {};
    const { objects } = harness.api;
    objects.onChange(({ type, object }) => {
      if (type !== "ADDED" || object.kind !== "Pod") return;
      const { name, ownerReferences } = object.metadata;
      const set = objects.get("StatefulSet", "shop", ownerReferences![0]!.name) as unknown as V1StatefulSet;
      minDomains[name] = set.spec!.template.spec!.topologySpreadConstraints![0]!.minDomains;
    });
  });
  afterEach(() => harness.stop());

  function addHost(name: string, taint?: string, zone = "a"): void {
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Node",
      metadata: { name, namespace: "", labels: { "topology.kubernetes.io/zone": zone } },
      spec: { taints: taint === undefined ? [] : [{ key: taint, effect: "NoSchedule" }] },
    });
  }

  async function start(spec = {}): Promise<void> {
    harness.create(spec);
    await harness.startOperator();
    await harness.untilReady();
  }

  for (const [outcome, taints, expected] of [
    ["are waited for", [NOT_READY, NOT_READY], 3],
    ["count up to the number of pods", [NOT_READY, NOT_READY, NOT_READY], 3],
    ["are told from hosts that will never take a pod", [NOT_READY, "dedicated"], 2],
    ["are not waited for if there is a host for each pod", [NOT_READY, undefined, undefined], undefined],
  ] as const)
    it(outcome, async () => {
      addHost("host-a");
      for (const [index, taint] of taints.entries()) addHost(`host-${index}`, taint);
      await start();
      expect(Object.values(minDomains)).to.deep.equal([expected, expected, expected]);
    });

  it("are waited for only in their own zone", async () => {
    addHost("host-a");
    addHost("host-b", undefined, "b");
    addHost("host-c", NOT_READY, "b");
    await start({ size: 4, zones: ["a", "b"] });
    expect([minDomains["demo-a-1"], minDomains["demo-b-1"]]).to.deep.equal([undefined, 2]);
  });

  it("cost a running cluster no restart and no request, and are waited for when it grows", async () => {
    addHost("host-a");
    await start();
    addHost("host-b", NOT_READY);
    const { objects, requests } = harness.api;
    const uids = (): string[] => objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    requests.length = 0;
    await harness.advance(60_000);
    expect(requests).not.to.include("GET /api/v1/nodes");
    harness.change({ size: 4 });
    await harness.untilReady();
    expect(minDomains["demo-3"]).to.equal(2);
    expect(uids()).to.include.members(before);
  });

  it("are not overlooked if the list of hosts fails for a while", async () => {
    addHost("host-a");
    addHost("host-b", NOT_READY);
    let failures = 2;
    harness.api.beforeRead = (_isWatch, kind) => {
      if (kind === "Node" && failures-- > 0) throw new StatusError(500, "InternalError", "etcd is slow");
    };
    await start();
    expect(Object.values(minDomains)).to.deep.equal([2, 2, 2]);
  });
});
