import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { ANTI_ENTROPY } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { ExchangeSchedule } from "../../../../../../node/core/repair/anti-entropy/scheduler.ts";
import { FORMED, partitionOf } from "../../../../../../node/core/ring/ring.ts";
import { READ } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import type { TestNode } from "../../cluster-harness.ts";
import { nodeId } from "../../reconfig/made-ring.ts";
import { keyNamed } from "../../storage/sample-writes.ts";
import {
  compareNow,
  INTERVAL_MS,
  roots,
  SCRUB_INTERVAL_MS,
  startAntiEntropy,
  startReplicas,
} from "./exchange-helpers.ts";

const exchanges = (node: TestNode) => node.eventsOf("anti_entropy_exchange_finished");

describe("anti-entropy in the background", () => {
  it("compares within two seconds of the start, then once an interval for each pair", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    startAntiEntropy(cluster);
    await cluster.advance(8_000);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    const begun = exchanges(a).length + exchanges(b).length;
    await cluster.advance(10 * INTERVAL_MS);
    const more = exchanges(a).length + exchanges(b).length - begun;
    expect(more).to.be.within(8, 14);
  });

  it("of two that ask each other at once lets one go on", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    const [ofA, ofB] = await cluster.run(
      Promise.all([a.core.antiEntropy.compareNow(30_000), b.core.antiEntropy.compareNow(30_000)]),
    );
    if (ofA?.status !== "compared" || ofB?.status !== "compared") throw new Error("not compared");
    const moved = [...ofA.exchanges, ...ofB.exchanges].reduce(
      (sum, e) => sum + e.recordsPulled + e.recordsPushed,
      0,
    );
    expect(moved).to.equal(1);
    expect([ofA.exchanges[0]!.outcome, ofB.exchanges[0]!.outcome]).to.deep.equal(["repaired", "equal"]);
  });

  it("tries again sooner than the interval after a failure, at growing distances", async () => {
    const { cluster, a, b } = await startReplicas(2);
    const restore = cluster.drop(({ isResponse }) => !isResponse);
    a.enable("antiEntropy");
    a.core.antiEntropy.compareSoon(b.id);
    await cluster.advance(120_000);
    const failures = exchanges(a).filter(({ outcome }) => outcome === "failed").length;
    expect(failures).to.be.within(3, 5);
    expect(a.core.antiEntropy.lastExchanges()[0]).to.include({ outcome: "failed", lastSyncAgeMs: undefined });
    restore();
    await cluster.advance(60_000);
    expect(a.core.antiEntropy.lastExchanges()[0]).to.include({ outcome: "equal", recordsMoved: 0 });
  });

  it("tells who listens which partitions it holds in full, also when the other began", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const told: string[] = [];
    for (const node of [a, b])
      node.core.antiEntropy.onCompared((peer, partitions) =>
        told.push(`${node.id} ${peer} ${partitions.length}`),
      );
    await compareNow(cluster, a);
    expect(told).to.deep.equal([`${a.id} ${b.id} 256`]);
    await compareNow(cluster, a);
    expect(told.slice(1)).to.have.members([`${a.id} ${b.id} 256`, `${b.id} ${a.id} 256`]);
    expect(b.core.antiEntropy.lastExchanges()[0]).to.include({ peer: a.id, outcome: "equal" });
  });

  it("tells so of an exchange of some partitions too, and not the peer that was asked", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const told: string[] = [];
    for (const node of [a, b])
      node.core.antiEntropy.onCompared((peer, partitions) =>
        told.push(`${node.id} ${peer} ${partitions.join(" ")}`),
      );
    const limits = { deadlineMs: cluster.nowMs + 30_000, isWanted: () => true, recheckMs: undefined };
    await cluster.run(a.core.antiEntropy.exchange(b.id, [3, 5], limits));
    expect(told).to.deep.equal([`${a.id} ${b.id} 3 5`]);
  });

  it("is asked to compare one at a time, and says so", async () => {
    const { cluster, a } = await startReplicas(2);
    const first = a.core.antiEntropy.compareNow(30_000);
    expect((await cluster.run(a.core.antiEntropy.compareNow(30_000))).status).to.equal("busy");
    expect((await cluster.run(first)).status).to.equal("compared");
    expect((await cluster.run(a.core.antiEntropy.compareNow(30_000))).status).to.equal("compared");
  });

  it("says of a co-owner that it cannot reach that it was not compared", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await cluster.partition(a, [b]);
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ peer: b.id, outcome: "failed" });
    expect(report!.reason).to.include("not connected");
  });

  it("does not begin an exchange whose time was up while another one went on, nor calls it failed", async () => {
    const { cluster, a, b } = await startReplicas(2);
    a.enable("antiEntropy");
    const restore = cluster.drop(() => true);
    a.core.antiEntropy.compareSoon(b.id);
    await cluster.advance(2_000);
    const [report] = await compareNow(cluster, a, 1_000);
    expect(report!.outcome).to.equal("failed");
    restore();
    await cluster.advance(20_000);
    expect(exchanges(a).map(({ reason }) => reason)).not.to.include(
      "the time for this exchange is up; the next exchange continues",
    );
  });

  it("gives up when its time is up, though the peer is silent", async () => {
    const { cluster, a } = await startReplicas(2);
    cluster.drop(() => true);
    const startMs = cluster.nowMs;
    const [report] = await compareNow(cluster, a, 2_000);
    expect(report!.outcome).to.equal("failed");
    expect(cluster.nowMs - startMs).to.be.lessThan(3_000);
  });

  it("finds a rotten row that nobody reads, and fetches it from the co-owner", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    const sound = Buffer.from(a.record("x")!).toString("hex");
    a.corruptRow("x");
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    startAntiEntropy(cluster);
    await cluster.advance(2 * SCRUB_INTERVAL_MS);
    expect(Buffer.from(a.record("x")!).toString("hex")).to.equal(sound);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    expect(a.eventsOf("corrupt_rows_repaired")).to.deep.equal([
      { kind: "corrupt_rows_repaired", peerId: b.id, rows: 1 },
    ]);
  });

  it("fetches a row that a read of a peer found rotten within a second", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    a.corruptRow("x");
    const request = { planned: FORMED, body: { ...keyNamed("x"), want: "record" } } as const;
    await b.call(a, READ, request);
    await cluster.advance(1_000);
    expect(a.events.some(({ kind }) => kind === "corrupt_rows_repaired")).to.equal(true);
  });

  it("reports a rotten row that no co-owner has either", async () => {
    const { cluster, a } = await startReplicas(2);
    await a.put("x", "value");
    a.corruptRow("x");
    a.core.antiEntropy.corruptRowFound(keyNamed("x").position);
    await cluster.advance(1_000);
    expect(a.eventsOf("corrupt_row_lost").length).to.equal(1);
  });

  it("waits for a co-owner that is away before it calls a row lost", async () => {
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

  it("fetches a rotten row at once, also while another waits for a co-owner that is away", async () => {
    const { cluster, a } = await startReplicas(4, { replicas: 2 });
    const ownersOf = (name: string): readonly NodeId[] =>
      a.core.ring.preferenceList(partitionOf(keyNamed(name).position, 256)).owners;
    const names = Array.from({ length: 200 }, (_, i) => `k${i}`).filter((name) =>
      ownersOf(name).includes(a.id),
    );
    const coOwner = (name: string): TestNode =>
      cluster.nodes.find((node) => node !== a && ownersOf(name).includes(node.id))!;
    const waiting = names[0]!;
    const other = names.find((name) => coOwner(name) !== coOwner(waiting))!;
    for (const name of [waiting, other]) {
      await a.put(name, "value");
      await a.copyTo(coOwner(name), name);
      a.corruptRow(name);
    }
    await cluster.partition(a, [coOwner(waiting)]);
    a.core.antiEntropy.corruptRowFound(keyNamed(waiting).position);
    await cluster.advance(2_000);
    a.core.antiEntropy.corruptRowFound(keyNamed(other).position);
    await cluster.advance(1_000);
    expect(a.eventsOf("corrupt_rows_repaired")).to.deep.equal([
      { kind: "corrupt_rows_repaired", peerId: coOwner(other).id, rows: 1 },
    ]);
    await cluster.heal();
    await cluster.advance(20_000);
    expect(a.eventsOf("corrupt_rows_repaired").length).to.equal(2);
  });

  it("computes a leaf anew whose row vanished, so that the row is seen to be missing", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("x", "value");
    await a.copyTo(b, "x");
    a.loseRow("x");
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    startAntiEntropy(cluster);
    await cluster.advance(2 * SCRUB_INTERVAL_MS);
    expect(a.record("x")).not.to.equal(undefined);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    const rebuilt = a.events.flatMap((event) => (event.kind === "scrub_batch_finished" ? event.leavesRebuilt : []));
    expect(rebuilt.reduce((sum, count) => sum + count, 0)).to.equal(1);
  });
});

