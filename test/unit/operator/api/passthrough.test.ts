import {
  V1PersistentVolumeClaimSpec,
  V1PodSpec,
  V1ServicePort,
  V1ServiceSpec,
} from "@kubernetes/client-node";
import { expect } from "chai";
import { specSchema } from "../../../../operator/api/v1beta1/cluster.ts";
import { backupJob } from "../../../../operator/resources/jobs.ts";
import { podTemplate } from "../../../../operator/resources/pod.ts";
import { claimTemplate } from "../../../../operator/resources/statefulset.ts";
import { IMAGE, makeCluster } from "../../../support/operator/observed-cluster.ts";

describe("DynamoCluster fields that are passed through", () => {
  const { pod, storage, service } = specSchema.properties;
  /** The fields that the operator sets itself, or that Kubernetes or the nodes do not allow there. */
  const OWNED = [
    [
      V1PodSpec,
      pod,
      "activeDeadlineSeconds ephemeralContainers hostNetwork hostname hostnameOverride imagePullSecrets nodeName " +
        "overhead priority restartPolicy serviceAccount setHostnameAsFQDN subdomain",
    ],
    [
      V1PersistentVolumeClaimSpec,
      storage,
      "dataSource dataSourceRef resources storageClassName volumeMode volumeName",
    ],
    [V1ServiceSpec, service, "externalIPs externalName publishNotReadyAddresses selector"],
    [V1ServicePort, service.properties.ports.items, ""],
  ] as const;

  for (const [type, schema, owned] of OWNED)
    it(`cover every field of ${type.name} that the operator does not own`, () => {
      const missing = type.getAttributeTypeMap().filter(({ baseName }) => !(baseName in schema.properties));
      expect(
        missing
          .map(({ baseName }) => baseName)
          .toSorted()
          .join(" "),
      ).to.equal(owned);
      expect(schema).to.not.have.property("x-kubernetes-preserve-unknown-fields");
    });

  it("reach the pods, the Jobs and the PVCs", () => {
    const shared = { schedulerName: "volcano", hostUsers: false };
    const claim = { accessModes: ["ReadWriteOncePod"], volumeAttributesClassName: "gold" };
    const cluster = makeCluster({
      pod: { ...shared, serviceAccountName: "mesh", shareProcessNamespace: true },
      storage: { ...makeCluster().spec.storage, ...claim, annotations: { tier: "hot" } },
      backup: { schedule: "@daily", retentionCount: 1, destination: { volumeClaim: "backups" } },
    });
    expect(podTemplate(cluster, { zone: "", image: IMAGE }).spec).to.include(cluster.spec.pod);
    const job = backupJob(cluster, { image: IMAGE, isSuspended: false })!.spec.jobTemplate.spec!;
    expect(job.template.spec).to.include({ ...shared, serviceAccountName: "demo-nodes" });
    const { metadata, spec } = claimTemplate(cluster, undefined);
    expect(spec).to.deep.include(claim);
    expect(metadata!.annotations).to.include({ tier: "hot" });
  });
});
