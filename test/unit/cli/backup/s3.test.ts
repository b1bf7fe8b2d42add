import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import { S3Storage } from "../../../../cli/backup/s3.ts";
import { ScriptedServer } from "../../../support/clients/scripted-server.ts";

describe("S3 and the proxy variables", () => {
  const originalEnv = process.env;
  let proxy: ScriptedServer;
  let direct: ScriptedServer;

  beforeEach(async () => {
    proxy = await ScriptedServer.start(() => ({ status: 200 }));
    direct = await ScriptedServer.start(() => ({ status: 200 }));
  });
  afterEach(async () => {
    process.env = originalEnv;
    await Promise.all([proxy.stop(), direct.stop()]);
  });

  async function write(endpoint: string, variables: NodeJS.ProcessEnv, size = 1): Promise<void> {
    const aws = { AWS_REGION: "eu", AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" };
    process.env = { ...aws, AWS_EC2_METADATA_DISABLED: "true", AWS_ENDPOINT_URL_S3: endpoint, ...variables };
    const storage = new S3Storage({ bucket: "b", directory: "p" });
    await storage.write("file", new Uint8Array(size)).finally(() => storage.close());
  }

  it("sends small and large files through HTTP_PROXY, however it is written", async () => {
    await write("http://s3.invalid", { HTTP_PROXY: proxy.endpoint });
    // By default, the library sends a large file on a connection of its own.
    await write(
      "http://s3.invalid",
      { http_proxy: new URL(proxy.endpoint).host, NO_PROXY: "id,10.0.0.0/8" },
      5e6,
    );
    expect(proxy.requests.map(({ target, body }) => [target.split("?")[0], body.length])).to.deep.equal([
      ["http://s3.invalid/b/p/file", 1],
      ["http://s3.invalid/b/p/file", 5e6],
    ]);
  });

  it("asks HTTPS_PROXY for a tunnel, and reports a refusal without the password", async () => {
    const asked: unknown[] = [];
    const server = http.createServer().on("connect", ({ url, headers }, socket) => {
      asked.push(url, headers["proxy-authorization"]);
      socket.end("HTTP/1.1 403 Forbidden\r\n\r\n");
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const HTTPS_PROXY = `http://me:p%40ss@127.0.0.1:${(server.address() as AddressInfo).port}`;
    const message = await write("https://s3.invalid", { HTTPS_PROXY }).catch(String);
    server.close();
    expect(asked).to.deep.equal(["s3.invalid:443", `Basic ${btoa("me:p@ss")}`]);
    expect(message)
      .to.match(/via http:\/\/127.0.0.1.* 403/)
      .and.not.to.include("p%40ss");
  });

  it("bypasses the proxy for the hosts, domains and networks in NO_PROXY", async () => {
    const { port } = new URL(direct.endpoint);
    const cases = [
      ["127.0.0.1", "*"],
      ["127.0.0.1", "example.com, 127.0.0.1"],
      ["127.0.0.1", `127.0.0.1:${port}`],
      ["127.0.0.1", "127.0.0.0/8"],
      ["localhost", ".localhost"],
    ];
    for (const [host, NO_PROXY] of cases)
      await write(`http://${host}:${port}`, { HTTP_PROXY: proxy.endpoint, NO_PROXY });
    expect([direct.requests.length, proxy.requests.length]).to.deep.equal([cases.length, 0]);
  });

  it("refuses a proxy that it cannot use", async () => {
    expect(await write(direct.endpoint, { HTTPS_PROXY: "socks5://proxy" }).catch(String)).to.include(
      "HTTPS_PROXY must be an HTTP proxy",
    );
  });
});