describe("anti-entropy that was asked for, with a co-owner that is busy", () => {
  const GIVEN_MS = 60_000;
  const BUSY = {
    status: "busy",
    message: "node b is comparing its copies with another node",
  } as const;

  async function withBusyB(nodes: number) {
    const { cluster, a, b, c } = await startReplicas(nodes);
    const endBusy = cluster.intercept(ANTI_ENTROPY.roots, ({ respond }) => respond(BUSY), [b]);
    return { cluster, a, b, c, endBusy };
  }

  function timesAsked(node: TestNode, peer: TestNode): number {
    return exchanges(node).filter(({ peerId }) => peerId === peer.id).length;
  }

  it("compares with all others first, and names the busy one postponed", async () => {
    const { cluster, a, b, c } = await withBusyB(3);
    await c.put("x", "value");
    const comparing = a.core.antiEntropy.compareNow(GIVEN_MS);
    await cluster.advance(5_000);
    expect(a.record("x")).not.to.equal(undefined);
    const compared = await cluster.run(comparing);
    if (compared.status !== "compared") throw new Error(compared.status);
    expect(compared.exchanges.map(({ peer, outcome }) => [peer, outcome])).to.deep.equal([
      [b.id, "postponed"],
      [c.id, "repaired"],
    ]);
    expect(timesAsked(a, b), "less and less often").to.be.within(6, 16);
  });

  it("repairs with the busy one as soon as it has time", async () => {
    const { cluster, a, b, endBusy } = await withBusyB(2);
    await b.put("x", "value");
    const comparing = a.core.antiEntropy.compareNow(GIVEN_MS);
    await cluster.advance(10_000);
    endBusy();
    const compared = await cluster.run(comparing);
    if (compared.status !== "compared") throw new Error(compared.status);
    expect(compared.exchanges.map(({ outcome }) => outcome)).to.deep.equal(["repaired"]);
  });

  it("goes on with its schedule while it waits for the busy one", async () => {
    const { cluster, a, c } = await withBusyB(3);
    cluster.drop(({ from, isResponse }) => from !== a && !isResponse);
    const comparing = a.core.antiEntropy.compareNow(10 * INTERVAL_MS);
    await cluster.advance(5_000);
    await c.put("x", "value");
    await cluster.advance(2 * INTERVAL_MS);
    expect(a.record("x")).not.to.equal(undefined);
    await cluster.run(comparing);
  });

  it("ends within seconds once nobody waits for it", async () => {
    const { cluster, a } = await withBusyB(3);
    let isWanted = true;
    const comparing = a.core.antiEntropy.compareNow(10 * INTERVAL_MS, () => isWanted);
    await cluster.advance(5_000);
    isWanted = false;
    const startMs = cluster.nowMs;
    expect((await cluster.run(comparing)).status).to.equal("compared");
    expect(cluster.nowMs - startMs).to.be.lessThan(10_000);
  });

  it("stops an exchange that nobody waits for before its next question", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    let isWanted = true;
    cluster.observe(({ endpoint, isResponse }) => {
      if (endpoint === "anti_entropy.roots" && isResponse) isWanted = false;
    });
    const compared = await cluster.run(a.core.antiEntropy.compareNow(GIVEN_MS, () => isWanted));
    if (compared.status !== "compared") throw new Error(compared.status);
    expect(compared.exchanges[0]).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(compared.exchanges[0]!.reason).to.include("has gone");
  });
});

