/**
 * Nodes in containers with a low memory limit. The kernel OOM-kills a node that exceeds it, and the demand is
 * up to the clients.
 */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { REDIS_PORT } from "../../common/api/deployment.ts";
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

/** Each of 120 Redis clients has a script write 1 MB, and all then send small commands that rewrite it. Prints the replies. */
const SMALL_COMMAND_LOAD = `
  import { connect } from "node:tls";
  import { setTimeout as sleep } from "node:timers/promises";
  const { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password, DYNAMOKV_ENDPOINTS: url } = process.env;
  const script = 'return redis.call("SET", KEYS[1], string.rep(string.rep("x", 1000), 1000))';
  const [counts, clients] = [{}, []];
  for (let i = 0; i < 120; i++) {
    const socket = connect(${REDIS_PORT}, new URL(url).hostname);
    const send = async (...args) => {
      socket.write(["*" + args.length, ...args.flatMap((each) => ["$" + each.length, each]), ""].join("\\r\\n"));
      const [reply] = String(await new Promise((resolve) => socket.once("data", resolve))).split(/\\s/);
      counts[args[0] + " " + reply] = (counts[args[0] + " " + reply] ?? 0) + 1;
    };
    await send("AUTH", user, password);
    await send("EVAL", script, "1", "k" + i);
    clients.push(send);
  }
  for (const command of [(key) => ["EXPIRE", key, "1000"], (key) => ["EVAL", script, "1", key]]) {
    const untilMs = Date.now() + 20_000;
    await Promise.all(clients.map(async (send, i) => {
      while (Date.now() < untilMs) await send(...command("k" + i)).then(() => sleep(20));
    }));
  }
  process.stdout.write(JSON.stringify(counts), () => process.exit());
`;

describe("kubernetes: nodes with a low memory limit", function () {
  this.timeout(200_000);
  const namespace = new TestNamespace("low-memory");
  const shell = new ShellPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const memory = { requests: { memory: "384Mi" }, limits: { memory: "384Mi" } };
    const storage = { size: "2Gi", reclaimPolicy: "Delete" };
    await namespace.applyCluster(NAME, { size: 3, resources: memory, storage, redis: { enabled: true } });
    await Promise.all([namespace.untilSettled(NAME, 90_000), shell.start()]);
  });

  after(() => namespace.delete());

  async function expectNoRestarts(): Promise<void> {
    const pods = await namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
    expect(pods).to.have.length(3);
    for (const { metadata, status } of pods) {
      const node = status?.containerStatuses?.[0];
      const details = `${metadata?.name}: ${JSON.stringify(node?.lastState)}`;
      expect(node?.restartCount, details).to.equal(0);
    }
  }

  it(`are not OOM-killed while ${CLIENTS} clients put and get 1 MB values`, async () => {
    const counts = JSON.parse(await shell.program(NAME, LARGE_VALUE_LOAD)) as Record<string, number>;
    process.stdout.write(`      responses: ${JSON.stringify(counts)}\n`);
    await expectNoRestarts();
    // 300: a key was put twice. 404: its only put was rejected. 503: the node shed load.
    expect(Object.keys(counts)).to.include.members(["200", "204"]);
    for (const status of Object.keys(counts)) expect(status).to.be.oneOf(["200", "204", "300", "404", "503"]);
  });

  it("are not OOM-killed by small Redis commands and scripts on large values", async () => {
    const replies = await shell.program(NAME, SMALL_COMMAND_LOAD, { timeoutMs: 180_000 });
    process.stdout.write(`      replies: ${replies}\n`);
    await expectNoRestarts();
    expect(JSON.parse(replies)).to.include.keys("EVAL +OK");
  });
});
