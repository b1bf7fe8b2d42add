import { expect } from "chai";
import { cli } from "../../../support/clients/run-cli.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

describe("dynamokv list", () => {
  let stores: TestStores;

  beforeEach(() => {
    stores = new TestStores();
  });
  afterEach(() => stores.close());

  it("lists a key once, whether it has a value, items or both", async () => {
    const { client, run } = await stores.start();
    for (const key of ["both", "value"]) await client.put("mail", key, "v");
    for (const key of ["both", "items"])
      for (const sort of ["1", "2"]) await client.put("mail", { key, sort }, "v");
    await client.delete(await client.put("mail", { key: "emptied", sort: "1" }, "v"));
    expect((await run("list", "mail")).out).to.equal("both\nitems\nvalue\n");
    expect((await run("list", "mail", "--prefix", "it")).out).to.equal("items\n");
  });

  it("prints sorted names: raw to a pipe, escaped on a terminal, percent-encoded in JSON", async () => {
    const { store, client, run } = await stores.start();
    for (const key of ["b", "a/b", "ü", "two\nlines", "\u001b[31m"]) await client.putBlind("carts", key, "v");
    const piped = await run("list", "carts");
    expect(piped).to.deep.equal({ code: 0, out: "\u001b[31m\na/b\nb\ntwo\nlines\nü\n", err: "" });
    const terminal = await cli(["list", "carts", "--endpoint", store.server.endpoint], { atTerminal: true });
    expect(terminal.out).to.equal(
      String.raw`\u001b[31m` + "\na/b\nb\n" + String.raw`two\u000alines` + "\nü\n",
    );
    const json = await run("list", "carts", "-o", "json", "--prefix", "a/");
    expect(JSON.parse(json.out)).to.deep.equal({ keys: ["a%2Fb"] });
    expect(JSON.parse((await run("list", "none", "-o", "json")).out)).to.deep.equal({ keys: [] });
  });
});
