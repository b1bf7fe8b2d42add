import { expect } from "chai";
import type { Refuses, Send } from "./bad-input-catalogue.ts";
import { errorCode, RawConnection, type RawTarget, request } from "./raw-http.ts";

/** Rows of bad-input-catalogue.ts about what RFC 9110 and 9112 promise to every client and proxy. */
const NAME = "/v1/kv/bad-input/";

export function describeConnections(target: () => RawTarget, send: Send): void {
  const answers = async (data: string, count: number, { end = false } = {}): Promise<number[]> => {
    const connection = new RawConnection(target());
    connection.write(data);
    if (end) connection.socket.end();
    const statuses: number[] = [];
    for (let i = 0; i < count; i++) statuses.push((await connection.answer()).status);
    if (end) await connection.closed();
    connection.destroy();
    return statuses;
  };

  it("a request sees what the unsafe ones before it on its connection did", async () => {
    for (let i = 0; i < 50; i++) {
      const name = `${NAME}in-order-${i}`;
      const connection = new RawConnection(target());
      connection.write(
        [
          request("PUT", name, [], `v${i}`),
          request("GET", name),
          request("DELETE", name),
          request("GET", name),
        ].join(""),
      );
      expect((await connection.answer()).status).to.equal(204);
      const read = await connection.answer();
      expect([read.status, read.body.toString()]).to.deep.equal([200, `v${i}`]);
      expect((await connection.answer()).status).to.equal(204);
      expect((await connection.answer()).status, "after the delete").to.equal(404);
      connection.destroy();
    }
  });

  it("a client that closes its sending half gets all its answers, then the end", async () => {
    const name = `${NAME}half-closed`;
    expect(await answers(request("PUT", name, [], "v"), 1, { end: true })).to.deep.equal([204]);
    const three = [request("GET", name), request("PUT", `${name}-2`, [], "v"), request("GET", `${name}-2`)];
    expect(await answers(three.join(""), 3, { end: true })).to.deep.equal([200, 204, 200]);
    expect(await answers(request("GET", "/v1/ring"), 1, { end: true })).to.have.length(1);
  });

  it("broken bytes take no answer away from the requests before them", async () => {
    const put = request("PUT", `${NAME}before-nonsense`, [], "v");
    expect(await answers(`${put}NONSENSE\r\n\r\n`, 2)).to.deep.equal([204, 400]);
    expect(
      await answers(`${put}CONNECT elsewhere:443 HTTP/1.1\r\nHost: elsewhere:443\r\n\r\n`, 2),
    ).to.deep.equal([204, 405]);
    const chunked = request("PUT", `${NAME}nonsense`, ["Transfer-Encoding: chunked"]);
    expect(await answers(`${put}${chunked}zz\r\n`, 2)).to.deep.equal([204, 400]);
    expect((await send(request("GET", `${NAME}nonsense`))).status).to.equal(404);
  });

  it("after Connection: close nothing more is served, and nothing is lost", async () => {
    const name = `${NAME}closing`;
    const connection = new RawConnection(target());
    connection.write(request("PUT", name, ["Connection: close"], "v") + request("DELETE", name));
    expect((await connection.answer()).status).to.equal(204);
    await connection.closed();
    expect(connection.unread).to.equal("");
    expect((await send(request("GET", name))).status).to.be.oneOf([200, 300]);
  });
}

