import { expect } from "chai";
import { clusterPassword } from "../../../../common/api/credentials.ts";
import { Access } from "../../../../node/core/auth/acl.ts";
import { OTHER_PASSWORD, PASSWORD, rulesFor, sha256 } from "../core/auth/acl-fixtures.ts";
import { CLUSTER_KEY, HttpHarness } from "../http/http-harness.ts";
import { errorCode, exchange, type RawAnswer, RawConnection, request } from "../http/raw-http.ts";

const basic = (name: string, password: string): string =>
  `Authorization: Basic ${Buffer.from(`${name}:${password}`).toString("base64")}`;
const SHOP = basic("shop", PASSWORD);
const rules = rulesFor([
  { name: "carts-*", can: ["read", "write"] },
  { name: "prices", can: ["read"] },
]);

const batch = (...buckets: string[]): string =>
  JSON.stringify({
    operations: buckets.flatMap((bucket) => [
      { op: "get", bucket, key: "a" },
      { op: "put", bucket, key: "b", value: "" },
    ]),
  });

/** Every kind of request to the client port. `headers` are additional header lines. */
const FORMS: Readonly<Record<string, (head: string[]) => string>> = {
  "a plain get": (head) => request("GET", "/v1/kv/other/a", head),
  "a plain put": (head) => request("PUT", "/v1/kv/other/a", head, "v"),
  "a get that Node's parser reads": (head) => request("GET", "/v1/kv/other/a", ["TE: trailers", ...head]),
  "a head": (head) => request("HEAD", "/v1/kv/other/a", head),
  "a delete": (head) => request("DELETE", "/v1/kv/other/a", head),
  "a renewal": (head) => request("PATCH", "/v1/kv/other/a?ttl_s=9", head),
  "a bucket in escapes": (head) => request("GET", "/v1/kv/%6Fther/a", head),
  "a target with a host": (head) => request("GET", "http://localhost/v1/kv/other/a", head),
  "a conditional get": (head) => request("GET", "/v1/kv/other/a", ['If-None-Match: W/"none"', ...head]),
  "HTTP/1.0": (head) => request("GET", "/v1/kv/other/a", head).replace("HTTP/1.1", "HTTP/1.0"),
  "a put in chunks": (head) =>
    `PUT /v1/kv/other/a HTTP/1.1\r\nHost: localhost\r\n${head.map((line) => `${line}\r\n`).join("")}` +
    "Transfer-Encoding: chunked\r\n\r\n1\r\nv\r\n0\r\n\r\n",
  "a list of keys": (head) => request("GET", "/v1/kv/other", head),
  "a scan of a bucket": (head) => request("GET", "/v1/scan?bucket=other", head),
  "a scan of all": (head) => request("GET", "/v1/scan?values=false", head),
};

