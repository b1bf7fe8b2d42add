import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { BATCH_OPERATIONS, BulkClient, indexesOf, inParallel } from "./bulk-client.ts";

const LOGOUTS = 10_000;
const WRITERS = 100;
const REFILL_MS = 60_000;
/**
 * A coordinator leaves at most three siblings, and a replica can hold the merge of three coordinators'
 * results.
 */
const MAX_SIBLINGS = 9;

describe("volume: writes that race in a bucket that shows the latest value", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const http = new BulkClient();
  const node = (index: number) => nodes[index % nodes.length]!;

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    expectCode(await harness.command(3, ["bucket", "set", "sessions", "--conflicts", "latest"]), 0);
    // A node that knows the setting returns a context even for a missing key.
    for (const { client } of nodes)
      while (!(await fetch(`http://${client}/v1/kv/sessions/none`)).headers.has("x-dynamo-context"))
        await pause(50);
  });
  after(() => Promise.all([http.close(), harness.remove()]));

  it(`${LOGOUTS} sessions stay out, though a touch and a save come at the moment of the logout`, async () => {
    const sessions = (batch: number, operation: object) =>
      http.batch(
        node(batch),
        indexesOf(batch).map((i) => ({ bucket: "sessions", key: `s${i}`, ...operation })),
      );
    const batches = { count: LOGOUTS / BATCH_OPERATIONS, atOnce: 1 };
    const touches = { 204: 0, 404: 0 };
    await inParallel(batches, async (batch) => {
      const logins = await sessions(batch, {
        op: "put",
        value: "aW4=",
        ttlSeconds: 1_800,
        maxAgeSeconds: 9_000,
      });
      await inParallel({ count: BATCH_OPERATIONS, atOnce: 25 }, async (i) => {
        const at = `/v1/kv/sessions/s${indexesOf(batch)[i]}?timeout_ms=20000` as const;
        const headers = { "x-dynamo-context": logins[i]!.context! };
        const soon = (): Promise<void> => pause(Math.random() * 5);
        const [logout, touch, save] = await Promise.all([
          soon().then(() => http.ask(node(i), `DELETE ${at}`, i % 2 === 0 ? { headers } : {})),
          soon().then(() => http.ask(node(i + batch), `PATCH ${at}&ttl_s=3600`)),
          soon().then(() => http.ask(node(batch), `PUT ${at}&ttl_s=3600`, { headers, body: "saved" })),
        ]);
        expect([logout.status, save.status], logout.text + save.text).to.deep.equal([204, 204]);
        expect(touch.status, touch.text).to.be.oneOf([204, 404]);
        touches[touch.status as 204 | 404] += 1;
      });
    });
    expectCode(await harness.command(3, ["repair"]), 0);
    process.stdout.write(`      answers to the touches: ${JSON.stringify(touches)}\n`);
    await inParallel(batches, async (batch) => {
      const back = (await sessions(batch, { op: "get" })).filter(({ siblings }) => siblings!.length > 0);
      expect(back).to.deep.equal([]);
    });
  });

  it(`${WRITERS} clients refill one key: each is answered with 204, and siblings do not pile up`, async () => {
    const endMs = Date.now() + REFILL_MS;
    const seen = { puts: 0, mostSiblings: 0 };
    const refill = async (writer: number): Promise<void> => {
      const { status, text } = await http.ask(
        node(writer),
        "PUT /v1/kv/sessions/hot?ttl_s=600&timeout_ms=20000",
        { body: `${seen.puts++}` },
      );
      expect(status, text).to.equal(204);
    };
    await refill(0);
    const writing = inParallel({ count: WRITERS, atOnce: WRITERS }, async (writer) => {
      while (Date.now() < endMs) await refill(writer);
    });
    for (let look = 0; Date.now() < endMs; look++) {
      await pause(100);
      const answer = await fetch(`http://${node(look).admin}/admin/v1/replica/sessions/hot`);
      seen.mostSiblings = Math.max(seen.mostSiblings, ((await answer.json()) as AdminReplica).dots.length);
    }
    await writing;
    process.stdout.write(`      ${JSON.stringify(seen)}\n`);
    expect(seen.mostSiblings).to.be.within(1, MAX_SIBLINGS);
  });
});
