import "./harness/default-timeouts.ts";
import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { text } from "node:stream/consumers";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { dynamokv, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { StrictLoad } from "../support/load/strict-load.ts";

/**
 * Restores a three-node backup into five nodes and checks the result against the table in
 * docs/backups.md and with the history checker.
 */
describe("faults: restores", function () {
  this.timeout(240_000);
  const [three, five] = [new LocalClusterHarness(), new LocalClusterHarness()];
  const [sourceUrls, targetUrls] = [three.nodes(3), five.nodes(5)].map((nodes) =>
    nodes.map(({ client }) => `http://${client}`),
  ) as [string[], string[]];
  const location = path.join(three.directory, "backups");
  const loadOptions = { sessions: 4, maxThinkMs: 40, timeoutMs: 30_000 };
  const first = new StrictLoad({ name: "first", nodes: three.nodes(3), ...loadOptions });
  const source = new DynamoClient({ endpoints: sourceUrls, timeoutMs: 30_000 });
  const target = new DynamoClient({ endpoints: targetUrls, timeoutMs: 30_000 });
  const KEYS = ["unknown", "changed", "deleted", "raced"];
  const CASES = ["siblings", "last-write-wins"].flatMap((kind) =>
    [false, true].map((replaces) => ({
      bucket: `replaces-${replaces}${kind === "last-write-wins" ? ".lww" : ""}`,
      isLww: kind === "last-write-wins",
      replaces,
    })),
  );
  let puts = 0;

  /** A proxy that writes the key `raced` between the restore's get and its put. */
  const proxy = http.createServer(
    (request, response) => void forward(request, response).catch(() => response.destroy()),
  );

  async function forward(request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const { method, url = "", headers } = request;
    const body = await text(request);
    const { operations = [] } = JSON.parse(body || "{}") as {
      operations?: Record<"op" | "bucket" | "key", string>[];
    };
    for (const { op, bucket, key } of operations) {
      if (op === "put") puts += 1;
      if (op === "put" && key === "raced") await target.put(bucket, key, "new");
    }
    const upstream = http.request(
      targetUrls[0]! + url,
      { method, headers, agent: false },
      (upstreamResponse) =>
        upstreamResponse.pipe(response.writeHead(upstreamResponse.statusCode!, upstreamResponse.headers)),
    );
    upstream.on("error", () => response.destroy()).end(body);
  }

  function restore(extraFlags: readonly string[], killWhen = (): boolean => false) {
    const endpoint = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    const connectionFlags = ["--endpoint", endpoint, "--admin", `http://${five.nodes(1)[0]!.admin}`];
    return dynamokv(
      ["restore", "--from", location, "--unverified", "-o", "json", ...connectionFlags, ...extraFlags],
      {
        killWhen,
      },
    );
  }

  const readValues = async (bucket: string, key: string): Promise<string[]> =>
    (await target.get(bucket, key)).siblings.map((sibling) => sibling.text()).sort();

  before(async () => {
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    expectCode(await three.up(), 0);
    expectCode(await five.up("--nodes", "5"), 0);
    for (const { bucket, isLww } of CASES) {
      for (const key of KEYS) await source.putBlind(bucket, key, "old", { ttlSeconds: 3_600 });
      if (!isLww) await source.putBlind(bucket, "unknown", "old too");
    }
    await first.preload(1_500);
    first.start();
    await first.runFor(300);
    await first.stop();
    expectCode(await three.command(3, ["backup", "--to", location]), 0);
  });
  after(async () => {
    proxy.close().closeAllConnections();
    for (const client of [source, target]) client.close();
    await Promise.all([three.remove(), five.remove()]);
  });

  for (const { bucket, isLww, replaces } of CASES)
    it(`matches the documented table ${replaces ? "with --replace" : "by default"} in a bucket with ${isLww ? "last-write-wins" : "siblings"}`, async () => {
      await target.putBlind(bucket, "changed", "new");
      await target.delete(await target.putBlind(bucket, "deleted", "new"));
      if (replaces) await target.putBlind(bucket, "raced", "between");
      const flags = ["--bucket", bucket, ...(replaces ? ["--replace"] : [])];
      // The second round covers keys that have already received these writes.
      for (let round = 1; round <= 2; round++) {
        expectCode(await restore(flags), 0);
        expect(await Promise.all(KEYS.map((key) => readValues(bucket, key))), `round ${round}`).to.deep.equal(
          [
            isLww ? ["old"] : ["old", "old too"],
            replaces ? ["old"] : ["new"],
            replaces ? ["old"] : [],
            isLww ? ["new"] : ["new", "old"],
          ],
        );
        await target.put(bucket, "changed", "new");
        await target.delete(await target.get(bucket, "deleted"));
      }
      const readExpiry = async (client: DynamoClient): Promise<number> =>
        (await client.get(bucket, "unknown")).siblings
          .find((each) => each.text() === "old")!
          .expires!.getTime();
      expect(await readExpiry(target)).to.be.closeTo(await readExpiry(source), 60_000);
    });

  it("a restore that is killed three times under load loses no write from the backup or the clients", async () => {
    const second = new StrictLoad({ name: "second", nodes: five.nodes(5), ...loadOptions });
    second.start();
    try {
      for (let kills = 0; kills < 3; kills++) {
        const killAt = puts + 1;
        expect((await restore(["--bucket", "faults"], () => puts >= killAt)).code).to.equal(null);
      }
      expectCode(await restore(["--bucket", "faults"]), 0);
    } finally {
      await second.stop();
    }
    for (const load of [first, second]) expect(await load.verify(five.nodes(5))).to.deep.equal([]);
  });

  it("a restore into a live cluster loses and resurrects nothing while clients modify the same keys", async () => {
    const load = new StrictLoad({ name: "living", nodes: three.nodes(3), ...loadOptions });
    const liveBackups = path.join(three.directory, "living");
    await load.preload(100);
    load.start();
    try {
      expectCode(await three.command(3, ["backup", "--to", liveBackups]), 0);
      await load.runFor(400);
      const { out } = expectCode(await three.command(3, ["restore", "--from", liveBackups, "-o", "json"]), 0);
      const { changed, deleted } = JSON.parse(out) as { changed: number; deleted: number };
      expect(Math.min(changed, deleted), out).to.be.greaterThan(0);
    } finally {
      await load.stop();
    }
    expect([...load.violations, ...(await load.verify(three.nodes(3)))]).to.deep.equal([]);
  });
});
