/** Measures the resource usage of an idle operator that manages ten real clusters. */
import { expect } from "chai";

import { installOperator, operatorMetrics } from "../support/kubectl/installed-operator.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";

const CLUSTERS = 10;
/** Longer than the 30-second interval at which the operator polls the nodes of every cluster. */
const MEASURED_MS = 40_000;
/**
 * The operator renews its lease every five seconds, checks the CRDs twice a minute and reopens fourteen watches
 * every five minutes. It also polls each cluster's three Secrets every five seconds.
 */
const MAX_REQUESTS_PER_MINUTE = 20 + CLUSTERS * 3 * 14;
/** The chart's memory request. */
const MAX_RESIDENT_BYTES = 256 * 1024 * 1024;

describe("kubernetes: an idle operator", function () {
  this.timeout(400_000);
  const namespace = new TestNamespace("idle");

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
  });

  after(() => namespace.delete());

  it(`uses few API requests and little memory for ${CLUSTERS} clusters`, async () => {
    // Only the operator is measured, and its work is the same for one node as for several.
    const spec = {
      size: 1,
      partitions: 8,
      replication: { factor: 1, readQuorum: 1, writeQuorum: 1 },
      storage: { size: "64Mi", reclaimPolicy: "Delete" },
      resources: { requests: { cpu: "10m", memory: "256Mi" } },
    };
    const names = Array.from({ length: CLUSTERS }, (_, index) => `idle-${index}`);
    await namespace.applyClusters(names, spec);
    await namespace.kubectl(["wait", "dyn", "--all", "--for=condition=Ready", "--timeout=240s"], {
      timeoutMs: 250_000,
    });
    // This condition is the operator's last write.
    await namespace.kubectl(["wait", "dyn", "--all", "--for=condition=Progressing=False", "--timeout=60s"]);
    const before = await operatorMetrics();
    await new Promise((resolve) => setTimeout(resolve, MEASURED_MS));
    const after = await operatorMetrics();
    const increase = (name: string): number => (after.get(name) ?? 0) - (before.get(name) ?? 0);
    const minutes = increase("process_uptime_seconds") / 60;
    const requests = increase("dynamokv_operator_api_requests_total") / minutes;
    const cpu = increase("process_cpu_seconds_total") / (minutes * 60);
    const resident = after.get("process_resident_memory_bytes") ?? 0;
    process.stdout.write(
      `      ${CLUSTERS} idle clusters: ${requests.toFixed(1)} API requests per minute, ` +
        `${(resident / 2 ** 20).toFixed(0)} MiB, ${(cpu * 100).toFixed(2)} % of a core\n`,
    );
    expect(after.get("dynamokv_operator_clusters")).to.be.at.least(CLUSTERS);
    expect(requests).to.be.below(MAX_REQUESTS_PER_MINUTE);
    expect(resident).to.be.within(1, MAX_RESIDENT_BYTES);
  });
});
