import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { cli } from "../../../support/clients/run-cli.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

describe("dynamokv put", () => {
  let stores: TestStores;

  beforeEach(() => {
    stores = new TestStores();
  });
  afterEach(() => stores.close());

  it("stores what a client reads as the same value, from an argument, a file or stdin", async () => {
    const { store, client, run } = await stores.start();
    const file = path.join(stores.directory, "value");
    const texts = ["two apples", "é\n", "007", "{a:1}", "1234567890123456789", "12e4567"];
    const cases: (readonly [string, unknown])[] = [
      ['["apples"]', ["apples"]],
      ['{ "n": 1 }\n', { n: 1 }],
      ["19.90", 19.9],
      ["1798761600000000", 1_798_761_600_000_000],
      ["false", false],
      ['"41"', "41"],
      ["\u0008\u0001", Buffer.of(8, 1)],
      ...texts.map((text) => [text, text] as const),
    ];
    for (const [input, expected] of cases) {
      writeFileSync(file, input);
      await run("put", "b", "argument", input);
      await run("put", "b", "file", "--file", file);
      await cli(["put", "b", "stdin", "--endpoint", store.server.endpoint], { stdin: input });
      for (const key of ["argument", "file", "stdin"])
        expect((await client.get("b", key)).value, `${key} ${input}`).to.deep.equal(expected);
      expect((await run("get", "b", "file")).out).to.equal(input);
    }
  });

  it("uses the given content type, unless the value would be unreadable", async () => {
    const { client, run } = await stores.start();
    await run("put", "b", "k", "41", "--content-type", "text/plain");
    expect((await run("put", "b", "k", "{a:1}", "--content-type", "application/json")).code).to.equal(2);
    expect((await client.get("b", "k")).value).to.equal("41");
    await run("put", "b", "k", "[1]", "--content-type", "text/json");
    expect((await run("get", "b", "k", "-o", "json")).out).to.include('"json":[1]');
  });
});
