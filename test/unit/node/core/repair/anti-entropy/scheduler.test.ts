import { expect } from "chai";
import * as fc from "fast-check";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { ANTI_ENTROPY } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import {
  ExchangeSchedule,
  nextExchangeDelayMs,
} from "../../../../../../node/core/repair/anti-entropy/scheduler.ts";
import { FIRST_RING_VERSION, partitionOf } from "../../../../../../node/core/ring/ring.ts";
import { READ } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import type { TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { keyNamed } from "../../../../../support/virtual/sample-writes.ts";
import {
  compareNow,
  INTERVAL_MS,
  roots,
  SCRUB_INTERVAL_MS,
  startAntiEntropy,
  startReplicas,
} from "./exchange-helpers.ts";

const exchanges = (node: TestNode) => node.eventsOf("anti_entropy_exchange_finished");

describe("anti-entropy scheduler", () => {
  it("syncs shortly after startup, then once per interval for each pair of nodes", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    startAntiEntropy(cluster);
    await cluster.advance(8_000);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    const initialCount = exchanges(a).length + exchanges(b).length;
    await cluster.advance(10 * INTERVAL_MS);
    const more = exchanges(a).length + exchanges(b).length - initialCount;
    expect(more).to.be.within(8, 14);
  });

  it("lets only one exchange proceed if two nodes initiate with each other concurrently", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    const [resultA, resultB] = await cluster.run(
      Promise.all([a.core.antiEntropy.compareNow(30_000), b.core.antiEntropy.compareNow(30_000)]),
    );
    if (resultA?.status !== "compared" || resultB?.status !== "compared")
      throw new Error("the exchanges did not run");
    const moved = [...resultA.exchanges, ...resultB.exchanges].reduce(
      (sum, e) => sum + e.recordsPulled + e.recordsPushed,
      0,
    );
    expect(moved).to.equal(1);
    expect([resultA.exchanges[0]!.status, resultB.exchanges[0]!.status]).to.deep.equal([
      "repaired",
      "in_sync",
    ]);
  });

  it("defers a peer during its own exchanges, but not forever if they run back to back", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    // Each exchange that `a` initiates finds the difference, and then waits until it times out.
    cluster.drop(
      ({ to, endpoint, isResponse }) => to === b && endpoint === "anti_entropy.leaves" && !isResponse,
    );
    const isRepaired = (): boolean => b.record("x") !== undefined;
    const exchangeBackToBack = async (): Promise<void> => {
      while (!isRepaired()) await a.core.antiEntropy.compareNow(10 * INTERVAL_MS);
    };
    void exchangeBackToBack();
    await cluster.settle();
    void b.core.antiEntropy.compareNow(10 * INTERVAL_MS);
    expect(await cluster.until(isRepaired, INTERVAL_MS / 2), "deferred at first").to.equal(false);
    expect(await cluster.until(isRepaired, 3 * INTERVAL_MS), "served eventually").to.equal(true);
  });

  it("retries a failed exchange before the next interval, with backoff", async () => {
    const { cluster, a, b } = await startReplicas(2);
    const restore = cluster.drop(({ isResponse }) => !isResponse);
    a.enable("antiEntropy");
    a.core.antiEntropy.compareSoon(b.id);
    await cluster.advance(120_000);
    const failures = exchanges(a).filter(({ result: status }) => status === "failed").length;
    expect(failures).to.be.within(3, 5);
    expect(a.core.antiEntropy.lastExchanges()[0]).to.include({ status: "failed", lastSyncAgeMs: undefined });
    restore();
    await cluster.advance(60_000);
    expect(a.core.antiEntropy.lastExchanges()[0]).to.include({ status: "in_sync", recordsMoved: 0 });
  });

  it("notifies listeners of the synced partitions, including when the peer initiated", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const notifications: string[] = [];
    for (const node of [a, b])
      node.core.antiEntropy.onCompared((peer, partitions) =>
        notifications.push(`${node.id} ${peer} ${partitions.length}`),
      );
    await compareNow(cluster, a);
    expect(notifications).to.deep.equal([`${a.id} ${b.id} 256`]);
    await compareNow(cluster, a);
    expect(notifications.slice(1)).to.have.members([`${a.id} ${b.id} 256`, `${b.id} ${a.id} 256`]);
    expect(b.core.antiEntropy.lastExchanges()[0]).to.include({ peer: a.id, status: "in_sync" });
  });

  it("notifies only the initiator's listeners of a partial exchange", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const notifications: string[] = [];
    for (const node of [a, b])
      node.core.antiEntropy.onCompared((peer, partitions) =>
        notifications.push(`${node.id} ${peer} ${partitions.join(" ")}`),
      );
    const limits = { deadlineMs: cluster.nowMs + 30_000, isWanted: () => true, recheckMs: undefined };
    await cluster.run(a.core.antiEntropy.exchange(b.id, [3, 5], limits));
    expect(notifications).to.deep.equal([`${a.id} ${b.id} 3 5`]);
  });

  it("runs one manual sync at a time, and rejects another as busy", async () => {
    const { cluster, a } = await startReplicas(2);
    const first = a.core.antiEntropy.compareNow(30_000);
    expect((await cluster.run(a.core.antiEntropy.compareNow(30_000))).status).to.equal("busy");
    expect((await cluster.run(first)).status).to.equal("compared");
    expect((await cluster.run(a.core.antiEntropy.compareNow(30_000))).status).to.equal("compared");
  });

  it("reports a failed exchange for an unreachable peer replica", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await cluster.partition(a, [b]);
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ peer: b.id, status: "failed" });
    expect(report!.reason).to.include("not connected");
  });

  /** Node b has 100 keys that a lacks, and takes 5 s to list them. */
  async function withSlowB() {
    const { cluster, a, b } = await startReplicas(2, { partitions: 8 });
    const keys = Array.from({ length: 100 }, (_, n) => `key-${n}`);
    await b.put(keys, "value");
    const leafRows = b.store.leafRows.bind(b.store);
    b.store.leafRows = async (query) => {
      await new Promise<void>((resolve) => b.ports.timers.after(50, resolve));
      return leafRows({ ...query, maxRows: 1 });
    };
    return { cluster, a, b };
  }

  it("outlasts its timeout while a slow peer keeps listing rows", async () => {
    const { cluster, a } = await withSlowB();
    const [report] = await compareNow(cluster, a, 2_000);
    expect(report).to.include({ status: "repaired", recordsPulled: 100 });
  });

  it("waits for a scheduled exchange that makes progress, unless the caller gives up", async () => {
    const { cluster, a, b } = await withSlowB();
    a.enable("antiEntropy");
    a.core.antiEntropy.compareSoon(b.id);
    await cluster.advance(2_000);
    await cluster.run(a.core.antiEntropy.compareNow(30_000, () => false));
    expect(exchanges(a), "finished before the canceled call returned").to.deep.equal([]);
    const [report] = await compareNow(cluster, a, 1_000);
    expect(report!.status).to.equal("in_sync");
    expect(exchanges(a).map(({ result }) => result)).to.deep.equal(["repaired", "in_sync"]);
  });

  it("gives up at its deadline if the peer does not respond", async () => {
    const { cluster, a } = await startReplicas(2);
    cluster.drop(() => true);
    const startMs = cluster.nowMs;
    const [report] = await compareNow(cluster, a, 2_000);
    expect(report!.status).to.equal("failed");
    expect(cluster.nowMs - startMs).to.be.lessThan(3_000);
  });

  it("finds a corrupt row that no client reads, and fetches it from a peer replica", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    const original = Buffer.from(a.record("x")!).toString("hex");
    a.corruptRow("x");
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    startAntiEntropy(cluster);
    await cluster.advance(2 * SCRUB_INTERVAL_MS);
    expect(Buffer.from(a.record("x")!).toString("hex")).to.equal(original);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    expect(a.eventsOf("corrupt_rows_repaired")).to.deep.equal([{ kind: "corrupt_rows_repaired", rows: 1 }]);
  });

  it("repairs a corrupt row within a second after a peer's read finds it", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    a.corruptRow("x");
    const request = { ringVersion: FIRST_RING_VERSION, body: { ...keyNamed("x"), want: "record" } } as const;
    await b.call(a, READ, [request]);
    await cluster.advance(1_000);
    expect(a.events.some(({ kind }) => kind === "corrupt_rows_repaired")).to.equal(true);
  });

  it("reports a corrupt row as lost if no peer replica has it", async () => {
    const { cluster, a } = await startReplicas(2);
    await a.put("x", "value");
    a.corruptRow("x");
    a.core.antiEntropy.corruptRowFound(keyNamed("x").position);
    await cluster.advance(1_000);
    expect(a.eventsOf("corrupt_row_lost").length).to.equal(1);
  });

  it("waits for an unreachable peer replica before reporting a row as lost", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    a.corruptRow("x");
    await cluster.partition(a, [b]);
    a.core.antiEntropy.corruptRowFound(keyNamed("x").position);
    await cluster.advance(60_000);
    expect(a.events.some(({ kind }) => kind.startsWith("corrupt_"))).to.equal(false);
    await cluster.heal();
    await cluster.advance(20_000);
    expect(a.events.some(({ kind }) => kind === "corrupt_rows_repaired")).to.equal(true);
  });

  it("repairs a corrupt row immediately while another one waits for an unreachable peer replica", async () => {
    const { cluster, a } = await startReplicas(4, { replicas: 2 });
    const ownersOf = (name: string): readonly NodeId[] =>
      a.core.ring.preferenceList(partitionOf(keyNamed(name).position, 256)).owners;
    const names = Array.from({ length: 200 }, (_, i) => `k${i}`).filter((name) =>
      ownersOf(name).includes(a.id),
    );
    const peerReplica = (name: string): TestNode =>
      cluster.nodes.find((node) => node !== a && ownersOf(name).includes(node.id))!;
    const waiting = names[0]!;
    const other = names.find((name) => peerReplica(name) !== peerReplica(waiting))!;
    for (const name of [waiting, other]) {
      await a.put(name, "value");
      await a.copyTo(peerReplica(name), name);
      a.corruptRow(name);
    }
    await cluster.partition(a, [peerReplica(waiting)]);
    a.core.antiEntropy.corruptRowFound(keyNamed(waiting).position);
    await cluster.advance(2_000);
    a.core.antiEntropy.corruptRowFound(keyNamed(other).position);
    await cluster.advance(1_000);
    expect(a.eventsOf("corrupt_rows_repaired")).to.deep.equal([{ kind: "corrupt_rows_repaired", rows: 1 }]);
    await cluster.heal();
    await cluster.advance(20_000);
    expect(a.eventsOf("corrupt_rows_repaired").length).to.equal(2);
  });

  it("rebuilds a leaf whose row has disappeared, so that the missing row is detected", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    a.loseRow("x");
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    startAntiEntropy(cluster);
    await cluster.advance(2 * SCRUB_INTERVAL_MS);
    expect(a.record("x")).not.to.equal(undefined);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    const rebuilt = a.events.flatMap((event) =>
      event.kind === "scrub_batch_finished" ? event.leavesRebuilt : [],
    );
    expect(rebuilt.reduce((sum, count) => sum + count, 0)).to.equal(1);
  });
});

