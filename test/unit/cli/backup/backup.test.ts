import { expect } from "chai";
import {
  awaitHints,
  doubtsAbout,
  OwnerPages,
  SilentMembers,
  undeliveredHints,
} from "../../../../cli/backup/backup.ts";
import { DynamoError } from "../../../../client/errors.ts";
import type { ScanOptions } from "../../../../client/options.ts";
import type { AdminCluster } from "../../../../common/api/cluster.ts";

const quorums = { replicas: 3, writeQuorum: 2 };

describe("pages of a backup", () => {
  /** `owners` is the number of responding owners for each segment. */
  function pagesOf(owners: readonly number[], fewerAfterMs: number) {
    const asked: number[] = [];
    const scan = async ({ r = 0, part }: ScanOptions) => {
      asked.push(r);
      if (r <= owners[part!.segment]!) return { items: [], next: undefined };
      throw new DynamoError("too few", { code: "quorum_unreachable", retriable: true });
    };
    const pages = new OwnerPages(scan, quorums, fewerAfterMs);
    const read = (segment: number) => pages.read({ part: { segment, segments: owners.length } });
    return { asked, pages, read };
  }

  it("are read from all owners that answer", async () => {
    const { asked, pages, read } = pagesOf([3, 2, 3], 1_000);
    for (const segment of [0, 1, 2]) await read(segment);
    expect([asked, pages.fewest]).to.deep.equal([[3, 3, 2, 3], 2]);
    expect(doubtsAbout(pages.fewest, quorums)).to.deep.equal([]);
  });

  it("wait for enough owners, and then do with fewer", async () => {
    const { pages, read } = pagesOf([1, 3], 5);
    let refused = 0;
    for (let isRead = false; !isRead; refused++) {
      // Another segment keeps succeeding meanwhile.
      await read(1);
      isRead = await read(0).then(
        () => true,
        () => false,
      );
    }
    expect(refused).to.be.greaterThan(1);
    expect(doubtsAbout(pages.fewest, quorums)).to.deep.equal(["only 1 of 3 owners answered for some keys"]);
  });

  it("are never read from no owner", async () => {
    const { asked, read } = pagesOf([0], 0);
    for (let i = 0; i < 5; i++)
      expect(await read(0).catch(({ code }) => code)).to.equal("quorum_unreachable");
    expect(Math.min(...asked)).to.equal(1);
  });
});

/** Maps each node to its hint counts by owner ID, or to null if it does not respond. */
function clusterOf(kept: Readonly<Record<string, Readonly<Record<string, number>> | null>>): AdminCluster {
  const nodes = Object.entries(kept).map(([name, hintFor]) => {
    const report = hintFor === null ? null : { hintFor };
    return { name, id: `id-${name}`, answered: hintFor !== null, report };
  });
  return { nodes } as unknown as AdminCluster;
}

describe("writes that wait for their owners", () => {
  it("matter only if the owner is up", () => {
    const cluster = clusterOf({ a: { "id-b": 2, "id-c": 5 }, b: { "id-a": 0 }, c: null });
    expect(undeliveredHints(cluster)).to.deep.equal(["a keeps writes for b"]);
  });

  it("may be with members that say nothing, if these are W", () => {
    const silent = new SilentMembers();
    silent.sawAtStart(clusterOf({ a: {}, b: null, c: null, d: {} }));
    expect(silent.doubts(3)).to.deep.equal([]);
    expect(silent.doubts(2)).to.deep.equal(["b, c did not answer, and may keep writes for others"]);
  });

  it("may be with one that says nothing at the start, and with another that does so later", () => {
    const doubtsAfter = (atStart: AdminCluster): string[] => {
      const silent = new SilentMembers();
      silent.sawAtStart(atStart);
      silent.sawLater(clusterOf({ a: null, b: {} }));
      silent.sawLater(clusterOf({ a: {}, b: null }));
      return silent.doubts(2);
    };
    expect(doubtsAfter(clusterOf({ a: null, b: {} }))).to.have.length(1);
    expect(doubtsAfter(clusterOf({ a: {}, b: {} })), "nodes restart one by one").to.deep.equal([]);
  });

  it("are awaited until each node had none for each other once", async () => {
    const looks = [
      clusterOf({ a: { "id-b": 2 }, b: { "id-a": 1 } }),
      clusterOf({ a: {}, b: { "id-a": 1 } }),
      clusterOf({ a: { "id-b": 1 }, b: {} }),
    ];
    expect(await awaitHints(async () => looks.shift()!, { pauseMs: 0 })).to.deep.equal([]);
    expect(looks).to.have.length(0);
  });

  it("are named if they stay", async () => {
    const look = async (): Promise<AdminCluster> => clusterOf({ a: { "id-b": 2 }, b: {} });
    expect(await awaitHints(look, { maxWaitMs: 5, pauseMs: 1 })).to.deep.equal(["a keeps writes for b"]);
  });
});