const [a, b, c] = [nodeId(1), nodeId(2), nodeId(3)];
const chance = 0.5;

describe("the schedule of exchanges", () => {
  it("begins with whom nothing is known of, then takes who is due first", () => {
    const schedule = new ExchangeSchedule(60_000);
    schedule.ended(a, "equal", { nowMs: 0, chance });
    schedule.ended(b, "failed", { nowMs: 0, chance });
    expect(schedule.first([a, b, c])).to.deep.equal({ peer: c, dueMs: 0 });
    expect(schedule.first([a, b])).to.deep.equal({ peer: b, dueMs: 1_000 });
    expect(schedule.first([a])).to.deep.equal({ peer: a, dueMs: 60_000 });
    expect(schedule.first([])).to.equal(undefined);
  });

  it("forgets failures of a peer that has come back, and never puts off what is due earlier", () => {
    const schedule = new ExchangeSchedule(60_000);
    for (let n = 0; n < 5; n++) schedule.ended(a, "failed", { nowMs: 0, chance });
    expect(schedule.first([a])?.dueMs).to.equal(16_000);
    schedule.soon(a, 1_000);
    schedule.soon(a, 9_000);
    expect(schedule.first([a])?.dueMs).to.equal(1_000);
    schedule.ended(a, "failed", { nowMs: 1_000, chance });
    expect(schedule.first([a])?.dueMs).to.equal(2_000);
  });
});
