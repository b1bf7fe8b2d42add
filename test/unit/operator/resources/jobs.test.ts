import { expect } from "chai";
import type { DynamoClusterSpec } from "../../../../operator/api/v1alpha1/cluster.ts";
import { backupJob } from "../../../../operator/resources/jobs.ts";
import { selectorLabels } from "../../../../operator/resources/metadata.ts";
import { clusterOf, IMAGE } from "../observed-cluster.ts";

const backup = { schedule: "0 3 * * *", keep: 7 };

function podOf(to: NonNullable<DynamoClusterSpec["backup"]>["to"]) {
  const job = backupJob(clusterOf({ backup: { ...backup, to } }), { image: IMAGE, isSuspended: false })!;
  const { metadata, spec } = job.spec!.jobTemplate.spec!.template;
  const { args, env, envFrom, volumeMounts } = spec!.containers[0]!;
  const variables = Object.fromEntries(env!.map(({ name, value }) => [name, value]));
  return { labels: metadata!.labels!, args: args!.join(" "), variables, envFrom, volumeMounts, spec: spec! };
}

describe("operator: the CronJob of backups", () => {
  it("is there only if backups were asked for", () => {
    expect(backupJob(clusterOf(), { image: IMAGE, isSuspended: false })).to.equal(undefined);
  });

  it("writes to S3 with the credentials of a Secret, and asks the cluster where it is", () => {
    const s3 = { bucket: "b", prefix: "p", region: "eu", endpoint: "https://s3.example", secretName: "keys" };
    const { args, variables, envFrom, volumeMounts } = podOf({ s3 });
    expect(args).to.equal("backup --to s3://b/p --keep 7 --output json");
    expect(envFrom).to.deep.equal([{ secretRef: { name: "keys" } }]);
    expect(volumeMounts!.map(({ mountPath }) => mountPath)).to.deep.equal(["/etc/dynamokv", "/tmp"]);
    expect(variables).to.include({
      AWS_REGION: "eu",
      AWS_ENDPOINT_URL_S3: "https://s3.example",
      DYNAMOKV_CA_FILE: "/etc/dynamokv/ca.crt",
    });
    for (const name of ["DYNAMOKV_ENDPOINTS", "DYNAMOKV_ADMIN_ENDPOINTS"])
      expect(variables[name]!.split(",")).to.have.length(3);
  });

  it("runs on the hosts that the nodes may use", () => {
    const hosts = { nodeSelector: { pool: "data" }, tolerations: [{ key: "data", operator: "Exists" }] };
    const pod = { ...clusterOf().spec.pod, ...hosts };
    const cluster = clusterOf({ pod, backup: { ...backup, to: { volumeClaim: "nas" } } });
    const job = backupJob(cluster, { image: IMAGE, isSuspended: false })!;
    expect(job.spec!.jobTemplate.spec!.template.spec).to.deep.include(hosts);
  });

  it("has the cluster secret, and no key of the authority", () => {
    const files = JSON.stringify(podOf({ volumeClaim: "nas" }).spec.volumes![0]);
    expect(files).to.contain('"cluster-secret"').and.to.contain('"ca.crt"').and.to.not.contain("authority");
  });

  it("writes to a volume", () => {
    const { args, spec, volumeMounts, envFrom } = podOf({ volumeClaim: "nas" });
    expect(args).to.include("--to /backups ");
    expect(spec.volumes!.at(-1)!.persistentVolumeClaim).to.deep.equal({ claimName: "nas" });
    expect([volumeMounts!.at(-1)!.mountPath, envFrom]).to.deep.equal(["/backups", undefined]);
  });

  it("has pods that no service sends clients to", () => {
    const { labels } = podOf({ volumeClaim: "nas" });
    const selected = Object.entries(selectorLabels(clusterOf())).every(
      ([name, value]) => labels[name] === value,
    );
    expect(selected).to.equal(false);
  });
});
