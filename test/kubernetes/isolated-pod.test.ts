/** A pod loses its peers but not its clients, which use the Service with default options. */
import { setTimeout as sleep } from "node:timers/promises";
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import { faultProgram, installOperator, scaleOperator } from "../support/kubectl/installed-operator.ts";
import { run } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "cut";
/** Long enough for the operator to take the pod out of the Service, and for a retry budget to run out. */
const FAULT_MS = 40_000;

/** Sixteen workers put, get and increment from the creation of /tmp/KEY.started until /tmp/KEY.stop exists. */
const workload = (key: string): string => `
  import { existsSync, writeFileSync } from "node:fs";
  import { DynamoClient } from "/app/dist/client/client.js";
  const client = DynamoClient.fromBinding();
  const report = { calls: 0, failures: {}, increments: 0, uncertain: 0 };
  const increment = () => client.document("counts.doc", "${key}").increment("n").then(
    () => (report.increments += 1),
    (error) => {
      report.uncertain += Number(error.maybeApplied);
      throw error;
    },
  );
  await Promise.all(Array.from({ length: 16 }, async (_, worker) => {
    const calls = [() => client.put("carts", "cart-" + worker, "tea"), () => client.get("carts", "cart-" + worker), increment];
    for (let i = 0; !existsSync("/tmp/${key}.stop"); i++) {
      await calls[i % 3]().catch(({ code }) => (report.failures[code] = (report.failures[code] ?? 0) + 1));
      if (++report.calls === 200) writeFileSync("/tmp/${key}.started", "");
    }
  }));
  console.log(JSON.stringify(report));
  client.close();`;

interface Report {
  readonly calls: number;
  /** By error code. */
  readonly failures: Readonly<Record<string, number>>;
  readonly increments: number;
  readonly uncertain: number;
}

// Only the harness's own Kubernetes has pods that a test may isolate.
if (faultProgram() !== undefined)
  describe("kubernetes: a pod that is cut off from its peers", function () {
    this.timeout(600_000);
    const namespace = new TestNamespace("cut");
    const shell = new ShellPod(namespace);

    before(async () => {
      await Promise.all([installOperator(), namespace.create()]);
      const storage = { size: "1Gi", reclaimPolicy: "Delete" };
      await namespace.applyCluster(NAME, { size: 3, storage, pod: QUICK_STOP });
      await Promise.all([shell.start(), namespace.untilSettled(NAME, 120_000)]);
      // This waits until the host routes the Service.
      await shell.dynamokv(NAME, "put", "other", "key", "value");
    });
    after(async () => {
      await scaleOperator(1);
      await namespace.delete();
    });

    for (const operator of ["running", "stopped"])
      it(`fails hardly any call and repeats no increment, with the operator ${operator}`, async () => {
        if (operator === "stopped") await scaleOperator(0);
        const output = shell.program(NAME, workload(operator), { timeoutMs: 400_000 });
        const isBusy = async () =>
          (await shell.run("ls", "/tmp")).includes(`${operator}.started`) || undefined;
        await Promise.race([output, until("the workers are busy", 120_000, isBusy)]);
        await fault("isolate");
        await sleep(FAULT_MS);
        await shell.run("touch", `/tmp/${operator}.stop`);
        const { calls, failures, increments, uncertain } = JSON.parse(await output) as Report;
        await fault("reconnect");
        await scaleOperator(1);
        await namespace.untilSettled(NAME, 240_000);

        const failed = Object.values(failures).reduce((sum, count) => sum + count, 0);
        process.stdout.write(`      ${failed} of ${calls} calls failed: ${JSON.stringify(failures)}\n`);
        // The Service chooses at random, so all five attempts of a call can reach that pod.
        expect(failed).to.be.at.most(calls / 200);
        const counter = await shell.dynamokv(NAME, "get", "counts.doc", operator, "--r", "3");
        expect((JSON.parse(counter) as { n: number }).n).to.be.within(increments, increments + uncertain);
      });

    async function fault(action: "isolate" | "reconnect"): Promise<void> {
      const { spec, metadata } = (await namespace.get<V1Pod>("pod", `${NAME}-1`))!;
      await run(faultProgram()!, [action, spec!.nodeName!, metadata!.uid!]);
    }
  });
