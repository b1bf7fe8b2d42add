/** Changes that replace every pod. A running application must not be affected. */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import {
  installOperator,
  killOperator,
  nextTestImage,
  testImage,
} from "../support/kubectl/installed-operator.ts";
import { CommandFailed } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { listZones } from "./harness/zones.ts";
import { LoadPod } from "./workload/pods.ts";

const NAME = "rolled";

describe("kubernetes: a rolling update", function () {
  this.timeout(600_000);
  const namespace = new TestNamespace("rollout");
  const load = new LoadPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const storage = { size: "1Gi", reclaimPolicy: "Delete" };
    await namespace.applyCluster(NAME, { size: 3, storage, image: nextTestImage() });
    await namespace.untilSettled(NAME, 90_000);
  });

  after(() => namespace.delete());

  it("fails no request and loses no acknowledged write when the image changes under load", async () => {
    const before = await uids(namespace);
    await load.start(NAME, { isPlanned: true });
    await namespace.patchCluster(NAME, { image: testImage() });
    const ready = isReadyWithin(namespace, 240).then(() => allPodsRunImage(namespace, testImage()));
    const maxUnavailable = await trackMaxUnavailable(namespace, () =>
      allPodsRunImage(namespace, testImage()),
    );
    await namespace.untilSettled(NAME, 60_000);
    expect(await ready, "kubectl wait returned while old pods were running").to.equal(true);
    const report = await load.stop();
    process.stdout.write(`      ${report.puts} puts, ${report.gets} gets, slowest ${report.slowestMs} ms\n`);
    expect(report.failures).to.deep.equal([]);
    expect(report.failed).to.equal(0);
    expect(report.lost).to.deep.equal([]);
    expect(maxUnavailable).to.equal(1);
    expect(await uids(namespace)).to.not.include.members(before);
  });

  it("resumes where it left off when the operator is killed at each stage", async () => {
    await load.start(NAME, { isPlanned: true });
    // The pods that stop now still have the default shutdown delay, and no client uses the new ones while
    // they stop.
    await namespace.patchCluster(NAME, { settings: { logLevel: "Warn" }, pod: QUICK_STOP });
    for (let stage = 0; stage < 3; stage++) {
      const state = await until("a pod is being replaced", 150_000, async () => {
        if ((await readyPods(namespace)) < 3) return "replacing";
        // The test may have missed a replacement that happened while it was killing the operator.
        return stage > 0 && (await isUpToDate(namespace)) ? "finished" : undefined;
      });
      if (state === "finished") break;
      await killOperator();
      await until("the pod is ready again", 150_000, async () =>
        (await readyPods(namespace)) === 3 ? true : undefined,
      );
    }
    await namespace.untilSettled(NAME, 180_000);
    const report = await load.stop();
    expect(report.failures).to.deep.equal([]);
    expect(report.lost).to.deep.equal([]);
    expect(await isUpToDate(namespace)).to.equal(true);
  });

  it("halts at the first pod of a broken image and recovers on rollback, without deleting any pod manually", async () => {
    await namespace.patchCluster(NAME, { image: "localhost/no-such-image:1", imagePullPolicy: "Never" });
    const ready = isReadyWithin(namespace, 5);
    const broken = await until("the status reports the error", 90_000, async () => {
      const { status } = await namespace.cluster(NAME);
      return status?.message?.includes("ErrImageNeverPull") ? status : undefined;
    });
    expect(await ready, "kubectl wait reported a broken image as ready").to.equal(false);
    expect(broken.readyNodes).to.equal(2);
    expect(await readyPods(namespace)).to.equal(2);
    await namespace.patchCluster(NAME, { image: testImage(), imagePullPolicy: "IfNotPresent" });
    await namespace.untilSettled(NAME, 240_000);
    await until("all pods run the old image", 5_000, () => allPodsRunImage(namespace, testImage()));
  });

  it("reports RequiresUpdate without restarting pods after an operator upgrade, and updates them with the next change", async () => {
    // The nodes already run this image. From here on, they run it because it is the operator's default.
    await namespace.kubectl([
      "patch",
      "dyn",
      NAME,
      "--type=json",
      "--patch",
      '[{"op":"remove","path":"/spec/image"}]',
    ]);
    await namespace.untilSettled(NAME, 240_000);
    const before = await uids(namespace);
    await installOperator({ image: nextTestImage() });
    await namespace.untilCondition(NAME, "RequiresUpdate", "True", 60_000);
    expect(await uids(namespace)).to.deep.equal(before);
    await namespace.patchCluster(NAME, { update: { policy: "Automatic" } });
    await until("all pods run the new image", 240_000, () => allPodsRunImage(namespace, nextTestImage()));
  });
});

