import { expect } from "chai";
import { EXIT } from "../../../../cli/io.ts";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import type { DynamoRestoreSpec } from "../../../../operator/api/v1beta1/restore.ts";
import { backupJob, restoreJob } from "../../../../operator/resources/jobs.ts";
import { selectorLabels } from "../../../../operator/resources/metadata.ts";
import { IMAGE, makeCluster } from "../../../support/operator/observed-cluster.ts";
import { makeRestore } from "../../../support/operator/restore-sample.ts";

const backup = { schedule: "0 3 * * *", retentionCount: 7 };

function backupPod(destination: NonNullable<DynamoClusterSpec["backup"]>["destination"]) {
  const job = backupJob(makeCluster({ backup: { ...backup, destination } }), {
    image: IMAGE,
    isSuspended: false,
  })!;
  const { metadata, spec } = job.spec.jobTemplate.spec!.template;
  const { args, env, envFrom, volumeMounts } = spec!.containers[0]!;
  const variables = Object.fromEntries(env!.map(({ name, value }) => [name, value]));
  return { labels: metadata!.labels!, args: args!.join(" "), variables, envFrom, volumeMounts, spec: spec! };
}

describe("operator: the backup CronJob", () => {
  it("exists only if backups are configured", () => {
    expect(backupJob(makeCluster(), { image: IMAGE, isSuspended: false })).to.equal(undefined);
  });

  it("writes to S3 with credentials from a Secret and has the endpoints of all nodes", () => {
    const s3 = { bucket: "b", prefix: "p", region: "eu", endpoint: "https://s3.example", secretName: "keys" };
    const { args, variables, envFrom, volumeMounts } = backupPod({ s3 });
    expect(args).to.equal("backup --to s3://b/p --keep 7 --output json");
    expect(envFrom).to.deep.equal([{ secretRef: { name: "keys" } }]);
    expect(volumeMounts!.map(({ mountPath }) => mountPath)).to.deep.equal(["/etc/dynamokv"]);
    expect(variables).to.include({
      AWS_REGION: "eu",
      AWS_ENDPOINT_URL_S3: "https://s3.example",
      DYNAMOKV_CA_FILE: "/etc/dynamokv/ca.crt",
    });
    for (const name of ["DYNAMOKV_ENDPOINTS", "DYNAMOKV_ADMIN_ENDPOINTS"])
      expect(variables[name]!.split(",")).to.have.length(3);
  });

  it("has a default region only with an endpoint, so that EKS can inject the right one", () => {
    expect(backupPod({ s3: { bucket: "b" } }).variables).to.not.have.property("AWS_REGION");
    const { variables } = backupPod({ s3: { bucket: "b", endpoint: "https://s3.example" } });
    expect(variables).to.include({ AWS_REGION: "us-east-1" }).and.not.have.property("DYNAMOKV_S3_PATH_STYLE");
  });

  it("can address the bucket by host name", () => {
    const { variables } = backupPod({
      s3: { bucket: "b", endpoint: "https://s3.example", pathStyle: false },
    });
    expect(variables).to.include({ DYNAMOKV_S3_PATH_STYLE: "false" });
  });

  it("inherits from spec.pod, and applies spec.jobPod on top", () => {
    const hosts = { nodeSelector: { pool: "data" }, tolerations: [{ key: "data", operator: "Exists" }] };
    const env = (value: string, ...names: string[]) => names.map((name) => ({ name, value }));
    const pod = {
      ...makeCluster().spec.pod,
      ...hosts,
      labels: { team: "shop", tier: "node" },
      annotations: { "linkerd.io/inject": "disabled" },
      priorityClassName: "high",
      env: env("node", "HTTPS_PROXY", "TZ", "NODE_OPTIONS"),
    };
    const jobPod = {
      labels: { tier: "job" },
      priorityClassName: "low",
      env: env("job", "TZ"),
      resources: { limits: { cpu: "1" } },
    };
    const cluster = makeCluster({ pod, jobPod, backup: { ...backup, destination: { volumeClaim: "nas" } } });
    const { metadata, spec } = backupJob(cluster, { image: IMAGE, isSuspended: false })!.spec.jobTemplate
      .spec!.template;
    expect(metadata!.labels).to.include({ team: "shop", tier: "job" });
    expect(metadata!.annotations).to.include(pod.annotations);
    expect(spec).to.deep.include({ ...hosts, priorityClassName: "low" });
    const [container] = spec!.containers;
    const custom = container!.env!.filter(({ value }) => value === "node" || value === "job");
    expect(custom).to.deep.equal([...env("node", "HTTPS_PROXY"), ...env("job", "TZ")]);
    expect(container!.resources!.limits).to.deep.equal({ memory: "512Mi", cpu: "1" });
  });

  it("never has a default for memory that conflicts with an override", () => {
    for (const [field, memory] of [
      ["requests", "1Gi"],
      ["limits", "200Mi"],
    ] as const) {
      const jobPod = { resources: { [field]: { memory } } };
      const cluster = makeCluster({ jobPod, backup: { ...backup, destination: { volumeClaim: "nas" } } });
      const { template } = backupJob(cluster, { image: IMAGE, isSuspended: false })!.spec.jobTemplate.spec!;
      expect(template.spec!.containers[0]!.resources).to.deep.equal({
        requests: { cpu: "100m", memory },
        limits: { memory },
      });
    }
  });

  it("mounts the cluster secret but not the CA's private key", () => {
    const files = JSON.stringify(backupPod({ volumeClaim: "nas" }).spec.volumes![0]);
    expect(files).to.contain('"cluster-secret"').and.to.contain('"ca.crt"').and.to.not.contain("issuer.pem");
  });

  it("deletes no backups if retentionCount is 0", () => {
    const cluster = makeCluster({
      backup: { ...backup, retentionCount: 0, destination: { volumeClaim: "nas" } },
    });
    const job = backupJob(cluster, { image: IMAGE, isSuspended: false })!.spec.jobTemplate.spec!;
    expect(job.template.spec!.containers[0]!.args).to.include("--to").and.not.to.include("--keep");
  });

  it("does not repeat a backup that is incomplete, misconfigured or cannot delete older ones", () => {
    const cluster = makeCluster({ backup: { ...backup, destination: { volumeClaim: "nas" } } });
    const { podFailurePolicy } = backupJob(cluster, { image: IMAGE, isSuspended: false })!.spec.jobTemplate
      .spec!;
    const onExitCodes = {
      containerName: "backup",
      operator: "In",
      values: [EXIT.usage, EXIT.incomplete, EXIT.notPruned],
    };
    expect(podFailurePolicy!.rules).to.deep.equal([
      { action: "FailJob", onExitCodes },
      { action: "Ignore", onPodConditions: [{ type: "DisruptionTarget", status: "True" }] },
    ]);
  });

  it("gives the pods of one Job the same ID, so that each resumes the previous one", () => {
    const { env } = backupPod({ volumeClaim: "nas" }).spec.containers[0]!;
    expect(env!.find(({ name }) => name === "DYNAMOKV_JOB")!.valueFrom!.fieldRef!.fieldPath).to.equal(
      "metadata.labels['batch.kubernetes.io/controller-uid']",
    );
  });

  it("writes to a volume", () => {
    const { args, spec, volumeMounts, envFrom } = backupPod({ volumeClaim: "nas" });
    expect(args).to.include("--to /backups ");
    expect(spec.volumes!.at(-1)!.persistentVolumeClaim).to.deep.equal({ claimName: "nas" });
    expect([volumeMounts!.at(-1)!.mountPath, envFrom]).to.deep.equal(["/backups", undefined]);
  });

  it("has pods that no Service selects", () => {
    const { labels } = backupPod({ volumeClaim: "nas" });
    const selected = Object.entries(selectorLabels(makeCluster())).every(
      ([name, value]) => labels[name] === value,
    );
    expect(selected).to.equal(false);
  });
});

