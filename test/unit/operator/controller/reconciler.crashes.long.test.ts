import { createHash } from "node:crypto";
import { expect } from "chai";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { PROPERTY_SEED, scaled } from "../../../support/property-defaults.ts";

/**
 * The operator can crash after any write and can observe stale state. Each stage of a cluster's lifecycle
 * therefore runs once per crash point. From that write on, the operator's writes are applied but return
 * errors, and then a new operator takes over.
 */

interface Stage {
  readonly name: string;
  /** Starts the stage on a ready cluster. Undefined if the stage is the creation of the cluster. */
  readonly begin?: (harness: OperatorHarness) => void;
  readonly isDone: (harness: OperatorHarness) => boolean;
  /** Initial size of the cluster; defaults to 3. */
  readonly size?: number;
  /** Whether the cluster is created from a backup. */
  readonly isRestored?: boolean;
  /** Expected number of PVCs at the end; defaults to 3. */
  readonly claims?: number;
}

/** Longer than the operator's requeue delay after a step. */
const WATCH_DELAY_MS = 800;

/**
 * Each crash point needs its own cluster, so only every fourth is tested. PROPERTY_SCALE=4 tests them all.
 */
const STRIDE = Math.ceil(4 / scaled(1));

const pods = (harness: OperatorHarness) => harness.api.objects.list("Pod");

const STAGES: readonly Stage[] = [
  { name: "cluster creation", isDone: () => true },
  {
    name: "cluster creation from a backup",
    isRestored: true,
    isDone: (harness) => harness.condition("Ready")?.status === "True",
  },
  {
    name: "a rollout",
    begin: (harness) => harness.change({ settings: { logLevel: "Debug" } }),
    isDone: (harness) =>
      harness.status?.nodes?.every(({ upToDate }) => upToDate) === true && isApplied(harness),
  },
  {
    name: "volume expansion",
    begin: (harness) =>
      harness.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" } }),
    isDone: (harness) =>
      claimSizes(harness).every((size) => size === "20Gi") && templateSize(harness) === "20Gi",
  },
  {
    name: "recovery from a lost volume",
    begin: (harness) => {
      harness.pods.volumes.get("demo-1")!.ring = undefined;
      harness.api.objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
      harness.api.objects.delete("Pod", "shop", "demo-1");
    },
    isDone: (harness) => harness.pods.volumes.get("demo-1")?.ring !== undefined,
  },
  {
    name: "a scale-up",
    begin: (harness) => harness.change({ size: 5 }),
    isDone: (harness) => harness.status?.ring?.members === 5 && pods(harness).length === 5,
    claims: 5,
  },
  {
    name: "a scale-down",
    size: 5,
    begin: (harness) => harness.change({ size: 3 }),
    isDone: (harness) => harness.status?.ring?.members === 3 && claimSizes(harness).length === 3,
  },
  {
    name: "a change of the reclaim policy",
    begin: (harness) =>
      harness.change({ storage: { size: "10Gi", reclaimPolicy: "Delete", whenScaled: "Delete" } }),
    isDone: (harness) =>
      harness.api.objects
        .list("PersistentVolumeClaim")
        .every(({ metadata }) => metadata.ownerReferences?.[0]?.kind === "DynamoCluster"),
  },
];

describe("operator: crashes", () => {
  for (const [index, stage] of STAGES.entries()) {
    it(`${stage.name} completes if the operator crashes after a write`, async function () {
      this.timeout(600_000);
      for (let crashPoint = 1 + ((PROPERTY_SEED + index) % STRIDE); ; crashPoint += STRIDE) {
        expect(crashPoint, "writes needed to converge").to.be.lessThan(60);
        if (!(await survivesCrashAfter(stage, crashPoint))) return;
      }
    });
  }
});

/** Resolves with false if the stage finished in fewer writes. */
async function survivesCrashAfter(stage: Stage, crashPoint: number): Promise<boolean> {
  const harness = new OperatorHarness();
  try {
    harness.create({
      size: stage.size ?? 3,
      ...(stage.isRestored === true ? { restoreFrom: { volumeClaim: "nas" } } : {}),
    });
    completeJobs(harness);
    if (stage.begin !== undefined) {
      await harness.startOperator();
      await harness.untilReady();
    }
    const before = harness.api.writes;
    let crashed = false;
    harness.api.afterWrite = (count) => {
      if (count < before + crashPoint) return;
      crashed = true;
      throw new StatusError(503, "ServiceUnavailable", "injected");
    };
    const minPods = watchPods(harness);
    stage.begin?.(harness);
    if (stage.begin === undefined) await harness.startOperator();
    await harness.until(
      "a crash or completion",
      () => crashed || (isReady(harness) && stage.isDone(harness)),
    );
    await harness.stopOperator();
    harness.api.afterWrite = () => undefined;
    await harness.startOperator();
    await harness.until(
      `${stage.name}, crashed after write ${crashPoint}`,
      () => isReady(harness) && stage.isDone(harness),
    );
    await harness.untilReady();
    expectInvariants(harness, `${stage.name}, crashed after write ${crashPoint}`, stage);
    if (stage.begin !== undefined) expect(minPods(), "minimum number of pods").to.be.at.least(2);
    return crashed;
  } finally {
    await harness.stop();
  }
}

