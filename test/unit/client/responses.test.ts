import { expect } from "chai";
import { DynamoClient } from "../../../client/client.ts";
import { DynamoError } from "../../../client/errors.ts";
import type { Name } from "../../../client/options.ts";
import { ScriptedServer } from "../../support/clients/scripted-server.ts";
import { TestStore } from "../../support/clients/test-store.ts";

describe("scans and key listings", () => {
  let store: TestStore;
  let client: DynamoClient;

  beforeEach(async () => {
    store = await TestStore.start();
    client = new DynamoClient({ endpoints: [store.server.endpoint] });
  });
  afterEach(async () => {
    client.close();
    await store.stop();
  });

  async function keysOf(...args: Parameters<DynamoClient["keys"]>): Promise<Name[]> {
    const keys: Name[] = [];
    for await (const key of client.keys(...args)) keys.push(key);
    return keys.sort((a, b) => (a < b ? -1 : 1));
  }

  it("keys() paginates a bucket and yields keys that get() accepts", async () => {
    const names = ["a/b", "alice", "ali+ce", "..", "ü", "with space", "x%2F"];
    for (const name of names) await client.putBlind("carts", name, name);
    await client.putBlind("carts", Buffer.from([0xff, 0]), "bytes");
    await client.putBlind("other", "alien", "v");
    const fractions: number[] = [];
    const found = await keysOf("carts", { onProgress: (fraction) => void fractions.push(fraction) });
    expect(found.filter((key) => typeof key === "string")).to.deep.equal(names.sort());
    const bytes = found.find((key) => typeof key !== "string");
    expect([...(bytes as Uint8Array)]).to.deep.equal([0xff, 0]);
    expect((await client.get("carts", bytes!)).text()).to.equal("bytes");
    expect(fractions.length).to.be.greaterThan(1);
    expect(fractions).to.deep.equal(fractions.toSorted((a, b) => a - b));
    expect(fractions.at(-1)).to.equal(1);
    expect(await keysOf("carts", { prefix: "ali" })).to.deep.equal(["ali+ce", "alice"]);
    expect(store.server.requests.at(-1)!.target).to.match(/^\/v1\/kv\/carts\?prefix=ali&/);
    expect((await client.bucket("carts").keys({ prefix: "ü" }).next()).value).to.equal("ü");
    expect(await keysOf("empty")).to.deep.equal([]);
  });

  it("ends a listing within a page when its signal is aborted", async () => {
    for (let i = 0; i < 20; i++) await client.putBlind("carts", `k${i}`, "v");
    for (const method of ["keys", "entries"] as const) {
      const controller = new AbortController();
      const listing = client[method]("carts", { signal: controller.signal });
      await listing.next();
      controller.abort();
      expect(await listing.next().catch((error: unknown) => error)).to.include({ code: "aborted" });
    }
  });

  it("reports progress after the keys that it covers", async () => {
    for (let i = 0; i < 8; i++) await client.putBlind("carts", `k${i}`, "v");
    let keys = 0;
    const counts: number[] = [];
    for await (const _ of client.keys("carts", { onProgress: () => void counts.push(keys) })) keys += 1;
    expect(counts[0]).to.be.greaterThan(0);
    expect(counts.at(-1)).to.equal(8);
  });

  it("scan returns each key with all its values, and a cursor for the next page", async () => {
    for (let i = 0; i < 8; i++) await client.putBlind(`b${i % 2}`, `k${i}`, { i }, { ttlSeconds: 60 });
    await client.putBlind("b0", "k0", "second");
    const seen: string[] = [];
    let after: string | undefined;
    do {
      const page = await client.scan({ after, bucket: "b0" });
      for (const { key, siblings } of page.items) {
        seen.push(`${String(key)}:${siblings.length}`);
        expect(siblings[0]!.expires!.getTime()).to.be.greaterThan(Date.now());
      }
      after = page.next;
    } while (after !== undefined);
    expect(seen.sort()).to.deep.equal(["k0:2", "k2:1", "k4:1", "k6:1"]);
    const { items } = await client.scanKeys({ bucket: "b0" });
    for (const item of items) expect(Object.keys(item)).to.deep.equal(["bucket", "key"]);
  });

  it("treats a malformed page as an error, never as an empty list", async () => {
    for (const body of [
      "{}",
      "[]",
      '{"keys": ["a/b"], "progress": 1}',
      '{"keys": [], "progress": 1, "next": 7}',
    ]) {
      const proxy = await ScriptedServer.start(() => ({ status: 200, body }));
      const other = new DynamoClient({ endpoints: [proxy.endpoint] });
      const error = await other
        .keys("b")
        .next()
        .catch((thrown: unknown) => thrown);
      expect(error, body).to.be.instanceOf(DynamoError).and.include({ code: "invalid_response" });
      other.close();
      await proxy.stop();
    }
  });
});
