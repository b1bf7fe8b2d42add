import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { RingChangeProgress } from "../../common/api/ring.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import {
  bytesTransferred,
  copiesAt,
  gained,
  misplacedGone,
  movesLeast,
  recordBytes,
} from "./moved-copies.ts";
import { readBack, Workload } from "./harness/workload.ts";

/**
 * A cluster scales out and in while clients read, write and delete. No client may see an error, and every
 * read must reflect all writes acknowledged before it started. Nothing may be lost or resurrected, and the
 * amount of data moved must be close to the minimum.
 *
 * TEST_ELASTIC_KEYS sets the number of preloaded keys, for example 50000, and makes the test print its
 * measurements.
 */
const KEYS = Number(process.env["TEST_ELASTIC_KEYS"] ?? 2_000);
const TELLS = process.env["TEST_ELASTIC_KEYS"] !== undefined;
const CLIENTS = 8;
const MAX_THINK_MS = 20;
const MAX_PADDING = 2_000;
/** The number of acknowledged writes to wait for before, between and after the changes. */
const STEP = 500;
const MOVES_FACTOR = 1.1;
/**
 * The limit on transferred bytes, as a multiple of the size of the records that must move. The overhead
 * consists of Merkle roots, row digests and positions.
 */
const BYTES_FACTOR = 1.1;

describe(`cluster: three nodes with ${KEYS} keys grow to five and shrink to three under load, N=3 W=2 R=2`, function () {
  this.timeout(900_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  const three = nodes.slice(0, 3);
  // Always all five nodes, because the client library must cope with nodes that have not joined yet or have
  // left.
  const endpoints = nodes.map(({ client }) => `http://${client}`);
  const load = new Workload({
    name: "elastic",
    endpoints,
    clients: CLIENTS,
    maxThinkMs: MAX_THINK_MS,
    loaded: KEYS,
    maxPadding: MAX_PADDING,
  });

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    await load.load();
    load.start();
    await load.history.moreAcknowledged(STEP);
  });
  after(() => load.stop());
  after(() => harness.remove());

  it("three to five: no request fails, no read misses a write, and little more moves than has to", async () => {
    await resize(three, nodes);
  });

  it("what the three do not own any more is gone from them", async () => {
    const startedMs = performance.now();
    await misplacedGone(nodes);
    tell(`gone in ${secondsSince(startedMs)} s`);
  });

  it("five to three: the same", async () => {
    await resize(nodes, three);
  });

  it("all that was acknowledged is there, and nothing that was replaced or deleted", async () => {
    await load.stop();
    expect(await readBack(load.history, endpoints)).to.deep.equal([]);
  });

  async function resize(from: readonly LocalNode[], to: readonly LocalNode[]): Promise<void> {
    const startedMs = performance.now();
    const before = await copiesAt(from);
    const earlier = await bytesTransferred(three);
    const changed = harness.up("--nodes", String(to.length));
    const bytesOf = await bytesAtBegin(from, changed);
    expectCode(await changed, 0);
    const after = await copiesAt(to);
    const took = callsSince(startedMs).toSorted((a, b) => a - b);
    const p99 = took[Math.floor(took.length * 0.99)]!;
    const moves = gained(before, after);
    const moved = (await bytesTransferred(to)) - earlier;
    const least = moves.reduce((sum, partition) => sum + (bytesOf.get(partition) ?? 0), 0);
    tell(
      `${from.length} to ${to.length} in ${secondsSince(startedMs)} s: ${moves.length} copies, ${moved} bytes, ` +
        `${(moved / least).toFixed(3)} times the least; ${took.length} calls, ` +
        `p50 ${took[took.length >> 1]!.toFixed(0)} ms, p99 ${p99.toFixed(0)} ms, slowest ${took.at(-1)!.toFixed(0)} ms`,
    );
    expect(moves.length).to.be.within(1, MOVES_FACTOR * movesLeast(before, after));
    expect(moved).to.be.at.most(BYTES_FACTOR * least);
    await expectEvenShares(to.length);
    await load.history.moreAcknowledged(STEP);
    expect(load.history.errors).to.deep.equal([]);
    expect(load.violations).to.deep.equal([]);
  }

  /**
   * Returns the size of each partition when the transfer starts. Later writes go to both the old and the new
   * owners.
   */
  async function bytesAtBegin(
    from: readonly LocalNode[],
    changed: Promise<CommandRun>,
  ): Promise<ReadonlyMap<number, number>> {
    const over = changed.then(() => true);
    for (;;) {
      const { phase } = await adminAnswer<Partial<RingChangeProgress>>(three[0]!, "ring/changes/current");
      if (phase === "transfer") return recordBytes(from);
      if (await Promise.race([over, delay(20)])) throw new Error("no copies moved");
    }
  }

  /** Returns the latency in milliseconds of each finished call that started at or after `startedMs`. */
  function callsSince(startedMs: number): number[] {
    return [...load.history.writes(), ...load.history.reads]
      .filter((call) => call.startedMs >= startedMs && Number.isFinite(call.endedMs))
      .map((call) => call.endedMs - call.startedMs);
  }

  async function expectEvenShares(members: number): Promise<void> {
    const ring = await adminAnswer<AdminRing>(nodes[0]!, "ring");
    expect(ring.change).to.equal(null);
    const shares = ring.members.map((_, i) => ring.owners.filter((owner) => owner === i).length);
    expect(shares).to.have.length(members);
    expect(Math.max(...shares) - Math.min(...shares), shares.join()).to.be.at.most(1);
  }
});

function secondsSince(startedMs: number): string {
  return ((performance.now() - startedMs) / 1_000).toFixed(1);
}

function tell(line: string): void {
  if (TELLS) process.stdout.write(`      ${line}\n`);
}