describe("a manual sync with a busy peer replica", () => {
  const TIMEOUT_MS = 60_000;
  const BUSY = {
    kind: "busy",
    message: "node b is busy with an anti-entropy exchange with another node",
  } as const;

  async function withBusyB(nodes: number) {
    const { cluster, a, b, c } = await startReplicas(nodes);
    const endBusy = cluster.intercept(ANTI_ENTROPY.roots, ({ respond }) => respond(BUSY), [b]);
    return { cluster, a, b, c, endBusy };
  }

  function countExchanges(node: TestNode, peer: TestNode): number {
    return exchanges(node).filter(({ peerId }) => peerId === peer.id).length;
  }

  it("syncs with all other peers first, and reports the busy one as deferred", async () => {
    const { cluster, a, b, c } = await withBusyB(3);
    await c.put("x", "value");
    const pending = a.core.antiEntropy.compareNow(TIMEOUT_MS);
    await cluster.advance(5_000);
    expect(a.record("x")).not.to.equal(undefined);
    const result = await cluster.run(pending);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges.map(({ peer, status }) => [peer, status])).to.deep.equal([
      [b.id, "deferred"],
      [c.id, "repaired"],
    ]);
    expect(countExchanges(a, b), "retries back off").to.be.within(6, 16);
  });

  it("syncs with the busy peer as soon as it is available", async () => {
    const { cluster, a, b, endBusy } = await withBusyB(2);
    await b.put("x", "value");
    const pending = a.core.antiEntropy.compareNow(TIMEOUT_MS);
    await cluster.advance(10_000);
    endBusy();
    const result = await cluster.run(pending);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges.map(({ status }) => status)).to.deep.equal(["repaired"]);
  });

  it("does not block scheduled exchanges while it waits for the busy peer", async () => {
    const { cluster, a, c } = await withBusyB(3);
    cluster.drop(({ from, isResponse }) => from !== a && !isResponse);
    const pending = a.core.antiEntropy.compareNow(10 * INTERVAL_MS);
    await cluster.advance(5_000);
    await c.put("x", "value");
    await cluster.advance(2 * INTERVAL_MS);
    expect(a.record("x")).not.to.equal(undefined);
    await cluster.run(pending);
  });

  it("ends within seconds after the caller cancels", async () => {
    const { cluster, a } = await withBusyB(3);
    let isWanted = true;
    const pending = a.core.antiEntropy.compareNow(10 * INTERVAL_MS, () => isWanted);
    await cluster.advance(5_000);
    isWanted = false;
    const startMs = cluster.nowMs;
    expect((await cluster.run(pending)).status).to.equal("compared");
    expect(cluster.nowMs - startMs).to.be.lessThan(10_000);
  });

  it("stops a canceled exchange before its next request", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    let isWanted = true;
    cluster.observe(({ endpoint, isResponse }) => {
      if (endpoint === "anti_entropy.roots" && isResponse) isWanted = false;
    });
    const result = await cluster.run(a.core.antiEntropy.compareNow(TIMEOUT_MS, () => isWanted));
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ status: "failed", recordsPulled: 0 });
    expect(result.exchanges[0]!.reason).to.include("the client that requested this exchange disconnected");
  });
});

