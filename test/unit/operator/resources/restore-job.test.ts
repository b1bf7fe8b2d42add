import { expect } from "chai";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import type { DynamoRestoreSpec } from "../../../../operator/api/v1beta1/restore.ts";
import { restoreJob } from "../../../../operator/resources/jobs.ts";
import { makeCluster, IMAGE } from "../../../support/operator/observed-cluster.ts";
import { makeRestore } from "../../../support/operator/restore-sample.ts";

const s3 = { bucket: "b", prefix: "p", region: "eu", secretName: "keys" };
const backup = {
  schedule: "0 3 * * *",
  retentionCount: 7,
  destination: { s3 },
  serviceAccountName: "backups",
};

function buildJob(spec: Partial<DynamoRestoreSpec>, cluster: Partial<DynamoClusterSpec> = {}) {
  const job = restoreJob(makeRestore(spec), makeCluster(cluster), IMAGE);
  const pod = job?.spec?.template.spec;
  const args = pod?.containers[0]?.args;
  const once = args?.find((arg) => arg.startsWith("--once="));
  return {
    job,
    pod,
    container: pod?.containers[0],
    args: args?.filter((arg) => arg !== once).join(" "),
    once,
  };
}

describe("operator: the restore Job", () => {
  it("runs once for its name, backup, mode and buckets, wherever the backup is", () => {
    const onceOf = (spec: Partial<DynamoRestoreSpec>) => buildJob({ volumeClaim: "nas", ...spec }).once;
    expect(onceOf({ volumeClaim: "moved" }))
      .to.equal(onceOf({}))
      .and.match(/^--once=back-/);
    for (const spec of [{ backup: "one" }, { mode: "Replace" }, { buckets: ["carts"] }] as const)
      expect(onceOf(spec)).to.not.equal(onceOf({}));
  });

  it("defaults to the cluster's backup location and credentials", () => {
    const { args, container, pod } = buildJob({}, { backup });
    expect(args).to.equal(
      "restore --from s3://b/p --output json --before=2026-01-01T03:00:00Z --no-bucket-settings",
    );
    expect(container!.envFrom).to.deep.equal([{ secretRef: { name: "keys" } }]);
    expect(pod!.serviceAccountName).to.equal("backups");
    expect(buildJob({}).job).to.equal(undefined);
  });

  it("accepts a backup ID, a list of buckets and a private key", () => {
    const { args, pod, container } = buildJob({
      volumeClaim: "nas",
      backup: "one",
      buckets: ["carts", "-x"],
      privateKeySecretName: "key",
    });
    expect(args).to.equal(
      "restore --from /backups --output json --backup=one --no-bucket-settings --bucket=carts --bucket=-x --key=/private-key/backup.key",
    );
    expect(pod!.volumes!.at(-1)!.secret).to.deep.equal({ secretName: "key" });
    expect(container!.volumeMounts!.at(-1)).to.include({ mountPath: "/private-key", readOnly: true });
  });

  it("restores only the lost partitions with mode Lost, from a backup before the loss", () => {
    expect(buildJob({ volumeClaim: "nas", mode: "Lost" }).args)
      .to.match(/ --only-lost$/)
      .and.not.include("--before");
  });

  it("trusts another cluster's backup only if the spec says so", () => {
    const argsFor = (spec: Partial<DynamoRestoreSpec>) => buildJob({ volumeClaim: "nas", ...spec }).args;
    expect(argsFor({ signedBy: "KEY=" })).to.include(" --signed-by=KEY=");
    expect(argsFor({ unverified: true })).to.include(" --unverified");
    expect(argsFor({ unverified: false })).to.not.match(/--unverified|--signed-by/);
  });

  it("is retried after it was killed, and after an error only if it does not replace existing values", () => {
    const [missing, replacing] = [
      buildJob({ volumeClaim: "nas" }),
      buildJob({ volumeClaim: "nas", mode: "Replace" }),
    ];
    const finalCodes = ({ job }: typeof missing) =>
      job!.spec!.podFailurePolicy!.rules[0]!.onExitCodes!.values;
    expect([finalCodes(missing), finalCodes(replacing)]).to.deep.equal([
      [2, 7],
      [1, 2, 7],
    ]);
    expect(replacing.job!.spec!.backoffLimit).to.be.greaterThan(0);
    expect(replacing.args).to.equal(
      "restore --from /backups --output json --before=2026-01-01T03:00:00Z --no-bucket-settings --replace",
    );
  });
});
