import { expect } from "chai";
import { EXIT } from "../../../../cli/io.ts";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import { backupJob } from "../../../../operator/resources/jobs.ts";
import { selectorLabels } from "../../../../operator/resources/metadata.ts";
import { makeCluster, IMAGE } from "../../../support/operator/observed-cluster.ts";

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
