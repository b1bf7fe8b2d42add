import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { errorAnswer } from "../../client/scripted-server.ts";
import { SmallStores } from "../small-stores.ts";

describe("dynamokv export and import", () => {
  let stores: SmallStores;
  let file = "";

  beforeEach(() => {
    stores = new SmallStores();
    file = path.join(stores.folder, "store.jsonl");
  });
  afterEach(() => stores.end());

  it("an export that is imported gives the same values, types and lives", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (let i = 0; i < 10; i++) await from.client.putBlind("carts", `k${i}`, { i });
    await from.client.putBlind("carts", "k1", Buffer.from([0, 255]));
    await from.client.putBlind("sessions", "s", "in", { ttlSeconds: 600 });
    expect(await from.run("export", file)).to.include({ code: 0 });
    expect(await to.run("import", file)).to.include({ code: 0, out: "imported 11 keys\n" });
    expect(to.store.shown()).to.deep.equal(from.store.shown());
    const types = (await to.client.get("carts", "k1")).siblings.map(({ contentType }) => contentType);
    expect(types.sort()).to.deep.equal(["application/json", "application/octet-stream"]);
    const { expires } = (await to.client.get("sessions", "s")).siblings[0]!;
    expect(expires!.getTime() - Date.now()).to.be.within(500_000, 601_000);
    const eternal = to.store.server.seen.filter(({ target }) =>
      /^\/v1\/kv\/carts\/.*[?&]ttl_s=0&/.test(target),
    );
    expect(eternal).to.have.length(11);
    const puts = to.store.server.seen.filter(({ method }) => method === "PUT").length;
    expect((await to.run("import", file)).out).to.equal("imported 0 keys\n11 were there already\n");
    expect(to.store.server.seen.filter(({ method }) => method === "PUT")).to.have.length(puts);
  });

  it("an import leaves what was changed or deleted since, unless it is told to replace it", async () => {
    const { store, client, run } = await stores.start();
    for (const key of ["kept", "changed", "deleted"]) await client.putBlind("b", key, "old");
    await run("export", file);
    await client.update("b", "changed", () => "new");
    await client.delete(await client.get("b", "deleted"));
    const { out } = await run("import", file);
    expect(out).to.match(
      /^imported 0 keys\n1 were there already\n1 have other values.*\n1 were deleted.*\n.*--replace/,
    );
    expect(store.shown()).to.deep.equal({ "b/changed": ["new"], "b/kept": ["old"] });
    const replaced = await run("import", file, "--replace", "-o", "json");
    expect(JSON.parse(replaced.out)).to.include({ stored: 2, same: 1 });
    expect(store.shown()).to.deep.equal({ "b/changed": ["old"], "b/deleted": ["old"], "b/kept": ["old"] });
  });

  it("an import into a bucket that shows the latest value writes that one, and nothing that was deleted", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (const key of ["in", "out"]) await from.client.putBlind("sessions", key, "first");
    await pause(2);
    await from.client.putBlind("sessions", "in", "second");
    await from.run("export", file);
    to.store.alwaysHasContext = true;
    await to.client.delete(await to.client.putBlind("sessions", "out", "here"));
    expect((await to.run("import", file)).out).to.match(/^imported 1 keys\n1 were deleted/);
    expect(to.store.shown()).to.deep.equal({ "sessions/in": ["second"] });
    const put = to.store.server.seen.findLast(({ method }) => method === "PUT");
    expect(put?.headers["x-dynamo-context"], "a delete in between beats it").to.equal("nothing");
    const writtenMs = Date.parse(from.store.rows.get("sessions/in")!.siblings[1]!.modified!);
    expect(put?.target, "so does a put").to.include(`modified_ms=${writtenMs}`);
    expect((await to.run("import", file)).out).to.match(/^imported 0 keys\n1 were there already/);
  });

  it("an import that was ended between two values of a key writes both, and opens no merged conflict", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (const value of ["one", "two"]) await from.client.putBlind("b", "conflict", value);
    await from.run("export", file);
    to.store.refuse = ({ method, body }) =>
      method === "PUT" && body.toString() === "two" ? { status: 404, body: "not a node" } : undefined;
    expect((await to.run("import", file)).code).to.equal(1);
    expect(to.store.shown()).to.deep.equal({ "b/conflict": ["one"] });
    to.store.refuse = () => undefined;
    expect((await to.run("import", file)).out).to.equal("imported 1 keys\n");
    expect(to.store.shown()).to.deep.equal({ "b/conflict": ["one", "two"] });
    await to.client.update("b", "conflict", () => "one");
    expect((await to.run("import", file)).out).to.match(/1 have other values/);
    expect(to.store.shown()).to.deep.equal({ "b/conflict": ["one"] });
  });

  it("names the line that is wrong, and goes on after a key that the store refuses", async () => {
    const { store, run } = await stores.start();
    const line = (key: string): string =>
      JSON.stringify({ bucket: "b", key, siblings: [{ value: "dg==", contentType: "text/plain" }] });
    writeFileSync(file, `${line("one")}\n${line("large")}\n{"bucket": "b"}\n`);
    store.refuse = ({ method, target }) =>
      method === "PUT" && target.includes("large")
        ? errorAnswer(413, { code: "value_too_large" })
        : undefined;
    const broken = await run("import", file);
    expect(broken.code).to.equal(2);
    expect(broken.err).to.include(`${file}:3: not a line of an export`);
    writeFileSync(file, `${line("one")}\n${line("large")}\n${line("two")}\n`);
    const refused = await run("import", file);
    expect([refused.code, refused.out]).to.deep.equal([
      1,
      "imported 1 keys\n1 were there already\n1 were refused\n",
    ]);
    expect(refused.err).to.include("refused: /v1/kv/b/large: said value_too_large");
  });
});
