import { expect } from "chai";
import { setTimeout as pause } from "node:timers/promises";
import { expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

/** Expiry on real nodes with real clocks. The simulator checks that no fault resurrects an expired value. */
describe("cluster: values with a TTL", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(3);

  async function send(node: number, method: string, target: string, body?: string): Promise<Response> {
    const url = `http://${nodes[node]!.client}/v1/kv/sessions/${target}`;
    const response = await fetch(url, { method, ...(body === undefined ? {} : { body }) });
    await response.arrayBuffer();
    return response;
  }

  async function statuses(key: string): Promise<number[]> {
    return Promise.all(nodes.map(async (_, node) => (await send(node, "GET", key)).status));
  }

  function expiresMs(response: Response): number {
    return Date.parse(response.headers.get("x-dynamo-expires") ?? "");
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

  it("are visible on every node until they expire, and on none afterward", async () => {
    await expectTtl(600_000, () => send(0, "PUT", "long?ttl_s=600", "v"));
    expect((await send(0, "PUT", "short?ttl_s=1&w=3", "v")).status).to.equal(204);
    while ((await statuses("short")).some((status) => status !== 404)) await pause(50);
    expect(await statuses("long")).to.deep.equal([200, 200, 200]);
    expect((await send(1, "PUT", "short", "again")).status).to.equal(204);
    expect(await statuses("short")).to.deep.equal([200, 200, 200]);
  });

  it("cannot be renewed without a maximum age, and the error says so", async () => {
    expect((await send(0, "PUT", "fixed?ttl_s=600", "v")).status).to.equal(204);
    expect((await send(1, "PATCH", "fixed?ttl_s=60")).status, "enough time is left").to.equal(204);
    const response = await fetch(`http://${nodes[1]!.client}/v1/kv/sessions/fixed?ttl_s=3600`, {
      method: "PATCH",
    });
    expect(response.status).to.equal(409);
    expect(await response.text()).to.match(/not_renewable.*maximum age/);
  });

  it("are neither read nor deleted by a request with a TTL, which would have no effect", async () => {
    for (const method of ["GET", "DELETE"])
      expect((await send(0, method, "k?ttl_s=60")).status).to.equal(400);
  });

  it("can be renewed up to their maximum age", async () => {
    expect((await send(0, "PUT", "kept?ttl_s=600&max_age_s=3600", "v")).status).to.equal(204);
    const renewed = await expectTtl(1_200_000, () => send(1, "PATCH", "kept?ttl_s=1200"));
    for (const node of [0, 1, 2])
      expect(expiresMs(await send(node, "GET", "kept"))).to.equal(expiresMs(renewed));
    const last = await send(2, "PATCH", "kept?ttl_s=36000");
    expect([last.status, expiresMs(last) < Date.now() + 3_600_000]).to.deep.equal([204, true]);
    const more = await send(0, "PATCH", "kept?ttl_s=36000");
    expect(more.status, "the maximum age is reached").to.equal(409);
  });

  it("use the bucket's TTL if the put specifies none", async () => {
    expectCode(await harness.cli(1, ["bucket", "set", "sessions", "--ttl", "30m"]), 0);
    await expectTtl(1_800_000, () => send(0, "PUT", "default", "v"));
    expect((await send(0, "PUT", "for-ever?ttl_s=0", "v")).headers.get("x-dynamo-expires")).to.equal(null);
    expectCode(await harness.cli(1, ["bucket", "reset", "sessions"]), 0);
    expect((await send(0, "PUT", "again", "v")).headers.get("x-dynamo-expires")).to.equal(null);
  });

  it("have no visible siblings in a last-write-wins bucket, however many clients write concurrently", async () => {
    const at = (node: number, method: string, headers: Record<string, string> = {}) =>
      fetch(`http://${nodes[node]!.client}/v1/kv/contended.lww/hot`, {
        method,
        headers,
        ...(method === "PUT" ? { body: `by ${node}` } : {}),
      });
    const all = async (method: string): Promise<number[]> =>
      (await Promise.all(nodes.map((_, node) => at(node, method)))).map(({ status }) => status);
    const puts = await Promise.all(Array.from({ length: 60 }, (_, i) => at(i % 3, "PUT")));
    expect(new Set(puts.map(({ status }) => status))).to.deep.equal(new Set([204]));
    expect(await all("GET")).to.deep.equal([200, 200, 200]);
    const context = (await at(1, "GET")).headers.get("x-dynamo-context")!;
    expect((await at(0, "DELETE")).status).to.equal(204);
    expect((await at(2, "PUT", { "x-dynamo-context": context })).status).to.equal(204);
    expect(await all("GET"), "a write with a context from before the delete is ignored").to.deep.equal([
      404, 404, 404,
    ]);
    for (let query: string | undefined = ""; query !== undefined;) {
      const list = await fetch(`http://${nodes[0]!.client}/v1/kv/contended.lww${query}`);
      const { keys, next } = (await list.json()) as { keys: unknown[]; next?: string };
      expect(keys, "the key is not listed").to.deep.equal([]);
      query = next && `?after=${next}`;
    }
    expect((await at(1, "PUT")).status).to.equal(204);
    expect(await all("GET"), "a put without a context is visible").to.deep.equal([200, 200, 200]);
  });

  it("stay deleted if a renewal follows the delete", async () => {
    expect((await send(0, "PUT", "out?ttl_s=600", "v")).status).to.equal(204);
    expect((await send(1, "DELETE", "out")).status).to.equal(204);
    expect((await send(2, "PATCH", "out?ttl_s=600")).status).to.equal(404);
    expect(await statuses("out")).to.deep.equal([404, 404, 404]);
  });
});
