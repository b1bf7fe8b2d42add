import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../../../common/api/http.ts";
import { HttpHarness } from "./http-harness.ts";
import { errorCode, exchange, type RawAnswer, request } from "./raw-http.ts";

interface Shown {
  readonly dynamokv: string;
  readonly siblings: readonly {
    readonly value: string;
    readonly text?: string;
    readonly contentType: string;
    readonly modified: string;
  }[];
  readonly context: string;
  readonly owners: { readonly answered: number; readonly total: number };
}

const ONE_SHAPE = `Accept: ${SIBLINGS_TYPE}`;

describe("answers to a read", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());

  const send = (data: string): Promise<RawAnswer> => exchange(harness, data);
  const get = (key: string, ...headers: string[]): Promise<RawAnswer> =>
    send(request("GET", `/v1/kv/b/${key}`, headers));
  const put = (key: string, value: string, ...headers: string[]): Promise<RawAnswer> =>
    send(request("PUT", `/v1/kv/b/${key}`, headers, value));
  const show = async (key: string): Promise<Shown> => {
    // A large body uses chunked encoding.
    const answer = await fetch(`http://127.0.0.1:${harness.port}/v1/kv/b/${key}`, {
      headers: { Accept: SIBLINGS_TYPE },
    });
    expect([answer.status, answer.headers.get("content-type")]).to.deep.equal([200, SIBLINGS_TYPE]);
    const shown = (await answer.json()) as Shown;
    expect(shown.context).to.equal(answer.headers.get("x-dynamo-context"));
    return shown;
  };
  const tagOf = async (key: string, ...headers: string[]): Promise<string> =>
    (await get(key, ...headers)).headers.get("etag")!;

  describe("in one shape", () => {
    it("shows none, one and five values, always with a context that replaces exactly these", async () => {
      for (const count of [0, 1, 5]) {
        const key = `shape-${count}`;
        for (let i = 0; i < count; i++) await put(key, `v${i}`);
        const { dynamokv, siblings, context, owners } = await show(key);
        expect([dynamokv, owners]).to.deep.equal(["siblings", { answered: 2, total: 3 }]);
        expect(siblings.map(({ text }) => text)).to.deep.equal(
          ["v0", "v1", "v2", "v3", "v4"].slice(0, count),
        );
        const seen = `X-Dynamo-Context: ${context}`;
        expect((await put(key, "merged", seen)).status).to.equal(204);
        expect((await get(key)).body.toString()).to.equal("merged");
        expect((await put(key, "late", seen)).status).to.equal(204);
        expect((await show(key)).siblings.map(({ text }) => text)).to.deep.equal(["merged", "late"]);
      }
    });

    it("deletes nothing with the context of a key that nobody knew", async () => {
      const { context } = await show("unknown");
      await put("unknown", "written since");
      await send(request("DELETE", "/v1/kv/b/unknown", [`X-Dynamo-Context: ${context}`]));
      expect((await get("unknown")).body.toString()).to.equal("written since");
    });

    it("has a text exactly if the value is UTF-8, also if it is long and full of control characters", async () => {
      const long = "\u0001é😀".repeat(30_000);
      for (const [value, text] of [
        ["", ""],
        [Buffer.from('"\\\n\ufeff').toString("latin1"), '"\\\n\ufeff'],
        ["caf\xe9", undefined],
        [Buffer.from(long).toString("latin1"), long],
      ] as const) {
        await put("text", value, `X-Dynamo-Context: ${(await show("text")).context}`);
        const [sibling] = (await show("text")).siblings;
        expect(Buffer.from(sibling!.value, "base64").toString("latin1") === value).to.equal(true);
        expect(sibling!.text === text, JSON.stringify(value.slice(0, 9))).to.equal(true);
      }
    });
  });

  it("refuses its own answer as a value, however a client has written it", async () => {
    for (const value of ["a", "b"]) await put("wrapper", value);
    const conflict = await get("wrapper");
    const changed = { ...(JSON.parse(conflict.body.toString()) as Shown), milk: 1 };
    const texts = [
      conflict.body.toString(),
      ...[0, 2, 4].map((indent) => JSON.stringify(changed, null, indent)),
    ];
    for (const text of texts) {
      const refused = await put(
        "wrapper",
        text,
        `X-Dynamo-Context: ${conflict.headers.get("x-dynamo-context")}`,
      );
      expect([refused.status, errorCode(refused)]).to.deep.equal([400, "unmerged_siblings"]);
    }
    expect(harness.admission.load()).to.include({ requests: 0, heldBytes: 0 });
    for (const text of ["{", '{"dynamokv":"sibling"}', '{"dynamokv":1}', ' {"dynamokv":"siblings"}'])
      expect((await put("no-wrapper", text)).status, text).to.equal(204);
  });

  it("names what it shows with a tag: the same in both shapes, another after each write", async () => {
    const tags = [await tagOf("tag")];
    expect(tags).to.deep.equal(['W/"none"']);
    for (const value of ["a", "b", "c"]) {
      await put("tag", value);
      tags.push(await tagOf("tag"));
      expect(await tagOf("tag", ONE_SHAPE)).to.equal(tags.at(-1));
    }
    expect(new Set(tags).size).to.equal(4);
    await send(request("DELETE", "/v1/kv/b/tag"));
    expect(await tagOf("tag")).to.equal('W/"none"');
  });

  it("answers 304 without a body to a client that has what it would be shown", async () => {
    for (const count of [0, 1, 2]) {
      const key = `known-${count}`;
      for (let i = 0; i < count; i++) await put(key, "v");
      const first = await get(key);
      const tag = first.headers.get("etag")!;
      for (const known of [tag, tag.slice(2), `"other", ${tag}`]) {
        const again = await get(key, `If-None-Match: ${known}`);
        expect([again.status, again.headers.get("content-length")]).to.deep.equal([304, undefined]);
        for (const name of ["etag", "x-dynamo-context", "vary", "cache-control"])
          expect(again.headers.get(name), name).to.equal(first.headers.get(name));
      }
      await put(key, "new");
      expect((await get(key, `If-None-Match: ${tag}`)).status).to.equal(count === 0 ? 200 : 300);
    }
  });
});
