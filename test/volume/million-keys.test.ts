import { once } from "node:events";
import { setTimeout as pause } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { expect } from "chai";
import { AdminClient } from "../../client/admin.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { fetchRing } from "../support/load/ring-change-load.ts";
import { BulkClient } from "./bulk-client.ts";
import type { LoadJob } from "./other-clients.ts";

const KEYS = Number(process.env["SCAN_KEYS"] ?? "1000000");
const LOAD_SECONDS = 30;
const value = Buffer.alloc(100, "v").toString("base64");

describe(`volume: a scan of ${KEYS} keys while two nodes join three`, () => {
  const cluster = new FaultCluster({ members: 3, unjoined: 2 });
  const http = new BulkClient();
  const timesSeen = new Uint8Array(KEYS);
  const scan = { after: "", isOver: false, keys: 0, pages: 0, rejected: 0 };

  before(async () => {
    await cluster.bootstrap();
    await http.fill(cluster.members, KEYS, (index) => ({
      op: "put",
      bucket: "all",
      key: String(index),
      value,
      context: "none",
    }));
  });
  after(() => Promise.all([http.close(), cluster.remove()]));

  async function scanWhile(shouldContinue: () => boolean): Promise<void> {
    while (!scan.isOver && shouldContinue()) {
      const node = cluster.members[scan.pages++ % cluster.members.length]!;
      const { status, text } = await http.request(node, `GET /v1/scan?bucket=all${scan.after}`);
      if (status === 503 && scan.rejected++ < 100) continue;
      expect(status, text.slice(0, 300)).to.equal(200);
      const { records, next } = JSON.parse(text) as { records: { key: string }[]; next?: string };
      for (const { key } of records) timesSeen[Number(key)]! += 1;
      scan.keys += records.length;
      scan.after = `&after=${next}`;
      scan.isOver = next === undefined;
    }
  }

  /** Scans while other clients generate load, and prints the scan rate and their p99 latency. */
  async function scanUnderLoad(): Promise<void> {
    const others = new Worker(new URL("other-clients.ts", import.meta.url));
    const baseUrls = cluster.members.map(({ client }) => `http://${client}`);
    const startedMs = Date.now();
    try {
      others.postMessage({ baseUrls, seconds: LOAD_SECONDS, keys: KEYS } satisfies LoadJob);
      // Leave the remaining keys for the scan across the ring change.
      const scanning = scanWhile(
        () => Date.now() < startedMs + LOAD_SECONDS * 1_000 && scan.keys < 0.5 * KEYS,
      );
      const [[p99Ms], scannedMs] = await Promise.all([
        once(others, "message"),
        scanning.then(() => Date.now() - startedMs),
      ]);
      expect(p99Ms, "a request of another client failed").to.be.below(Infinity);
      const perSecond = Math.round((1_000 * scan.keys) / scannedMs);
      process.stdout.write(
        `      ${perSecond} keys/s; p99 of other clients: ${Math.round(p99Ms as number)} ms\n`,
      );
    } finally {
      await others.terminate();
    }
  }

  const isTransferring = async (): Promise<boolean> =>
    (await fetchRing(cluster.nodes[0]!))?.change?.phase === "transfer";

  it("starts the join", async () => {
    const [first] = cluster.nodes;
    const admin = new AdminClient({
      endpoint: `http://${first!.admin}`,
      token: cluster.token,
      timeoutMs: 30_000,
    });
    const joining = cluster.nodes.slice(3).map((node) => cluster.idOf(node));
    const { epoch } = (await fetchRing(first!))!;
    await admin
      .beginRingChange({ changeId: "join", type: "join", epoch, joining })
      .finally(() => admin.close());
    expect(await isTransferring()).to.equal(true);
  });

  it("fails no request of other clients", async () => {
    await scanUnderLoad();
  });

  it("returns every key exactly once, although the owners change midway", async () => {
    await scanWhile(() => scan.keys < 0.6 * KEYS);
    while (await isTransferring()) {
      const { pages } = scan;
      await scanWhile(() => scan.pages === pages && scan.keys < 0.9 * KEYS);
      await pause(1_000);
    }
    const keysAtCutover = scan.keys;
    await scanWhile(() => true);
    process.stdout.write(
      `      ${scan.pages} pages, ${scan.rejected} rejected; ${keysAtCutover} keys before the cutover\n`,
    );
    expect(timesSeen.filter((times) => times !== 1).length).to.equal(0);
    expect((await fetchRing(cluster.nodes[0]!))?.members).to.have.length(5);
  });
});
