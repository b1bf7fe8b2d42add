/**
 * Nodes in containers with a low memory limit. The kernel OOM-kills a node that exceeds it, and the demand is
 * up to the clients.
 */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator } from "./harness/installed-operator.ts";
import { TestNamespace } from "./harness/test-namespace.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "low-memory";
const CLIENTS = 16;
const SECONDS = 12;

/** Each client puts and gets 1 MB values as fast as it can. Prints the number of responses by status. */
const LARGE_VALUE_LOAD = `
  const value = new Uint8Array(1_000_000).fill(120);
  const counts = {};
  const { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password } = process.env;
  const headers = { Authorization: "Basic " + btoa(user + ":" + password) };
  const untilMs = Date.now() + ${SECONDS * 1_000};
  async function client(i) {
    for (let n = 0; Date.now() < untilMs; n++) {
      const url = process.env.DYNAMOKV_ENDPOINTS + "/v1/kv/large/" + i + "-" + (n % 8);
      for (const options of [{ method: "PUT", body: value, headers: { ...headers, "X-Dynamo-Context": "none" } }, { headers }]) {
        const status = await fetch(url, options).then(
          async (response) => (await response.arrayBuffer(), response.status),
          (error) => error.cause?.code ?? error.message,
        );
        counts[status] = (counts[status] ?? 0) + 1;
      }
    }
  }
  Promise.all(Array.from({ length: ${CLIENTS} }, (_, i) => client(i))).then(() => console.log(JSON.stringify(counts)));
`;

describe("kubernetes: nodes with a low memory limit", function () {
  this.timeout(200_000);
  const namespace = new TestNamespace("low-memory");
  const shell = new ShellPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const memory = { requests: { memory: "384Mi" }, limits: { memory: "384Mi" } };
    const storage = { size: "1Gi", reclaimPolicy: "Delete" };
    await namespace.applyCluster(NAME, { size: 3, resources: memory, storage });
    await Promise.all([namespace.untilSettled(NAME, 90_000), shell.start()]);
  });

  after(() => namespace.delete());

  it(`are not OOM-killed while ${CLIENTS} clients put and get 1 MB values`, async () => {
    const counts = JSON.parse(await shell.program(NAME, LARGE_VALUE_LOAD)) as Record<string, number>;
    process.stdout.write(`      responses: ${JSON.stringify(counts)}\n`);
    const pods = await namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
    expect(pods).to.have.length(3);
    for (const { metadata, status } of pods) {
      const node = status?.containerStatuses?.[0];
      const details = `${metadata?.name}: ${JSON.stringify(node?.lastState)}`;
      expect(node?.restartCount, details).to.equal(0);
    }
    // 300: a key was put twice. 404: its only put was rejected. 503: the node shed load.
    expect(Object.keys(counts)).to.include.members(["200", "204"]);
    for (const status of Object.keys(counts)) expect(status).to.be.oneOf(["200", "204", "300", "404", "503"]);
  });
});
