/**
 * Kills the operator with SIGKILL in the middle of its work: while it creates a cluster, bootstraps the ring,
 * expands volumes or restores the ID of a node that lost its volume, and while a cluster is being deleted.
 * The next operator process must finish the work and must not do anything twice.
 */
import type { V1PersistentVolumeClaim, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { AdminRing } from "../../common/api/admin.ts";
import type { DynamoCluster } from "../../operator/api/v1beta1/cluster.ts";
import { installOperator, killOperator, operatorRestarts } from "../support/kubectl/installed-operator.ts";
import { TestNamespace, type WatchTarget } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchFromNode, ShellPod } from "./workload/pods.ts";

const NAME = "hardy";
const NODES = "app.kubernetes.io/component=node";
/** Longer than a new process needs to become the leader, so that each one makes some progress. */
const BETWEEN_KILLS_MS = 3_000;

describe("kubernetes: an operator that is killed", function () {
  this.timeout(400_000);
  const namespace = new TestNamespace("killed");
  const shell = new ShellPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create().then(() => shell.start())]);
  });

  after(() => namespace.delete());

  it("creates a cluster despite being killed at the Secret, the StatefulSet, the pods and the bootstrap", async () => {
    const killPoints: readonly (readonly [what: string, seen: Promise<unknown>])[] = [
      ["the Secret exists", watchFor({ kind: "secrets" }, "{.metadata.name}", /^hardy-secret$/)],
      ["the StatefulSet exists", watchFor({ kind: "statefulsets" }, "{.metadata.name}", /^hardy$/)],
      ["a node is running", watchFor({ kind: "pods", labels: NODES }, "{.status.phase}", /^Running$/)],
      // The killed operator may have bootstrapped the ring without reporting it, so the later phases count
      // too.
      [
        "the ring is being bootstrapped",
        watchFor({ kind: "dyn" }, "{.status.phase}", /^(Bootstrapping|Starting|Ready)$/),
      ],
    ];
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "1Gi" } });
    const restarts = await operatorRestarts();
    for (const [what, reached] of killPoints) {
      await reached.catch((error: unknown) => {
        throw new Error(`never observed: ${what}`, { cause: error });
      });
      await killOperator();
    }
    await namespace.untilSettled(NAME, 120_000);
    await until("each kill is counted as a restart", 20_000, async () =>
      (await operatorRestarts()) === restarts + killPoints.length ? true : undefined,
    );
    await expectOneRing(NAME);
    await shell.dynamokv(NAME, "put", "stored", "through", "kills");
  });

  it("creates three clusters concurrently while being killed repeatedly", async () => {
    const names = ["hardy-a", "hardy-b", "hardy-c"];
    const spec = { size: 3, partitions: 8, storage: { size: "64Mi", reclaimPolicy: "Delete" } };
    await namespace.applyClusters(names, spec);
    for (let kills = 0; kills < 5; kills++) {
      await new Promise((resolve) => setTimeout(resolve, BETWEEN_KILLS_MS));
      await killOperator();
    }
    for (const name of names) {
      await namespace.untilSettled(name, 120_000);
      await expectOneRing(name);
    }
    await namespace.kubectl(["delete", "dyn", ...names]);
  });

  it("expands all volumes if it is killed after requesting the first expansion", async () => {
    const requestedStorage = "{.spec.resources.requests.storage}";
    const expansionRequested = watchFor(
      { kind: "pvc", labels: `dynamokv.io/cluster=${NAME}` },
      requestedStorage,
      /^2Gi$/,
    );
    await namespace.patchCluster(NAME, { storage: { size: "2Gi" } });
    await expansionRequested;
    await killOperator();
    await until("all volumes are expanded", 60_000, async () => {
      const claims = await listClaims(NAME);
      return claims.every(({ status }) => status?.capacity?.["storage"] === "2Gi") ? true : undefined;
    });
    await namespace.untilSettled(NAME, 60_000);
  });

  it("rejoins a node that lost its volume if it is killed once the empty node is running", async () => {
    const pod = `${NAME}-1`;
    const before = (await namespace.cluster(NAME)).status;
    const oldUid = (await namespace.get<V1Pod>("pod", pod))!.metadata!.uid!;
    const podRunning = watchFor(
      { kind: "pods", labels: NODES },
      "{.metadata.name} {.metadata.uid} {.status.phase}",
      (line) => {
        const [name, uid, phase] = line.split(" ");
        return name === pod && uid !== oldUid && phase === "Running";
      },
    );
    await namespace.kubectl(["delete", "pvc", `data-${pod}`, "--wait=false"]);
    await namespace.kubectl(["delete", "pod", pod, "--grace-period=0", "--force"]);
    await podRunning;
    await killOperator();
    await until(`${pod} has its old ID again`, 90_000, async () => {
      const idOf = ({ status }: DynamoCluster) => status?.nodes?.find((node) => node.pod === pod)?.id;
      const now = await namespace.cluster(NAME);
      return idOf(now) === before?.nodes?.find((node) => node.pod === pod)?.id ? true : undefined;
    });
    await namespace.untilSettled(NAME, 120_000);
    // The node has a new ring store, and readmitting it as a voter takes one epoch.
    const ring = await until("the ring store is admitted", 90_000, async () => {
      const { status } = await namespace.cluster(NAME);
      return status?.ring?.epoch === before!.ring!.epoch! + 1 ? status.ring : undefined;
    });
    expect(ring.members).to.equal(3);
  });

  it("adopts retained volumes if it is killed while the cluster is deleted and recreated", async () => {
    const before = (await namespace.cluster(NAME)).status;
    await namespace.kubectl(["delete", "dyn", NAME, "--wait=false"]);
    await killOperator();
    // The old pods are still terminating at this point.
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "2Gi" } });
    await killOperator();
    const { status } = await namespace.untilSettled(NAME, 120_000);
    expect(status?.clusterId).to.equal(before?.clusterId);
    expect(status?.ring).to.deep.equal(before?.ring);
    expect((await shell.dynamokv(NAME, "get", "stored", "through")).trim()).to.equal("kills");
  });

  it("leaves nothing behind under reclaimPolicy Delete if it is killed right after the deletion", async () => {
    await namespace.patchCluster(NAME, { storage: { reclaimPolicy: "Delete" } });
    await until("the claims are owned by the cluster", 30_000, async () => {
      const claims = await listClaims(NAME);
      return claims.every(({ metadata }) => metadata?.ownerReferences?.[0]?.kind === "DynamoCluster")
        ? true
        : undefined;
    });
    await namespace.kubectl(["delete", "dyn", NAME, "--wait=false"]);
    await killOperator();
    // The Secret was created under `Retain` and remains, because the operator may not update Secrets.
    const kinds =
      "statefulsets,pods,services,configmaps,serviceaccounts,poddisruptionbudgets,persistentvolumeclaims";
    await until("all objects are deleted", 90_000, async () => {
      const remaining = await namespace.list(kinds, "--selector", `dynamokv.io/cluster=${NAME}`);
      return remaining.length === 0 ? true : undefined;
    });
  });

  function watchFor(
    target: WatchTarget,
    jsonpath: string,
    pattern: RegExp | ((line: string) => boolean),
  ): Promise<void> {
    const matches = pattern instanceof RegExp ? (line: string) => pattern.test(line) : pattern;
    return namespace.watchUntil(target, jsonpath, matches, 120_000);
  }

  /**
   * Waits until all three nodes report the same ring at epoch 1, which shows that it was bootstrapped only
   * once.
   */
  async function expectOneRing(name: string): Promise<void> {
    const pattern = new RegExp(`^${name}-[0-9a-f]{8} 1 [0-9a-f]+ 3$`);
    await until(`${name} has a single ring`, 30_000, async () => {
      const responses = await Promise.all(
        [0, 1, 2].map((ordinal) =>
          fetchFromNode<AdminRing>(namespace, `${name}-${ordinal}`, "/admin/v1/ring"),
        ),
      );
      const rings = [
        ...new Set(
          responses.map(
            ({ clusterId, epoch, hash, members }) => `${clusterId} ${epoch} ${hash} ${members.length}`,
          ),
        ),
      ].join();
      if (pattern.test(rings)) return true;
      throw new Error(rings);
    });
  }

  function listClaims(name: string): Promise<readonly V1PersistentVolumeClaim[]> {
    return namespace.listByLabels("pvc", `dynamokv.io/cluster=${name}`);
  }
});
