import { expect } from "chai";
import { setTimeout as pause } from "node:timers/promises";
import { endAtOnce } from "../faults/harness/node-signals.ts";
import { expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";

/** Expiry on real nodes with real clocks. The simulator checks that no fault resurrects an expired value. */
describe("cluster: values that expire: N=3 W=2 R=2, three real nodes", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);

  before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
  after(() => harness.remove());

  async function ask(node: number, method: string, target: string, body?: string): Promise<Response> {
    const url = `http://${nodes[node]!.client}/v1/kv/sessions/${target}`;
    const answer = await fetch(url, { method, ...(body === undefined ? {} : { body }) });
    await answer.arrayBuffer();
    return answer;
  }

  async function statuses(key: string): Promise<number[]> {
    return Promise.all(nodes.map(async (_, node) => (await ask(node, "GET", key)).status));
  }

  function expiresMs(answer: Response): number {
    return Date.parse(answer.headers.get("x-dynamo-expires") ?? "");
  }

  /** Sends a write and checks that its value expires `ttlMs` after some moment during the request. */
  async function expectTtl(ttlMs: number, write: () => Promise<Response>): Promise<Response> {
    const sentMs = Date.now();
    const response = await write();
    expect(response.status).to.equal(204);
    // The cluster's time may lag behind the wall clock, and a renewal may add a margin.
    expect(expiresMs(response)).to.be.within(sentMs + 0.9 * ttlMs, Date.now() + 1.1 * ttlMs);
    return response;
  }

  it("are shown by every node until their time, and by none afterwards", async () => {
    await expectTtl(600_000, () => ask(0, "PUT", "long?ttl_s=600", "v"));
    expect((await ask(0, "PUT", "short?ttl_s=1&w=3", "v")).status).to.equal(204);
    while ((await statuses("short")).some((status) => status !== 404)) await pause(50);
    expect(await statuses("long")).to.deep.equal([200, 200, 200]);
    expect((await ask(1, "PUT", "short", "again")).status).to.equal(204);
    expect(await statuses("short")).to.deep.equal([200, 200, 200]);
  });

  it("live longer when they are renewed, up to their greatest age", async () => {
    expect((await ask(0, "PUT", "kept?ttl_s=600&max_age_s=3600", "v")).status).to.equal(204);
    const renewed = await expectTtl(1_200_000, () => ask(1, "PATCH", "kept?ttl_s=1200"));
    for (const node of [0, 1, 2])
      expect(expiresMs(await ask(node, "GET", "kept"))).to.equal(expiresMs(renewed));
    const last = await ask(2, "PATCH", "kept?ttl_s=36000");
    expect([last.status, expiresMs(last) < Date.now() + 3_600_000]).to.deep.equal([204, true]);
    const more = await ask(0, "PATCH", "kept?ttl_s=36000");
    expect([more.status, expiresMs(more)], "it cannot live longer").to.deep.equal([204, expiresMs(last)]);
  });

  it("expire by the setting of their bucket where a put says nothing", async () => {
    expectCode(await harness.command(1, ["bucket", "set", "sessions", "--ttl", "30m"]), 0);
    await expectTtl(1_800_000, () => ask(0, "PUT", "default", "v"));
    expect((await ask(0, "PUT", "for-ever?ttl_s=0", "v")).headers.get("x-dynamo-expires")).to.equal(null);
    expectCode(await harness.command(1, ["bucket", "reset", "sessions"]), 0);
    expect((await ask(0, "PUT", "again", "v")).headers.get("x-dynamo-expires")).to.equal(null);
  });

  it("are one or none in a bucket that shows the latest, however many clients write at once", async () => {
    expectCode(await harness.command(3, ["bucket", "set", "logins", "--conflicts", "latest", "--ttl", "1h"]), 0);
    const at = (node: number, method: string, headers: Record<string, string> = {}) =>
      fetch(`http://${nodes[node]!.client}/v1/kv/logins/hot`, {
        method,
        headers,
        ...(method === "PUT" ? { body: `by ${node}` } : {}),
      });
    const all = async (method: string): Promise<number[]> =>
      (await Promise.all(nodes.map((_, node) => at(node, method)))).map(({ status }) => status);
    // The other nodes learn the setting slightly later. From then on, every response for this bucket has a
    // context.
    for (const node of [0, 1, 2])
      while (!(await at(node, "GET")).headers.has("x-dynamo-context")) await pause(50);
    const puts = await Promise.all(Array.from({ length: 60 }, (_, i) => at(i % 3, "PUT")));
    expect(new Set(puts.map(({ status }) => status))).to.deep.equal(new Set([204]));
    expect(await all("GET")).to.deep.equal([200, 200, 200]);
    const context = (await at(1, "GET")).headers.get("x-dynamo-context")!;
    expect((await at(0, "DELETE")).status).to.equal(204);
    expect((await at(2, "PUT", { "x-dynamo-context": context })).status).to.equal(204);
    expect(await all("GET"), "who has logged out stays out").to.deep.equal([404, 404, 404]);
    const list = await fetch(`http://${nodes[0]!.client}/v1/kv/logins`);
    expect(await list.json(), "and is in no list")
      .to.include({ scanned: 1 })
      .and.deep.include({ keys: [] });
    expect((await at(1, "PUT")).status).to.equal(204);
    expect(await all("GET"), "until the next login").to.deep.equal([200, 200, 200]);
  });

  it("stay deleted, though a renewal comes after the delete", async () => {
    expect((await ask(0, "PUT", "out?ttl_s=600", "v")).status).to.equal(204);
    expect((await ask(1, "DELETE", "out")).status).to.equal(204);
    expect((await ask(2, "PATCH", "out?ttl_s=600")).status).to.equal(404);
    expect(await statuses("out")).to.deep.equal([404, 404, 404]);
  });

  it("are not shown by a node that was dead when they expired", async () => {
    const put = await ask(0, "PUT", "missed?ttl_s=3", "v");
    await endAtOnce([nodes[2]!], "SIGKILL");
    await pause(expiresMs(put) - Date.now() + 100);
    expectCode(await harness.up("--nodes", "3"), 0);
    expect(await statuses("missed")).to.deep.equal([404, 404, 404]);
  });
});
