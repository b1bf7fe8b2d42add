import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import { zoneShares } from "../../../../operator/resources/metadata.ts";
import {
  readProvenTemplates,
  resolveTemplate,
  statefulSet,
} from "../../../../operator/resources/statefulset.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

function deploy(image: string, metadata: object) {
  const cluster = makeCluster({ image });
  const template = resolveTemplate(cluster, { zone: "", image, live: undefined });
  const set = statefulSet(cluster, { share: zoneShares(cluster)[0]!, template, live: undefined });
  const pod: V1Pod = { metadata: { ...set.spec!.template.metadata, ...metadata } };
  return { template: template.template, set, pod };
}

describe("operator: the proven template without a ConfigMap", () => {
  const old = deploy("old", { creationTimestamp: "2030-01-01T00:00:00Z" });

  it("is that of the oldest pod that has outlived its StatefulSet", () => {
    const canary = deploy("new", { creationTimestamp: "2030-01-02T00:00:00Z" });
    const pods = [old.pod, canary.pod];
    for (const each of [pods, pods.toReversed()])
      expect(readProvenTemplates(undefined, [], each)["demo"]?.template).to.deep.equal(old.template);
  });

  it("does not come from pods that go with their deleted cluster", () => {
    for (const metadata of [{ ownerReferences: [{}] }, { deletionTimestamp: "2030-01-01T00:00:00Z" }])
      expect(readProvenTemplates(undefined, [], [deploy("old", metadata).pod])).to.deep.equal({});
  });

  it("contains no copy of itself", () => {
    expect(readProvenTemplates(undefined, [old.set], [old.pod])["demo"]?.template).to.deep.equal(
      old.template,
    );
  });
});