const s3 = { bucket: "b", prefix: "p", region: "eu", secretName: "keys" };
const backupToS3 = {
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
  it("runs once for its name, source, mode and buckets, wherever the backup is", () => {
    const onceOf = (spec: Partial<DynamoRestoreSpec>) => buildJob({ volumeClaim: "nas", ...spec }).once;
    expect(onceOf({ volumeClaim: "moved" }))
      .to.equal(onceOf({}))
      // The nodes store this name, so another one would let the restores of earlier versions run again.
      .and.equal("--once=back-5a7989a1fd49e892");
    for (const spec of [
      { backup: "one" },
      { mode: "Replace" },
      { buckets: ["carts"] },
      { at: "2026-01-01T02:00:00Z" },
      { into: "copy" },
    ] as const)
      expect(onceOf(spec)).to.not.equal(onceOf({}));
  });

  it("defaults to the cluster's backup location and credentials", () => {
    const { args, container, pod } = buildJob({}, { backup: backupToS3 });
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

  it("restores a bucket to a point in time, with room for temporary files", () => {
    const at = "2026-01-01T02:00:00Z";
    const spec = {
      at,
      buckets: ["orders"],
      into: "copy",
      sourceClusterId: "old-1",
      mode: "Undelete",
    } as const;
    const { args, pod, container } = buildJob(spec, { backup: backupToS3 });
    expect(args).to.equal(
      `restore --from s3://b/p --output json --at=${at} --source-cluster=old-1 --no-bucket-settings --bucket=orders --into=copy --missing`,
    );
    const { name, mountPath } = container!.volumeMounts!.at(-1)!;
    expect(pod!.volumes).to.deep.include({ name, emptyDir: {} });
    expect(container!.env).to.deep.include({ name: "TMPDIR", value: mountPath });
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
