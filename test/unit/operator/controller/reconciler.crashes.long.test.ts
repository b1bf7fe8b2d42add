import { createHash } from "node:crypto";
import { expect } from "chai";
import { OperatorRig } from "../double/operator-rig.ts";
import { Refused } from "../double/object-store.ts";
import { PROPERTY_SEED, scaled } from "../../../property-defaults.ts";

/**
 * The operator can crash after any write, and what it sees can be old. So each stage of a cluster's life runs
 * once for each crash point, which is a write. From that write on, the operator gets errors instead of answers, although the
 * writes are done. Then another operator takes over.
 */
interface Stage {
  readonly name: string;
  /** Begins the stage on a ready cluster. Undefined if the stage is the creation of the cluster. */
  readonly begin?: (rig: OperatorRig) => void;
  readonly isDone: (rig: OperatorRig) => boolean;
  /** The size of the new cluster; 3 if missing. */
  readonly size?: number;
  /** The new cluster is restored from a backup. */
  readonly isRestored?: boolean;
  /** The number of claims at the end; 3 if missing. */
  readonly claims?: number;
}

/** Longer than the operator waits after a step before it looks again. */
const LATE_MS = 800;

/** Each crash point costs a whole cluster, so every fourth is tried. PROPERTY_SCALE=4 tries them all. */
const STRIDE = Math.ceil(4 / scaled(1));

const pods = (rig: OperatorRig) => rig.api.objects.list("Pod");

const STAGES: readonly Stage[] = [
  { name: "the making of a cluster", isDone: () => true },
  {
    name: "the making of a cluster from a backup",
    isRestored: true,
    isDone: (rig) => rig.condition("Restored")?.status === "True",
  },
  {
    name: "a rollout",
    begin: (rig) => rig.change({ settings: { logLevel: "debug" } }),
    isDone: (rig) => rig.status?.nodes?.every(({ upToDate }) => upToDate) === true && isApplied(rig),
  },
  {
    name: "the growth of volumes",
    begin: (rig) => rig.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" } }),
    isDone: (rig) => claimSizes(rig).every((size) => size === "20Gi") && templateSize(rig) === "20Gi",
  },
  {
    name: "the return of a lost volume",
    begin: (rig) => {
      rig.pods.volumes.get("demo-1")!.ring = undefined;
      rig.api.objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
      rig.api.objects.delete("Pod", "shop", "demo-1");
    },
    isDone: (rig) => rig.pods.volumes.get("demo-1")?.ring !== undefined,
  },
  {
    name: "a larger size",
    begin: (rig) => rig.change({ size: 5 }),
    isDone: (rig) => rig.status?.ring?.members === 5 && pods(rig).length === 5,
    claims: 5,
  },
  {
    name: "a smaller size",
    size: 5,
    begin: (rig) => rig.change({ size: 3 }),
    isDone: (rig) => rig.status?.ring?.members === 3 && claimSizes(rig).length === 3,
  },
  {
    name: "a change of who owns the volumes",
    begin: (rig) => rig.change({ storage: { size: "10Gi", reclaimPolicy: "Delete", whenScaled: "Delete" } }),
    isDone: (rig) =>
      rig.api.objects
        .list("PersistentVolumeClaim")
        .every(({ metadata }) => metadata.ownerReferences?.[0]?.kind === "DynamoCluster"),
  },
];

describe("operator: crashes", () => {
  for (const [index, stage] of STAGES.entries()) {
    it(`${stage.name} comes to its end if the operator crashes after a write`, async function () {
      this.timeout(600_000);
      for (let last = 1 + ((PROPERTY_SEED + index) % STRIDE); ; last += STRIDE) {
        expect(last, "writes to come to rest").to.be.lessThan(60);
        if (!(await survivesCrashAfter(stage, last))) return;
      }
    });
  }
});

/** Resolves with false if the stage ended before it had made that many writes. */
async function survivesCrashAfter(stage: Stage, last: number): Promise<boolean> {
  const rig = new OperatorRig();
  try {
    rig.create({
      size: stage.size ?? 3,
      ...(stage.isRestored === true ? { restoreFrom: { volumeClaim: "nas" } } : {}),
    });
    endJobs(rig);
    if (stage.begin !== undefined) {
      await rig.startOperator();
      await rig.untilReady();
    }
    const before = rig.api.writes;
    let crashed = false;
    rig.api.afterWrite = (count) => {
      if (count < before + last) return;
      crashed = true;
      throw new Refused(503, "ServiceUnavailable", "planted");
    };
    const fewest = watchPods(rig);
    stage.begin?.(rig);
    if (stage.begin === undefined) await rig.startOperator();
    await rig.until("a crash or the end", () => crashed || (isReady(rig) && stage.isDone(rig)));
    await rig.stopOperator();
    rig.api.afterWrite = () => undefined;
    await rig.startOperator();
    await rig.until(`${stage.name}, crashed after write ${last}`, () => isReady(rig) && stage.isDone(rig));
    await rig.untilReady();
    expectWhole(rig, `${stage.name}, crashed after write ${last}`, stage);
    if (stage.begin !== undefined) expect(fewest(), "pods at the worst moment").to.be.at.least(2);
    return crashed;
  } finally {
    await rig.stop();
  }
}

