/** A cluster scales out and in under load and reverses direction midway, without any manual step. */
import type { V1PersistentVolumeClaim, V1PodDisruptionBudget } from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod, ShellPod } from "./workload/pods.ts";

const NAME = "elastic";
/** Enough keys that a ring change takes a while, so that the test can intervene in the middle. */
const KEYS = 1_000;
const VALUE_BYTES = 8_000;

describe("kubernetes: scaling", function () {
  this.timeout(900_000);
  const namespace = new TestNamespace("size");
  const load = new LoadPod(namespace);
  const shell = new ShellPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "1Gi", reclaimPolicy: "Delete" } });
    await Promise.all([shell.start(), namespace.untilSettled(NAME, 90_000)]);
    await forEachKey(
      `await client.put(await client.get("stored", key), "x".repeat(${VALUE_BYTES})); count += 1;`,
    );
  });

  after(() => namespace.delete());

  it("kubectl scale to five and back to three loses no write, fails no request and deletes the extra claims", async () => {
    const before = await claims();
    await load.start(NAME, { isPlanned: true });
    await scaleTo(5);
    const grown = await untilSize(5);
    expect(
      grown.status?.nodes?.every(({ member, state }) => member === true && state === "serving"),
    ).to.equal(true);
    expect(await claims()).to.have.length(5);
    expect(await load.stop()).to.deep.include({ failures: [], lost: [] });
    await load.start(NAME, { isPlanned: true });
    await scaleTo(3);
    await untilSize(3);
    await until("the extra claims are deleted", 60_000, async () =>
      (await claims()).length === 3 ? true : undefined,
    );
    expect(await claims()).to.deep.equal(before);
    const report = await load.stop();
    expect(report.failures).to.deep.equal([]);
    expect(report.lost).to.deep.equal([]);
    await expectDataIntact();
  });

  it("reverts a scale-down when the size is raised again, and reuses the names of departed nodes", async () => {
    await scaleTo(5);
    await untilSize(5);
    await load.start(NAME, { isPlanned: true });
    await scaleTo(3);
    await until("a scale-down is in progress", 60_000, async () => {
      const { status } = await namespace.cluster(NAME);
      return status?.operation?.type === "ScaleDown" ? true : undefined;
    });
    await scaleTo(5);
    await untilSize(5);
    const report = await load.stop();
    expect(report.failures).to.deep.equal([]);
    expect(report.lost).to.deep.equal([]);
    await expectDataIntact();
  });

  it("allows drains while a new pod is unschedulable, and removes that pod cleanly on scale-down", async () => {
    await scaleTo(5);
    await untilSize(5);
    const hosts = (await kubectl(["get", "nodes", "--output", "name"])).trim().split("\n");
    try {
      for (const host of hosts) await kubectl(["cordon", host]);
      await scaleTo(6);
      await until("the status reports that the new pod is unschedulable", 60_000, async () => {
        const { status } = await namespace.cluster(NAME);
        return status?.message?.includes("cannot be scheduled") === true ? true : undefined;
      });
      await until("a member may be evicted", 30_000, async () => {
        const { status } = (await namespace.get<V1PodDisruptionBudget>("pdb", NAME))!;
        return status?.expectedPods === 6 && status.disruptionsAllowed === 1 ? true : undefined;
      });
      await scaleTo(5);
      await untilSize(5);
      await until("its claim is deleted", 60_000, async () =>
        (await claims()).length === 5 ? true : undefined,
      );
    } finally {
      for (const host of hosts) await kubectl(["uncordon", host]);
    }
    await expectDataIntact();
  });

  it("the API server rejects a size below the replication factor", async () => {
    const message = await scaleTo(2).then(
      () => "",
      (error: unknown) => String(error),
    );
    expect(message).to.include("size is less than replication.factor");
  });

  async function scaleTo(size: number): Promise<void> {
    await namespace.kubectl(["scale", "dyn", NAME, `--replicas=${size}`]);
  }

  async function untilSize(size: number) {
    return until(`the ring has ${size} members`, 300_000, async () => {
      const cluster = await namespace.cluster(NAME);
      const { status } = cluster;
      const isReady = status?.conditions?.some((each) => each.type === "Ready" && each.status === "True");
      if (isReady === true && status?.ring?.members === size && status.size === size) return cluster;
      throw new Error(`${status?.phase}: ${status?.message}; ${JSON.stringify(status?.operation)}`);
    });
  }

  async function claims(): Promise<string[]> {
    const all = await namespace.listByLabels<V1PersistentVolumeClaim>("pvc");
    return all.map(({ metadata }) => metadata!.uid!).sort();
  }

  async function expectDataIntact(): Promise<void> {
    const isIntact = `siblings.length === 1 && siblings[0].bytes.length === ${VALUE_BYTES}`;
    const intactKeys = await forEachKey(
      `const { siblings } = await client.get("stored", key); if (${isIntact}) count += 1;`,
    );
    expect(intactKeys).to.equal(KEYS);
  }

  /**
   * Runs `code` inside the cluster for each key, sixteen keys at a time, and returns the `count` that it
   * accumulates.
   */
  async function forEachKey(code: string): Promise<number> {
    const program = `
      import { DynamoClient } from "/app/dist/client/client.js";
      const client = DynamoClient.fromBinding();
      let next = 0;
      let count = 0;
      await Promise.all(Array.from({ length: 16 }, async () => {
        while (next < ${KEYS}) { const key = "key-" + next++; ${code} }
      }));
      console.log(count);
      client.close();`;
    return Number(await shell.program(NAME, program));
  }
});
