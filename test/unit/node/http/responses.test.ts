import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../../../common/api/http.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { errorCode, sendRequest, type RawResponse, request } from "../../../support/api/raw-http.ts";

interface SiblingsJson {
  readonly dynamokv: string;
  readonly siblings: readonly {
    readonly value: string;
    readonly text?: string;
    readonly contentType: string;
    readonly modified: string;
  }[];
  readonly context: string;
  readonly owners: { readonly responded: number; readonly total: number };
}

const NONE = "X-Dynamo-Context: none";
const ACCEPT_SIBLINGS = `Accept: ${SIBLINGS_TYPE}`;

describe("read responses", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());

  const send = (data: string): Promise<RawResponse> => sendRequest(harness, data);
  const get = (key: string, ...headers: string[]): Promise<RawResponse> =>
    send(request("GET", `/v1/kv/b/${key}`, headers));
  const put = (key: string, value: string, ...headers: string[]): Promise<RawResponse> =>
    send(request("PUT", `/v1/kv/b/${key}`, headers, value));
  const getSiblings = async (key: string): Promise<SiblingsJson> => {
    // A large body uses chunked encoding.
    const response = await fetch(`http://127.0.0.1:${harness.port}/v1/kv/b/${key}`, {
      headers: { Accept: SIBLINGS_TYPE },
    });
    expect([response.status, response.headers.get("content-type")]).to.deep.equal([200, SIBLINGS_TYPE]);
    const body = (await response.json()) as SiblingsJson;
    expect(body.context).to.equal(response.headers.get("x-dynamo-context"));
    return body;
  };
  const getEtag = async (key: string, ...headers: string[]): Promise<string> =>
    (await get(key, ...headers)).headers.get("etag")!;

  describe("in the siblings format", () => {
    it("return zero, one or five values, always with a context that replaces exactly those", async () => {
      for (const count of [0, 1, 5]) {
        const key = `shape-${count}`;
        for (let i = 0; i < count; i++) await put(key, `v${i}`, NONE);
        const { dynamokv, siblings, context, owners } = await getSiblings(key);
        expect([dynamokv, owners]).to.deep.equal(["siblings", { responded: 2, total: 3 }]);
        expect(siblings.map(({ text }) => text)).to.deep.equal(
          ["v0", "v1", "v2", "v3", "v4"].slice(0, count),
        );
        const contextHeader = `X-Dynamo-Context: ${context}`;
        expect((await put(key, "merged", contextHeader)).status).to.equal(204);
        expect((await get(key)).body.toString()).to.equal("merged");
        expect((await put(key, "late", contextHeader)).status).to.equal(204);
        expect((await getSiblings(key)).siblings.map(({ text }) => text)).to.deep.equal(["merged", "late"]);
      }
    });

    it("return a context for a missing key that deletes nothing", async () => {
      const { context } = await getSiblings("unknown");
      await put("unknown", "written since");
      await send(request("DELETE", "/v1/kv/b/unknown", [`X-Dynamo-Context: ${context}`]));
      expect((await get("unknown")).body.toString()).to.equal("written since");
    });

    it("include text only for valid UTF-8, even if it is long and full of control characters", async () => {
      const long = "\u0001é😀".repeat(30_000);
      for (const [value, text] of [
        ["", ""],
        [Buffer.from('"\\\n\ufeff').toString("latin1"), '"\\\n\ufeff'],
        ["caf\xe9", undefined],
        [Buffer.from(long).toString("latin1"), long],
      ] as const) {
        await put("text", value, `X-Dynamo-Context: ${(await getSiblings("text")).context}`);
        const [sibling] = (await getSiblings("text")).siblings;
        expect(Buffer.from(sibling!.value, "base64").toString("latin1") === value).to.equal(true);
        expect(sibling!.text === text, JSON.stringify(value.slice(0, 9))).to.equal(true);
      }
    });
  });

  it("are rejected as values, however the client has serialized them", async () => {
    for (const value of ["a", "b"]) await put("wrapper", value, NONE);
    const conflict = await get("wrapper");
    const changed = { ...(JSON.parse(conflict.body.toString()) as SiblingsJson), milk: 1 };
    const texts = [
      conflict.body.toString(),
      ...[0, 2, 4].map((indent) => JSON.stringify(changed, null, indent)),
    ];
    for (const text of texts) {
      const rejected = await put(
        "wrapper",
        text,
        `X-Dynamo-Context: ${conflict.headers.get("x-dynamo-context")}`,
      );
      expect([rejected.status, errorCode(rejected)]).to.deep.equal([400, "unmerged_siblings"]);
    }
    expect(harness.admission.load()).to.include({ requests: 0, inflightBytes: 0 });
    for (const text of ["{", '{"dynamokv":"sibling"}', '{"dynamokv":1}', ' {"dynamokv":"siblings"}'])
      expect((await put("no-wrapper", text)).status, text).to.equal(204);
  });

  it("have an ETag that is the same in both formats and changes with each write", async () => {
    const tags = [await getEtag("tag")];
    expect(tags).to.deep.equal(['W/"none"']);
    for (const value of ["a", "b", "c"]) {
      await put("tag", value);
      tags.push(await getEtag("tag"));
      expect(await getEtag("tag", ACCEPT_SIBLINGS)).to.equal(tags.at(-1));
    }
    expect(new Set(tags).size).to.equal(4);
    await send(request("DELETE", "/v1/kv/b/tag"));
    expect(await getEtag("tag")).to.equal('W/"none"');
  });

  it("are 304 without a body if the client's ETag matches", async () => {
    for (const count of [0, 1, 2]) {
      const key = `known-${count}`;
      for (let i = 0; i < count; i++) await put(key, "v", NONE);
      const first = await get(key);
      const tag = first.headers.get("etag")!;
      for (const ifNoneMatch of [tag, tag.slice(2), `"other", ${tag}`]) {
        const again = await get(key, `If-None-Match: ${ifNoneMatch}`);
        expect([again.status, again.headers.get("content-length")]).to.deep.equal([304, undefined]);
        for (const name of ["etag", "x-dynamo-context", "vary", "cache-control"])
          expect(again.headers.get(name), name).to.equal(first.headers.get(name));
      }
      await put(key, "new", NONE);
      expect((await get(key, `If-None-Match: ${tag}`)).status).to.equal(count === 0 ? 200 : 300);
    }
  });
});