export function describeCodings(target: () => RawTarget, refuses: Refuses): void {
  it("each Transfer-Encoding but chunked is 400 encoding_unsupported", async () => {
    const codings = ["gzip", "identity", "foo", "gzip, chunked", "", "chunked, gzip", "chunked, chunked"];
    for (const method of ["PUT", "GET", "DELETE"]) {
      for (const coding of codings) {
        await refuses(
          request(method, `${NAME}coded`, [`Transfer-Encoding: ${coding}`]),
          400,
          "encoding_unsupported",
        );
      }
    }
  });

  it("HTTP/1.0 has no chunks", async () => {
    const put = request("PUT", `${NAME}coded`, ["Transfer-Encoding: chunked", "Connection: keep-alive"]);
    await refuses(`${put.replace("HTTP/1.1", "HTTP/1.0")}0\r\n\r\n`, 400, "invalid_request");
  });

  it("a client that goes on sending can read why it was refused", async () => {
    const connection = new RawConnection(target());
    const head = request("PUT", `${NAME}coded`, ["Transfer-Encoding: gzip"]);
    for (const data of [head, "x".repeat(100_000), "x".repeat(100_000)]) {
      connection.write(data);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    const answer = await connection.answer();
    expect([answer.status, errorCode(answer)]).to.deep.equal([400, "encoding_unsupported"]);
    connection.destroy();
  });
}

export function describeHeads(send: Send, refuses: Refuses): void {
  const many = (count: number): string[] => Array.from({ length: count }, (_, i) => `X-Other-${i}: ${i}`);
  const contextAfter = (headers: readonly string[], context: string): string[] => [
    ...headers,
    `X-Dynamo-Context: ${context}`,
  ];

  it("a context after many other headers counts, or the request is refused", async () => {
    const name = `${NAME}after-many`;
    const stale = (await send(request("PUT", name, [], "seen"))).headers.get("x-dynamo-context")!;
    const seen = [`X-Dynamo-Context: ${stale}`];
    expect((await send(request("PUT", name, seen, "newer"))).status).to.equal(204);
    for (const count of [255, 256, 1_000, 2_000, 5_000]) {
      await refuses(request("DELETE", name, contextAfter(many(count), stale)), 431, "head_too_large");
    }
    expect((await send(request("GET", `${name}?r=3`))).body.toString()).to.equal("newer");
    // With Host these are 256 headers, which is the maximum. The delete removes only what its sender saw.
    const served = request("DELETE", name, contextAfter(many(254), stale));
    expect((await send(served)).status).to.equal(204);
    expect((await send(request("GET", `${name}?r=3`))).body.toString()).to.equal("newer");
  });

  it("what may be there once is refused where it is there twice", async () => {
    const rows: readonly (readonly [header: string, code: string])[] = [
      ["Host: localhost", "invalid_request"],
      ["Content-Type: text/plain", "invalid_content_type"],
      ["X-Dynamo-Context: AAAA", "invalid_context"],
      ["X-Dynamo-Request-Id: a", "invalid_request_id"],
      ["Content-Length: 1", "invalid_request"],
      ["Transfer-Encoding: chunked", "encoding_unsupported"],
    ];
    for (const [header, code] of rows) {
      await refuses(request("PUT", `${NAME}twice`, [header, header], "v"), 400, code);
      await refuses(request("PUT", `${NAME}twice`, [header, ...many(100), header], "v"), 400, code);
    }
    const listed = ['Content-Type: multipart/mixed; boundary="a, b"'];
    expect((await send(request("PUT", `${NAME}comma`, listed, "v"))).status).to.equal(204);
  });

  it("a web page cannot reach a node on the loopback by a name of its own", async () => {
    const asked = (host: string, method = "GET", path = `${NAME}rebound`): string =>
      request(method, path).replace("Host: localhost", `Host: ${host}`);
    for (const host of [
      "evil.example",
      "evil.example:8081",
      "localhost.evil.example",
      "127.0.0.1.evil.example",
      "",
    ])
      for (const path of [`${NAME}rebound`, "/v1/ring"])
        await refuses(asked(host, "GET", path), 421, "misdirected_request");
    for (const host of ["a b", "a/b", "a@b", "localhost, localhost", "localhost:x", "[::1"])
      await refuses(asked(host), 400, "invalid_request");
    for (const host of [
      "localhost",
      "LOCALHOST:8081",
      "node.localhost:1",
      "127.0.0.1:8081",
      "10.1.2.3",
      "[::1]:8081",
    ])
      expect((await send(asked(host))).status, host).to.equal(404);
    expect((await send(`GET ${NAME}rebound HTTP/1.0\r\n\r\n`)).status, "no browser sends this").to.equal(404);
  });

  it("a target in absolute form is served where it names the server that Host names", async () => {
    const name = `${NAME}absolute`;
    expect((await send(request("PUT", `http://localhost${name}`, [], "v"))).status).to.equal(204);
    expect((await send(request("GET", `HTTP://LOCALHOST${name}?r=1`))).status).to.be.oneOf([200, 300]);
    expect((await send(request("GET", "http://localhost"))).status).to.equal(404);
    for (const target of ["http://a@localhost/", "ftp://localhost/", "*", "http://localhost?a"])
      await refuses(request("GET", target), 400, "invalid_target");
  });

  it("a body that the client holds back is never taken for the next request", async () => {
    const held = ["Content-Length: 5", "Expect: miracles"];
    await refuses(
      request("PUT", `${NAME}held`, held) + request("GET", `${NAME}held`),
      417,
      "expectation_failed",
    );
  });
}
