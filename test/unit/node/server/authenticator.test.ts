import { expect } from "chai";
import { clusterPassword } from "../../../../common/api/credentials.ts";
import { Access } from "../../../../node/core/auth/acl.ts";
import { OTHER_PASSWORD, PASSWORD, rulesFor, sha256 } from "../core/auth/acl-fixtures.ts";
import { CLUSTER_KEY, HttpHarness } from "../../../support/api/http-harness.ts";
import {
  errorCode,
  sendRequest,
  type RawResponse,
  RawConnection,
  request,
} from "../../../support/api/raw-http.ts";

const basic = (name: string, password: string): string =>
  `Authorization: Basic ${Buffer.from(`${name}:${password}`).toString("base64")}`;
const SHOP = basic("shop", PASSWORD);
const rules = rulesFor([
  { name: "carts-*", permissions: ["read", "write"] },
  { name: "prices", permissions: ["read"] },
]);

const batch = (...buckets: string[]): string =>
  JSON.stringify({
    operations: buckets.flatMap((bucket) => [
      { op: "get", bucket, key: "a" },
      { op: "put", bucket, key: "b", value: "" },
    ]),
  });

/** Every kind of request to the client port. `headers` are additional header lines. */
const REQUEST_KINDS: Readonly<Record<string, (headers: string[]) => string>> = {
  "a get": (headers) => request("GET", "/v1/kv/other/a", headers),
  "a put": (headers) => request("PUT", "/v1/kv/other/a", headers, "v"),
  "a HEAD request": (headers) => request("HEAD", "/v1/kv/other/a", headers),
  "a delete": (headers) => request("DELETE", "/v1/kv/other/a", headers),
  "a renewal": (headers) => request("PATCH", "/v1/kv/other/a?ttl_s=9", headers),
  "a percent-encoded bucket": (headers) => request("GET", "/v1/kv/%6Fther/a", headers),
  "an absolute-form target": (headers) => request("GET", "http://localhost/v1/kv/other/a", headers),
  "a conditional get": (headers) => request("GET", "/v1/kv/other/a", ['If-None-Match: W/"none"', ...headers]),
  "HTTP/1.0": (headers) => request("GET", "/v1/kv/other/a", headers).replace("HTTP/1.1", "HTTP/1.0"),
  "a chunked put": (headers) =>
    `PUT /v1/kv/other/a HTTP/1.1\r\nHost: localhost\r\n${headers.map((line) => `${line}\r\n`).join("")}` +
    "Transfer-Encoding: chunked\r\n\r\n1\r\nv\r\n0\r\n\r\n",
  "a key listing": (headers) => request("GET", "/v1/kv/other", headers),
  "a scan of a bucket": (headers) => request("GET", "/v1/scan?bucket=other", headers),
  "a listing of the buckets": (headers) => request("GET", "/v1/buckets", headers),
  "a scan of all buckets": (headers) => request("GET", "/v1/scan?values=false", headers),
};

