import { expect } from "chai";
import { cli } from "../run-cli.ts";
import { TestStores } from "../test-stores.ts";

describe("dynamokv list", () => {
  let stores: TestStores;

  beforeEach(() => {
    stores = new TestStores();
  });
  afterEach(() => stores.close());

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