describe("sign-ins", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());
  beforeEach(() => {
    harness.access = new Access(rules);
    harness.observed.length = 0;
  });

  const send = (text: string): Promise<RawAnswer> => exchange(harness, text);
  const get = async (bucket: string, ...head: string[]): Promise<number> =>
    (await send(request("GET", `/v1/kv/${bucket}/a`, head))).status;
  const calls = (): number => {
    const { gets, puts, deletes, pages } = harness.service;
    return gets.length + puts.length + deletes.length + pages.length;
  };

  for (const [form, textOf] of Object.entries(FORMS)) {
    it(`lets nobody in by ${form}`, async () => {
      const before = calls();
      const wrong = [basic("shop", OTHER_PASSWORD), basic("nobody", PASSWORD), "Authorization: Bearer x"];
      for (const head of [[], ...wrong.map((line) => [line]), [SHOP, SHOP]]) {
        const { status, headers } = await send(textOf(head));
        expect(status, head.join()).to.equal(401);
        expect(headers.get("www-authenticate")).to.match(/^Basic /);
      }
      expect((await send(textOf([SHOP]))).status).to.equal(403);
      expect(calls()).to.equal(before);
      // The request itself is valid, so a user with permission succeeds.
      harness.access = new Access(rulesFor([{ name: "*", can: ["read", "write"] }]));
      expect((await send(textOf([SHOP]))).status).to.be.oneOf([200, 204, 300, 304, 404]);
    });
  }

  it("judges each operation of a batch, and lets nobody send one without credentials", async () => {
    const post = (head: string[]): Promise<RawAnswer> =>
      send(request("POST", "/v1/batch", head, batch("carts-1", "prices", "other")));
    expect((await post([])).status).to.equal(401);
    const { results } = JSON.parse((await post([SHOP])).body.toString()) as { results: { status: number }[] };
    expect(results.map(({ status }) => status)).to.deep.equal([200, 204, 200, 403, 403, 403]);
    expect(harness.observed.filter((line) => line === "denied forbidden")).to.have.lengthOf(3);
  });

  it("shows ring and API document to any user, and to nobody else", async () => {
    harness.routingTable = { epoch: 1 } as never;
    for (const path of ["/v1/ring", "/openapi.json", "/nothing"]) {
      expect(errorCode(await send(request("GET", path))), path).to.equal("unauthenticated");
      expect((await send(request("GET", path, [SHOP]))).status, path).to.equal(
        path === "/nothing" ? 404 : 200,
      );
    }
  });

  it("answers before the body comes, and does not ask for it", async () => {
    for (const head of [[], [SHOP]]) {
      const connection = new RawConnection(harness);
      const lines = ["Expect: 100-continue", "Content-Length: 900000", ...head].join("\r\n");
      connection.write(`PUT /v1/kv/prices/a HTTP/1.1\r\nHost: localhost\r\n${lines}\r\n\r\n`);
      expect((await connection.answer()).status).to.equal(head.length === 0 ? 401 : 403);
      connection.destroy();
    }
  });

  it("judges each request of a connection by its own credentials, in whatever way it is read", async () => {
    const good = request("GET", "/v1/kv/carts-1/a", [SHOP]);
    const bad = request("GET", "/v1/kv/carts-1/a");
    const connection = new RawConnection(harness);
    const expected: number[] = [];
    for (const text of [good, bad, good]) {
      connection.write(text);
      expected.push((await connection.answer()).status);
    }
    // Requests that share one chunk go to Node's parser.
    connection.write(good + bad + good);
    for (let i = 0; i < 3; i++) expected.push((await connection.answer()).status);
    connection.destroy();
    expect(expected).to.deep.equal([404, 401, 404, 404, 401, 404]);
  });

  it("forgets good credentials as soon as the document changes, or they end", async () => {
    const connection = new RawConnection(harness);
    const status = async (): Promise<number> => {
      connection.write(request("GET", "/v1/kv/carts-1/a", [SHOP]));
      return (await connection.answer()).status;
    };
    expect([await status(), await status()]).to.deep.equal([404, 404]);
    harness.access = new Access({ anonymous: "write", users: {} });
    expect(await status()).to.equal(401);
    const end = new Date(harness.nowMs + 200).toISOString();
    const shop = { ...rules.users["shop"]!, passwords: [{ sha256: sha256(PASSWORD), until: end }] };
    harness.access = new Access({ anonymous: "none", users: { shop } });
    expect(await status()).to.equal(404);
    harness.nowMs += 200;
    let latest = await status();
    while (latest === 404) latest = await status();
    expect(latest).to.equal(401);
    connection.destroy();
    harness.nowMs -= 200;
  });

  it("knows the user of the cluster without a document, and takes no short password", async () => {
    harness.access = new Access({ anonymous: "none", users: {} });
    expect(await get("elsewhere", basic("cluster", clusterPassword(CLUSTER_KEY)))).to.equal(404);
    expect(await get("elsewhere", basic("cluster", PASSWORD))).to.equal(401);
    const short = {
      buckets: [{ name: "*", can: ["read"] }],
      passwords: [{ sha256: sha256("short") }],
    } as const;
    harness.access = new Access({ anonymous: "none", users: { short } });
    expect(await get("elsewhere", basic("short", "short"))).to.equal(401);
  });

  it("lets anonymous requests do what the document says", async () => {
    harness.access = new Access({ ...rules, anonymous: "read" });
    expect(await get("elsewhere")).to.equal(404);
    expect((await send(request("PUT", "/v1/kv/elsewhere/a", [], "v"))).status).to.equal(403);
    // A Bearer header is assumed to be meant for a proxy.
    expect(await get("elsewhere", "Authorization: Bearer x")).to.equal(404);
    expect(await get("elsewhere", basic("nobody", PASSWORD))).to.equal(401);
    // A user has only the listed permissions, not the anonymous ones.
    expect(await get("elsewhere", SHOP)).to.equal(403);
  });
});
