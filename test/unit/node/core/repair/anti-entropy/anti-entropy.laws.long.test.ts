import { expect } from "chai";
import fc from "fast-check";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { type KeyRecord, merge } from "../../../../../../node/core/version/record.ts";
import { scaled } from "../../../../../property-defaults.ts";
import { emptyFile } from "../../../../../simulator/world/simulated-disk.ts";
import type { ClusterHarness, TestNode } from "../../cluster-harness.ts";
import { seenBytes } from "../../storage/sample-writes.ts";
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
    { weight: 4, arbitrary: fc.record({ kind: fc.constant("put" as const), node, key, sees: fc.boolean() }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("delete" as const), node, key }) },
    { weight: 3, arbitrary: fc.record({ kind: fc.constant("copy" as const), node, to: node, key }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("loseDisk" as const), node }) },
  ),
  { maxLength: 25 },
);
type Step = typeof steps extends fc.Arbitrary<(infer S)[]> ? S : never;

async function apply(step: Step, text: string, cluster: ClusterHarness): Promise<void> {
  const at = cluster.nodes[step.node]!;
  switch (step.kind) {
    case "put":
      return at.put(step.key, text, step.sees ? { seen: seenAt(at, step.key) } : {});
    case "delete":
      return at.put(step.key, "", { seen: seenAt(at, step.key), tombstone: true, contentType: "" });
    case "copy":
      return at.copyTo(cluster.nodes[step.to]!, at.record(step.key) === undefined ? [] : step.key);
    case "loseDisk":
      await at.restart(() => at.disk.data.restore(emptyFile));
  }
}

function seenAt(at: TestNode, name: string): Uint8Array {
  const record = at.record(name);
  return record === undefined ? new Uint8Array(0) : seenBytes(decodeRecord(record).coverage);
}

/** Returns the merge of all replicas of each key, in hex. */
function wanted(cluster: ClusterHarness): Record<string, string> {
  const merged: Record<string, string> = {};
  for (const name of KEYS) {
    const copies = cluster.nodes.flatMap((each) => each.record(name) ?? []).map(decodeRecord);
    if (copies.length > 0) merged[name] = hex(encodeRecord(copies.reduce((a: KeyRecord, b) => merge(a, b))));
  }
  return merged;
}

function held(at: TestNode): Record<string, string> {
  return Object.fromEntries(
    KEYS.flatMap((name) => {
      const record = at.record(name);
      return record === undefined ? [] : [[name, hex(record)]];
    }),
  );
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

describe("anti-entropy", function () {
  this.timeout(120_000);

  it("makes any copies equal to their merge, moving at most two records for each row that differs", async () => {
    await fc.assert(
      fc.asyncProperty(steps, async (history) => {
        const { cluster } = await startReplicas(NODES);
        for (const [i, step] of history.entries()) await apply(step, `value ${i}`, cluster);
        const goal = wanted(cluster);
        // Every node syncs twice, because a node may learn of a record only after a later exchange between
        // the other two.
        for (const at of [...cluster.nodes, ...cluster.nodes]) {
          for (const report of await compareNow(cluster, at)) {
            expect(report.outcome, report.reason).to.be.oneOf(["equal", "repaired"]);
            expect(report.recordsPulled + report.recordsPushed).to.be.at.most(2 * report.rowsDiffering);
            expect(report.partitionsCovered.length).to.equal(256);
          }
        }
        for (const at of cluster.nodes) expect(held(at)).to.deep.equal(goal);
        const expected = await roots(cluster, cluster.nodes[0]!);
        for (const at of cluster.nodes) expect(await roots(cluster, at)).to.deep.equal(expected);
        for (const report of await compareNow(cluster, cluster.nodes[0]!))
          expect(report).to.include({ outcome: "equal", partitionsDiffering: 0 });
      }),
      { numRuns: scaled(20) },
    );
  });

  it("does the same by itself, in the background, whoever begins", async () => {
    await fc.assert(
      fc.asyncProperty(steps, async (history) => {
        const { cluster } = await startReplicas(NODES);
        for (const [i, step] of history.entries()) await apply(step, `value ${i}`, cluster);
        const goal = wanted(cluster);
        startAntiEntropy(cluster);
        await cluster.advance(30_000);
        for (const at of cluster.nodes) expect(held(at)).to.deep.equal(goal);
      }),
      { numRuns: scaled(15) },
    );
  });
});
