/** Hibernation, a move to another StorageClass, and backups to an S3 server that has a private CA. */
import type { CoreV1Event, KubernetesObject, V1Job, V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { expect } from "chai";
import { installOperator, testImage } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod } from "./workload/pods.ts";

const STORAGE = { size: "1Gi", reclaimPolicy: "Delete" };
const NEW_CLASS = "dynamokv-test-fast";

/** Keeps path-style uploads over TLS in memory. test/e2e/backup-to-s3.test.ts covers the protocol with a real server. */
const S3_SERVER = `
  const tls = { key: process.env.PEM, cert: process.env.PEM };
  const objects = new Map();
  require("https").createServer(tls, async (request, response) => {
    const body = Buffer.concat(await request.toArray());
    const { pathname, searchParams } = new URL(request.url, "https://s3");
    const reply = (status, content) => response.writeHead(status).end(content);
    if (!pathname.startsWith("/backups/")) return reply(400);
    const key = decodeURIComponent(pathname.slice("/backups/".length));
    if (request.method === "PUT") objects.set(key, body);
    if (request.method === "DELETE") objects.delete(key);
    if (request.method !== "GET") return reply(200);
    if (objects.has(key)) return reply(200, objects.get(key));
    if (key !== "") return reply(404, "<Error><Code>NoSuchKey</Code></Error>");
    const keys = [...objects.keys()].filter((each) => each.startsWith(searchParams.get("prefix")));
    const contents = keys.map((each) => "<Contents><Key>" + each + "</Key></Contents>").join("");
    reply(200, "<ListBucketResult><IsTruncated>false</IsTruncated>" + contents + "</ListBucketResult>");
  }).listen(9000);`;

describe("kubernetes: routine operations", function () {
  this.timeout(400_000);
  const namespace = new TestNamespace("day-two");
  const load = new LoadPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const subject = ["-subj", "/CN=s3", "-addext", "subjectAltName=DNS:s3"];
    const pem = await run("openssl", [
      "req",
      "-x509",
      "-newkey",
      "rsa:2048",
      "-nodes",
      "-keyout",
      "-",
      ...subject,
    ]);
    const stringData = { "ca.crt": pem.slice(pem.indexOf("-----BEGIN CERT")) };
    await namespace.apply({ apiVersion: "v1", kind: "Secret", metadata: { name: "s3-ca" }, stringData });
    const securityContext = {
      runAsNonRoot: true,
      allowPrivilegeEscalation: false,
      seccompProfile: { type: "RuntimeDefault" },
      capabilities: { drop: ["ALL"] },
    };
    const server = {
      name: "s3",
      image: testImage(),
      command: ["node", "--eval", S3_SERVER],
      env: [{ name: "PEM", value: pem }],
      securityContext,
    };
    const metadata = { name: "s3", labels: { app: "s3" } };
    await namespace.apply({
      apiVersion: "v1",
      kind: "Pod",
      metadata,
      spec: { containers: [server], terminationGracePeriodSeconds: 1 },
    });
    await namespace.kubectl(["expose", "pod", "s3", "--port=9000"]);
    await namespace.applyCluster("single", {
      size: 1,
      replication: { factor: 1, readQuorum: 1, writeQuorum: 1 },
      storage: STORAGE,
      pod: QUICK_STOP,
      jobPod: {
        env: ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map((name) => ({ name, value: "test" })),
      },
      backup: {
        schedule: "0 3 1 1 *",
        destination: { s3: { bucket: "backups", endpoint: "https://s3:9000", caSecretName: "s3-ca" } },
      },
    });
    await namespace.applyCluster("demo", { size: 3, storage: STORAGE });
    await Promise.all(["single", "demo"].map((name) => namespace.untilSettled(name, 150_000)));
  });

  after(async () => {
    await namespace.delete();
    await kubectl(["delete", "storageclass", NEW_CLASS, "--ignore-not-found"]);
  });

  async function hibernate(name: string): Promise<void> {
    await namespace.patchCluster(name, { hibernated: true });
    await namespace.untilCondition(name, "Hibernated", "True", 90_000);
  }

  async function warnings(name: string): Promise<readonly unknown[]> {
    const selector = `type=Warning,involvedObject.kind=DynamoCluster,involvedObject.name=${name}`;
    return (await namespace.list<CoreV1Event>("events", "--field-selector", selector)).map(
      ({ message }) => message,
    );
  }

  it("labels every object of a running cluster", async () => {
    await namespace.patchCluster("single", { inheritedMetadata: { labels: { team: "shop" } } });
    await namespace.untilSettled("single", 90_000);
    const kinds = "sts,pod,pvc,svc,cm,secret,sa,netpol,cronjob";
    const unlabeled = await namespace.list<KubernetesObject>(
      kinds,
      "--selector=dynamokv.io/cluster=single,team!=shop",
    );
    expect(unlabeled.map(({ kind, metadata }) => `${kind}/${metadata?.name}`)).to.deep.equal([]);
  });

  it("backs up to a private S3 endpoint, even if the first connections to the cluster fail", async () => {
    await hibernate("single");
    await namespace.kubectl(["create", "job", "early", "--from=cronjob/single-backup"]);
    await until("the Job is retrying", 90_000, async () =>
      (await namespace.kubectl(["logs", "job/early"])).includes("Waiting up to") ? true : undefined,
    );
    await namespace.patchCluster("single", { hibernated: false });
    await namespace.untilCondition("single", "BackedUp", "True", 120_000);
    const job = await namespace.get<V1Job>("job", "early");
    expect(job?.status?.failed, "failed pods").to.equal(undefined);
    expect(job?.metadata?.labels).to.include({ team: "shop" });
  });

  it("refuses to move the only replica to another StorageClass", async () => {
    const error = await namespace.patchCluster("single", { storage: { className: NEW_CLASS } }).catch(String);
    expect(error).to.include("cannot be changed with replication.factor 1");
    await namespace.kubectl(["delete", "dyn", "single"]);
  });

  it("resumes from hibernation with its data and without a warning", async () => {
    await namespace.kubectl(["exec", "demo-0", "--", "dynamokv", "put", "kept", "key", "value"]);
    await hibernate("demo");
    await namespace.patchCluster("demo", { hibernated: false });
    await namespace.untilSettled("demo", 150_000);
    expect(await namespace.kubectl(["exec", "demo-1", "--", "dynamokv", "get", "kept", "key"])).to.include(
      "value",
    );
    expect(await warnings("demo")).to.deep.equal([]);
  });

  it("moves to another StorageClass under load, once that class exists", async () => {
    await load.start("demo");
    await namespace.patchCluster("demo", { storage: { className: NEW_CLASS } });
    await until("the move is refused", 60_000, async () =>
      (await namespace.cluster("demo")).status?.message?.includes("it does not exist") === true
        ? true
        : undefined,
    );
    const classes = await namespace.list<KubernetesObject>("storageclass");
    await namespace.apply({ ...classes[0], metadata: { name: NEW_CLASS } });
    await namespace.untilSettled("demo", 330_000);
    const claims = await namespace.listByLabels<V1PersistentVolumeClaim>("pvc", "dynamokv.io/cluster=demo");
    expect(claims.map(({ spec }) => spec?.storageClassName)).to.deep.equal([NEW_CLASS, NEW_CLASS, NEW_CLASS]);
    expect(await namespace.kubectl(["exec", "demo-1", "--", "dynamokv", "get", "kept", "key"])).to.include(
      "value",
    );
    const { failed, failures, lost } = await load.stop();
    expect({ failed, lost }, failures.join()).to.deep.equal({ failed: 0, lost: [] });
  });
});
