import { once } from "node:events";
import net from "node:net";
import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../../../common/api/http.ts";
import { MAX_DISCARDED_BYTES } from "../../../../node/http/limits.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { errorCode, RawConnection, request, sendRequest } from "../../../support/api/raw-http.ts";

interface Page {
  readonly items: readonly { readonly sort: string }[];
  readonly deleted?: number;
  readonly next?: string;
}

const MIB = 1024 * 1024;

describe("what ordinary HTTP libraries send", () => {
  let harness: HttpHarness;
  beforeEach(async () => {
    harness = new HttpHarness();
    await harness.start();
  });
  afterEach(() => harness.stop());

  const send = (...args: Parameters<typeof request>) => sendRequest(harness, request(...args));
  async function json<T>(method: string, target: string, body: string | null = null): Promise<T> {
    const response = await fetch(`http://127.0.0.1:${harness.port}${target}`, { method, body });
    const text = await response.text();
    expect(response.status, text).to.equal(200);
    return JSON.parse(text) as T;
  }

  describe("in a query", () => {
    const SORTS = ["2026-12-24T10:00:00Z", "2026-12-24T10:01:00+01:00", "a b", "a%41", "a+b", "ü/?&="];
    const range = (query: Record<string, string>, method = "GET"): Promise<Page> =>
      json(method, `/v1/items/b/k?${new URLSearchParams(query).toString()}`);
    const sortsOf = ({ items }: Page): string[] => items.map(({ sort }) => decodeURIComponent(sort));
    async function allPages(query: Record<string, string>, method?: string): Promise<Page[]> {
      const pages = [await range({ ...query, limit: "2", after: "" }, method)];
      while (pages.at(-1)!.next !== undefined && pages.length < 10)
        pages.push(await range({ ...query, limit: "2", after: pages.at(-1)!.next! }, method));
      return pages;
    }
    beforeEach(async () => {
      for (const sort of SORTS) await send("PUT", `/v1/items/b/k/${encodeURIComponent(sort)}`, [], "v");
    });

    it("pages through every item once, although the cursor is encoded", async () => {
      expect((await allPages({})).flatMap(sortsOf)).to.deep.equal(SORTS);
      expect((await allPages({ reverse: "true" })).flatMap(sortsOf)).to.deep.equal(SORTS.toReversed());
      expect((await allPages({ start_after: SORTS[0]! })).flatMap(sortsOf)).to.deep.equal(SORTS.slice(1));
      const deletions = await allPages({ all: "true" }, "DELETE");
      expect(deletions.reduce((sum, { deleted }) => sum + deleted!, 0)).to.equal(SORTS.length);
    });

    it("does not mistake a sort key for a cursor", async () => {
      for (const after of ["2026", "abcd", "c1_", "c1_a+b"])
        expect(errorCode(await send("GET", `/v1/items/b/k?after=${after}`)), after).to.equal("invalid_query");
    });

    it("reads a plus as a space", async () => {
      for (const prefix of SORTS) expect(sortsOf(await range({ prefix }))).to.deep.equal([prefix]);
      await send("PUT", "/v1/kv/my%20bucket/a%20b", [], "v");
      expect(await json("GET", "/v1/kv/my%20bucket?prefix=a+")).to.deep.include({ keys: ["a%20b"] });
      expect((await json<{ records: [] }>("GET", "/v1/scan?bucket=my+bucket")).records).to.have.length(1);
    });

    it("accepts other spellings of booleans, needless escapes and empty parts", async () => {
      for (const query of [
        "reverse=True",
        "reverse=1",
        "&reverse=true&",
        "reverse=%74rue&timeout%5Fms=%39000",
      ])
        expect(sortsOf(await json("GET", `/v1/items/b/k?${query}`))).to.deep.equal(SORTS.toReversed());
      const increment = JSON.stringify({ operations: [{ op: "increment", path: [] }] });
      expect(errorCode(await send("POST", "/v1/kv/b.doc/d?if_exists=True&", [], increment))).to.equal(
        "key_not_found",
      );
    });
  });

  describe("in JSON", () => {
    async function putInBatch(fields: object): Promise<number> {
      const body = JSON.stringify({
        operations: [{ op: "put", bucket: "b", key: "k", value: "", ...fields }],
      });
      return (await json<{ results: [{ status: number }] }>("POST", "/v1/batch", body)).results[0].status;
    }

    it("accepts null for a field that is not set, and a byte order mark", async () => {
      expect(await putInBatch({ sort: null, context: null, ttlSeconds: null, expires: null })).to.equal(204);
      const operations = [{ op: "set", path: ["a"], value: null, by: null, members: null }];
      const body = `\uFEFF${JSON.stringify({ operations })}`;
      expect(await json("POST", "/v1/kv/b.doc/d", body)).to.deep.equal({ a: null });
    });

    it("accepts Go's nil slice as no members, and Java's double as an amount", async () => {
      const update = (...operations: string[]) =>
        json("POST", "/v1/kv/b.doc/d", `{"operations":[${operations.join()}]}`);
      await update('{"op":"add","path":["s"],"members":["x"]}');
      const document = await update(
        '{"op":"remove","path":["s"],"members":null}',
        '{"op":"add","path":["t"],"members":null}',
        '{"op":"increment","path":["n"],"by":1.25E7}',
      );
      expect(document).to.deep.equal({ n: 12_500_000, s: ["x"] });
      const fraction = '{"operations":[{"op":"increment","path":["n"],"by":1.25E1}]}';
      expect(errorCode(await send("POST", "/v1/kv/b.doc/d", [], fraction))).to.equal("invalid_operation");
    });

    it("accepts times as Go, Java and Python write them", async () => {
      for (const time of ["10:00:00Z", "10:00Z", "11:00:00.000000+01:00", "05:00:00.000000001-05:00"]) {
        expect(await putInBatch({ expires: `2030-01-31T${time}` }), time).to.equal(204);
        expect(harness.service.puts.at(-1)!.timeToLive!.expiresAtMs).to.equal(Date.UTC(2030, 0, 31, 10));
      }
      for (const expires of ["2030-02-30T10:00:00Z", "2030-01-31T10:00:00", "2030-13-01T10:00:00Z"])
        expect(await putInBatch({ expires }), expires).to.equal(400);
    });

    it("accepts every variant of base64", async () => {
      for (const value of ["+/+/+w==", "+/+/+w", "-_-_-w", "+/+/\r\n+w==\n"]) {
        expect(await putInBatch({ value }), value).to.equal(204);
        expect(Buffer.from(harness.service.puts.at(-1)!.value).toString("hex")).to.equal("fbffbffb");
      }
      for (const value of ["a", "abcde", "ab=", "a b c", "ab==cd==", "ab!c", "===="])
        expect(await putInBatch({ value }), value).to.equal(400);
    });
  });

  describe("in headers", () => {
    it("selects the siblings format only if Accept prefers it to a plain value", async () => {
      await send("PUT", "/v1/kv/b/k", [], "milk");
      for (const [accept, isSiblings] of [
        [`application/octet-stream, */*, ${SIBLINGS_TYPE}, application/json`, false],
        [`${SIBLINGS_TYPE};q=0, */*`, false],
        [`application/json, ${SIBLINGS_TYPE}; charset=utf-8, */*`, true],
        [`application/octet-stream;q=0.5, ${SIBLINGS_TYPE}`, true],
      ] as const) {
        const { body } = await send("GET", "/v1/kv/b/k", [`Accept: ${accept}`]);
        expect(body.toString() !== "milk", accept).to.equal(isSiblings);
      }
    });

    it("ignores Apache HttpClient's offer to upgrade to TLS", async () => {
      expect((await send("GET", "/v1/time", ["Upgrade: TLS/1.2", "Connection: Upgrade"])).status).to.equal(
        200,
      );
    });

    it("accepts a chunked DELETE only if its body is empty", async () => {
      const head = request("DELETE", "/v1/kv/b/k", ["Transfer-Encoding: chunked"]);
      expect(errorCode(await sendRequest(harness, `${head}1\r\nx\r\n0\r\n\r\n`))).to.equal("invalid_request");
      expect(harness.service.deletes).to.have.length(0);
      expect((await sendRequest(harness, `${head}0\r\n\r\n`)).status).to.equal(204);
    });
  });

  it("says what is wrong with a request that cannot be parsed", async () => {
    for (const [text, advice] of [
      [request("GET", "/v1/kv/b/a b"), "percent-encode"],
      [request("GET", "/v1/kv/b/\xc3\xbc"), "percent-encode"],
      ["PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "only HTTP/1.1"],
      ["*1\r\n$4\r\nPING\r\n", "only HTTP/1.1"],
    ] as const)
      expect((await sendRequest(harness, text)).body.toString(), text).to.include(advice);
  });

  describe("as an oversized body", () => {
    const head = (bytes: number): string => request("PUT", "/v1/kv/b/k", [`Content-Length: ${bytes}`]);

    /** Reads nothing while it sends, like Python's urllib. Stops at the first error. */
    async function upload(bytes: number): Promise<{ socket: net.Socket; sentBytes: number }> {
      const socket = net.connect(harness).pause();
      socket.on("error", () => undefined).write(head(bytes));
      const chunk = Buffer.alloc(MIB);
      let sentBytes = 0;
      while (sentBytes < bytes && !(await new Promise((resolve) => socket.write(chunk, resolve))))
        sentBytes += MIB;
      return { socket, sentBytes };
    }

    it("gets 413 after the client has sent all of it", async () => {
      const { socket, sentBytes } = await upload(64 * MIB);
      expect(sentBytes).to.equal(64 * MIB);
      expect(String(await once(socket.resume(), "data"))).to.match(/^HTTP\/1.1 413 /);
      socket.destroy();
    });

    it("is read only up to a limit", async () => {
      const { socket, sentBytes } = await upload(8 * MAX_DISCARDED_BYTES);
      expect(sentBytes).to.be.below(2 * MAX_DISCARDED_BYTES);
      socket.destroy();
    });

    for (const [when, limits] of [
      ["after the time allowed for a request", { headersTimeoutMs: 1_000, requestTimeoutMs: 1_000 }],
      ["if another client needs the connection", { maxConnections: 1 }],
    ] as const)
      it(`that trickles in is cut off ${when}`, async () => {
        await harness.stop();
        harness = new HttpHarness(limits);
        await harness.start();
        const connection = new RawConnection(harness);
        connection.write(head(64 * MIB));
        const trickle = setInterval(() => connection.write("x"), 20);
        expect((await connection.readResponse()).status).to.equal(413);
        expect((await send("GET", "/v1/time")).status).to.equal(200);
        await connection.closed().finally(() => clearInterval(trickle));
      });
  });
});
