import { expect } from "chai";
import { DynamoClient } from "../../../client/client.ts";
import { DynamoError } from "../../../client/errors.ts";
import type { Name } from "../../../client/options.ts";
import { ScriptedServer } from "./scripted-server.ts";
import { SmallStore } from "./small-store.ts";

describe("walks through the store", () => {
  let store: SmallStore;
  let client: DynamoClient;

  beforeEach(async () => {
    store = await SmallStore.start();
    client = new DynamoClient({ endpoints: [store.server.endpoint] });
  });
  afterEach(async () => {
    client.close();
    await store.server.stop();
  });

  async function keysOf(...of: Parameters<DynamoClient["keys"]>): Promise<Name[]> {
    const keys: Name[] = [];
    for await (const key of client.keys(...of)) keys.push(key);
    return keys.sort((a, b) => (a < b ? -1 : 1));
  }

  it("keys come page by page, as names that can be read again", async () => {
    const names = ["a/b", "alice", "ali+ce", "..", "ü", "with space", "x%2F"];
    for (const name of names) await client.putBlind("carts", name, name);
    await client.putBlind("carts", Buffer.from([0xff, 0]), "bytes");
    await client.putBlind("other", "alien", "v");
    const parts: number[] = [];
    const found = await keysOf("carts", { onProgress: (part) => void parts.push(part) });
    expect(found.filter((key) => typeof key === "string")).to.deep.equal(names.sort());
    const bytes = found.find((key) => typeof key !== "string");
    expect([...(bytes as Uint8Array)]).to.deep.equal([0xff, 0]);
    expect((await client.get("carts", bytes!)).text()).to.equal("bytes");
    expect(parts.length).to.be.greaterThan(1);
    expect(parts).to.deep.equal(parts.toSorted((a, b) => a - b));
    expect(parts.at(-1)).to.equal(1);
    expect(await keysOf("carts", { prefix: "ali" })).to.deep.equal(["ali+ce", "alice"]);
    expect(store.server.seen.at(-1)!.target).to.match(/^\/v1\/kv\/carts\?prefix=ali&/);
    expect((await client.bucket("carts").keys({ prefix: "ü" }).next()).value).to.equal("ü");
    expect(await keysOf("empty")).to.deep.equal([]);
  });

  it("progress is told after the keys that it covers", async () => {
    for (let i = 0; i < 8; i++) await client.putBlind("carts", `k${i}`, "v");
    let keys = 0;
    const counts: number[] = [];
    for await (const _ of client.keys("carts", { onProgress: () => void counts.push(keys) })) keys += 1;
    expect(counts[0]).to.be.greaterThan(0);
    expect(counts.at(-1)).to.equal(8);
  });

  it("a scan gives each key with all its values, and says where to go on", async () => {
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

  it("what is no page is an error, and never an empty list", async () => {
    for (const body of [
      "{}",
      "[]",
      '{"keys": ["a/b"], "scanned": 1}',
      '{"keys": [], "scanned": 1, "next": 7}',
    ]) {
      const proxy = await ScriptedServer.start(() => ({ status: 200, body }));
      const other = new DynamoClient({ endpoints: [proxy.endpoint] });
      const error = await other
        .keys("b")
        .next()
        .catch((failure: unknown) => failure);
      expect(error, body).to.be.instanceOf(DynamoError).and.include({ code: "invalid_response" });
      other.close();
      await proxy.stop();
    }
  });
});
