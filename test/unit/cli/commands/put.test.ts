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

  it("drops the byte order mark of JSON and text, and keeps every byte of other values", async () => {
    const { client, run } = await stores.start();
    const file = path.join(stores.directory, "value");
    const json = "application/json";
    for (const [bucket, text, flags, contentType, stored] of [
      ["b", '{"a":1}\r\n', [], json, '{"a":1}\r\n'],
      ["b", '{"a":1}', ["--content-type", json], json, '{"a":1}'],
      ["b.doc", '{"a":1}', [], "application/vnd.dynamokv.document+json", '{"a":1}'],
      ["b", "é\r\n", [], "text/plain; charset=utf-8", "é\r\n"],
      ["b", "\u0001", [], "application/octet-stream", "\uFEFF\u0001"],
      ["b", "a,b", ["--content-type", "text/csv"], "text/csv", "\uFEFFa,b"],
      ["b", "[1]", ["--content-type", "application/x-mine"], "application/x-mine", "\uFEFF[1]"],
    ] as const) {
      writeFileSync(file, `\uFEFF${text}`);
      const { code, err } = await run("put", bucket, "k", "--file", file, ...flags);
      expect(code, err).to.equal(0);
      const { current } = await client.get(bucket, "k");
      expect([current!.contentType, Buffer.from(current!.bytes).toString()]).to.deep.equal([
        contentType,
        stored,
      ]);
    }
  });

  it("says so if a file is not UTF-8, and stores it only as bytes or with its charset", async () => {
    const { client, run } = await stores.start();
    const file = path.join(stores.directory, "value");
    for (const bytes of [Buffer.from('\uFEFF"é"', "utf16le"), Buffer.from('"é"', "latin1")]) {
      writeFileSync(file, bytes);
      const put = async (bucket: string, ...flags: string[]): Promise<[number, boolean]> => {
        const { code, err } = await run("put", bucket, "k", "--file", file, ...flags);
        return [code, err.includes("not UTF-8")];
      };
      expect(await put("b")).to.deep.equal([0, true]);
      expect((await client.get("b", "k")).value).to.deep.equal(bytes);
      expect(await put("b", "--content-type", "text/plain; charset=latin1")).to.deep.equal([0, false]);
      expect((await client.get("b", "k")).value).to.deep.equal(bytes);
      for (const type of ["application/json", "text/plain"])
        expect(await put("b", "--content-type", type), type).to.deep.equal([2, true]);
      expect(await put("b.doc")).to.deep.equal([2, true]);
    }
  });

  it("refuses a .json file that is not JSON, and says so if another value only looks like JSON", async () => {
    const { client, run } = await stores.start();
    const file = path.join(stores.directory, "value.json");
    for (const [content, cause] of [
      ['{"a":1,}', "position 7"],
      ["", "end of JSON"],
      [Buffer.from("[1]", "utf16le"), "UTF-16"],
    ] as const) {
      writeFileSync(file, content);
      const { code, err } = await run("put", "b", "k", "--file", file);
      expect([code, err.includes(cause)], err).to.deep.equal([2, true]);
    }
    expect((await client.get("b", "k")).exists).to.equal(false);
    expect((await run("put", "b", "k", '{"a":1,}')).err).to.match(/a string, .*not JSON/);
    for (const value of ['{"a":1}', "text"]) expect((await run("put", "b", "k", value)).err).to.equal("");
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
