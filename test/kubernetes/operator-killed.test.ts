/**
 * Kills the operator with SIGKILL in the middle of its work: while it creates a cluster, bootstraps the ring,
 * expands volumes or restores the ID of a node that lost its volume, and while a cluster is being deleted.
 * The next operator process must finish the work and must not do anything twice.
 */
import type { V1PersistentVolumeClaim, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { AdminRing } from "../../common/api/admin.ts";
import type { DynamoCluster } from "../../operator/api/v1alpha1/cluster.ts";
import { installOperator, killOperator, operatorRestarts } from "./harness/installed-operator.ts";
import { TestNamespace, type Watched } from "./harness/test-namespace.ts";
import { until } from "./harness/until.ts";
import { askNode, ShellPod } from "./workload/pods.ts";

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

  it("makes a cluster all the same, killed at its first object, its StatefulSet, its pods and its ring", async () => {
    const moments: readonly (readonly [what: string, seen: Promise<unknown>])[] = [
      ["the Secret is there", seen({ kind: "secrets" }, "{.metadata.name}", /^hardy-secret$/)],
      ["the StatefulSet is there", seen({ kind: "statefulsets" }, "{.metadata.name}", /^hardy$/)],
      ["a node runs", seen({ kind: "pods", labels: NODES }, "{.status.phase}", /^Running$/)],
      // The killed operator may have bootstrapped the ring without reporting it, so the later phases count
      // too.
      ["the ring is being formed", seen({ kind: "dyn" }, "{.status.phase}", /^(Forming|Starting|Ready)$/)],
    ];
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "1Gi" } });
    const restarts = await operatorRestarts();
    for (const [what, moment] of moments) {
      await moment.catch((error: unknown) => {
        throw new Error(`not seen: ${what}`, { cause: error });
      });
      await killOperator();
    }
    await namespace.untilSettled(NAME, 120_000);
    await until("each kill counted as a restart", 20_000, async () =>
      (await operatorRestarts()) === restarts + moments.length ? true : undefined,
    );
    await expectOneRing(NAME);
    await shell.dynamokv(NAME, "put", "kept", "through", "kills");
  });

  it("makes three at once while it is killed again and again", async () => {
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

  it("grows all volumes, killed when it has asked for the first", async () => {
    const grown = "{.spec.resources.requests.storage}";
    const asked = seen({ kind: "pvc", labels: `dynamokv.io/cluster=${NAME}` }, grown, /^2Gi$/);
    await namespace.patchCluster(NAME, { storage: { size: "2Gi" } });
    await asked;
    await killOperator();
    await until("all volumes", 60_000, async () => {
      const claims = await claimsOf(NAME);
      return claims.every(({ status }) => status?.capacity?.["storage"] === "2Gi") ? true : undefined;
    });
    await namespace.untilSettled(NAME, 60_000);
  });

  it("gives a lost volume's place back, killed when the empty node runs", async () => {
    const pod = `${NAME}-1`;
    const before = (await namespace.cluster(NAME)).status;
    const old = (await namespace.get<V1Pod>("pod", pod))!.metadata!.uid!;
    const runs = seen(
      { kind: "pods", labels: NODES },
      "{.metadata.name} {.metadata.uid} {.status.phase}",
      (line) => {
        const [name, uid, phase] = line.split(" ");
        return name === pod && uid !== old && phase === "Running";
      },
    );
    await namespace.kubectl(["delete", "pvc", `data-${pod}`, "--wait=false"]);
    await namespace.kubectl(["delete", "pod", pod, "--grace-period=0", "--force"]);
    await runs;
    await killOperator();
    await until(`${pod} has its id again`, 90_000, async () => {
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

  it("takes retained volumes over, killed while the cluster is deleted and while it is made again", async () => {
    const before = (await namespace.cluster(NAME)).status;
    await namespace.kubectl(["delete", "dyn", NAME, "--wait=false"]);
    await killOperator();
    // The old pods are still terminating at this point.
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "2Gi" } });
    await killOperator();
    const { status } = await namespace.untilSettled(NAME, 120_000);
    expect(status?.clusterId).to.equal(before?.clusterId);
    expect(status?.ring).to.deep.equal(before?.ring);
    expect((await shell.dynamokv(NAME, "get", "kept", "through")).trim()).to.equal("kills");
  });

  it("leaves nothing of a cluster whose volumes go with it, killed at once after the deletion", async () => {
    await namespace.patchCluster(NAME, { storage: { reclaimPolicy: "Delete" } });
    await until("the volumes belong to the cluster", 30_000, async () => {
      const claims = await claimsOf(NAME);
      return claims.every(({ metadata }) => metadata?.ownerReferences?.[0]?.kind === "DynamoCluster")
        ? true
        : undefined;
    });
    await namespace.kubectl(["delete", "dyn", NAME, "--wait=false"]);
    await killOperator();
    // The Secret was created under `Retain` and remains, because the operator may not update Secrets.
    const kinds =
      "statefulsets,pods,services,configmaps,serviceaccounts,poddisruptionbudgets,persistentvolumeclaims";
    await until("nothing is left", 90_000, async () => {
      const left = await namespace.list(kinds, "--selector", `dynamokv.io/cluster=${NAME}`);
      return left.length === 0 ? true : undefined;
    });
  });

  function seen(
    what: Watched,
    jsonpath: string,
    wanted: RegExp | ((line: string) => boolean),
  ): Promise<void> {
    const matches = wanted instanceof RegExp ? (line: string) => wanted.test(line) : wanted;
    return namespace.firstSeen(what, jsonpath, matches, 120_000);
  }

  /**
   * Waits until all three nodes report the same ring at epoch 1, which shows that it was bootstrapped only
   * once.
   */
  async function expectOneRing(name: string): Promise<void> {
    const wanted = new RegExp(`^${name}-[0-9a-f]{8} 1 [0-9a-f]+ 3$`);
    await until(`one ring of ${name}`, 30_000, async () => {
      const answers = await Promise.all(
        [0, 1, 2].map((ordinal) => askNode<AdminRing>(namespace, `${name}-${ordinal}`, "/admin/v1/ring")),
      );
      const rings = [
        ...new Set(
          answers.map(
            ({ clusterId, epoch, hash, members }) => `${clusterId} ${epoch} ${hash} ${members.length}`,
          ),
        ),
      ].join();
      if (wanted.test(rings)) return true;
      throw new Error(rings);
    });
  }

  function claimsOf(name: string): Promise<readonly V1PersistentVolumeClaim[]> {
    return namespace.labelled("pvc", `dynamokv.io/cluster=${name}`);
  }
});
