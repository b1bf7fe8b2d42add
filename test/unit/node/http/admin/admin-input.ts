import { expect } from "chai";
import { errorCode, exchange, RawConnection, type RawTarget, request } from "../raw-http.ts";

/**
 * Tests of invalid input to the admin port, the counterpart of bad-input-catalog.ts. They run against both an
 * in-process server and a real node, and none of them changes the cluster.
 */


const FORM = "/admin/v1/ring/bootstrap";
const WITH_BODY = [
  FORM,
  "/admin/v1/ring/plan",
  "/admin/v1/ring/changes",
  "/admin/v1/ring/changes/cancel",
  "/admin/v1/ring/recover",
  "/admin/v1/identity",
];
const TEN_GIBIBYTES = 10 * 1024 ** 3;

export function describeBadAdminInput(target: () => RawTarget, token: () => string): void {
  const headers = (...more: string[]): string[] => [
    "Content-Type: application/json",
    `Authorization: Bearer ${token()}`,
    ...more,
  ];

  async function refuses(data: string, status: number, code: string): Promise<void> {
    const connection = new RawConnection(target());
    connection.write(data);
    const answer = await connection.answer();
    expect([answer.status, errorCode(answer)], data.slice(0, 100)).to.deep.equal([status, code]);
    expect(answer.headers.get("x-dynamo-request-id")).to.be.a("string");
    connection.destroy();
  }

  it("a body that is too long is refused at once, whatever token it has", async () => {
    const length = `Content-Length: ${TEN_GIBIBYTES}`;
    for (const path of WITH_BODY) {
      await refuses(request("POST", path, headers(length)), 413, "body_too_large");
      await refuses(request("POST", path, headers(length, "Expect: 100-continue")), 413, "body_too_large");
      const chunk = `10000\r\n${" ".repeat(65_536)}\r\n`;
      const chunked = request("POST", path, headers("Transfer-Encoding: chunked"));
      await refuses(chunked + chunk.repeat(10), 413, "body_too_large");
      await refuses(request("POST", path, [length]), 401, "unauthorized");
      await refuses(request("PUT", path, headers(length)), 405, "method_not_allowed");
    }
    for (const path of ["/admin/v1/anti-entropy", "/admin/v1/stale-data/accept"])
      await refuses(request("POST", path, headers(length)), 400, "invalid_request");
    await refuses(request("POST", "/nothing", headers(length)), 404, "not_found");
    await refuses(request("GET", "/livez", [length]), 400, "invalid_request");
  });

  it("a client that goes on sending can read why it was refused", async () => {
    const connection = new RawConnection(target());
    connection.write(request("POST", FORM, headers(`Content-Length: ${TEN_GIBIBYTES}`)));
    for (let i = 0; i < 10; i++) {
      connection.write(Buffer.alloc(50_000));
      await new Promise((resolve) => setTimeout(resolve, 2));
    }
    expect((await connection.answer()).status).to.equal(413);
    connection.destroy();
  });

  it("100 Continue comes only where the body is wanted", async () => {
    // The context is forged, so the value is not written.
    for (const [method, path] of [
      ["POST", FORM],
      ["PUT", "/v1/kv/carts/a"],
    ] as const) {
      const connection = new RawConnection(target());
      connection.write(
        request(method, path, headers("Content-Length: 2", "Expect: 100-continue", "X-Dynamo-Context: AAAA")),
      );
      expect((await connection.answer()).status, path).to.equal(100);
      connection.write("[]");
      expect((await connection.answer()).status, path).to.equal(400);
      connection.destroy();
    }
    await refuses(request("POST", FORM, ["Content-Length: 2", "Expect: 100-continue"]), 401, "unauthorized");
    await refuses(
      request("POST", FORM, headers("Content-Length: 2", "Expect: miracles")),
      417,
      "expectation_failed",
    );
  });

  it("a target with a fragment is refused, because Express would take it for another path", async () => {
    for (const path of ["/v1/scan#x", "/v1/kv\\carts#", "/admin/v1/status#"])
      await refuses(request("GET", path, headers()), 400, "invalid_target");
  });

  it("heads are as strict as on the client port", async () => {
    const many = Array.from({ length: 1_100 }, (_, i) => `X-Other-${i}: ${i}`);
    await refuses(request("POST", FORM, [...many, ...headers()], "{}"), 431, "headers_too_large");
    await refuses(request("GET", "/readyz", ["Host: localhost"]), 400, "invalid_request");
    await refuses(
      request("POST", FORM, headers(`Authorization: Bearer ${token()}`), "{}"),
      401,
      "unauthorized",
    );
    await refuses(request("POST", FORM, headers("If-Match: 7"), "{}"), 400, "precondition_unsupported");
    const rebound = request("GET", "/admin/v1/status").replace("Host: localhost", "Host: evil.example");
    await refuses(rebound, 421, "misdirected_request");
    expect((await exchange(target(), request("GET", "http://localhost/livez"))).status).to.equal(200);
  });

  it("requests on one connection are served one after the other, and answered to a client that said its last word", async () => {
    const connection = new RawConnection(target());
    connection.write(request("POST", FORM, headers(), "[]") + request("GET", "/livez"));
    connection.socket.end();
    expect((await connection.answer()).status).to.equal(400);
    expect((await connection.answer()).status).to.equal(200);
    await connection.closed();
  });
}