const [a, b, c] = [nodeId(1), nodeId(2), nodeId(3)];
const jitter = 0.5;

describe("exchange schedule", () => {
  it("picks a peer that was never synced first, then the one that is due earliest", () => {
    const schedule = new ExchangeSchedule(60_000);
    schedule.recordResult(a, "in_sync", { monotonicMs: 0, jitter });
    schedule.recordResult(b, "failed", { monotonicMs: 0, jitter });
    expect(schedule.first([a, b, c])).to.deep.equal({ peer: c, dueMs: 0 });
    expect(schedule.first([a, b])).to.deep.equal({ peer: b, dueMs: 1_000 });
    expect(schedule.first([a])).to.deep.equal({ peer: a, dueMs: 60_000 });
    expect(schedule.first([])).to.equal(undefined);
  });

  it("resets the backoff of a peer that has reconnected, and never delays an earlier due time", () => {
    const schedule = new ExchangeSchedule(60_000);
    for (let n = 0; n < 5; n++) schedule.recordResult(a, "failed", { monotonicMs: 0, jitter });
    expect(schedule.first([a])?.dueMs).to.equal(16_000);
    schedule.scheduleBy(a, 1_000);
    schedule.scheduleBy(a, 9_000);
    expect(schedule.first([a])?.dueMs).to.equal(1_000);
    schedule.recordResult(a, "failed", { monotonicMs: 1_000, jitter });
    expect(schedule.first([a])?.dueMs).to.equal(2_000);
  });
});

