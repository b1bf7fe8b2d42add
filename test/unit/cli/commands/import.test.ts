import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { errorResponse } from "../../client/scripted-server.ts";
import { FakeStores } from "../fake-stores.ts";

describe("dynamokv export and import", () => {
  let stores: FakeStores;
  let file = "";

  beforeEach(() => {
    stores = new FakeStores();
    file = path.join(stores.directory, "store.jsonl");
  });
  afterEach(() => stores.close());

  it("an export and import preserve values, content types and expiry times", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (let i = 0; i < 10; i++) await from.client.putBlind("carts", `k${i}`, { i });
    await from.client.putBlind("carts", "k1", Buffer.from([0, 255]));
    await from.client.putBlind("sessions", "s", "in", { ttlSeconds: 600 });
    expect(await from.run("export", file)).to.include({ code: 0 });
    expect(await to.run("import", file)).to.include({ code: 0, out: "imported 11 keys\n" });
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
    const types = (await to.client.get("carts", "k1")).siblings.map(({ contentType }) => contentType);
    expect(types.sort()).to.deep.equal(["application/json", "application/octet-stream"]);
    const { expires } = (await to.client.get("sessions", "s")).siblings[0]!;
    expect(expires!.getTime() - Date.now()).to.be.within(500_000, 601_000);
    const putsWithoutTtl = to.store.server.requests.filter(({ target }) =>
      /^\/v1\/kv\/carts\/.*[?&]ttl_s=0&/.test(target),
    );
    expect(putsWithoutTtl).to.have.length(11);
    const puts = to.store.server.requests.filter(({ method }) => method === "PUT").length;
    expect((await to.run("import", file)).out).to.equal("imported 0 keys\n11 already present\n");
    expect(to.store.server.requests.filter(({ method }) => method === "PUT")).to.have.length(puts);
  });

  it("import skips keys changed or deleted since the export, unless --replace is given", async () => {
    const { store, client, run } = await stores.start();
    for (const key of ["kept", "changed", "deleted"]) await client.putBlind("b", key, "old");
    await run("export", file);
    await client.update("b", "changed", () => "new");
    await client.delete(await client.get("b", "deleted"));
    const { out } = await run("import", file);
    expect(out).to.match(
      /^imported 0 keys\n1 already present\n1 skipped: different values.*\n1 skipped: deleted.*\n.*--replace/,
    );
    expect(store.liveValues()).to.deep.equal({ "b/changed": ["new"], "b/kept": ["old"] });
    const replaced = await run("import", file, "--replace", "-o", "json");
    expect(JSON.parse(replaced.out)).to.include({ stored: 2, same: 1 });
    expect(store.liveValues()).to.deep.equal({
      "b/changed": ["old"],
      "b/deleted": ["old"],
      "b/kept": ["old"],
    });
  });

  it("import into a last-write-wins bucket writes only the latest value and skips deleted keys", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (const key of ["in", "out"]) await from.client.putBlind("sessions", key, "first");
    await pause(2);
    await from.client.putBlind("sessions", "in", "second");
    await from.run("export", file);
    to.store.alwaysHasContext = true;
    await to.client.delete(await to.client.putBlind("sessions", "out", "here"));
    expect((await to.run("import", file)).out).to.match(/^imported 1 keys\n1 skipped: deleted/);
    expect(to.store.liveValues()).to.deep.equal({ "sessions/in": ["second"] });
    const put = to.store.server.requests.findLast(({ method }) => method === "PUT");
    expect(put?.headers["x-dynamo-context"], "a concurrent delete wins").to.equal("nothing");
    const writtenMs = Date.parse(from.store.rows.get("sessions/in")!.siblings[1]!.modified!);
    expect(put?.target, "a concurrent put wins").to.include(`modified_ms=${writtenMs}`);
    expect((await to.run("import", file)).out).to.match(/^imported 0 keys\n1 already present/);
  });

  it("import completes a partially imported key, but does not reopen a resolved conflict", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (const value of ["one", "two"]) await from.client.putBlind("b", "conflict", value);
    await from.run("export", file);
    to.store.intercept = ({ method, body }) =>
      method === "PUT" && body.toString() === "two" ? { status: 404, body: "not a node" } : undefined;
    expect((await to.run("import", file)).code).to.equal(1);
    expect(to.store.liveValues()).to.deep.equal({ "b/conflict": ["one"] });
    to.store.intercept = () => undefined;
    expect((await to.run("import", file)).out).to.equal("imported 1 keys\n");
    expect(to.store.liveValues()).to.deep.equal({ "b/conflict": ["one", "two"] });
    await to.client.update("b", "conflict", () => "one");
    expect((await to.run("import", file)).out).to.match(/1 skipped: different values/);
    expect(to.store.liveValues()).to.deep.equal({ "b/conflict": ["one"] });
  });

  it("reports the number of an invalid line, and continues after a rejected key", async () => {
    const { store, run } = await stores.start();
    const line = (key: string): string =>
      JSON.stringify({ bucket: "b", key, siblings: [{ value: "dg==", contentType: "text/plain" }] });
    writeFileSync(file, `${line("one")}\n${line("large")}\n{"bucket": "b"}\n`);
    store.intercept = ({ method, target }) =>
      method === "PUT" && target.includes("large")
        ? errorResponse(413, { code: "value_too_large" })
        : undefined;
    const broken = await run("import", file);
    expect(broken.code).to.equal(2);
    expect(broken.err).to.include(`${file}:3: not a valid export line`);
    writeFileSync(file, `${line("one")}\n${line("large")}\n${line("two")}\n`);
    const rejected = await run("import", file);
    expect([rejected.code, rejected.out]).to.deep.equal([
      1,
      "imported 1 keys\n1 already present\n1 rejected\n",
    ]);
    expect(rejected.err).to.include("rejected: /v1/kv/b/large: scripted value_too_large");
  });
});
