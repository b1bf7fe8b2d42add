import { expect } from "chai";
import { ADMIN_PREFIX, type Route, ROUTES } from "../../../common/api/routes.ts";
import { errorCode, sendRequest, RawConnection, type RawTarget, request } from "./raw-http.ts";

/**
 * Tests of invalid input to the admin port, the counterpart of bad-input-catalog.ts. They run against both an
 * in-process server and a real node, and none of them changes the cluster.
 */

const BOOTSTRAP_PATH = "/admin/v1/ring/bootstrap";
const POSTS = Object.values<Route>(ROUTES).filter(({ method }) => method === "POST");
const PATHS_WITH_BODY = POSTS.flatMap(({ path, body }) => (body === undefined ? [] : ADMIN_PREFIX + path));
const TEN_GIBIBYTES = 10 * 1024 ** 3;

export function describeBadAdminInput(target: () => RawTarget, token: () => string): void {
  const headers = (...more: string[]): string[] => [
    "Content-Type: application/json",
    `Authorization: Bearer ${token()}`,
    ...more,
  ];

  async function expectRejected(data: string, status: number, code: string): Promise<void> {
    const connection = new RawConnection(target());
    connection.write(data);
    const response = await connection.readResponse();
    expect([response.status, errorCode(response)], data.slice(0, 100)).to.deep.equal([status, code]);
    expect(response.headers.get("x-dynamo-request-id")).to.be.a("string");
    connection.destroy();
  }

  it("rejects an oversized body immediately, with or without a token", async () => {
    const length = `Content-Length: ${TEN_GIBIBYTES}`;
    for (const path of PATHS_WITH_BODY) {
      await expectRejected(request("POST", path, headers(length)), 413, "body_too_large");
      await expectRejected(
        request("POST", path, headers(length, "Expect: 100-continue")),
        413,
        "body_too_large",
      );
      const chunk = `10000\r\n${" ".repeat(65_536)}\r\n`;
      const chunked = request("POST", path, headers("Transfer-Encoding: chunked"));
      await expectRejected(chunked + chunk.repeat(17), 413, "body_too_large");
      await expectRejected(request("POST", path, [length]), 401, "unauthorized");
      await expectRejected(request("PUT", path, headers(length)), 405, "method_not_allowed");
    }
    for (const path of ["/admin/v1/anti-entropy", "/admin/v1/stale-data/accept"])
      await expectRejected(request("POST", path, headers(length)), 400, "invalid_request");
    await expectRejected(request("POST", "/nothing", headers(length)), 404, "not_found");
    await expectRejected(request("GET", "/livez", [length]), 400, "invalid_request");
  });

  it("lets a client that keeps sending read the error response", async () => {
    const connection = new RawConnection(target());
    connection.write(request("POST", BOOTSTRAP_PATH, headers(`Content-Length: ${TEN_GIBIBYTES}`)));
    for (let i = 0; i < 10; i++) {
      connection.write(Buffer.alloc(50_000));
      await new Promise((resolve) => setTimeout(resolve, 2));
    }
    expect((await connection.readResponse()).status).to.equal(413);
    connection.destroy();
  });

  it("sends 100 Continue only if the body will be read", async () => {
    // The context is forged, so the value is not written.
    for (const [method, path] of [
      ["POST", BOOTSTRAP_PATH],
      ["PUT", "/v1/kv/carts/a"],
    ] as const) {
      const connection = new RawConnection(target());
      connection.write(
        request(method, path, headers("Content-Length: 2", "Expect: 100-continue", "X-Dynamo-Context: AAAA")),
      );
      expect((await connection.readResponse()).status, path).to.equal(100);
      connection.write("[]");
      expect((await connection.readResponse()).status, path).to.equal(400);
      connection.destroy();
    }
    await expectRejected(
      request("POST", BOOTSTRAP_PATH, ["Content-Length: 2", "Expect: 100-continue"]),
      401,
      "unauthorized",
    );
    await expectRejected(
      request("POST", BOOTSTRAP_PATH, headers("Content-Length: 2", "Expect: miracles")),
      417,
      "expectation_failed",
    );
  });

  it("rejects a target with a fragment, which Express would read as a different path", async () => {
    for (const path of ["/v1/scan#x", "/v1/kv\\carts#", "/admin/v1/status#"])
      await expectRejected(request("GET", path, headers()), 400, "invalid_target");
  });

  it("validates headers as strictly as the client port", async () => {
    const many = Array.from({ length: 1_100 }, (_, i) => `X-Other-${i}: ${i}`);
    await expectRejected(
      request("POST", BOOTSTRAP_PATH, [...many, ...headers()], "{}"),
      431,
      "headers_too_large",
    );
    await expectRejected(request("GET", "/readyz", ["Host: localhost"]), 400, "invalid_request");
    await expectRejected(
      request("POST", BOOTSTRAP_PATH, headers(`Authorization: Bearer ${token()}`), "{}"),
      401,
      "unauthorized",
    );
    await expectRejected(
      request("POST", BOOTSTRAP_PATH, headers("If-Match: 7"), "{}"),
      400,
      "precondition_unsupported",
    );
    const rebound = request("GET", "/admin/v1/status").replace("Host: localhost", "Host: evil.example");
    await expectRejected(rebound, 421, "misdirected_request");
    expect((await sendRequest(target(), request("GET", "http://localhost/livez"))).status).to.equal(200);
  });

  it("serves pipelined requests in order, and responds to a client that has half-closed", async () => {
    const connection = new RawConnection(target());
    connection.write(request("POST", BOOTSTRAP_PATH, headers(), "[]") + request("GET", "/livez"));
    connection.socket.end();
    expect((await connection.readResponse()).status).to.equal(400);
    expect((await connection.readResponse()).status).to.equal(200);
    await connection.closed();
  });
}