const statuses = fc.constantFrom(
  "in_sync" as const,
  "repaired" as const,
  "failed" as const,
  "deferred" as const,
);

describe("the delay between exchanges", () => {
  it("is one interval ±10% if the replicas are in sync", () => {
    const next = (share: number) =>
      nextExchangeDelayMs({ status: "in_sync", streak: 9 }, { intervalMs: 60_000, jitter: share });
    expect([next(0), next(0.5), Math.round(next(0.999))]).to.deep.equal([54_000, 60_000, 65_988]);
  });

  it("starts short after a repair or a failure, backs off, and never exceeds 1.5 intervals", async () => {
    const delayAfter = (status: "repaired" | "failed", streak: number) =>
      nextExchangeDelayMs({ status, streak }, { intervalMs: 60_000, jitter: 0.5 });
    expect([1, 2, 3, 9].map((n) => delayAfter("failed", n))).to.deep.equal([1_000, 2_000, 4_000, 60_000]);
    expect([1, 2, 3, 9].map((n) => delayAfter("repaired", n))).to.deep.equal([2_000, 4_000, 8_000, 60_000]);
    const jitters = fc.double({ min: 0, max: 0.999, noNaN: true });
    await fc.assert(
      fc.property(
        statuses,
        fc.nat(),
        fc.integer({ min: 100, max: 86_400_000 }),
        jitters,
        (status, n, intervalMs, share) => {
          const waitMs = nextExchangeDelayMs({ status, streak: n + 1 }, { intervalMs, jitter: share });
          expect(waitMs).to.be.within(0, 1.5 * intervalMs);
        },
      ),
    );
  });
});
