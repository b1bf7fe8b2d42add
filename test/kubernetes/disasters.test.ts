/**
 * One cluster goes through losses that it cannot repair by itself. The administrator only copies the commands from
 * `status.message`.
 */
import type { V1Secret } from "@kubernetes/client-node";
import { expect } from "chai";
import type { AdminRing } from "../../common/api/admin.ts";
import { installOperator, scaleOperator } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchFromNode } from "./workload/pods.ts";

const NAME = "demo";
const KEYS = 60;
const TIMEOUT_MS = 240_000;

describe("kubernetes: disasters", function () {
  this.timeout(600_000);
  const namespace = new TestNamespace("disasters");

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    await namespace.apply({
      apiVersion: "v1",
      kind: "PersistentVolumeClaim",
      metadata: { name: "backups" },
      spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } },
    });
    const backup = { schedule: "0 3 1 1 *", destination: { volumeClaim: "backups" } };
    await namespace.applyCluster(NAME, { size: 4, storage: { size: "1Gi" }, pod: QUICK_STOP, backup });
    await namespace.untilSettled(NAME, TIMEOUT_MS);
    await forEachKey(`fetch(url, { method: "PUT", headers, body: "value" })`);
    await namespace.kubectl(["create", "job", "backup-now", `--from=cronjob/${NAME}-backup`]);
    await namespace.untilCondition(NAME, "BackedUp", "True", TIMEOUT_MS);
  });

  after(async () => {
    await setSchedulable(true);
    await scaleOperator(1);
    await namespace.delete();
  });

  it("grows again after a node has lost its volume while it was leaving", async () => {
    const target = { kind: "dyn", name: NAME };
    const hasBegun = (phase: string): boolean => ["begin", "transfer", "cutover"].includes(phase);
    await Promise.all([
      namespace.watchUntil(target, "{.status.operation.phase}", hasBegun, TIMEOUT_MS),
      namespace.patchCluster(NAME, { size: 3 }),
    ]);
    // Otherwise the operator might have the empty node finish the leave under the old ID.
    await Promise.all([namespace.patchCluster(NAME, { paused: true }), deleteVolumes(3)]);
    await until("the ring lists the node as departed", TIMEOUT_MS, async () => {
      const { departed } = await fetchFromNode<AdminRing>(namespace, `${NAME}-0`, "/admin/v1/ring");
      return departed[0];
    });
    await namespace.patchCluster(NAME, { paused: false });
    await namespace.untilSettled(NAME, TIMEOUT_MS);
    await namespace.patchCluster(NAME, { size: 5 });
    await namespace.untilSettled(NAME, TIMEOUT_MS);
    expect(await listEvents("NodeForgotten")).to.include("Normal");
  });

  it("keeps all keys after two of five volumes are lost, and warns that writes may be missing", async () => {
    await deleteVolumes(1, 2);
    await follow(
      /demo-1, demo-2 lost their volumes\. Of 256 partitions, 0 have no surviving owner/,
      "ring forget",
    );
    await untilReplaced();
    expect(await countKeys()).to.equal(KEYS);
    expect(await listEvents("DataLost")).to.include("Warning");
    await follow(/may lack/, "acknowledge-loss");
    await namespace.untilCondition(NAME, "DataIntact", "True", TIMEOUT_MS);
  });

  it("goes on with one of five volumes although forgotten nodes return, and restores what is missing", async () => {
    await setSchedulable(false);
    await Promise.all([markLost(0, 1), deleteVolumes(2, 3)]);
    const problem = /demo-0, demo-1, demo-2, demo-3 lost their volumes\. Of 256 partitions, [1-9]\d* have no/;
    const command = await findCommand(problem, "ring forget");
    // Otherwise the operator would delete the old volumes before their nodes are back.
    await namespace.patchCluster(NAME, { paused: true });
    await paste(command);
    await setSchedulable(true);
    await until("a forgotten node has returned", TIMEOUT_MS, async () => {
      const { status } = await namespace.cluster(NAME);
      return status?.nodes?.[0]?.id;
    });
    await namespace.patchCluster(NAME, { paused: false });
    await untilReplaced();
    expect(await countKeys()).to.be.within(1, KEYS - 1);
    await follow(/no surviving copy/, "DynamoRestore");
    await namespace.kubectl(
      ["wait", "dynamorestore", "--all", "--for=condition=Succeeded", "--timeout=200s"],
      {
        timeoutMs: TIMEOUT_MS,
      },
    );
    expect(await countKeys()).to.equal(KEYS);
  });

  it("starts again with its data and its report of the loss after the Secrets and all pods are deleted", async () => {
    await scaleOperator(0);
    await namespace.kubectl(["delete", "secret", `${NAME}-secret`, `${NAME}-ca`]);
    await namespace.kubectl(["delete", "pods", "--selector=app.kubernetes.io/component=node"]);
    await scaleOperator(1);
    await until("the status reports the Secret", TIMEOUT_MS, () => readMessage(/no node can start/));
    expect((await namespace.cluster(NAME)).status?.phase).to.equal("Unavailable");
    await follow(/no node can start/, "create secret");
    const { status } = await namespace.untilSettled(NAME, TIMEOUT_MS);
    expect(status)
      .to.include({ phase: "Degraded" })
      .and.to.have.property("message")
      .that.includes("loss of data was recorded");
    expect(await listEvents("CAReplaced")).to.include("Warning");
    expect(await countKeys()).to.equal(KEYS);
  });

  it("then replaces the next lost volume without a decision", async () => {
    await setSchedulable(false);
    await markLost(1);
    await until("the PVC is replaced", TIMEOUT_MS, async () => {
      const claim = await namespace.get<{ spec: { volumeName?: string } }>("pvc", `data-${NAME}-1`);
      return claim?.spec.volumeName === undefined ? true : undefined;
    });
    await setSchedulable(true);
    await namespace.untilSettled(NAME, TIMEOUT_MS);
    await follow(/loss of data was recorded/, "acknowledge-loss");
    const { status } = await namespace.untilCondition(NAME, "DataIntact", "True", TIMEOUT_MS);
    expect(status?.phase).to.equal("Ready");
  });

  async function readMessage(pattern: RegExp): Promise<string> {
    const { message = "" } = (await namespace.cluster(NAME)).status ?? {};
    expect(message).to.match(pattern);
    return message;
  }

  async function follow(pattern: RegExp, word: string): Promise<void> {
    await paste(await findCommand(pattern, word));
  }

  /** Waits for the message, and returns the text between the backticks that contains `word`. */
  async function findCommand(pattern: RegExp, word: string): Promise<string> {
    const message = await until(`the status advises ${word}`, TIMEOUT_MS, () => readMessage(pattern));
    process.stdout.write(`      ${message}\n`);
    return message.split("`").find((text, index) => index % 2 === 1 && text.includes(word))!;
  }

  async function untilReplaced(): Promise<void> {
    await namespace.untilCondition(NAME, "DataIntact", "False", TIMEOUT_MS);
    await namespace.untilSettled(NAME, TIMEOUT_MS);
  }

  async function deleteVolumes(...ordinals: number[]): Promise<void> {
    const claims = ordinals.map((ordinal) => `pvc/data-${NAME}-${ordinal}`);
    const pods = ordinals.map((ordinal) => `pod/${NAME}-${ordinal}`);
    await namespace.kubectl(["delete", ...claims, ...pods, "--force", "--wait=false"]);
  }

  /** The hosts must be cordoned, so that the nodes do not start again. */
  async function markLost(...ordinals: number[]): Promise<void> {
    await namespace.kubectl(["delete", "pod", ...ordinals.map((ordinal) => `${NAME}-${ordinal}`), "--force"]);
    const claims = ordinals.map((ordinal) => `data-${NAME}-${ordinal}`);
    await namespace.kubectl(["annotate", "pvc", ...claims, "dynamokv.io/lost=true"]);
  }

  function listEvents(reason: string): Promise<string> {
    return namespace.kubectl(["get", "events", `--field-selector=reason=${reason}`]);
  }

  function countKeys(): Promise<number> {
    return forEachKey("fetch(url, { headers })");
  }

  /** Sends a request for each key to the node in the first pod. Resolves with the number of those that succeed. */
  async function forEachKey(request: string): Promise<number> {
    const { data = {} } = (await namespace.get<V1Secret>("secret", `${NAME}-app`))!;
    const program = `
      const headers = { authorization: "Basic ${btoa(`app:${atob(data["password"]!)}`)}" };
      let count = 0;
      for (let key = 0; key < ${KEYS}; key++) {
        const url = "https://127.0.0.1:8443/v1/kv/stored/key-" + key;
        const response = await ${request};
        if (!response.ok && response.status !== 404) throw new Error(await response.text());
        count += response.ok;
      }
      console.log(count);`;
    const command = [
      "env",
      "NODE_TLS_REJECT_UNAUTHORIZED=0",
      "node",
      "--input-type=module",
      "--eval",
      program,
    ];
    return Number(await namespace.kubectl(["exec", `${NAME}-0`, "--", ...command]));
  }
});

async function setSchedulable(isSchedulable: boolean): Promise<void> {
  await kubectl([isSchedulable ? "uncordon" : "cordon", "--selector=kubernetes.io/hostname"]);
}

async function paste(command: string): Promise<void> {
  process.stdout.write(await run("bash", ["-c", command], { timeoutMs: TIMEOUT_MS }));
}
