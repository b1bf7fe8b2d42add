import { expect } from "chai";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { toGcCandidate } from "../../../../../node/core/version/gc.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { startCluster } from "../../../../support/virtual/cluster-harness.ts";
import { keyNamed, seenDots } from "../../../../support/virtual/sample-writes.ts";

describe("RecordCache with a stalled disk", () => {
  it("stops returning a record once its delayed purge has completed", async () => {
    const cluster = await startCluster({ nodes: 1 });
    const node = cluster.nodes[0]!;
    const { cache } = node.core;
    const seen = seenDots({ actor: parseActorId("00000000000000aa#1"), n: 1 });
    await node.put("k", "", { seen, tombstone: true });
    const candidate = toGcCandidate(decodeRecord(node.record("k")!), 0)!;
    const query = { ...keyNamed("k"), want: "record" } as const;
    const resumeWriter = node.stallWriter();
    const purge = cache.purge([{ ...candidate, position: query.position }]);
    await cluster.advance(60_000);
    expect((await cluster.run(cache.read(query))).kind).to.equal("found");
    resumeWriter();
    expect(await cluster.run(purge)).to.deep.equal({ kind: "purged", dropped: 1, pruned: 0 });
    expect((await cluster.run(cache.read(query))).kind).to.equal("not_found");
  });
});
