import { expect } from "chai";
import * as fc from "fast-check";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { type KeyRecord, merge } from "../../../../../../node/core/version/record.ts";
import { emptyVectorClock, type VectorClock } from "../../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import type { ClusterHarness, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { compareNow, roots, startAntiEntropy, startReplicas } from "./exchange-helpers.ts";

/**
 * Property tests over histories of writes, deletes, replication and disk loss on three nodes that each own
 * every partition.
 */
const NODES = 3;
const KEYS = ["a", "b", "c", "d", "e"];

const node = fc.nat({ max: NODES - 1 });
const key = fc.constantFrom(...KEYS);
const steps = fc.array(
  fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({ kind: fc.constant("put" as const), node, key, hasContext: fc.boolean() }),
    },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("delete" as const), node, key }) },
    { weight: 3, arbitrary: fc.record({ kind: fc.constant("copy" as const), node, to: node, key }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("loseDisk" as const), node }) },
  ),
  { maxLength: 25 },
);
type Step = typeof steps extends fc.Arbitrary<(infer S)[]> ? S : never;

async function apply(step: Step, text: string, cluster: ClusterHarness): Promise<void> {
  const replica = cluster.nodes[step.node]!;
  switch (step.kind) {
    case "put":
      return replica.put(step.key, text, step.hasContext ? { seen: readContext(replica, step.key) } : {});
    case "delete":
      return replica.put(step.key, "", {
        seen: readContext(replica, step.key),
        tombstone: true,
        contentType: "",
      });
    case "copy":
      return replica.copyTo(cluster.nodes[step.to]!, replica.record(step.key) === undefined ? [] : step.key);
    case "loseDisk":
      await replica.restart(() => replica.disk.data.restore(emptyFile));
  }
}

function readContext(replica: TestNode, name: string): VectorClock {
  const record = replica.record(name);
  return record === undefined ? emptyVectorClock : decodeRecord(record).vectorClock;
}

/** Returns the merge of all replicas of each key, in hex. */
function mergeReplicas(cluster: ClusterHarness): Record<string, string> {
  const merged: Record<string, string> = {};
  for (const name of KEYS) {
    const replicas = cluster.nodes.flatMap((each) => each.record(name) ?? []).map(decodeRecord);
    if (replicas.length > 0)
      merged[name] = hex(encodeRecord(replicas.reduce((a: KeyRecord, b) => merge(a, b))));
  }
  return merged;
}

function readRecords(replica: TestNode): Record<string, string> {
  return Object.fromEntries(
    KEYS.flatMap((name) => {
      const record = replica.record(name);
      return record === undefined ? [] : [[name, hex(record)]];
    }),
  );
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

describe("anti-entropy convergence", function () {
  this.timeout(120_000);

  it("brings all replicas to their merged state, transferring at most two records per differing row", async () => {
    await fc.assert(
      fc.property(steps, async (history) => {
        const { cluster } = await startReplicas(NODES);
        for (const [i, step] of history.entries()) await apply(step, `value ${i}`, cluster);
        const merged = mergeReplicas(cluster);
        // Every node syncs twice, because a node may learn of a record only after a later exchange between
        // the other two.
        for (const replica of [...cluster.nodes, ...cluster.nodes]) {
          for (const report of await compareNow(cluster, replica)) {
            expect(report.status, report.reason).to.be.oneOf(["in_sync", "repaired"]);
            expect(report.recordsPulled + report.recordsPushed).to.be.at.most(2 * report.rowsDiffering);
            expect(report.partitionsSynced.length).to.equal(256);
          }
        }
        for (const replica of cluster.nodes) expect(readRecords(replica)).to.deep.equal(merged);
        const expected = await roots(cluster, cluster.nodes[0]!);
        for (const replica of cluster.nodes) expect(await roots(cluster, replica)).to.deep.equal(expected);
        for (const report of await compareNow(cluster, cluster.nodes[0]!))
          expect(report).to.include({ status: "in_sync", partitionsDiffering: 0 });
      }),
      { numRuns: scaled(20) },
    );
  });

  it("converges through scheduled exchanges, whichever node initiates them", async () => {
    await fc.assert(
      fc.property(steps, async (history) => {
        const { cluster } = await startReplicas(NODES);
        for (const [i, step] of history.entries()) await apply(step, `value ${i}`, cluster);
        const merged = mergeReplicas(cluster);
        startAntiEntropy(cluster);
        await cluster.advance(30_000);
        for (const replica of cluster.nodes) expect(readRecords(replica)).to.deep.equal(merged);
      }),
      { numRuns: scaled(15) },
    );
  });
});
