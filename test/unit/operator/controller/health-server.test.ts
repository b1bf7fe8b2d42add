import type { AddressInfo } from "node:net";

import { expect } from "chai";

import { type HealthSources, startHealthServer } from "../../../../operator/controller/health-server.ts";

const CONDITIONS = ["True", "False", "Unknown"].map((status) => ({ type: `Is${status}`, status }));

const LEADING: HealthSources = {
  leading: () => true,
  crdProblem: () => undefined,
  staleMs: () => 1_500,
  queueDepth: () => 3,
  clusters: () => [
    {
      metadata: { namespace: "shop", name: "carts" },
      status: {
        conditions: CONDITIONS,
        backupDeadline: "1970-01-01T00:01:00Z",
        archive: { enabledTime: "", newestPoint: "1970-01-01T00:02:00.500Z" },
      },
    },
    { metadata: { namespace: "shop", name: "new" } },
  ],
  requestsSent: () => new Map([["PUT", 12]]),
  logLinesDropped: () => 4,
};

describe("operator: health server", () => {
  async function get(sources: HealthSources, path: string): Promise<{ status: number; text: string }> {
    const server = await startHealthServer(0, sources);
    try {
      const { port } = server.address() as AddressInfo;
      const response = await fetch(`http://127.0.0.1:${port}${path}`);
      return { status: response.status, text: await response.text() };
    } finally {
      server.closeAllConnections();
      server.close();
    }
  }

  it("is ready as both leader and standby, and reports its role", async () => {
    expect(await get(LEADING, "/readyz")).to.deep.equal({ status: 200, text: "leading\n" });
    const standby = await get({ ...LEADING, leading: () => false }, "/readyz");
    expect(standby).to.deep.equal({ status: 200, text: "standby\n" });
  });

  it("fails liveness after ten minutes without API server contact, but never as a standby", async () => {
    expect((await get(LEADING, "/livez")).status).to.equal(200);
    expect((await get({ ...LEADING, staleMs: () => undefined }, "/livez")).status).to.equal(200);
    const stale = await get({ ...LEADING, staleMs: () => 600_000 }, "/livez");
    expect(stale).to.deep.equal({ status: 503, text: "no response from the API server for 600 s\n" });
  });

  it("is not ready while a CRD is outdated, so that a rollout keeps the previous operator", async () => {
    const sources = { ...LEADING, leading: () => false, crdProblem: () => "outdated" };
    expect(await get(sources, "/readyz")).to.deep.equal({ status: 503, text: "outdated\n" });
  });

  it("exports requests as a counter and the rest as gauges", async () => {
    const { text } = await get(LEADING, "/metrics");
    expect(text).to.contain("# TYPE dynamokv_operator_api_requests_total counter");
    expect(text).to.contain('dynamokv_operator_api_requests_total{method="PUT"} 12');
    expect(text).to.contain('backup_deadline_timestamp_seconds{namespace="shop",cluster="carts"} 60');
    expect(text).to.contain('restore_point_timestamp_seconds{namespace="shop",cluster="carts"} 120.5');
    expect(text).to.contain("dynamokv_log_lines_dropped_total 4");
    expect(text)
      .to.contain("# TYPE dynamokv_operator_clusters gauge")
      .and.to.contain("dynamokv_operator_clusters 2");
    expect(text).to.contain("dynamokv_operator_watch_stale_seconds 1.5");
  });

  it("exports every cluster condition that is not Unknown", async () => {
    const { text } = await get(LEADING, "/metrics");
    expect(text.match(/^dynamokv_cluster_condition.*$/gm)).to.deep.equal([
      'dynamokv_cluster_condition{namespace="shop",cluster="carts",condition="IsTrue"} 1',
      'dynamokv_cluster_condition{namespace="shop",cluster="carts",condition="IsFalse"} 0',
    ]);
  });
});
