/** A mistake in the manifests and an ordinary fault at the same time, while an application uses the cluster. */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { DynamoRestore } from "../../operator/api/v1beta1/restore.ts";
import { isPodReady } from "../../operator/observe/state.ts";
import { installOperator, requireEnv, testImage } from "../support/kubectl/installed-operator.ts";
import { run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod, ShellPod } from "./workload/pods.ts";

const NAME = "demo";
const PODS = ["demo-0", "demo-1", "demo-2"];
const WAIT_MS = 240_000;
const apiVersion = "dynamokv.io/v1beta1";
const SPEC = {
  size: 3,
  image: testImage(),
  storage: { size: "1Gi" },
  update: { canarySeconds: 60 },
  access: { anonymous: "Read", plaintext: true },
  backup: { schedule: "0 3 1 1 *", destination: { volumeClaim: "backups" } },
};

describe("kubernetes: a mistake and a fault at the same time", function () {
  this.timeout(3 * WAIT_MS);
  const namespace = new TestNamespace("mistakes");
  const shell = new ShellPod(namespace);
  const load = new LoadPod(namespace);
  const fault = async (kind: string, name: string) => {
    const { metadata, spec } = await pod(name);
    await run(requireEnv("DYNAMOKV_TEST_FAULT"), [kind, spec!.nodeName!, metadata!.uid!]);
  };
  const pods = () => namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
  const pod = async (name: string) => (await namespace.get<V1Pod>("pod", name))!;
  const untilPod = (name: string, what: string, holds: (found: V1Pod) => boolean) =>
    until(`${name} ${what}`, WAIT_MS, async () => {
      const found = await pod(name);
      return holds(found) ? found : undefined;
    });
  const restartsOf = ({ status }: V1Pod): number => status?.containerStatuses?.[0]?.restartCount ?? 0;
  const untilCanary = (holds: (found: V1Pod) => boolean) =>
    until("a pod has the new template", WAIT_MS, async () => (await pods()).find(holds)?.metadata?.name);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } };
    await namespace.apply({
      apiVersion: "v1",
      kind: "PersistentVolumeClaim",
      metadata: { name: "backups" },
      spec,
    });
    await Promise.all([namespace.applyCluster(NAME, SPEC), shell.start()]);
    await namespace.untilSettled(NAME, WAIT_MS);
  });

  after(() => namespace.delete());

  /** Runs the scenario under load. No acknowledged write may be lost, and no request may fail unless `hasOutage`. */
  async function underLoad(
    { hasOutage }: { hasOutage: boolean },
    scenario: () => Promise<unknown>,
  ): Promise<void> {
    await load.start(NAME);
    await scenario();
    await namespace.untilSettled(NAME, WAIT_MS);
    await untilWritesSucceed();
    const { puts, failed, failures, lost } = await load.stop();
    process.stdout.write(`      ${puts} puts, ${failed} failed requests\n`);
    expect(lost).to.deep.equal([]);
    if (!hasOutage) expect(failures).to.deep.equal([]);
  }

  async function untilWritesSucceed(): Promise<void> {
    const before = await load.puts();
    await until("writes succeed", WAIT_MS, async () =>
      (await load.puts()) > before + 20 ? true : undefined,
    );
  }

  it("keeps the old image on a pod that crashes or is deleted while the new image cannot be pulled", () =>
    underLoad({ hasOutage: true }, async () => {
      await namespace.patchCluster(NAME, { image: "localhost/no-such-image:1" });
      const canary = await untilCanary(({ spec }) => spec!.containers[0]!.image !== testImage());
      const name = PODS.find((each) => each !== canary)!;
      const { metadata } = await pod(name);
      await fault("kill-container", name);
      const restarted = await untilPod(
        name,
        "has restarted",
        (found) => restartsOf(found) > 0 && isPodReady(found),
      );
      expect(restarted.metadata!.uid).to.equal(metadata!.uid);
      await untilWritesSucceed();
      await namespace.kubectl(["delete", "pod", name]);
      const recreated = await untilPod(
        name,
        "is recreated",
        (found) => found.metadata!.uid !== metadata!.uid,
      );
      expect(recreated.spec!.containers[0]!.image).to.equal(testImage());
      await untilWritesSucceed();
      await namespace.patchCluster(NAME, { image: testImage() });
    }));

  it("gives only one pod a template whose process exits after a while", () =>
    underLoad({ hasOutage: false }, async () => {
      const before = await pods();
      const value = "--import=data:text/javascript,setTimeout(()=>process.exit(1),30000).unref()";
      await namespace.patchCluster(NAME, { pod: { env: [{ name: "NODE_OPTIONS", value }] } });
      const canary = await untilCanary(({ spec }) =>
        spec!.containers[0]!.env!.some((each) => each.value === value),
      );
      // By then the pod is older than canarySeconds.
      await untilPod(canary, "has crashed twice", (found) => restartsOf(found) >= 2);
      const othersOf = (all: readonly V1Pod[]) =>
        all.filter(({ metadata }) => metadata!.name !== canary).map(({ metadata }) => metadata!.uid);
      expect(othersOf(await pods())).to.deep.equal(othersOf(before));
      await namespace.patchCluster(NAME, { pod: { env: null } });
    }));

  it("repairs a lost volume while the API server rejects the Service", () =>
    underLoad({ hasOutage: false }, async () => {
      await namespace.patchCluster(NAME, { service: { externalTrafficPolicy: "Local" } });
      await namespace.untilCondition(NAME, "Reconciled", "False", WAIT_MS);
      const { metadata } = await pod("demo-1");
      await namespace.kubectl(["delete", "pvc/data-demo-1", "pod/demo-1", "--wait=false"]);
      await untilPod(
        "demo-1",
        "has rejoined",
        (found) => found.metadata!.uid !== metadata!.uid && isPodReady(found),
      );
      await namespace.untilCondition(NAME, "Drainable", "True", WAIT_MS);
      await namespace.untilCondition(NAME, "Reconciled", "False", WAIT_MS);
      await namespace.patchCluster(NAME, { service: { externalTrafficPolicy: null } });
    }));

  it("takes an isolated pod out of the Service and lets it be evicted, unless all pods are isolated", () =>
    underLoad({ hasOutage: true }, async () => {
      await fault("isolate", "demo-2");
      await untilPod("demo-2", "is not ready", (found) => !isPodReady(found));
      // Each request has a connection of its own, and none is retried.
      const countFailures = `
        import { get } from "node:http";
        let failures = 0;
        for (let i = 0; i < 100; i++) {
          const response = await new Promise((resolve) => get("http://${NAME}:8080/v1/kv/carts/none", { agent: false }, resolve));
          response.resume();
          if (response.statusCode !== 404) failures += 1;
        }
        console.log(failures);`;
      await until("100 requests in a row succeed", WAIT_MS, async () =>
        Number(await shell.program(NAME, countFailures)) === 0 ? true : undefined,
      );
      const eviction = JSON.stringify({
        apiVersion: "policy/v1",
        kind: "Eviction",
        metadata: { name: "demo-2" },
      });
      const path = `/api/v1/namespaces/${namespace.name}/pods/demo-2/eviction?dryRun=All`;
      await namespace.kubectl(["create", "--raw", path, "-f", "-"], { input: eviction });
      await fault("isolate", "demo-1");
      await namespace.untilCondition(NAME, "Available", "False", WAIT_MS);
      await until("all pods are ready", WAIT_MS, async () =>
        (await pods()).every(isPodReady) ? true : undefined,
      );
      for (const name of ["demo-1", "demo-2"]) await fault("reconnect", name);
    }));

  it("applies a new user and a new bucket while the first pod is isolated", async () => {
    await fault("isolate", "demo-0");
    await untilPod("demo-0", "is not ready", (found) => !isPodReady(found));
    for (const [kind, spec] of [
      ["DynamoUser", { buckets: [{ name: "late", permissions: ["Read"] }] }],
      ["DynamoBucket", { name: "late", ttlSeconds: 60 }],
    ] as const) {
      await namespace.apply({
        apiVersion,
        kind,
        metadata: { name: "late" },
        spec: { cluster: { name: NAME }, ...spec },
      });
      await namespace.kubectl(["wait", `${kind}/late`, "--for=condition=Ready", "--timeout=50s"]);
    }
    await namespace.kubectl(["get", "secret", "late"]);
    await fault("reconnect", "demo-0");
    await namespace.untilSettled(NAME, WAIT_MS);
  });

  it("keeps the users of its own namespace when it grants access to another", async () => {
    const buckets = [{ name: "*", permissions: ["Read", "Write"] }];
    await namespace.patchCluster(NAME, { access: { grants: [{ namespaces: ["team-a"], buckets }] } });
    await namespace.untilSettled(NAME, WAIT_MS);
    await namespace.apply({
      apiVersion,
      kind: "DynamoUser",
      metadata: { name: "local" },
      spec: { cluster: { name: NAME }, buckets },
    });
    await namespace.kubectl(["wait", "dynamouser/local", "--for=condition=Ready", "--timeout=50s"]);
    const field = async (name: string) =>
      atob(await namespace.kubectl(["get", "secret", "local", `--output=jsonpath={.data.${name}}`]));
    const credentials = [
      `DYNAMOKV_USER=${await field("username")}`,
      `DYNAMOKV_PASSWORD=${await field("password")}`,
    ];
    await shell.run(
      "env",
      ...credentials,
      `DYNAMOKV_ENDPOINTS=http://${NAME}:8080`,
      "dynamokv",
      "put",
      "local",
      "key",
      "value",
    );
  });

  it("does not repeat a restore when the cluster and the restore are deleted and applied again", () =>
    underLoad({ hasOutage: true }, async () => {
      const inNode = (...args: string[]) => namespace.kubectl(["exec", "demo-0", "--", "dynamokv", ...args]);
      const replace = (value: string) =>
        shell.program(
          NAME,
          `import { DynamoClient } from "/app/dist/client/client.js";
          const client = DynamoClient.fromBinding();
          await client.put("carts", "ada", "${value}", { contentType: "text/plain" });
          client.close();`,
        );
      await inNode("put", "carts", "ada", "monday");
      await namespace.kubectl(["create", "job", "monday", `--from=cronjob/${NAME}-backup`]);
      const { clusterId, backup } = (await namespace.untilCondition(NAME, "BackedUp", "True", WAIT_MS))
        .status!;
      expect(backup!.available).to.deep.equal([backup!.id]);
      const spec = {
        cluster: { name: NAME },
        clusterId,
        buckets: ["carts"],
        backup: backup!.id,
        mode: "Replace",
      };
      const restore = async (): Promise<string | undefined> => {
        await namespace.apply({
          apiVersion,
          kind: "DynamoRestore",
          metadata: { name: "carts-of-monday" },
          spec,
        });
        return until("the restore has succeeded", WAIT_MS, async () => {
          const { status } = (await namespace.get<DynamoRestore>("dynamorestore", "carts-of-monday"))!;
          if (status?.phase !== "Succeeded") throw new Error(status?.message);
          return status.message;
        });
      };
      await replace("tuesday");
      expect(await restore()).to.equal("restored 1 keys");
      await replace("friday");
      await namespace.kubectl([
        "delete",
        `dyn/${NAME}`,
        "dynamorestore/carts-of-monday",
        "--cascade=foreground",
      ]);
      await namespace.applyCluster(NAME, SPEC);
      expect(await restore()).to.include("already ran");
      const value = await until("the Service has its new address", WAIT_MS, () =>
        inNode("get", "carts", "ada"),
      );
      expect(value).to.include("friday");
    }));

  it("does not lose a SIGTERM that arrives while a container starts", async () => {
    await fault("kill-container", "demo-1");
    // Longer than the test's timeout, so only the node's own exit lets the deletion finish.
    await namespace.kubectl(["delete", "pod", "demo-1", "--grace-period=3600"], { timeoutMs: WAIT_MS });
  });
});
