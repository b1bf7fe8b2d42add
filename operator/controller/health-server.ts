import { once } from "node:events";
import type { Server } from "node:http";
import express from "express";
import { Gauge, type Registry } from "prom-client";
import { createRegistry, ScrapeTimeMetrics, cachedMetrics } from "../../common/metrics.ts";
import type { DynamoClusterStatus } from "../api/v1beta1/cluster.ts";

/** Serves the operator's liveness, readiness and metrics endpoints. */

/** The fields of a DynamoCluster that the metrics use. */
interface ObservedCluster {
  readonly metadata: { readonly namespace: string; readonly name: string };
  readonly status?: {
    readonly backup?: DynamoClusterStatus["backup"];
    readonly archive?: DynamoClusterStatus["archive"];
    readonly backupDeadline?: string | undefined;
    readonly conditions?: readonly { readonly type: string; readonly status: string }[] | undefined;
  };
}

export interface HealthSources {
  readonly leading: () => boolean;
  /** Undefined unless a CRD is missing or outdated. */
  readonly crdProblem: () => string | undefined;
  /** Undefined unless this operator is the leader. */
  readonly staleMs: () => number | undefined;
  readonly queueDepth: () => number;
  readonly clusters: () => readonly ObservedCluster[];
  readonly requestsSent: () => ReadonlyMap<string, number>;
  readonly logLinesDropped: () => number;
}

/** Watches are reopened every five minutes, so twice that time without contact means they are broken. */
const MAX_STALE_MS = 600_000;

/** Keyed by metric name. A cluster has no series while its value is undefined. */
const BACKUP_GAUGES: Record<
  string,
  [help: string, read: (status: ObservedCluster["status"]) => number | undefined]
> = {
  dynamokv_cluster_backup_deadline_timestamp_seconds: [
    "Unix time at which the next backup of the DynamoCluster is overdue",
    (status) => unixSeconds(status?.backupDeadline),
  ],
  dynamokv_cluster_backup_timestamp_seconds: [
    "Unix time at which the latest backup of the DynamoCluster was stored",
    (status) => unixSeconds(status?.backup?.completionTime),
  ],
  dynamokv_cluster_backup_bytes: [
    "stored size of the latest backup of the DynamoCluster",
    (status) => status?.backup?.bytes,
  ],
  dynamokv_cluster_restore_point_timestamp_seconds: [
    "Unix time of the newest restore point of the archived bucket that is furthest behind",
    (status) => unixSeconds(status?.archive?.newestPoint),
  ],
};

export async function startHealthServer(port: number, sources: HealthSources): Promise<Server> {
  const metrics = cachedMetrics(createOperatorMetrics(sources));
  const app = express();
  app.disable("x-powered-by");
  app.get("/livez", (_request, response) => {
    const staleMs = sources.staleMs();
    if (staleMs === undefined || staleMs < MAX_STALE_MS) return void response.type("text").send("ok\n");
    response
      .status(503)
      .type("text")
      .send(`no response from the API server for ${Math.round(staleMs / 1_000)} s\n`);
  });
  // A standby is ready too, so that a rollout of the Deployment does not wait for the Lease.
  app.get("/readyz", (_request, response) => {
    // Stops a rollout, so that the previous operator keeps managing the clusters.
    const problem = sources.crdProblem();
    if (problem !== undefined) return void response.status(503).type("text").send(`${problem}\n`);
    response.type("text").send(sources.leading() ? "leading\n" : "standby\n");
  });
  app.get("/metrics", (_request, response, next) => {
    metrics().then(({ contentType, text }) => response.type(contentType).send(text), next);
  });
  const server = app.listen(port);
  await once(server, "listening");
  return server;
}

export function createOperatorMetrics(sources: HealthSources): Registry {
  const registry = createRegistry(sources.logLinesDropped);
  const readings = new ScrapeTimeMetrics(registry);
  readings.gauge("dynamokv_operator_is_leader", "1 if this operator is the leader, otherwise 0", () =>
    Number(sources.leading()),
  );
  readings.gauge(
    "dynamokv_operator_clusters",
    "number of DynamoClusters that this operator manages",
    () => sources.clusters().length,
  );
  readings.gauge(
    "dynamokv_operator_queue_depth",
    "number of objects that are queued or being reconciled",
    sources.queueDepth,
  );
  readings.gauge(
    "dynamokv_operator_watch_stale_seconds",
    "longest time that any watch has gone without contact with the API server",
    () => (sources.staleMs() ?? 0) / 1_000,
  );
  readings.totals("dynamokv_operator_api_requests_total", "requests sent to the API server", {
    label: "method",
    read: sources.requestsSent,
  });
  new Gauge({
    name: "dynamokv_cluster_condition",
    help: "1 if this condition of the DynamoCluster is True, 0 if it is False",
    labelNames: ["namespace", "cluster", "condition"],
    registers: [registry],
    collect() {
      this.reset();
      for (const { metadata, status } of sources.clusters())
        for (const { type, status: value } of status?.conditions ?? []) {
          const labels = { namespace: metadata.namespace, cluster: metadata.name, condition: type };
          if (value !== "Unknown") this.set(labels, Number(value === "True"));
        }
    },
  });
  for (const [name, [help, read]] of Object.entries(BACKUP_GAUGES))
    new Gauge({
      name,
      help,
      labelNames: ["namespace", "cluster"],
      registers: [registry],
      collect() {
        this.reset();
        for (const { metadata, status } of sources.clusters()) {
          const value = read(status);
          if (value !== undefined) this.set({ namespace: metadata.namespace, cluster: metadata.name }, value);
        }
      },
    });
  return registry;
}

function unixSeconds(time: string | undefined): number | undefined {
  return time === undefined ? undefined : Date.parse(time) / 1_000;
}
