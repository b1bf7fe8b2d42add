import { expect } from "chai";
import type { ScenarioCluster } from "../../../../support/api/scenario.ts";
import { inVirtualTime } from "../../../../support/virtual/virtual-cluster.ts";

const DAY_MS = 86_400_000;

async function batch(cluster: ScenarioCluster, node: number, operation: object): Promise<number> {
  const { status, json } = await cluster.send(node, "POST", "batch", { body: { operations: [operation] } });
  return (json as { results?: [{ status: number }] }).results?.[0].status ?? status;
}

function deleteOld(cluster: ScenarioCluster, node: number, bucket: string, key: string, beforeMs: number) {
  return batch(cluster, node, { op: "delete", bucket, key, writtenBefore: new Date(beforeMs).toISOString() });
}

async function listOld(cluster: ScenarioCluster, bucket: string, beforeMs: number) {
  const { json } = await cluster.send(
    0,
    "GET",
    `scan?bucket=${bucket}&values=false&written_before_ms=${beforeMs}`,
  );
  const { records, renewable } = json as { records: { key: string }[]; renewable?: number };
  return { keys: records.map(({ key }) => key).toSorted(), renewable };
}

/** Changes the key as an application would, so that a get then shows `n`. */
function write(cluster: ScenarioCluster, node: number, bucket: string, key: string, n: number) {
  if (!bucket.endsWith(".doc")) return cluster.send(node, "PUT", `kv/${bucket}/${key}`, { body: { n } });
  const operations = [{ op: "set", path: ["n"], value: n }];
  return cluster.send(node, "POST", `kv/${bucket}/${key}`, { body: { operations } });
}

describe("deleting old keys", () => {
  for (const bucket of ["b", "b.lww", "b.doc"]) {
    it(`lists and deletes only the keys of ${bucket} that are known to be old`, () =>
      inVirtualTime(async (cluster) => {
        const path = (key: string) => `kv/${bucket}/${key}`;
        for (const key of ["old", "written", "conditional"]) await write(cluster, 0, bucket, key, 1);
        await cluster.send(0, "PUT", `${path("renewed")}?ttl_s=600&max_age_s=6000`, { body: 1 });
        await cluster.wait(10_000);
        const beforeMs = cluster.nowMs() - 5_000;
        await write(cluster, 1, bucket, "written", 2);
        await cluster.send(1, "PATCH", `${path("renewed")}?ttl_s=900`);
        const condition = bucket === "b.doc" ? {} : { "If-Match": "*" };
        await cluster.send(1, "PUT", path("conditional"), { body: 2, headers: condition });
        const { context } = await cluster.send(1, "GET", path("imported"));
        const timestamp = bucket === "b.doc" ? "" : `?modified_ms=${cluster.nowMs() - DAY_MS}`;
        await cluster.send(1, "PUT", path("imported") + timestamp, { body: 2, headers: context });

        expect(await listOld(cluster, bucket, beforeMs)).to.deep.equal({ keys: ["old"], renewable: 1 });
        for (const key of ["written", "renewed", "conditional", "imported"]) {
          expect(await deleteOld(cluster, 2, bucket, key, beforeMs), key).to.equal(412);
          expect((await cluster.send(3, "GET", path(key))).status, key).to.equal(200);
        }
        expect(await deleteOld(cluster, 2, bucket, "old", beforeMs)).to.equal(204);
        expect((await cluster.send(3, "GET", path("old"))).status).to.equal(404);
        for (const key of ["old", "missing"])
          expect(await deleteOld(cluster, 2, bucket, key, beforeMs)).to.equal(412);
      }));

    it(`loses no write of ${bucket} that races with the delete, through any two nodes`, () =>
      inVirtualTime(async (cluster) => {
        // The steps are shorter than a message takes.
        const races = Array.from({ length: 400 }, (_, i) => ({ key: `k${i}`, i, leadMs: (i - 200) / 100 }));
        for (const { key } of races) await write(cluster, 0, bucket, key, 1);
        await cluster.wait(10_000);
        const beforeMs = cluster.nowMs() - 5_000;
        const outcomes = new Set<number>();
        for (const { key, i, leadMs } of races) {
          const [deleted, written] = await Promise.all([
            cluster.wait(Math.max(0, leadMs)).then(() => deleteOld(cluster, i % 5, bucket, key, beforeMs)),
            cluster
              .wait(Math.max(0, -leadMs))
              .then(() => write(cluster, Math.floor(i / 5) % 5, bucket, key, 2)),
          ]);
          expect(written.status).to.be.below(300);
          outcomes.add(deleted);
        }
        await cluster.heal();
        for (const { key } of races) {
          const { json } = await cluster.send(0, "GET", `kv/${bucket}/${key}`);
          expect({ key, json }).to.deep.equal({ key, json: { n: 2 } });
        }
        expect([...outcomes]).to.have.members([204, 412]);
      }));

    it(`deletes nothing of ${bucket} while too few owners can tell its age`, () =>
      inVirtualTime(async (cluster) => {
        await write(cluster, 0, bucket, "k", 1);
        const [first, ...others] = await cluster.ownersOf(bucket, "k");
        await cluster.partition(others, false);
        const beforeMs = cluster.nowMs() - 1_000;
        await write(cluster, others[0]!, bucket, "k", 2);
        expect(await deleteOld(cluster, first!, bucket, "k", beforeMs)).to.equal(503);
      }));
  }
});
