import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { BATCH_OPERATIONS, BulkClient, indexesOf, inParallel } from "./bulk-client.ts";

const LOGOUTS = 10_000;
const WRITERS = 100;
const REFILL_MS = 60_000;
/**
 * A coordinator leaves at most three siblings, and a replica can hold the merge of three coordinators'
 * results.
 */
const MAX_SIBLINGS = 9;

describe("volume: concurrent writes in a last-write-wins bucket", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const http = new BulkClient();
  const node = (index: number) => nodes[index % nodes.length]!;

  before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
  after(() => Promise.all([http.close(), harness.remove()]));

  it(`${LOGOUTS} logouts are not undone by a concurrent touch and save`, async () => {
    const sessions = (batch: number, operation: object) =>
      http.batch(
        node(batch),
        indexesOf(batch).map((i) => ({ bucket: "sessions.lww", key: `s${i}`, ...operation })),
      );
    const batches = { count: LOGOUTS / BATCH_OPERATIONS, concurrency: 1 };
    const touches = { 204: 0, 404: 0 };
    await inParallel(batches, async (batch) => {
      const logins = await sessions(batch, {
        op: "put",
        value: "aW4=",
        ttlSeconds: 1_800,
        maxAgeSeconds: 9_000,
      });
      await inParallel({ count: BATCH_OPERATIONS, concurrency: 25 }, async (i) => {
        const at = `/v1/kv/sessions.lww/s${indexesOf(batch)[i]}?timeout_ms=20000` as const;
        const headers = { "x-dynamo-context": logins[i]!.context! };
        const jitter = (): Promise<void> => pause(Math.random() * 5);
        const [logout, touch, save] = await Promise.all([
          jitter().then(() => http.request(node(i), `DELETE ${at}`, i % 2 === 0 ? { headers } : {})),
          jitter().then(() => http.request(node(i + batch), `PATCH ${at}&ttl_s=3600`)),
          jitter().then(() =>
            http.request(node(batch), `PUT ${at}&ttl_s=3600&max_age_s=9000`, { headers, body: "saved" }),
          ),
        ]);
        expect([logout.status, save.status], logout.text + save.text).to.deep.equal([204, 204]);
        expect(touch.status, touch.text).to.be.oneOf([204, 404]);
        touches[touch.status as 204 | 404] += 1;
      });
    });
    expectCode(await harness.command(3, ["repair"]), 0);
    process.stdout.write(`      touch responses: ${JSON.stringify(touches)}\n`);
    await inParallel(batches, async (batch) => {
      const resurrected = (await sessions(batch, { op: "get" })).filter(
        ({ siblings }) => siblings!.length > 0,
      );
      expect(resurrected).to.deep.equal([]);
    });
  });

  it(`${WRITERS} clients overwrite one key: every put succeeds, and siblings do not accumulate`, async () => {
    const endMs = Date.now() + REFILL_MS;
    const stats = { puts: 0, peakSiblings: 0 };
    const refill = async (writer: number): Promise<void> => {
      const { status, text } = await http.request(
        node(writer),
        "PUT /v1/kv/sessions.lww/hot?ttl_s=600&timeout_ms=20000",
        { body: `${stats.puts++}` },
      );
      expect(status, text).to.equal(204);
    };
    await refill(0);
    const writing = inParallel({ count: WRITERS, concurrency: WRITERS }, async (writer) => {
      while (Date.now() < endMs) await refill(writer);
    });
    for (let poll = 0; Date.now() < endMs; poll++) {
      await pause(100);
      const response = await fetch(`http://${node(poll).admin}/admin/v1/replica/sessions.lww/hot`);
      stats.peakSiblings = Math.max(
        stats.peakSiblings,
        ((await response.json()) as AdminReplica).dots.length,
      );
    }
    await writing;
    process.stdout.write(`      ${JSON.stringify(stats)}\n`);
    expect(stats.peakSiblings).to.be.within(1, MAX_SIBLINGS);
  });
});
