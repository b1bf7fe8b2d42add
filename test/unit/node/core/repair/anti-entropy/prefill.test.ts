import { expect } from "chai";
import { ANTI_ENTROPY } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import {
  type ClusterHarness,
  type Message,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing, member } from "../../../../../support/virtual/ring-fixtures.ts";
import { requestOf } from "../../../../../support/virtual/rpc-fixtures.ts";
import { names } from "../rebalance/rebalance-helpers.ts";
import { compareNow, roots } from "./exchange-helpers.ts";

const KEYS = names(120);
const ROWS_PER_STEP = 50;

/** Undefined unless the message requests rows or records in file order. */
function cursorOf({ endpoint, isResponse, bytes }: Message): number | undefined {
  if (isResponse || !endpoint.startsWith("anti_entropy.file_")) return undefined;
  const { file_rows: rows, file_records: records } = ANTI_ENTROPY;
  const request = endpoint === rows.name ? requestOf(rows, bytes) : requestOf(records, bytes);
  return "afterId" in request ? request.afterId : undefined;
}

describe("the prefill of an exchange", () => {
  let cluster: ClusterHarness;
  let a: TestNode;
  let b: TestNode;
  /** The cursor of each request for rows in file order. */
  let cursors: number[];

  beforeEach(async () => {
    const ring = makeRing({ members: makeMembers(2), replicas: 2, partitions: 8 });
    cluster = await startCluster({ nodes: 2, ring, settings: { minFileOrderKeys: 20 } });
    [a, b] = cluster.nodes as [TestNode, TestNode];
    await b.put(KEYS, "value");
    const fileRows = b.store.fileRows.bind(b.store);
    const fileRecords = b.store.fileRecords.bind(b.store);
    b.store.fileRows = (query) => fileRows({ ...query, maxRows: ROWS_PER_STEP });
    b.store.fileRecords = (query) => fileRecords({ ...query, maxRows: ROWS_PER_STEP });
    cursors = [];
    cluster.observe((message) => {
      const cursor = cursorOf(message);
      if (cursor !== undefined) cursors.push(cursor);
    });
  });

  const requestsServed = (kind: string): number =>
    b.eventsOf("anti_entropy_request_served").filter(({ request }) => request === kind).length;
  /** Cuts the connection for the rows after the first step, until the returned function is called. */
  const interrupt = () => cluster.drop((message) => (cursorOf(message) ?? 0) > 0);

  for (const [title, kind] of [
    ["of an empty node", "file_records"],
    ["of a node whose rows are outdated", "file_rows"],
  ] as const)
    describe(title, () => {
      beforeEach(async () => {
        if (kind === "file_records") return;
        await b.copyTo(a, KEYS);
        await b.put(KEYS, "sibling");
      });

      it("copies the rows in file order, and none by position", async () => {
        const [report] = await compareNow(cluster, a);
        expect(report).to.include({ status: "repaired", recordsPulled: KEYS.length });
        expect(report).to.include({ rowsDiffering: KEYS.length });
        expect(cursors).to.deep.equal([0, 50, 100]);
        expect(requestsServed(kind)).to.equal(3);
        expect(requestsServed("rows")).to.equal(0);
        expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
      });

      it("resumes after an interruption, and the leaves reveal a row that changed behind its cursor", async () => {
        const reconnect = interrupt();
        const [failed] = await compareNow(cluster, a);
        expect(failed).to.include({ status: "failed", recordsPulled: ROWS_PER_STEP });
        reconnect();
        await b.put(
          KEYS.find((name) => a.values(name).length === b.values(name).length)!,
          "later",
        );
        cursors = [];
        expect((await compareNow(cluster, a))[0]).to.include({ status: "repaired" });
        expect(cursors).to.deep.equal([50, 100]);
        expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
      });

      it("outlasts the deadline of the exchange while it makes progress", async () => {
        cluster.drop((message) => {
          if (cursorOf(message) === undefined) return false;
          b.ports.timers.after(700, message.deliver);
          return true;
        });
        const limits = {
          deadlineMs: a.ports.clock.monotonicMs() + 1_000,
          isWanted: () => true,
          recheckMs: undefined,
        };
        const report = await cluster.run(a.core.antiEntropy.exchange(b.id, [0, 1, 2, 3, 4, 5, 6, 7], limits));
        expect(report).to.include({ status: "repaired", recordsPulled: KEYS.length });
      });

      it("starts over in partitions that this node has stopped storing in between", async () => {
        const reconnect = interrupt();
        // The first rows are still waiting for the disk when the ring changes.
        const resume = a.stallWriter();
        const interrupted = a.core.antiEntropy.compareNow(30_000);
        expect(await cluster.until(() => a.store.pending >= ROWS_PER_STEP, 10_000)).to.equal(true);
        const ring = cluster.options.ring!;
        await cluster.install(
          {
            ...makeRing({ members: [member(1), member(2)], replicas: 2, partitions: 8 }),
            epoch: ring.epoch + 1,
          },
          [a],
        );
        resume();
        await cluster.run(interrupted);
        reconnect();
        await cluster.install({ ...ring, epoch: ring.epoch + 2 });
        cursors = [];
        await compareNow(cluster, a);
        expect(cursors).to.deep.equal([0, 50, 100]);
      });
    });

  it("moves only the records that differ, in both directions", async () => {
    await b.copyTo(a, KEYS);
    await a.put(KEYS.slice(0, 40), "sibling");
    await b.put(KEYS.slice(40, 80), "sibling");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "repaired", recordsPulled: 40, recordsPushed: 40 });
    expect(cursors).not.to.be.empty;
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("is not used for a few differences", async () => {
    await b.copyTo(a, KEYS.slice(2));
    expect((await compareNow(cluster, a))[0]).to.include({ status: "repaired", recordsPulled: 2 });
    expect(cursors).to.deep.equal([]);
  });

  it("is left to the node that is far behind", async () => {
    expect((await compareNow(cluster, b, 1_000))[0]).to.include({ status: "deferred", recordsPushed: 0 });
  });

  it("reports the progress of a refill until it is complete", async () => {
    await a.restart(() => a.disk.data.restore(emptyFile));
    const reconnect = interrupt();
    await compareNow(cluster, a);
    const progress = a.core.antiEntropy.transferProgress()!;
    expect(progress).to.include({ keysDone: ROWS_PER_STEP, keysTotal: KEYS.length });
    expect(progress.secondsLeft).to.be.above(0);
    reconnect();
    await compareNow(cluster, a);
    expect(a.core.antiEntropy.transferProgress()).to.equal(undefined);
  });
});
