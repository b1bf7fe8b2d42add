/**
 * Applications in four languages, with nothing but their binding, send requests straight to the owners among five pods.
 * The tests run in order on one cluster, and the applications keep their clients throughout.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { type Command, Driver, type Reply } from "../support/clients/driver.ts";
import {
  faultProgram,
  installOperator,
  projectFile,
  requireEnv,
} from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { listZones } from "./harness/zones.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "routed";
const HOME = "/tmp/drivers";
/** The command line of each driver in the pod. */
const DRIVERS = {
  "Node.js": `node ${HOME}/node.mts`,
  Python: `${HOME}/python/bin/python3 -B ${HOME}/test/contract/drivers/python.py threads`,
  Go: `${HOME}/.local/drivers/go`,
  Java: `env PATH=${HOME}/jre/bin ${HOME}/.local/drivers/java`,
};
const WORKERS = 2;
const THINK_MS = 100;
const KEYS = 200;
/** These errors are answers. Any other is a failure. */
const ANSWERS = ["precondition_failed", "outcome_unknown"];

type Call = Omit<Command, "client" | "endpoints">;

describe("kubernetes: clients that route their requests", function () {
  this.timeout(600_000);
  const namespace = new TestNamespace("routed");
  const shell = new ShellPod(namespace);
  const drivers = new Map<string, Driver>();
  const pods = () => namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
  const send = (driver: Driver, call: Call): Promise<Reply> =>
    driver.run({ client: "app", endpoints: [], ...call });
  let spec: object;
  /** The pods in the applications' zone, which has two of the five. */
  let nearby: string[];

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    // With Retain, the CA and the passwords outlive the cluster.
    const storage = { size: "1Gi", reclaimPolicy: "Retain" };
    const zones = await listZones();
    spec = { size: 5, zones, service: { trafficDistribution: "PreferClose" }, storage };
    await namespace.applyCluster(NAME, spec);
    await namespace.untilSettled(NAME, 180_000);
    // The harness has one kube-proxy for all hosts, which takes every client to be in the first zone.
    const nodeSelector = { "topology.kubernetes.io/zone": zones[0]! };
    await shell.start({ binding: `${NAME}-app`, nodeSelector });
    const hosts = await kubectl([
      "get",
      "nodes",
      "--output=name",
      `--selector=topology.kubernetes.io/zone=${zones[0]}`,
    ]);
    nearby = (await pods())
      .filter((pod) => hosts.split("\n").includes(`node/${pod.spec!.nodeName}`))
      .map(({ metadata }) => metadata!.name!);
    // A node that is alone in its zone owns every key, and so would forward nothing even without routing.
    expect(nearby).to.have.length(2);
    await copyDrivers();
    // This waits until the host routes the Service.
    await shell.dynamokv(NAME, "put", "other", "key", "value");
    for (const [language, command] of Object.entries(DRIVERS))
      drivers.set(
        language,
        new Driver(`kubectl exec --stdin --namespace ${namespace.name} shell -- ${command}`),
      );
  });

  after(async () => {
    drivers.forEach((driver) => driver.close());
    await namespace.delete();
  });

  it("have under 5 % of their plain requests forwarded, and send none to another zone", async () => {
    const unrouted = await measure(drivers.get("Node.js")!, { client: "unrouted", routing: false });
    console.log(`      without routing: ${unrouted.forwarded} of ${2 * KEYS} forwarded`);
    expect(unrouted.forwarded).to.be.above(0.2 * 2 * KEYS);
    await expectSteadyState();
  });

  it("fail no call through a rollout", () =>
    expectNoFailure(async () => {
      await namespace.patchCluster(NAME, { settings: { logLevel: "Warn" } });
      await namespace.untilSettled(NAME, 400_000);
    }));

  for (const [change, size] of [
    ["a scale-up", 6],
    ["a scale-down", 5],
  ] as const)
    it(`or ${change}`, () =>
      expectNoFailure(async () => {
        await namespace.patchCluster(NAME, { size });
        await namespace.untilSettled(NAME, 400_000);
      }));

  it("or a deleted pod, and then route as before", async () => {
    await expectNoFailure(async () => {
      await namespace.kubectl(["delete", "pod", nearby[0]!, "--timeout=90s"], { timeoutMs: 100_000 });
      await untilPodIs(nearby[0]!, "True");
      await namespace.untilSettled(NAME, 240_000);
    });
    await expectSteadyState();
  });

  // Only the harness's own Kubernetes has pods that a test may isolate.
  if (faultProgram() !== undefined)
    it("leave a pod that is cut off from its peers", async () => {
      const { spec: podSpec, metadata } = (await namespace.get<V1Pod>("pod", nearby[0]!))!;
      const fault = (action: string) => run(faultProgram()!, [action, podSpec!.nodeName!, metadata!.uid!]);
      const { calls, failures } = await underLoad(async () => {
        await fault("isolate");
        await untilPodIs(nearby[0]!, "False");
      });
      // Until the pod has left the Service, all attempts of a call can reach it, as they can without routing.
      expect(failures.length, failures.join("\n")).to.be.at.most(calls / 200);
      await expectNoFailure(() => sleep(10_000));
      await fault("reconnect");
    });

  it("get no request through to a cluster that is recreated from a backup with the same names and passwords", async () => {
    const credentials = () =>
      namespace.kubectl(["get", "secret", `${NAME}-app`, "--output", "jsonpath={.data}"]);
    const before = await credentials();
    await underLoad(async () => {
      await namespace.kubectl(["delete", "dyn", NAME, "--cascade=foreground", "--timeout=120s"], {
        timeoutMs: 130_000,
      });
      await namespace.kubectl(["delete", "pvc", "--all", "--timeout=90s"], { timeoutMs: 100_000 });
      // The claim does not exist, so the restore never ends.
      await namespace.applyCluster(NAME, {
        ...spec,
        restoreFrom: { volumeClaim: "backups", unverified: true },
      });
      await until("the new cluster waits for its restore", 240_000, async () =>
        (await namespace.cluster(NAME)).status?.phase === "Restoring" ? true : undefined,
      );
      await untilPodIs(nearby[0]!, "True");
      await sleep(10_000);
    });
    expect(await credentials()).to.equal(before);
    expect(sum(await count(/^dynamokv_coordinator_requests_total/))).to.equal(0);
  });

  async function expectSteadyState(): Promise<void> {
    for (const [language, driver] of drivers) {
      // While its zone had no pod, a client has connected to another, and keeps that connection for up to 150 s.
      const { forwarded } = await until(`${language} routes its requests`, 240_000, async () => {
        const result = await measure(driver);
        expect(result.forwarded, "forwarded requests").to.be.below(0.05 * 2 * KEYS);
        expect(result.receivers, `requests went to ${result.receivers.join()}`).to.have.members(nearby);
        return result;
      });
      console.log(`      ${language}: ${forwarded} of ${2 * KEYS} forwarded`);
    }
  }

  /** Puts and gets KEYS keys. Returns how many of those requests were forwarded, and the pods that received any. */
  async function measure(driver: Driver, client: Partial<Command> = {}) {
    const read = () =>
      Promise.all([count(/^dynamokv_coordinator_forwards_total/), count(/^dynamokv_http_requests_total/)]);
    const [forwardsBefore, requestsBefore] = await read();
    for (let i = 0; i < KEYS; i++) {
      const name = { bucket: "plain", key: `key ${i}`, ...client };
      expect((await send(driver, { ...name, call: "put", value: "v" })).error).to.equal(undefined);
      expect((await send(driver, { ...name, call: "get" })).values).to.deep.equal(["v"]);
    }
    const [forwards, requests] = await read();
    const receivers = [...requests.keys()].filter((pod) => requests.get(pod)! > requestsBefore.get(pod)!);
    return { forwarded: sum(forwards) - sum(forwardsBefore), receivers };
  }

  /** By pod, the sum of the matching series. */
  async function count(series: RegExp): Promise<Map<string, number>> {
    const urls = (await pods()).map(({ metadata, status }) => [
      metadata!.name,
      `http://${status!.podIP}:9080/metrics`,
    ]);
    const program = `
      const counts = [];
      for (const [pod, url] of ${JSON.stringify(urls)}) {
        const lines = (await (await fetch(url)).text()).split("\\n").filter((line) => ${String(series)}.test(line));
        counts.push([pod, lines.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0)]);
      }
      console.log(JSON.stringify(counts));`;
    return new Map(
      JSON.parse(await shell.run("node", "--input-type=module", "--eval", program)) as [string, number][],
    );
  }

  async function expectNoFailure(operation: () => Promise<unknown>): Promise<void> {
    expect((await underLoad(operation)).failures).to.deep.equal([]);
  }

  /** Every application puts, gets, increments and creates keys for as long as `operation` takes. */
  async function underLoad(
    operation: () => Promise<unknown>,
  ): Promise<{ calls: number; failures: string[] }> {
    const result = { calls: 0, failures: [] as string[] };
    const over = new AbortController();
    async function work(language: string, driver: Driver): Promise<void> {
      for (let i = 0; !over.signal.aborted; i++) {
        const calls: Call[] = [
          { call: "put", bucket: "carts", value: "tea" },
          { call: "get", bucket: "carts" },
          { call: "increment", bucket: "counts.doc", value: "n" },
          { call: "put", bucket: "claims", value: language, ifAbsent: true },
        ];
        const call = { ...calls[i % calls.length]!, key: `key ${Math.floor(Math.random() * KEYS)}` };
        const { error } = await send(driver, call);
        result.calls += 1;
        if (error !== undefined && !ANSWERS.includes(error.code))
          result.failures.push(
            `${language}: ${call.call} in ${call.bucket}: ${error.code}: ${error.message}`,
          );
        await sleep(THINK_MS);
      }
    }
    const workers = [...drivers].flatMap((each) => Array.from({ length: WORKERS }, () => work(...each)));
    // The clients have had time to fetch a table when the operation begins.
    await Promise.all([
      sleep(1_000)
        .then(operation)
        .finally(() => over.abort()),
      ...workers,
    ]);
    console.log(`      ${result.failures.length} of ${result.calls} calls failed`);
    return result;
  }

  async function untilPodIs(name: string, ready: "True" | "False"): Promise<void> {
    await until(`the condition Ready of ${name} is ${ready}`, 180_000, async () => {
      const { conditions = [] } = (await namespace.get<V1Pod>("pod", name))?.status ?? {};
      return conditions.some(({ type, status }) => type === "Ready" && status === ready) || undefined;
    });
  }

  async function copyDrivers(): Promise<void> {
    const built = [".local/drivers/go", ".local/drivers/java", ".local/drivers/java-files"];
    const own = [
      "-C",
      projectFile(""),
      ...built,
      "client/python/dynamokv",
      "test/contract/drivers/python.py",
    ];
    const runtimes = ["-C", requireEnv("DYNAMOKV_TEST_FIXTURES"), "jre", "python/bin", "python/lib"];
    await shell.copy(HOME, "--exclude=*.a", "--exclude=libicu*", "--exclude=libpython*", ...own, ...runtimes);
    // The image has only the compiled client.
    const source = readFileSync(projectFile("test/contract/drivers/node.ts"), "utf8");
    const input = source.replaceAll(/"\.\.\/\.\.\/\.\.\/(client\/\w+)\.ts"/g, '"/app/dist/$1.js"');
    await namespace.kubectl(["exec", "--stdin", "shell", "--", "sh", "-c", `cat >${HOME}/node.mts`], {
      input,
    });
  }
});

const sum = (counts: Map<string, number>): number => [...counts.values()].reduce((a, b) => a + b, 0);
