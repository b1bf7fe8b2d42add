import { statSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { FaultCluster } from "../faults/harness/fault-cluster.ts";
import type { FaultNode } from "../faults/harness/fault-node.ts";
import { storedRows } from "../faults/stored-rows.ts";
import { BATCH_OPERATIONS, BulkClient, indexesOf, inParallel } from "./bulk-client.ts";

const SESSIONS = 1_000_000;
const PER_SECOND = 1_500;
const LIFE_S = 60;
const AWAY_MS = 120_000;
const MAX_GONE_MS = 600_000;
/** One in this many batches is read right after it expires, and another one is renewed. */
const WATCHED_EVERY = 40;
/** The nodes learn each other's clocks from messages, so cluster time lags slightly. */
const CLOCK_MS = 1_000;
const value = Buffer.alloc(200, "s").toString("base64");

describe(`volume: ${SESSIONS} sessions of ${LIFE_S} s on three nodes, of which one is dead for a while`, () => {
  const cluster = new FaultCluster({ members: 3, spares: 0 });
  const http = new BulkClient();
  const seen = { readAfterEnd: 0, shownAfterEnd: 0, renewed: 0, endedEarly: 0 };
  let serving = cluster.nodes;
  let lastEndMs = 0;
  let turn = 0;

  before(() => cluster.form());
  after(() => Promise.all([http.close(), cluster.remove()]));

  const session = (index: number) => ({ bucket: "sessions", key: `s${index}` });
  const put = { op: "put", value, ttlSeconds: LIFE_S, maxAgeSeconds: 10 * LIFE_S };
  const send = (batch: number, operation: object) =>
    http.batch(
      serving[turn++ % serving.length]!,
      indexesOf(batch).map((index) => ({ ...session(index), ...operation })),
    );
  const shown = async (batch: number): Promise<number> =>
    (await send(batch, { op: "get" })).filter(({ siblings }) => siblings!.length > 0).length;

  /** Returns the expiry times of the batch's sessions. */
  async function write(batch: number, operation: object): Promise<number[]> {
    const results = await send(batch, operation);
    expect(results.filter(({ status }) => status !== 204)).to.deep.equal([]);
    const endsMs = results.map(({ expires }) => Date.parse(expires!));
    lastEndMs = Math.max(lastEndMs, ...endsMs);
    return endsMs;
  }

  async function watchEnd(batch: number, endsMs: readonly number[]): Promise<void> {
    await pause(Math.max(...endsMs) + CLOCK_MS - Date.now());
    const count = await shown(batch);
    seen.shownAfterEnd += count;
    seen.readAfterEnd += BATCH_OPERATIONS;
  }

  /** The new TTL is long enough for an expiry sweep to visit the rows at their original expiry time. */
  async function watchRenewal(batch: number): Promise<void> {
    await pause((LIFE_S / 2) * 1_000);
    const endsMs = await write(batch, { op: "renew", ttlSeconds: 3 * LIFE_S });
    await pause(Math.min(...endsMs) - 30_000 - Date.now());
    const count = await shown(batch);
    seen.endedEarly += BATCH_OPERATIONS - count;
    seen.renewed += BATCH_OPERATIONS;
    await watchEnd(batch, endsMs);
  }

  async function killForAWhile(afterMs: number): Promise<void> {
    await pause(afterMs);
    serving = cluster.nodes.slice(1);
    // Let its in-flight batches finish first, because this client does not fail over.
    await pause(10_000);
    await cluster.nodes[0]!.end("SIGKILL");
    await pause(AWAY_MS);
    await cluster.nodes[0]!.start();
    serving = cluster.nodes;
  }

  it("none is shown after its end, and none that was renewed ends early", async () => {
    const startMs = Date.now();
    const lengthMs = (SESSIONS / PER_SECOND) * 1_000;
    const count = SESSIONS / BATCH_OPERATIONS;
    const watches = [killForAWhile(lengthMs / 4)];
    await inParallel({ count, atOnce: 24 }, async (batch) => {
      await pause(Math.max(0, startMs + (lengthMs * batch) / count - Date.now()));
      const endsMs = await write(batch, put);
      if (batch % WATCHED_EVERY === 0) watches.push(watchEnd(batch, endsMs));
      // Later renewals would postpone the last expiry and give the sweeps extra time.
      if (batch % WATCHED_EVERY === 1 && batch < 0.75 * count) watches.push(watchRenewal(batch));
    });
    const perSecond = Math.round((SESSIONS / (Date.now() - startMs)) * 1_000);
    await Promise.all(watches);
    process.stdout.write(`      ${perSecond} puts a second; ${JSON.stringify(seen)}\n`);
    expect(seen).to.include({ shownAfterEnd: 0, endedEarly: 0 });
  });

  it("all are gone from every disk after the last expiry", async () => {
    const rows = (): number[] =>
      cluster.nodes.flatMap(({ dataDir }) =>
        ["data.db", "hints.db"].map((file) => storedRows(path.join(dataDir, file))),
      );
    while (rows().some((count) => count > 0) && Date.now() < lastEndMs + MAX_GONE_MS) await pause(2_000);
    process.stdout.write(`      ${Math.round((Date.now() - lastEndMs) / 1_000)} s after the last expiry\n`);
    expect(rows()).to.deep.equal([0, 0, 0, 0, 0, 0]);
  });

  it("later writes take their space", async () => {
    const before = cluster.nodes.map(dataBytes);
    await http.fill(cluster.nodes, SESSIONS / 20, (index) => ({ ...session(SESSIONS + index), ...put }));
    // A graceful stop checkpoints the WAL into the database file.
    await Promise.all(cluster.nodes.map((node) => node.end("SIGTERM")));
    process.stdout.write(`      bytes of data.db: ${before.join(", ")}\n`);
    expect(cluster.nodes.map(dataBytes)).to.deep.equal(before);
  });
});

function dataBytes({ dataDir }: FaultNode): number {
  return statSync(path.join(dataDir, "data.db")).size;
}