describe("HTTP authentication", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());
  beforeEach(() => {
    harness.access = new Access(rules);
    harness.observed.length = 0;
  });

  const send = (text: string): Promise<RawResponse> => sendRequest(harness, text);
  const get = async (bucket: string, ...headers: string[]): Promise<number> =>
    (await send(request("GET", `/v1/kv/${bucket}/a`, headers))).status;
  const calls = (): number => {
    const { gets, puts, deletes, pages } = harness.service;
    return gets.length + puts.length + deletes.length + pages.length;
  };

  for (const [kind, buildRequest] of Object.entries(REQUEST_KINDS)) {
    it(`enforces authentication and permissions for ${kind}`, async () => {
      const before = calls();
      const wrong = [basic("shop", OTHER_PASSWORD), basic("nobody", PASSWORD), "Authorization: Bearer x"];
      for (const headers of [[], ...wrong.map((line) => [line]), [SHOP, SHOP]]) {
        const { status, headers: responseHeaders } = await send(buildRequest(headers));
        expect(status, headers.join()).to.equal(401);
        expect(responseHeaders.get("www-authenticate")).to.match(/^Basic /);
      }
      expect((await send(buildRequest([SHOP]))).status).to.equal(403);
      expect(calls()).to.equal(before);
      // The request itself is valid, so a user with permission succeeds.
      harness.access = new Access(rulesFor([{ name: "*", permissions: ["read", "write"] }]));
      expect((await send(buildRequest([SHOP]))).status).to.be.oneOf([200, 204, 300, 304, 404]);
    });
  }

  it("requires credentials for a batch, and authorizes each operation separately", async () => {
    const post = (headers: string[]): Promise<RawResponse> =>
      send(request("POST", "/v1/batch", headers, batch("carts-1", "prices", "other")));
    expect((await post([])).status).to.equal(401);
    const { results } = JSON.parse((await post([SHOP])).body.toString()) as { results: { status: number }[] };
    expect(results.map(({ status }) => status)).to.deep.equal([200, 204, 200, 403, 403, 403]);
    expect(harness.observed.filter((line) => line === "denied forbidden")).to.have.lengthOf(3);
  });

  it("requires both permissions for an update, because its response is the document", async () => {
    const update = request(
      "POST",
      "/v1/kv/carts.doc/a",
      [SHOP],
      '{"operations":[{"op":"unset","path":["a"]}]}',
    );
    const statuses: number[] = [];
    for (const permissions of [["read"], ["write"], ["read", "write"]] as const) {
      harness.access = new Access(rulesFor([{ name: "carts.doc", permissions: [...permissions] }]));
      statuses.push((await send(update)).status);
    }
    expect(statuses).to.deep.equal([403, 403, 204]);
  });

  it("serves the ring and the OpenAPI document to any authenticated user, and to nobody else", async () => {
    harness.routingTable = { epoch: 1 } as never;
    for (const path of ["/v1/ring", "/openapi.json", "/nothing"]) {
      expect(errorCode(await send(request("GET", path))), path).to.equal("unauthenticated");
      expect((await send(request("GET", path, [SHOP]))).status, path).to.equal(
        path === "/nothing" ? 404 : 200,
      );
    }
  });

  it("rejects a request before its body arrives, without sending 100 Continue", async () => {
    for (const headers of [[], [SHOP]]) {
      const connection = new RawConnection(harness);
      const lines = ["Expect: 100-continue", "Content-Length: 900000", ...headers].join("\r\n");
      connection.write(`PUT /v1/kv/prices/a HTTP/1.1\r\nHost: localhost\r\n${lines}\r\n\r\n`);
      expect((await connection.readResponse()).status).to.equal(headers.length === 0 ? 401 : 403);
      connection.destroy();
    }
  });

  it("authenticates each request on a connection separately, on both parser paths", async () => {
    const good = request("GET", "/v1/kv/carts-1/a", [SHOP]);
    const bad = request("GET", "/v1/kv/carts-1/a");
    const connection = new RawConnection(harness);
    const statuses: number[] = [];
    for (const text of [good, bad, good]) {
      connection.write(text);
      statuses.push((await connection.readResponse()).status);
    }
    // Requests that share one chunk go to Node's parser.
    connection.write(good + bad + good);
    for (let i = 0; i < 3; i++) statuses.push((await connection.readResponse()).status);
    connection.destroy();
    expect(statuses).to.deep.equal([404, 401, 404, 404, 401, 404]);
  });

  it("invalidates cached credentials when the ACL changes or the password expires", async () => {
    const connection = new RawConnection(harness);
    const status = async (): Promise<number> => {
      connection.write(request("GET", "/v1/kv/carts-1/a", [SHOP]));
      return (await connection.readResponse()).status;
    };
    expect([await status(), await status()]).to.deep.equal([404, 404]);
    harness.access = new Access({ anonymous: "write", users: {} });
    expect(await status()).to.equal(401);
    const expiry = new Date(harness.nowMs + 200).toISOString();
    const shop = { ...rules.users["shop"]!, passwords: [{ sha256: sha256(PASSWORD), expiresAt: expiry }] };
    harness.access = new Access({ anonymous: "none", users: { shop } });
    expect(await status()).to.equal(404);
    harness.nowMs += 200;
    let latest = await status();
    while (latest === 404) latest = await status();
    expect(latest).to.equal(401);
    connection.destroy();
    harness.nowMs -= 200;
  });

  it("accepts the cluster user without an ACL entry, and rejects a short password", async () => {
    harness.access = new Access({ anonymous: "none", users: {} });
    expect(await get("elsewhere", basic("cluster", clusterPassword(CLUSTER_KEY)))).to.equal(404);
    expect(await get("elsewhere", basic("cluster", PASSWORD))).to.equal(401);
    const short = {
      buckets: [{ name: "*", permissions: ["read"] }],
      passwords: [{ sha256: sha256("short") }],
    } as const;
    harness.access = new Access({ anonymous: "none", users: { short } });
    expect(await get("elsewhere", basic("short", "short"))).to.equal(401);
  });

  it("gives anonymous requests the permissions that the ACL specifies", async () => {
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
