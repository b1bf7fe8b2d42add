/**
 * The restore drill from docs/backups.md: a cluster is lost along with its volumes, a new one of a
 * different size is restored from the backup, and the applications resume. DRILL_KEYS sets the number of
 * keys.
 */
import type { V1Job, V1Service } from "@kubernetes/client-node";
import { expect } from "chai";
import type { DynamoRestore } from "../../operator/api/v1beta1/restore.ts";
import { installOperator } from "../support/kubectl/installed-operator.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod, ShellPod } from "./workload/pods.ts";

const NAME = "shop";
const KEYS = Number(process.env["DRILL_KEYS"] ?? "600");
const STORAGE = { size: "1Gi", reclaimPolicy: "Delete" };
/** How long a backup or restore Job may take on a busy machine. */
const MAX_COPY_MS = 120_000 + KEYS * 40;

describe("kubernetes: a cluster that is restored from its backup", function () {
  this.timeout(300_000 + 2 * MAX_COPY_MS);
  const namespace = new TestNamespace("drill");
  const shell = new ShellPod(namespace);
  const load = new LoadPod(namespace);
  /** The values of the application's counters just before the backup started. */
  let counts: Record<string, number>;
  let publicKey = "";
  let signedBy = "";

  before(async () => {
    await Promise.all([installOperator(), namespace.create().then(() => shell.start())]);
    const claim = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } };
    await namespace.apply({
      apiVersion: "v1",
      kind: "PersistentVolumeClaim",
      metadata: { name: "backups" },
      spec: claim,
    });
    const keyPair = await shell.run(
      "sh",
      "-c",
      "cd /tmp && dynamokv backup key backup.key >public && cat public backup.key",
    );
    publicKey = keyPair.slice(0, keyPair.indexOf("\n"));
    await namespace.apply({
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "backup-key" },
      stringData: { "backup.key": keyPair.slice(keyPair.indexOf("\n") + 1) },
    });
  });

  after(() => namespace.delete());

  /** Runs a program in the shell pod with a `client` for the cluster, and parses its JSON output. */
  async function withClient<T>(program: string): Promise<T> {
    const source = `
      import { DynamoClient } from "/app/dist/client/client.js";
      const client = DynamoClient.fromBinding({ timeoutMs: 20_000 });
      const print = (found) => console.log(JSON.stringify(found));
      ${program}
      client.close();`;
    return JSON.parse(await shell.program(NAME, source, { timeoutMs: MAX_COPY_MS })) as T;
  }

  function readCounters(): Promise<Record<string, number>> {
    return withClient(`
      const counts = {};
      for (let i = 0; i < 64; i++) {
        const { siblings } = await client.get("steady-load", "key-" + i);
        counts[i] = Math.max(-1, ...siblings.map((each) => Number(each.text())));
      }
      print(counts);`);
  }

  it("is backed up under load", async () => {
    const backup = {
      schedule: "0 3 1 1 *",
      destination: { volumeClaim: "backups" },
      encryptionRecipients: [publicKey],
    };
    await namespace.applyCluster(NAME, { size: 3, storage: STORAGE, pod: QUICK_STOP, backup });
    await namespace.untilSettled(NAME, 120_000);
    await load.start(NAME);
    const written = await withClient(`
      let next = 0;
      const write = async () => {
        while (next < ${KEYS}) { const i = next++; await client.putBlind("stored", "k" + i, "value " + i); }
      };
      await Promise.all(Array.from({ length: 8 }, write));
      print(next);`);
    expect(written).to.equal(KEYS);
    counts = await readCounters();
    await namespace.kubectl(["create", "job", "backup-now", `--from=cronjob/${NAME}-backup`]);
    const { status } = await namespace.untilCondition(NAME, "BackedUp", "True", MAX_COPY_MS);
    expect(status?.backup).to.include({ complete: true }).and.to.have.property("keys").that.is.least(KEYS);
    signedBy = status!.backup!.signedBy!;
    const { failed, failures, lost } = await load.stop();
    expect({ failed, lost }, failures.join()).to.deep.equal({ failed: 0, lost: [] });
  });

  it("is deleted with its volumes and restored into a larger cluster before clients are admitted", async () => {
    await namespace.kubectl(["delete", "dyn", NAME, "--timeout=10s"]);
    await until("its claims are deleted", 90_000, async () =>
      (await namespace.listByLabels("pvc", `dynamokv.io/cluster=${NAME}`)).length === 0 ? true : undefined,
    );
    const restoreFrom = { volumeClaim: "backups", signedBy, privateKeySecretName: "backup-key" };
    await namespace.applyCluster(NAME, { size: 4, storage: STORAGE, pod: QUICK_STOP, restoreFrom });
    const isRestoring = (line: string): boolean => line === "Restoring";
    await namespace.watchUntil({ kind: "dyn", name: NAME }, "{.status.phase}", isRestoring, 180_000);
    const service = await namespace.get<V1Service>("service", NAME);
    expect(service?.spec?.selector).to.have.property("dynamokv.io/restoring");

    await namespace.untilSettled(NAME, MAX_COPY_MS);
    // The new cluster has a different CA and different passwords.
    await shell.start();
    await shell.untilServiceResolves(NAME);
    const mismatches = await withClient(`
      const wrong = [];
      let next = 0;
      const read = async () => {
        while (next < ${KEYS}) {
          const i = next++;
          const { siblings } = await client.get("stored", "k" + i);
          if (siblings.length !== 1 || siblings[0].text() !== "value " + i) wrong.push(i);
        }
      };
      await Promise.all(Array.from({ length: 8 }, read));
      print(wrong);`);
    expect(mismatches).to.deep.equal([]);
    const restored = await readCounters();
    for (const [key, count] of Object.entries(counts)) expect(restored[key], key).to.be.least(count);
  });

  it("serves the applications as before", async () => {
    await load.start(NAME);
    await until("100 puts are acknowledged", 60_000, async () =>
      (await load.puts()) > 100 ? true : undefined,
    );
    const { failed, failures, lost } = await load.stop();
    expect({ failed, lost }, failures.join()).to.deep.equal({ failed: 0, lost: [] });
  });

  it("restores individual buckets while serving, and reports why a restore cannot start", async () => {
    await shell.dynamokv(NAME, "put", "stored", "k0", "changed by mistake");
    await shell.dynamokv(NAME, "delete", "stored", "k1");
    const restore = (name: string, spec: object) =>
      namespace.apply({
        apiVersion: "dynamokv.io/v1beta1",
        kind: "DynamoRestore",
        metadata: { name },
        spec,
      });
    const { clusterId } = (await namespace.cluster(NAME)).status!;
    const common = {
      cluster: { name: NAME },
      clusterId,
      volumeClaim: "backups",
      signedBy,
      mode: "Replace",
      buckets: ["stored"],
    };
    await restore("no-key", common);
    await restore("untrusted", { ...common, signedBy: undefined, privateKeySecretName: "backup-key" });
    await restore("no-secret", { ...common, privateKeySecretName: "missing" });
    await restore("stored", { ...common, privateKeySecretName: "backup-key" });
    const wait = ["wait", "dynamorestore/stored", "--for=condition=Succeeded", `--timeout=${MAX_COPY_MS}ms`];
    await namespace.kubectl(wait, { timeoutMs: MAX_COPY_MS + 10_000 });
    expect((await namespace.get<DynamoRestore>("dynamorestore", "stored"))?.status).to.include({ keys: 2 });
    expect(await shell.dynamokv(NAME, "get", "stored", "k0")).to.include("value 0");

    const untilRestorePhase = (name: string, phase: string, text: string) =>
      until(`${name} is ${phase}: ${text}`, 60_000, async () => {
        const status = (await namespace.get<DynamoRestore>("dynamorestore", name))?.status;
        if (status?.phase === phase && status.message?.includes(text) === true) return true;
        throw new Error(JSON.stringify(status));
      });
    await untilRestorePhase("untrusted", "Failed", "`signedBy`");
    await untilRestorePhase("no-key", "Failed", "is encrypted");
    expect((await namespace.get<V1Job>("job", "no-key"))?.status?.failed, "the Job is not retried").to.equal(
      1,
    );
    await untilRestorePhase("no-secret", "Running", 'secret "missing" not found');
  });
});
