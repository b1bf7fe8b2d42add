import { expect } from "chai";
import { awaitHints, PageReader } from "../../../../cli/backup/completeness.ts";
import { DynamoError } from "../../../../client/errors.ts";
import type { ScanOptions } from "../../../../client/options.ts";
import type { AdminCluster } from "../../../../common/api/cluster.ts";

const quorums = { replicas: 3, writeQuorum: 2 };

/** For each node: its hint counts by owner, or that it missed this report or is down. */
type View = Readonly<Record<string, Readonly<Record<string, number>> | "missed" | "down">>;

function toCluster(view: View, handoffAgeMsByOwner = {}): AdminCluster {
  const nodes = Object.entries(view).map(([name, hints]) => {
    const report = typeof hints === "string" ? null : { hintsByOwner: hints, handoffAgeMsByOwner };
    return { name, id: name, responded: report !== null, status: hints === "down" ? "down" : "up", report };
  });
  return { nodes } as unknown as AdminCluster;
}

describe("backup: reading pages", () => {
  /** The test can change how many owners respond in each segment, and the cluster view. */
  function createReader(
    owners: number[],
    {
      degradeAfterMs = Infinity,
      unsettled = [],
      view = {},
    }: { degradeAfterMs?: number; unsettled?: string[]; view?: View } = {},
  ) {
    const requestedQuorums: number[] = [];
    const scan = async ({ r = 0, shard }: ScanOptions) => {
      requestedQuorums.push(r);
      if (r <= owners[shard!.segment]!) return { items: [], next: undefined };
      throw new DynamoError("too few", { code: "quorum_unreachable", retriable: true });
    };
    const evidence = { unsettled, fewestOwners: 3, warnings: [] };
    const fetchCluster = async () => toCluster(view);
    const pages = new PageReader({ scan, fetchCluster, evidence, degradeAfterMs, ...quorums });
    const isRead = (segment: number): Promise<boolean> =>
      pages.read({ shard: { segment, segments: owners.length } }).then(
        () => true,
        (error: DynamoError) => (error.retriable ? false : Promise.reject(error)),
      );
    return { requestedQuorums, pages, isRead };
  }

  it("reads from all owners that respond, whatever the status reports say", async () => {
    const { requestedQuorums, pages, isRead } = createReader([3, 2, 3], { view: { a: "down", b: "down" } });
    for (const segment of [0, 1, 2]) await isRead(segment);
    expect([requestedQuorums, pages.evidence.warnings]).to.deep.equal([[3, 3, 2, 3], []]);
  });

  it("waits for enough owners, then settles for fewer", async () => {
    const { pages, isRead } = createReader([1, 3, 0], { degradeAfterMs: 0 });
    // Another segment keeps succeeding meanwhile.
    expect([await isRead(0), await isRead(1), await isRead(0)]).to.deep.equal([false, true, true]);
    expect(pages.evidence.warnings).to.deep.equal(["only 1 of 3 owners responded for some keys"]);
    expect([await isRead(2), await isRead(2)], "but never for none").to.deep.equal([false, false]);
  });

  it("still waits for enough owners after a long outage has ended", async () => {
    const owners = [0];
    const { pages, isRead } = createReader(owners, { degradeAfterMs: 0 });
    const results = [];
    for (const count of [0, 0, 3, 1, 2]) {
      owners[0] = count;
      results.push(await isRead(0));
    }
    expect([results, pages.evidence.warnings]).to.deep.equal([[false, false, true, false, true], []]);
  });

  it("counts a member that was down at the start only once, and ignores a missed report", async () => {
    const { pages, isRead } = createReader([2], { unsettled: ["a"], view: { a: "down", b: "missed" } });
    expect([await isRead(0), pages.evidence.warnings]).to.deep.equal([true, []]);
  });

  it("waits if a second member is down, even after the first has returned, and then warns", async () => {
    const view = { a: {}, b: "down" } as const;
    const { pages, isRead } = createReader([2, 3], { unsettled: ["a"], view, degradeAfterMs: 0 });
    expect([await isRead(1), await isRead(0), pages.evidence.warnings]).to.deep.equal([true, false, []]);
    expect(await isRead(0)).to.equal(true);
    expect(pages.evidence.warnings).to.deep.equal([
      "a, b did not respond and may hold hints for other nodes",
    ]);
  });
});

describe("backup: waiting for hints", () => {
  /** Fails unless exactly these views are fetched. */
  async function settle(views: View[], options = {}) {
    const next = async () => toCluster(views.shift() ?? expect.fail("waited for too long"));
    const { unsettled, warnings } = await awaitHints(next, quorums, { pauseMs: 0, ...options });
    expect(views, "views that were not awaited").to.deep.equal([]);
    return { unsettled, warnings };
  }
  const SETTLED = { unsettled: [], warnings: [] };

  it("asks again if members miss a report, even if they never all respond at once", async () => {
    const views: View[] = [
      { a: {}, b: "missed", c: "down" },
      { a: "missed", b: "missed", c: {} },
      { a: "missed", b: {}, c: "missed" },
    ];
    expect(await settle(views)).to.deep.equal(SETTLED);
  });

  it("waits neither for one member that is down nor for its hints", async () => {
    expect(await settle([{ a: { c: 5 }, b: { a: 0 }, c: "down" }])).to.deep.equal({
      unsettled: ["c"],
      warnings: [],
    });
  });

  it("waits for W members that are down, and warns if they stay so", async () => {
    const view: View = { a: {}, b: "down", c: "down" };
    expect(await settle([view, { ...view, b: {} }])).to.deep.equal({ unsettled: ["c"], warnings: [] });
    expect((await settle([view], { maxWaitMs: 0 })).warnings).to.deep.equal([
      "b, c did not respond and may hold hints for other nodes",
    ]);
  });

  it("waits until each pair of nodes has reported no hints once", async () => {
    const views: View[] = [
      { a: { b: 2 }, b: { a: 1 } },
      { a: "missed", b: {} },
      { a: { b: 2 }, b: "missed" },
      { a: {}, b: { a: 1 } },
    ];
    expect(await settle(views)).to.deep.equal(SETTLED);
  });

  it("keeps waiting for as long as the hints get fewer", async () => {
    const views = [3, 2, 1, 0].map((count) => ({ a: { b: count }, b: {} }));
    expect(await settle(views, { maxWaitMs: 200, pauseMs: 201 })).to.deep.equal(SETTLED);
  });

  it("accepts nodes that always have hints once a handoff that began after the backup has delivered all", async () => {
    const startedMs = performance.now();
    let ageMs = 60_000;
    const busy = async () => {
      if (performance.now() - startedMs > 2_500) ageMs = 10;
      return toCluster({ a: { b: 7 }, b: { a: 7 } }, { a: ageMs, b: ageMs });
    };
    expect(await awaitHints(busy, quorums, { pauseMs: 100 })).to.deep.include(SETTLED);
    expect(ageMs).to.equal(10);
  });

  it("warns about undelivered hints only if they involve W members", async () => {
    const atOnce = { maxWaitMs: 0 };
    const fullDisk = { a: { c: 1 }, b: { c: 1 }, c: {} };
    expect(await settle([fullDisk], atOnce)).to.deep.equal({ unsettled: ["c"], warnings: [] });
    expect((await settle([{ ...fullDisk, d: "down" }], atOnce)).warnings).to.have.length(3);
    expect((await settle([{ a: { b: 1 }, b: { a: 1 } }], atOnce)).warnings).to.deep.equal([
      "a holds hints for b",
      "b holds hints for a",
    ]);
  });
});
