import { expect } from "chai";
import type { DynamoClusterSpec } from "../../../../operator/api/v1alpha1/cluster.ts";
import type { DynamoRestoreSpec } from "../../../../operator/api/v1alpha1/restore.ts";
import { restoreJob } from "../../../../operator/resources/jobs.ts";
import { clusterOf, IMAGE } from "../observed-cluster.ts";
import { restoreOf } from "../restore-sample.ts";

const s3 = { bucket: "b", prefix: "p", region: "eu", secretName: "keys" };
const backup = { schedule: "0 3 * * *", keep: 7, to: { s3 }, serviceAccountName: "backups" };

function jobOf(spec: Partial<DynamoRestoreSpec>, cluster: Partial<DynamoClusterSpec> = {}) {
  const job = restoreJob(restoreOf(spec), clusterOf(cluster), IMAGE);
  const pod = job?.spec?.template.spec;
  return { job, pod, container: pod?.containers[0], args: pod?.containers[0]?.args?.join(" ") };
}

describe("operator: the Job of a restore", () => {
  it("reads the place of the cluster's backups by default, with the same rights", () => {
    const { args, container, pod } = jobOf({}, { backup });
    expect(args).to.equal("restore --from s3://b/p --output json --before=2026-01-01T03:00:00Z");
    expect(container!.envFrom).to.deep.equal([{ secretRef: { name: "keys" } }]);
    expect(pod!.serviceAccountName).to.equal("backups");
    expect(jobOf({}).job).to.equal(undefined);
  });

  it("takes one backup, some buckets and a private key", () => {
    const { args, pod, container } = jobOf({
      volumeClaim: "nas",
      backup: "one",
      buckets: ["carts", "-x"],
      privateKeySecretName: "key",
    });
    expect(args).to.equal(
      "restore --from /backups --output json --backup=one --bucket=carts --bucket=-x --key=/private-key/backup.key",
    );
    expect(pod!.volumes!.at(-1)!.secret).to.deep.equal({ secretName: "key" });
    expect(container!.volumeMounts!.at(-1)).to.include({ mountPath: "/private-key", readOnly: true });
  });

  it("is repeated only if that replaces nothing", () => {
    expect(jobOf({ volumeClaim: "nas" }).job!.spec!.backoffLimit).to.be.greaterThan(0);
    const replacing = jobOf({ volumeClaim: "nas", mode: "Replace" });
    expect([replacing.job!.spec!.backoffLimit, replacing.args]).to.deep.equal([
      0,
      "restore --from /backups --output json --before=2026-01-01T03:00:00Z --replace",
    ]);
  });
});