describe("operator: a picture that is old", () => {
  for (const stage of STAGES.filter(({ begin }) => begin !== undefined)) {
    it(`does no harm to ${stage.name}`, async function () {
      const rig = new OperatorRig();
      try {
        rig.create({ size: stage.size ?? 3 });
        await rig.startOperator();
        await rig.untilReady();
        const fewest = watchPods(rig);
        rig.api.watchesHeld = true;
        stage.begin!(rig);
        // Watches hear of all changes late and together. So most passes see the state before the last step.
        const stutter = (): void => {
          rig.api.releaseWatches();
          rig.api.watchesHeld = true;
          cancel = rig.clock.after(LATE_MS, stutter);
        };
        let cancel = rig.clock.after(LATE_MS, stutter);
        try {
          await rig.until(stage.name, () => isReady(rig) && stage.isDone(rig));
        } finally {
          cancel();
          rig.api.releaseWatches();
        }
        await rig.untilReady();
        expectWhole(rig, stage.name, stage);
        expect(fewest(), "pods at the worst moment").to.be.at.least(2);
      } finally {
        await rig.stop();
      }
    });
  }
});

/**
 * What holds after every fault: one ring, formed once, on the expected number of volumes, and one key of each
 * kind.
 */
function expectWhole(rig: OperatorRig, what: string, { claims = 3, isRestored = false }: Stage): void {
  const rings = new Set([...rig.pods.volumes.values()].map(({ ring }) => JSON.stringify(ring)));
  expect(rings.size, what).to.equal(1);
  expect(rig.pods.formations.length, `formations: ${what}`).to.be.at.most(2);
  expect(new Set(rig.pods.formations.map((members) => members.toSorted().join())).size, what).to.equal(1);
  expect(claimSizes(rig), what).to.have.length(claims);
  expect(rig.pods.changes.length, `ring changes: ${what}`).to.be.at.most(1);
  const made = rig.api.objects.changes.filter(
    ({ type, object }) => object.kind === "Secret" && type === "ADDED",
  );
  const names = made.map(({ object }) => object.metadata.name);
  expect(names, what).to.have.members(["demo-secret", "demo-ca", "demo-app"]);
  // An application can use its Secret, whatever has happened between the nodes and the API server.
  const { password = "" } = rig.api.objects.find("Secret", "shop", "demo-app")!["data"] as {
    password?: string;
  };
  const sha256 = createHash("sha256").update(Buffer.from(password, "base64")).digest("hex");
  expect(rig.pods.access.rules.users["app"]?.passwords[0], what).to.deep.equal({ sha256 });
  const jobs = rig.api.objects.changes.filter(
    ({ type, object }) => object.kind === "Job" && type === "ADDED",
  );
  expect(jobs, `restores: ${what}`).to.have.length(isRestored ? 1 : 0);
}

/** As Kubernetes does with each Job. */
function endJobs({ api }: OperatorRig): void {
  api.objects.onChange(({ type, object: { kind, metadata } }) => {
    if (kind !== "Job" || type !== "ADDED") return;
    const status = { conditions: [{ type: "Complete", status: "True" }] };
    setImmediate(() => api.objects.mergePatch(kind, metadata.namespace, metadata.name, { status }));
  });
}

function watchPods(rig: OperatorRig): () => number {
  let fewest = Infinity;
  rig.api.objects.onChange(() => {
    fewest = Math.min(fewest, pods(rig).length);
  });
  return () => fewest;
}

function isReady(rig: OperatorRig): boolean {
  return rig.condition("Ready")?.status === "True";
}

function claimSizes(rig: OperatorRig): unknown[] {
  return rig.api.objects
    .list("PersistentVolumeClaim")
    .map(({ spec }) => (spec!["resources"] as { requests: { storage: string } }).requests.storage);
}

function templateSize(rig: OperatorRig): string | undefined {
  const [template] = (rig.api.objects.find("StatefulSet", "shop", "demo")?.spec?.["volumeClaimTemplates"] ??
    []) as { spec: { resources: { requests: { storage: string } } } }[];
  return template?.spec.resources.requests.storage;
}

/** True if the settings have reached all pods: none has the previous template. */
function isApplied(rig: OperatorRig): boolean {
  const data = rig.api.objects.get("ConfigMap", "shop", "demo-nodes")["data"] as Record<string, string>;
  const set = rig.api.objects.find("StatefulSet", "shop", "demo");
  const template = set?.spec?.["template"] as
    { metadata: { annotations: Record<string, string> } } | undefined;
  const hash = template?.metadata.annotations["dynamokv.io/template-hash"];
  return (
    data["DYNAMOKV_LOG_LEVEL"] === "debug" &&
    pods(rig).length === 3 &&
    pods(rig).every(({ metadata }) => metadata.annotations?.["dynamokv.io/template-hash"] === hash)
  );
}
