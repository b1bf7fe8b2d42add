/** A bucket is archived to S3, emptied by mistake, and restored to a time before that. DRILL_KEYS sets the number of keys. */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { DynamoRestore, DynamoRestoreStatus } from "../../operator/api/v1beta1/restore.ts";
import { installOperator, operatorMetrics, requireEnv } from "../support/kubectl/installed-operator.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "shop";
const KEYS = Number(process.env["DRILL_KEYS"] ?? "300");
/** Two rounds of the archive, and time for a busy machine. */
const WAIT_MS = 180_000 + KEYS * 10;

describe("kubernetes: a bucket that is restored to a point in time", function () {
  this.timeout(3 * WAIT_MS);
  this.bail(true);
  const namespace = new TestNamespace("point-in-time");
  const shell = new ShellPod(namespace);
  const createSecret = (name: string, stringData: object) =>
    namespace.apply({ apiVersion: "v1", kind: "Secret", metadata: { name }, stringData });
  let mistakeTime = "";

  before(async () => {
    await Promise.all([installOperator(), namespace.create().then(() => shell.start())]);
    await shell.copy("/tmp", "-C", `${requireEnv("DYNAMOKV_TEST_FIXTURES")}/rclone/bin`, "rclone");
    const serve = "/tmp/rclone serve s3 --addr :9000 --auth-key dynamokv,test-secret /tmp/s3";
    await shell.run("sh", "-c", `mkdir -p /tmp/s3/backups && (${serve} >/tmp/s3.log 2>&1 &)`);
    const endpoint = `http://${(await namespace.get<V1Pod>("pod", "shell"))!.status!.podIP}:9000`;
    await createSecret("s3-keys", { AWS_ACCESS_KEY_ID: "dynamokv", AWS_SECRET_ACCESS_KEY: "test-secret" });
    const publicKey = (await shell.run("dynamokv", "backup", "key", "/tmp/backup.key")).trim();
    await createSecret("backup-key", { "backup.key": await shell.run("cat", "/tmp/backup.key") });
    await namespace.applyCluster(NAME, {
      size: 3,
      storage: { size: "1Gi", reclaimPolicy: "Delete" },
      pod: QUICK_STOP,
      buckets: [{ name: "orders", changesSeconds: 3_600 }],
      backup: {
        schedule: "0 3 1 1 *",
        destination: { s3: { bucket: "backups", prefix: NAME, endpoint, secretName: "s3-keys" } },
        encryptionRecipients: [publicKey],
        archive: {},
      },
    });
    await namespace.untilSettled(NAME, 150_000);
  });

  after(() => namespace.delete());

  /** Evaluates an expression of `client` and `i` for every order, and resolves with the results. */
  async function forEachOrder(expression: string): Promise<unknown[]> {
    const source = `
      import { DynamoClient } from "/app/dist/client/client.js";
      const client = DynamoClient.fromBinding({ timeoutMs: 20_000 });
      const results = [];
      let next = 0;
      const work = async () => {
        for (let i; (i = next++) < ${KEYS}; ) results[i] = ${expression};
      };
      await Promise.all(Array.from({ length: 16 }, work));
      console.log(JSON.stringify(results));
      client.close();`;
    return JSON.parse(await shell.program(NAME, source, { timeoutMs: WAIT_MS })) as unknown[];
  }

  const read = (bucket: string) =>
    forEachOrder(`(await client.get("${bucket}", "k" + i)).siblings.map((each) => each.text()).join()`);
  const original = Array.from({ length: KEYS }, (_, i) => (i === 0 ? "" : `order ${i}`));

  function untilPointAfter(time: string): Promise<string> {
    return until(`there is a restore point after ${time}`, WAIT_MS, async () => {
      const { archive, conditions } = (await namespace.cluster(NAME)).status!;
      const condition = conditions?.find(({ type }) => type === "Archived");
      if (condition?.status === "True" && archive!.newestPoint! > time) return archive!.newestPoint;
      throw new Error(JSON.stringify(condition));
    });
  }

  async function restore(name: string, fields: object): Promise<DynamoRestoreStatus> {
    const spec = {
      cluster: { name: NAME },
      buckets: ["orders"],
      at: mistakeTime,
      privateKeySecretName: "backup-key",
      ...fields,
    };
    await namespace.apply({
      apiVersion: "dynamokv.io/v1beta1",
      kind: "DynamoRestore",
      metadata: { name },
      spec,
    });
    return until(`${name} has finished`, WAIT_MS, async () => {
      const status = (await namespace.get<DynamoRestore>("dynamorestore", name))?.status;
      if (status?.completionTime !== undefined) return status;
      throw new Error(JSON.stringify(status));
    });
  }

  it("is archived, and the status and a metric have the newest point", async () => {
    await forEachOrder(`void (await client.putBlind("orders", "k" + i, "order " + i))`);
    await shell.dynamokv(NAME, "delete", "orders", "k0");
    // A point is dated by the end of its round, which may have begun before these writes.
    const point = await untilPointAfter(await untilPointAfter(new Date().toISOString()));
    const metrics = await operatorMetrics();
    expect(metrics.get("dynamokv_cluster_restore_point_timestamp_seconds")).to.be.least(
      Date.parse(point) / 1_000,
    );
  });

  it("is emptied, and the archive records that too", async () => {
    mistakeTime = new Date().toISOString();
    await forEachOrder(`void (await client.delete(await client.get("orders", "k" + i)))`);
    expect(await read("orders")).to.deep.equal(original.map(() => ""));
    await shell.dynamokv(NAME, "put", "orders", "k1", "written since");
    await untilPointAfter(new Date().toISOString());
  });

  it("is restored into another bucket for a look, but not to a time before the archive", async () => {
    const [copy, early] = await Promise.all([
      restore("look", { into: "orders-before" }),
      restore("early", { into: "orders-early", at: "2020-01-01T00:00:00Z" }),
    ]);
    expect(copy, copy.message).to.include({ phase: "Succeeded", keys: KEYS - 1 });
    expect(Date.parse(copy.point!)).to.be.below(Date.parse(mistakeTime));
    expect(await read("orders-before")).to.deep.equal(original);
    expect(early.phase).to.equal("Failed");
    expect(early.message).to.include("2020-01-01");
  });

  it("gets back the keys that the mistake deleted, and keeps what was written since", async () => {
    const { clusterId } = (await namespace.cluster(NAME)).status!;
    const status = await restore("undo", { mode: "Undelete", clusterId });
    expect(status, status.message).to.include({ phase: "Succeeded", keys: KEYS - 2 });
    expect(await read("orders")).to.deep.equal(original.with(1, "written since"));
  });
});
