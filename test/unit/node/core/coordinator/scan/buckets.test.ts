import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import { partitionOf, positionOf } from "../../../../../../node/core/ring/ring.ts";
import { toStoredName } from "../../../../../../node/core/version/item-name.ts";
import { type ClusterHarness, startCluster } from "../../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";

describe("a listing of the buckets", () => {
  const names = Array.from({ length: 12 }, (_, i) => `bucket-${i}`).sort();
  const empty = new Uint8Array(0);
  let cluster: ClusterHarness;
  let scanCalls: number;

  const request = (bucket: string, sort?: Uint8Array) => ({
    ...toStoredName({ bucket: encodeUtf8(bucket), key: encodeUtf8("k"), sort }),
    attempt: 1,
    options: { ...noOptions, w: 3, pw: 3 },
  });

  beforeEach(async () => {
    cluster = await startCluster({
      nodes: 6,
      ring: makeRing({ members: makeMembers(6), partitions: 16, replicas: 3 }),
    });
    await cluster.advance(2_000);
    const { core } = cluster.nodes[0]!;
    for (const [i, bucket] of [...names, "emptied"].entries()) {
      const name = request(bucket, i === 0 ? encodeUtf8("only an item") : undefined);
      await cluster.run(
        execute(core, {
          op: "put",
          ...name,
          requestId: "put",
          value: empty,
          contentType: "",
          context: empty,
        }),
      );
    }
    await cluster.run(
      execute(core, { op: "delete", ...request("emptied"), requestId: "delete", context: undefined }),
    );
    scanCalls = 0;
    cluster.observe(({ endpoint }) => (scanCalls += Number(endpoint === "page")));
  });

  async function list(limit: number, afterPage = (): void => undefined): Promise<string[] | string> {
    const query = {
      op: "scan",
      bucket: undefined,
      prefix: empty,
      projection: "buckets",
      limit,
      options: noOptions,
    } as const;
    const found: string[] = [];
    for (let after: Uint8Array | undefined; ; afterPage()) {
      const page = await cluster.run(execute(cluster.nodes[0]!.core, { ...query, after }));
      if (page.kind === "failed") return page.code;
      expect(page.records.length).to.be.at.most(limit);
      found.push(...page.records.map(({ bucket }) => decodeUtf8(bucket)));
      if (page.next === undefined) return found.sort();
      after = page.next;
    }
  }

  for (const limit of [1, 5, 100])
    it(`returns each bucket with a value once, in pages of ${limit} and without a scan, while a node is down`, async () => {
      cluster.nodes[3]!.crash();
      await cluster.settle();
      expect([await list(limit), scanCalls]).to.deep.equal([names, 0]);
    });

  /** Stores a value on every owner, but only as a hint for a member that is down. */
  async function storeAsHint(bucket: string, key: string, overrides: Partial<CoordinatedWrite> = {}) {
    const name = toStoredName({ bucket: encodeUtf8(bucket), key: encodeUtf8(key), sort: sortOf(bucket) });
    const { core, ports } = cluster.nodes[0]!;
    const position = positionOf(name, ports.hash);
    const { owners } = core.ring.preferenceList(partitionOf(position, 16));
    for (const node of cluster.nodes.filter(({ id, isUp }) => isUp && owners.includes(id)))
      await node.put(key, "hinted", { ...name, position, hintFor: [cluster.nodes[3]!.id], ...overrides });
  }
  const sortOf = (bucket: string) => (bucket === "hinted item" ? encodeUtf8("1") : undefined);

  for (const limit of [1, 5, 100])
    it(`includes the buckets whose only key or item the owners hold as a hint, in pages of ${limit}`, async () => {
      const hinted = ["a", "b", "c", "bucket-x", "hinted item", "the last of all buckets"];
      cluster.nodes[3]!.crash();
      for (const bucket of hinted) await storeAsHint(bucket, "k");
      for (let i = 0; i < 300; i++) await storeAsHint(names[1]!, `k${i}`);
      await storeAsHint("deleted", "k", { tombstone: true, value: empty });
      expect([await list(limit), scanCalls]).to.deep.equal([[...names, ...hinted].sort(), 0]);
    });

  it("fails rather than omit the bucket of a hint that no owner can read", async () => {
    cluster.nodes[3]!.crash();
    await storeAsHint("hinted", "k");
    for (const node of cluster.nodes.filter(({ disk }) => disk.hints.rows.size > 0))
      node.disk.hints.flipBit([...node.disk.hints.rows.keys()][0]!, cluster.random);
    expect(await list(100)).to.equal("quorum_unreachable");
  });

  it("continues as a scan once too few nodes have an index", async () => {
    const found = await list(3, () => {
      for (const { disk } of cluster.nodes.slice(1)) disk.data.indexBlocks = new Map();
    });
    expect([...new Set(found)]).to.deep.equal(names);
  });

  it("fails if a partition has fewer than R owners", async () => {
    for (const node of cluster.nodes.slice(2)) node.crash();
    await cluster.settle();
    expect(await list(100)).to.equal("quorum_unreachable");
  });
});
