import { expect } from "chai";
import { attempt } from "../../../support/api/json-requests.ts";
import type { ScenarioCluster } from "../../../support/api/scenario.ts";
import { inVirtualTime } from "../../../support/virtual/virtual-cluster.ts";

/** test/scenarios/stamps.txt has the requests for one key. */

function sentAgo(cluster: ScenarioCluster, ageMs: number, number = 1): Record<string, string> {
  return { ...attempt("late", number), "X-Dynamo-First-Sent-Ms": String(cluster.nowMs() - ageMs) };
}

describe("an attempt that arrives late", () => {
  for (const bucket of ["inbox", "inbox.lww", "inbox.doc"]) {
    const [item, range] = [`items/${bucket}/ada/1`, `items/${bucket}/ada?all=true`];

    it(`deletes no item of ${bucket} that was put after its client gave up`, () =>
      inVirtualTime(async (cluster) => {
        await cluster.send(0, "PUT", item, { body: 1 });
        for (const [ageMs, number, code] of [
          [20_000, 1, "stamp_refused"],
          [20_000, 2, "outcome_unknown"],
          [3_600_000, 2, "outcome_unknown"],
        ] as const) {
          const response = await cluster.send(1, "DELETE", range, {
            headers: sentAgo(cluster, ageMs, number),
          });
          expect(response.json).to.nested.include({ "error.code": code });
          expect(Number(response.headers.get("X-Dynamo-Time-Ms"))).to.be.closeTo(cluster.nowMs(), 100);
        }
        expect((await cluster.send(0, "GET", item)).status).to.equal(200);
      }));

    it(`deletes a range of ${bucket} if it is in time, has no time, or is a retry that finds only older items`, () =>
      inVirtualTime(async (cluster) => {
        for (const [waitMs, headers] of [
          [0, () => sentAgo(cluster, 2_500)],
          [0, () => ({})],
          [21_000, () => sentAgo(cluster, 20_000, 2)],
        ] as const) {
          await cluster.send(0, "PUT", item, { body: 1 });
          await cluster.wait(waitMs);
          const response = await cluster.send(1, "DELETE", range, { headers: headers() });
          expect(response.json).to.deep.equal({ deleted: 1 });
        }
      }));
  }

  it("runs the gets of a batch, and none of its writes", () =>
    inVirtualTime(async (cluster) => {
      const operations = [
        { op: "get", bucket: "b", key: "get" },
        { op: "put", bucket: "b", key: "put", value: "", context: "none" },
        { op: "put", bucket: "b", key: "put", sort: "item", value: "" },
        { op: "delete", bucket: "b", key: "delete" },
        { op: "renew", bucket: "b", key: "renew", ttlSeconds: 60 },
      ];
      const send = async (target: string): Promise<unknown[]> => {
        const parts = { body: { operations }, headers: sentAgo(cluster, 20_000) };
        const { json } = await cluster.send(0, "POST", target, parts);
        const { results } = json as { results: { status: number; error?: { code: string } }[] };
        return results.map(({ status, error }) => error?.code ?? status);
      };
      expect(await send("batch")).to.deep.equal([200, ...operations.slice(1).map(() => "stamp_refused")]);
      expect(await send("batch?timeout_ms=30000")).to.deep.equal([200, 204, 204, 204, "key_not_found"]);
    }));
});
