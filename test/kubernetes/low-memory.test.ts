/**
 * Nodes in containers with a low memory limit. The kernel OOM-kills a node that exceeds it, and the demand is
 * up to the clients.
 */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import type { AdminPartitions } from "../../common/api/replicas.ts";
import { REDIS_PORT } from "../../common/api/deployment.ts";
import { defaultSettings } from "../../node/core/settings.ts";
import { installOperator } from "../support/kubectl/installed-operator.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchFromNode, ShellPod } from "./workload/pods.ts";

const NAME = "low-memory";
const CLIENTS = 16;
const SECONDS = 12;

/** Each client puts and gets 1 MB values as fast as it can. Prints the number of responses by method and status. */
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
        const outcome = (options.method ?? "GET") + " " + status;
        counts[outcome] = (counts[outcome] ?? 0) + 1;
      }
    }
  }
  Promise.all(Array.from({ length: ${CLIENTS} }, (_, i) => client(i))).then(() => console.log(JSON.stringify(counts)));
`;

/** Each Redis client has a script write 1 MB, and all then send small commands that rewrite it. Prints the replies. */
const smallCommandLoad = (clients: number, phaseMs: number): string => `
  import { connect } from "node:tls";
  import { setTimeout as sleep } from "node:timers/promises";
  const { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password, DYNAMOKV_ENDPOINTS: url } = process.env;
  const script = 'return redis.call("SET", KEYS[1], string.rep(string.rep("x", 1000), 1000))';
  const [counts, clients] = [{}, []];
  for (let i = 0; i < ${clients}; i++) {
    const socket = connect(${REDIS_PORT}, new URL(url).hostname);
    const send = async (...args) => {
      socket.write(["*" + args.length, ...args.flatMap((each) => ["$" + each.length, each]), ""].join("\\r\\n"));
      const [reply] = String(await new Promise((resolve) => socket.once("data", resolve))).replace(/ \\d+/g, " N").split(/[\\r(]/);
      counts[args[0] + " " + reply] = (counts[args[0] + " " + reply] ?? 0) + 1;
    };
    await send("AUTH", user, password);
    await send("EVAL", script, "1", "k" + i);
    clients.push(send);
  }
  for (const command of [(key) => ["EXPIRE", key, "1000"], (key) => ["EVAL", script, "1", key]]) {
    const untilMs = Date.now() + ${phaseMs};
    await Promise.all(clients.map(async (send, i) => {
      while (Date.now() < untilMs) await send(...command("k" + i)).then(() => sleep(20));
    }));
  }
  process.stdout.write(JSON.stringify(counts), () => process.exit());
`;

/** With fewer keys, a refill would not stream them. */
const SMALL_KEYS = defaultSettings.minFileOrderKeys;
const LARGEST_KEYS = 30;

/** Stores the small keys, and the largest ones with 5 MiB of siblings each. */
const REFILL_DATA = `
  import { setTimeout as sleep } from "node:timers/promises";
  const { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password, DYNAMOKV_ENDPOINTS: url } = process.env;
  const common = { Authorization: "Basic " + btoa(user + ":" + password), "X-Dynamo-Context": "none" };
  async function put(key, body) {
    const headers = { ...common, "X-Dynamo-Request-Id": crypto.randomUUID() };
    for (let attempt = 1; ; attempt++) {
      const response = await fetch(url + "/v1/kv/refill/" + key, { method: "PUT", body, headers });
      const text = await response.text();
      if (response.ok) return;
      if (response.status < 500 || attempt === 20) throw new Error(key + ": " + text);
      await sleep(1000);
    }
  }
  let next = 0;
  await Promise.all(Array.from({ length: 32 }, async () => {
    while (next < ${SMALL_KEYS}) await put("small-" + next++, "value");
  }));
  for (let key = 0; key < ${LARGEST_KEYS}; key++)
    for (let sibling = 0; sibling < 5; sibling++) await put("largest-" + key, new Uint8Array(2 ** 20 - 100).fill(sibling));
`;

/** A node that rejects everything would also stay within its memory. `counts` has keys such as "PUT 204". */
function expectMostSucceeded(counts: Record<string, number>, request: string, successes: string[]): void {
  const sum = (outcomes: string[]): number => outcomes.reduce((n, each) => n + (counts[each] ?? 0), 0);
  const sent = sum(Object.keys(counts).filter((outcome) => outcome.startsWith(`${request} `)));
  const succeeded = sum(successes.map((reply) => `${request} ${reply}`));
  expect(succeeded, `successes among ${sent} of ${request}`).to.be.above(sent / 2);
}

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
    for (const outcome of Object.keys(counts)) expect(outcome).to.match(/ (200|204|300|404|503)$/);
    expectMostSucceeded(counts, "PUT", ["204"]);
    expectMostSucceeded(counts, "GET", ["200", "300"]);
  });

  it("are not OOM-killed by small Redis commands and scripts on large values", async () => {
    const replies = await shell.program(NAME, smallCommandLoad(120, 20_000), { timeoutMs: 180_000 });
    process.stdout.write(`      replies: ${replies}\n`);
    await expectNoRestarts();
    // This load is far above the capacity of a small machine, on which nearly all of it fails.
    expect(JSON.parse(replies)).to.include.keys("EVAL +OK");
  });

  it("serve most of these commands and scripts for three clients", async () => {
    const replies = await shell.program(NAME, smallCommandLoad(3, 5_000));
    process.stdout.write(`      replies: ${replies}\n`);
    await expectNoRestarts();
    const counts = JSON.parse(replies) as Record<string, number>;
    expectMostSucceeded(counts, "EVAL", ["+OK"]);
    expectMostSucceeded(counts, "EXPIRE", [":1"]);
  });

  it("refill an empty volume, also with the largest records", async function () {
    this.timeout(900_000);
    await shell.program(NAME, REFILL_DATA, { timeoutMs: 400_000 });
    await expectNoRestarts();
    const [source, pod] = [`${NAME}-0`, `${NAME}-2`];
    await namespace.kubectl(["delete", "pvc", `data-${pod}`, "--wait=false"]);
    await namespace.kubectl(["delete", "pod", pod]);
    const rootsOf = async (node: string): Promise<string> => {
      const { partitions } = await fetchFromNode<AdminPartitions>(namespace, node, "/admin/v1/partitions");
      return partitions.map(({ root }) => root).join();
    };
    await namespace.untilSettled(NAME, 200_000);
    await until(`${pod} has all records`, 200_000, async () =>
      (await rootsOf(pod)) === (await rootsOf(source)) ? true : undefined,
    );
    await expectNoRestarts();
    const { status } = (await namespace.get<V1Pod>("pod", pod))!;
    const metrics = await shell.fetch(`http://${status!.podIP}:9080/metrics`);
    const streamed = Number(/^dynamokv_anti_entropy_prefill_rows_total\S* (\d+)/m.exec(metrics)?.[1]);
    expect(streamed).to.be.at.least(SMALL_KEYS + LARGEST_KEYS);
  });
});
