import "./harness/default-timeouts.ts";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { RingChangeProgress } from "../../common/api/ring.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import {
  bytesTransferred,
  fetchOwnership,
  gainedPartitions,
  untilNoMisplacedKeys,
  minMoves,
  recordBytes,
} from "./data-movement.ts";
import { StrictLoad } from "../support/load/strict-load.ts";

/**
 * A cluster scales out and in while clients read, write and delete. No client may see an error, and every
 * read must reflect all writes acknowledged before it started. Nothing may be lost or resurrected, and the
 * amount of data moved must be close to the minimum.
 *
 * TEST_ELASTIC_KEYS sets the number of preloaded keys, for example 50000, and makes the test print its
 * measurements.
 */
const KEYS = Number(process.env["TEST_ELASTIC_KEYS"] ?? 2_000);
const VERBOSE = process.env["TEST_ELASTIC_KEYS"] !== undefined;
const CLIENTS = 8;
const MAX_THINK_MS = 20;
/** The number of acknowledged writes to wait for before, between and after the changes. */
const ACKS_PER_STEP = 500;
const MOVES_FACTOR = 1.1;
/**
 * The limit on transferred bytes, as a multiple of the size of the records that must move. The overhead
 * consists of Merkle roots, row digests and positions.
 */
const BYTES_FACTOR = 1.1;

describe(`cluster: three nodes with ${KEYS} keys scale to five and back under load, N=3 W=2 R=2`, function () {
  this.timeout(900_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  const three = nodes.slice(0, 3);
  // Always all five nodes, because the client library must cope with nodes that have not joined yet or have
  // left.
  const load = new StrictLoad({
    name: "elastic",
    nodes,
    sessions: CLIENTS,
    maxThinkMs: MAX_THINK_MS,
    retries: true,
  });

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    await load.preload(KEYS);
    load.start();
    await load.history.waitForAcks(ACKS_PER_STEP);
  });
  after(() => load.stop());
  after(() => harness.remove());

  it("three to five: no request fails, no read is stale, and data movement is near the minimum", async () => {
    await resize(three, nodes);
  });

  it("the original nodes delete the partitions that they no longer own", async () => {
    const startedMs = performance.now();
    await untilNoMisplacedKeys(nodes);
    report(`deleted in ${secondsSince(startedMs)} s`);
  });

  it("five to three: no request fails, no read is stale, and data movement is near the minimum", async () => {
    await resize(nodes, three);
  });

  it("no acknowledged write is lost, and no superseded or deleted value is resurrected", async () => {
    await load.stop();
    expect(await load.verify(nodes)).to.deep.equal([]);
  });

  async function resize(from: readonly LocalNode[], to: readonly LocalNode[]): Promise<void> {
    const startedMs = performance.now();
    const before = await fetchOwnership(from);
    const bytesBefore = await bytesTransferred(three);
    const resizing = harness.up("--nodes", String(to.length));
    const partitionBytes = await measureSizesAtStart(from, resizing);
    expectCode(await resizing, 0);
    const after = await fetchOwnership(to);
    const latencies = latenciesSince(startedMs).toSorted((a, b) => a - b);
    const p99 = latencies[Math.floor(latencies.length * 0.99)]!;
    const moves = gainedPartitions(before, after);
    const movedBytes = (await bytesTransferred(to)) - bytesBefore;
    const minBytes = moves.reduce((sum, partition) => sum + (partitionBytes.get(partition) ?? 0), 0);
    report(
      `${from.length} to ${to.length} in ${secondsSince(startedMs)} s: ${moves.length} replicas, ` +
        `${movedBytes} bytes, ${(movedBytes / minBytes).toFixed(3)} times the minimum; ${latencies.length} calls, p50 ` +
        `${latencies[latencies.length >> 1]!.toFixed(0)} ms, p99 ${p99.toFixed(0)} ms, slowest ` +
        `${latencies.at(-1)!.toFixed(0)} ms`,
    );
    expect(moves.length).to.be.within(1, MOVES_FACTOR * minMoves(before, after));
    expect(movedBytes).to.be.at.most(BYTES_FACTOR * minBytes);
    await expectEvenShares(to.length);
    await load.history.waitForAcks(ACKS_PER_STEP);
    expect(load.history.errors).to.deep.equal([]);
    expect(load.violations).to.deep.equal([]);
  }

  /**
   * Returns the size of each partition when the transfer starts. Later writes go to both the old and the new
   * owners.
   */
  async function measureSizesAtStart(
    from: readonly LocalNode[],
    resizing: Promise<CommandRun>,
  ): Promise<ReadonlyMap<number, number>> {
    const finished = resizing.then(() => true);
    for (;;) {
      const { phase } = await fetchAdmin<Partial<RingChangeProgress>>(three[0]!, "ring/changes/current");
      if (phase === "transfer") return recordBytes(from);
      if (await Promise.race([finished, delay(20)]))
        throw new Error("the ring change finished before a transfer was observed");
    }
  }

  /** Returns the latency in milliseconds of each finished call that started at or after `startedMs`. */
  function latenciesSince(startedMs: number): number[] {
    return load.log
      .all()
      .filter((call) => call.startedMs >= startedMs)
      .map((call) => call.endedMs - call.startedMs);
  }

  async function expectEvenShares(members: number): Promise<void> {
    const ring = await fetchAdmin<AdminRing>(nodes[0]!, "ring");
    expect(ring.change).to.equal(null);
    const shares = ring.members.map((_, i) => ring.owners.filter((owner) => owner === i).length);
    expect(shares).to.have.length(members);
    expect(Math.max(...shares) - Math.min(...shares), shares.join()).to.be.at.most(1);
  }
});

function secondsSince(startedMs: number): string {
  return ((performance.now() - startedMs) / 1_000).toFixed(1);
}

function report(line: string): void {
  if (VERBOSE) process.stdout.write(`      ${line}\n`);
}
