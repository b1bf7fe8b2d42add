import { expect } from "chai";
import {
  awaitHints,
  quorumWarnings,
  PageReader,
  UnresponsiveMembers,
  undeliveredHints,
} from "../../../../cli/backup/backup.ts";
import { DynamoError } from "../../../../client/errors.ts";
import type { ScanOptions } from "../../../../client/options.ts";
import type { AdminCluster } from "../../../../common/api/cluster.ts";

const quorums = { replicas: 3, writeQuorum: 2 };

describe("PageReader", () => {
  /** `owners` is the number of responding owners for each segment. */
  function createReader(owners: readonly number[], fewerAfterMs: number) {
    const requestedQuorums: number[] = [];
    const scan = async ({ r = 0, shard }: ScanOptions) => {
      requestedQuorums.push(r);
      if (r <= owners[shard!.segment]!) return { items: [], next: undefined };
      throw new DynamoError("too few", { code: "quorum_unreachable", retriable: true });
    };
    const pages = new PageReader(scan, quorums, fewerAfterMs);
    const read = (segment: number) => pages.read({ shard: { segment, segments: owners.length } });
    return { requestedQuorums, pages, read };
  }

  it("reads from all owners that respond", async () => {
    const { requestedQuorums, pages, read } = createReader([3, 2, 3], 1_000);
    for (const segment of [0, 1, 2]) await read(segment);
    expect([requestedQuorums, pages.fewestOwners]).to.deep.equal([[3, 3, 2, 3], 2]);
    expect(quorumWarnings(pages.fewestOwners, quorums)).to.deep.equal([]);
  });

  it("waits for enough owners, then settles for fewer", async () => {
    const { pages, read } = createReader([1, 3], 5);
    let attempts = 0;
    for (let isRead = false; !isRead; attempts++) {
      // Another segment keeps succeeding meanwhile.
      await read(1);
      isRead = await read(0).then(
        () => true,
        () => false,
      );
    }
    expect(attempts).to.be.greaterThan(1);
    expect(quorumWarnings(pages.fewestOwners, quorums)).to.deep.equal([
      "only 1 of 3 owners responded for some keys",
    ]);
  });

  it("never lowers the quorum below one owner", async () => {
    const { requestedQuorums, read } = createReader([0], 0);
    for (let i = 0; i < 5; i++)
      expect(await read(0).catch(({ code }) => code)).to.equal("quorum_unreachable");
    expect(Math.min(...requestedQuorums)).to.equal(1);
  });
});

/** Maps each node to its hint counts by owner ID, or to null if it does not respond. */
function fakeCluster(hints: Readonly<Record<string, Readonly<Record<string, number>> | null>>): AdminCluster {
  const nodes = Object.entries(hints).map(([name, hintFor]) => {
    const report = hintFor === null ? null : { hintsByOwner: hintFor };
    return { name, id: `id-${name}`, responded: hintFor !== null, report };
  });
  return { nodes } as unknown as AdminCluster;
}

describe("pending hints during a backup", () => {
  it("ignores hints for an owner that is down", () => {
    const cluster = fakeCluster({ a: { "id-b": 2, "id-c": 5 }, b: { "id-a": 0 }, c: null });
    expect([...undeliveredHints(cluster).keys()]).to.deep.equal(["a holds hints for b"]);
  });

  it("warns if W members are unresponsive", () => {
    const unresponsive = new UnresponsiveMembers();
    unresponsive.observeAtStart(fakeCluster({ a: {}, b: null, c: null, d: {} }));
    expect(unresponsive.warnings(3)).to.deep.equal([]);
    expect(unresponsive.warnings(2)).to.deep.equal([
      "b, c did not respond and may hold hints for other nodes",
    ]);
  });

  it("combines members that are unresponsive at the start with those unresponsive later", () => {
    const warningsAfter = (atStart: AdminCluster): string[] => {
      const unresponsive = new UnresponsiveMembers();
      unresponsive.observeAtStart(atStart);
      unresponsive.observeLater(fakeCluster({ a: null, b: {} }));
      unresponsive.observeLater(fakeCluster({ a: {}, b: null }));
      return unresponsive.warnings(2);
    };
    expect(warningsAfter(fakeCluster({ a: null, b: {} }))).to.have.length(1);
    expect(warningsAfter(fakeCluster({ a: {}, b: {} })), "a rolling restart").to.deep.equal([]);
  });

  it("waits until each pair of nodes has been seen without hints once", async () => {
    const views = [
      fakeCluster({ a: { "id-b": 2 }, b: { "id-a": 1 } }),
      fakeCluster({ a: {}, b: { "id-a": 1 } }),
      fakeCluster({ a: { "id-b": 1 }, b: {} }),
    ];
    expect(await awaitHints(async () => views.shift()!, { pauseMs: 0 })).to.deep.equal([]);
    expect(views).to.have.length(0);
  });

  it("keeps waiting for as long as the hints get fewer", async () => {
    const counts = [4, 3, 2, 1, 0];
    const fetchCluster = async (): Promise<AdminCluster> =>
      fakeCluster({ a: { "id-b": counts.shift()! }, b: {} });
    expect(await awaitHints(fetchCluster, { maxWaitMs: 200, pauseMs: 201 })).to.deep.equal([]);
  });

  it("reports hints that are still pending at the timeout", async () => {
    const fetchCluster = async (): Promise<AdminCluster> => fakeCluster({ a: { "id-b": 2 }, b: {} });
    expect(await awaitHints(fetchCluster, { maxWaitMs: 5, pauseMs: 1 })).to.deep.equal([
      "a holds hints for b",
    ]);
  });
});
