import type { Registry } from "prom-client";
import { createRegistry } from "../../common/metrics.ts";
import { type GaugeDeps, registerGauges } from "../../node/telemetry/gauges.ts";
import { TelemetryObserver } from "../../node/telemetry/observer.ts";
import { httpEvents, redisEvents, UnsupportedCommands } from "../../node/telemetry/requests.ts";
import { type HealthSources, createOperatorMetrics } from "../../operator/controller/health-server.ts";

export interface KnownMetric {
  readonly name: string;
  readonly help: string;
  readonly type: string;
  readonly labelNames: readonly string[];
}

/** Returns the metrics that the node and the operator declare in code. */
export function allMetrics(): KnownMetric[] {
  const registries = [nodeRegistry(), createOperatorMetrics({} as HealthSources)];
  return registries
    .flatMap((registry) => registry.getMetricsAsArray() as unknown as KnownMetric[])
    .filter(({ name }) => name.startsWith("dynamokv_"));
}

function nodeRegistry(): Registry {
  const registry = createRegistry(() => 0);
  const log = (): void => undefined;
  new TelemetryObserver(registry, log);
  httpEvents(registry, log);
  redisEvents(registry, log, new UnsupportedCommands());
  registerGauges(registry, { version: "1.2.3" } as GaugeDeps);
  return registry;
}