describe("operator: stale caches", () => {
  for (const stage of STAGES.filter(({ begin }) => begin !== undefined)) {
    it(`do not break ${stage.name}`, async function () {
      const harness = new OperatorHarness();
      try {
        harness.create({ size: stage.size ?? 3 });
        await harness.startOperator();
        await harness.untilReady();
        const minPods = watchPods(harness);
        harness.api.watchesPaused = true;
        stage.begin!(harness);
        // Watch events are delayed and delivered in batches, so most reconciles see the state before the last
        // step.
        const deliverBatch = (): void => {
          harness.api.resumeWatches();
          harness.api.watchesPaused = true;
          cancel = harness.clock.after(WATCH_DELAY_MS, deliverBatch);
        };
        let cancel = harness.clock.after(WATCH_DELAY_MS, deliverBatch);
        try {
          await harness.until(stage.name, () => isReady(harness) && stage.isDone(harness));
        } finally {
          cancel();
          harness.api.resumeWatches();
        }
        await harness.untilReady();
        expectInvariants(harness, stage.name, stage);
        expect(minPods(), "minimum number of pods").to.be.at.least(2);
      } finally {
        await harness.stop();
      }
    });
  }
});

/**
 * The invariants after every fault: a single ring with one initial membership, the expected number of
 * volumes, and each Secret created exactly once.
 */
function expectInvariants(
  harness: OperatorHarness,
  label: string,
  { claims = 3, isRestored = false }: Stage,
): void {
  const rings = new Set([...harness.pods.volumes.values()].map(({ ring }) => JSON.stringify(ring)));
  expect(rings.size, label).to.equal(1);
  expect(harness.pods.bootstraps.length, `bootstraps: ${label}`).to.be.at.most(2);
  expect(new Set(harness.pods.bootstraps.map((members) => members.toSorted().join())).size, label).to.equal(
    1,
  );
  expect(claimSizes(harness), label).to.have.length(claims);
  expect(harness.pods.changes.length, `ring changes: ${label}`).to.be.at.most(1);
  const createdSecrets = harness.api.objects.changes.filter(
    ({ type, object }) => object.kind === "Secret" && type === "ADDED",
  );
  const names = createdSecrets.map(({ object }) => object.metadata.name);
  expect(names, label).to.have.members(["demo-secret", "demo-ca", "demo-app"]);
  // The application's password must work, regardless of where the operator crashed.
  const { password = "" } = harness.api.objects.find("Secret", "shop", "demo-app")!["data"] as {
    password?: string;
  };
  const sha256 = createHash("sha256").update(Buffer.from(password, "base64")).digest("hex");
  expect(harness.pods.access.rules.users["app"]?.passwords[0], label).to.deep.equal({ sha256 });
  const jobs = harness.api.objects.changes.filter(
    ({ type, object }) => object.kind === "Job" && type === "ADDED",
  );
  expect(jobs, `restores: ${label}`).to.have.length(isRestored ? 1 : 0);
}

/** Completes every Job, as Kubernetes would. */
function completeJobs({ api }: OperatorHarness): void {
  api.objects.onChange(({ type, object: { kind, metadata } }) => {
    if (kind !== "Job" || type !== "ADDED") return;
    const status = { conditions: [{ type: "Complete", status: "True" }] };
    setImmediate(() => api.objects.mergePatch(kind, metadata.namespace, metadata.name, { status }));
  });
}

function watchPods(harness: OperatorHarness): () => number {
  let minPods = Infinity;
  harness.api.objects.onChange(() => {
    minPods = Math.min(minPods, pods(harness).length);
  });
  return () => minPods;
}

function isReady(harness: OperatorHarness): boolean {
  return harness.condition("Ready")?.status === "True";
}

function claimSizes(harness: OperatorHarness): unknown[] {
  return harness.api.objects
    .list("PersistentVolumeClaim")
    .map(({ spec }) => (spec!["resources"] as { requests: { storage: string } }).requests.storage);
}

function templateSize(harness: OperatorHarness): string | undefined {
  const [template] = (harness.api.objects.find("StatefulSet", "shop", "demo")?.spec?.[
    "volumeClaimTemplates"
  ] ?? []) as { spec: { resources: { requests: { storage: string } } } }[];
  return template?.spec.resources.requests.storage;
}

/** Whether the new settings have reached all pods, so that none has the previous template. */
function isApplied(harness: OperatorHarness): boolean {
  const set = harness.api.objects.find("StatefulSet", "shop", "demo");
  const template = set?.spec?.["template"] as
    { metadata: { annotations: Record<string, string> } } | undefined;
  const hash = template?.metadata.annotations["dynamokv.io/template-hash"];
  return (
    JSON.stringify(template).includes('"debug"') &&
    pods(harness).length === 3 &&
    pods(harness).every(({ metadata }) => metadata.annotations?.["dynamokv.io/template-hash"] === hash)
  );
}