describe("kubernetes: a rolling update across zones", function () {
  this.timeout(600_000);
  const namespace = new TestNamespace("rollout-zones");
  const load = new LoadPod(namespace);

  before(async () => {
    const [zones] = await Promise.all([listZones(), installOperator(), namespace.create()]);
    await namespace.applyCluster(NAME, { size: 6, zones, storage: { size: "1Gi", reclaimPolicy: "Delete" } });
    await namespace.untilSettled(NAME, 120_000);
  });

  after(() => namespace.delete());

  it("restarts one pod and then a zone at a time, and fails no request", async () => {
    const names = (await pods(namespace)).map(({ metadata }) => metadata!.name!).toSorted();
    const before = await uids(namespace);
    await load.start(NAME, { isPlanned: true });
    await namespace.patchCluster(NAME, { settings: { logLevel: "Warn" } });
    const downTogether = new Set<string>();
    let first: string[] = [];
    await until("all pods are replaced", 300_000, async () => {
      const ready = (await pods(namespace)).filter(isReady).map(({ metadata }) => metadata!);
      const down = names.filter((name) => !ready.some((pod) => pod.name === name));
      if (first.length === 0) first = down;
      if (down.length > 1) downTogether.add(down.join(" "));
      return down.length === 0 && ready.every(({ uid }) => !before.includes(uid!)) ? true : undefined;
    });
    await namespace.untilSettled(NAME, 60_000);
    const report = await load.stop();
    process.stdout.write(`      ${report.puts} puts, ${report.gets} gets, slowest ${report.slowestMs} ms\n`);
    expect(report.failures).to.deep.equal([]);
    expect(report.lost).to.deep.equal([]);
    // Any pod can be the first: one that is still catching up blocks the restart of all others, but not its own.
    expect(first).to.have.length(1);
    const zones = [0, 2, 4].map((start) => names.slice(start, start + 2));
    const otherZones = zones.filter((zone) => !zone.includes(first[0]!));
    expect([...downTogether]).to.have.members(otherZones.map((zone) => zone.join(" ")));
  });
});

/** Uses `kubectl wait`, as deployment pipelines do. */
async function isReadyWithin(namespace: TestNamespace, seconds: number): Promise<boolean> {
  const wait = ["wait", `dyn/${NAME}`, "--for=condition=Ready", `--timeout=${seconds}s`];
  const timeoutMs = 1_000 * (seconds + 30);
  return namespace.kubectl(wait, { timeoutMs }).then(
    () => true,
    (error: unknown) => {
      if (error instanceof CommandFailed && error.output.includes("timed out")) return false;
      throw error;
    },
  );
}

async function uids(namespace: TestNamespace): Promise<string[]> {
  return (await pods(namespace)).map(({ metadata }) => metadata!.uid!).toSorted();
}

function pods(namespace: TestNamespace): Promise<readonly V1Pod[]> {
  return namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
}

async function readyPods(namespace: TestNamespace): Promise<number> {
  return (await pods(namespace)).filter(isReady).length;
}

function isReady({ metadata, status }: V1Pod): boolean {
  const ready = status?.conditions?.some(
    (condition) => condition.type === "Ready" && condition.status === "True",
  );
  return ready === true && metadata?.deletionTimestamp === undefined;
}

async function allPodsRunImage(namespace: TestNamespace, image: string): Promise<true | undefined> {
  const found = await pods(namespace);
  const all =
    found.length === 3 && found.every((pod) => isReady(pod) && pod.spec?.containers[0]?.image === image);
  return all ? true : undefined;
}

/** Returns the maximum number of pods that were unready at the same time, polling until `isDone`. */
async function trackMaxUnavailable(
  namespace: TestNamespace,
  isDone: () => Promise<true | undefined>,
): Promise<number> {
  let max = 0;
  await until("all pods are replaced", 240_000, async () => {
    max = Math.max(max, 3 - (await readyPods(namespace)));
    return isDone();
  });
  return max;
}

async function isUpToDate(namespace: TestNamespace): Promise<boolean> {
  const { status } = await namespace.cluster(NAME);
  return status?.nodes?.every(({ upToDate }) => upToDate) === true;
}
