import { statSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { countStoredRows } from "../support/real/stored-rows.ts";
import { BATCH_OPERATIONS, BATCHES_PER_NODE, BulkClient, indexesOf, inParallel } from "./bulk-client.ts";

const SESSIONS = 1_000_000;
const PER_SECOND = 1_500;
const TTL_S = 60;
const DOWNTIME_MS = 120_000;
const MAX_PURGE_MS = 600_000;
/** One in this many batches is read right after it expires, and another one is renewed. */
const SAMPLE_EVERY = 40;
/** The nodes learn each other's clocks from messages, so cluster time lags slightly. */
const CLOCK_LAG_MS = 1_000;
const value = Buffer.alloc(200, "s").toString("base64");

describe(`volume: ${SESSIONS} sessions with a ${TTL_S} s TTL on three nodes, one of which is down for a while`, () => {
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const http = new BulkClient();
  const stats = { readAfterExpiry: 0, visibleAfterExpiry: 0, renewed: 0, expiredEarly: 0 };
  const lanes = new Map<string, Promise<unknown>>();
  let serving = cluster.nodes;
  let lastExpiryMs = 0;
  let nextNode = 0;

  before(() => cluster.bootstrap());
  after(() => Promise.all([http.close(), cluster.remove()]));

  const session = (index: number) => ({ bucket: "sessions", key: `s${index}` });
  const put = { op: "put", value, context: "none", ttlSeconds: TTL_S, maxAgeSeconds: 10 * TTL_S };

  /**
   * Batches take turns in `BATCHES_PER_NODE` lanes for each node. Otherwise a client that has fallen behind sends 2,400
   * puts at once. The nodes shed some of most batches, and the retries of those batches keep them overloaded.
   */
  function send(batch: number, operation: object) {
    const turn = nextNode++;
    const node = serving[turn % serving.length]!;
    const lane = `${node.client} ${Math.floor(turn / serving.length) % BATCHES_PER_NODE}`;
    const operations = indexesOf(batch).map((index) => ({ ...session(index), ...operation }));
    const results = Promise.allSettled([lanes.get(lane) ?? Promise.resolve()]).then(() =>
      http.batch(node, operations),
    );
    lanes.set(lane, results);
    return results;
  }

  const countVisible = async (batch: number): Promise<number> =>
    (await send(batch, { op: "get" })).filter(({ siblings }) => siblings!.length > 0).length;

  /** Returns the expiry times of the batch's sessions. */
  async function write(batch: number, operation: object): Promise<number[]> {
    const results = await send(batch, operation);
    expect(results.filter(({ status }) => status !== 204)).to.deep.equal([]);
    const expiriesMs = results.map(({ expires }) => Date.parse(expires!));
    lastExpiryMs = Math.max(lastExpiryMs, ...expiriesMs);
    return expiriesMs;
  }

  async function checkExpiry(batch: number, expiriesMs: readonly number[]): Promise<void> {
    await pause(Math.max(...expiriesMs) + CLOCK_LAG_MS - Date.now());
    const count = await countVisible(batch);
    stats.visibleAfterExpiry += count;
    stats.readAfterExpiry += BATCH_OPERATIONS;
  }

  /** The new TTL is long enough for an expiry sweep to visit the rows at their original expiry time. */
  async function checkRenewal(batch: number): Promise<void> {
    await pause((TTL_S / 2) * 1_000);
    const expiriesMs = await write(batch, { op: "renew", ttlSeconds: 3 * TTL_S });
    await pause(Math.min(...expiriesMs) - 30_000 - Date.now());
    const count = await countVisible(batch);
    stats.expiredEarly += BATCH_OPERATIONS - count;
    stats.renewed += BATCH_OPERATIONS;
    await checkExpiry(batch, expiriesMs);
  }

  async function killAndRestart(afterMs: number): Promise<void> {
    await pause(afterMs);
    serving = cluster.nodes.slice(1);
    // Let its in-flight batches finish first, because this client does not fail over.
    await pause(10_000);
    await cluster.nodes[0]!.terminate("SIGKILL");
    await pause(DOWNTIME_MS);
    await cluster.nodes[0]!.start();
    serving = cluster.nodes;
  }

  it("no session is visible after it expires, and no renewed session expires early", async () => {
    const startMs = Date.now();
    const lengthMs = (SESSIONS / PER_SECOND) * 1_000;
    const count = SESSIONS / BATCH_OPERATIONS;
    const checks = [killAndRestart(lengthMs / 4)];
    await inParallel({ count, concurrency: 24 }, async (batch) => {
      await pause(Math.max(0, startMs + (lengthMs * batch) / count - Date.now()));
      const expiriesMs = await write(batch, put);
      if (batch % SAMPLE_EVERY === 0) checks.push(checkExpiry(batch, expiriesMs));
      // Later renewals would postpone the last expiry and give the sweeps extra time.
      if (batch % SAMPLE_EVERY === 1 && batch < 0.75 * count) checks.push(checkRenewal(batch));
    });
    const perSecond = Math.round((SESSIONS / (Date.now() - startMs)) * 1_000);
    await Promise.all(checks);
    process.stdout.write(`      ${perSecond} puts per second; ${JSON.stringify(stats)}\n`);
    expect(stats).to.include({ visibleAfterExpiry: 0, expiredEarly: 0 });
  });

  it("all rows are deleted from every disk after the last expiry", async () => {
    const rows = (): number[] =>
      cluster.nodes.flatMap(({ dataDir }) =>
        ["data.db", "hints.db"].map((file) => countStoredRows(path.join(dataDir, file))),
      );
    while (rows().some((count) => count > 0) && Date.now() < lastExpiryMs + MAX_PURGE_MS) await pause(2_000);
    process.stdout.write(
      `      ${Math.round((Date.now() - lastExpiryMs) / 1_000)} s after the last expiry\n`,
    );
    expect(rows()).to.deep.equal([0, 0, 0, 0, 0, 0]);
  });

  it("later writes reuse the freed space", async () => {
    const before = cluster.nodes.map(dataBytes);
    await http.fill(cluster.nodes, SESSIONS / 20, (index) => ({ ...session(SESSIONS + index), ...put }));
    // A graceful stop checkpoints the WAL into the database file.
    await Promise.all(cluster.nodes.map((node) => node.terminate("SIGTERM")));
    process.stdout.write(`      bytes of data.db: ${before.join(", ")}\n`);
    expect(cluster.nodes.map(dataBytes)).to.deep.equal(before);
  });
});

function dataBytes({ dataDir }: FaultNode): number {
  return statSync(path.join(dataDir, "data.db")).size;
}
