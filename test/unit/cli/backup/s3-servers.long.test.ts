import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { writeFileSync } from "node:fs";
import { devNull } from "node:os";
import path from "node:path";
import { expect } from "chai";
import { S3Storage } from "../../../../cli/backup/s3.ts";
import { type Script, ScriptedServer } from "../../../support/clients/scripted-server.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

describe("S3 servers that differ from Amazon's", () => {
  const originalEnv = process.env;
  const KEYS = { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" };
  let cleanups: (() => unknown)[] = [];

  afterEach(async () => {
    process.env = originalEnv;
    for (const cleanup of cleanups) await cleanup();
    cleanups = [];
  });

  async function serve(script: Script): Promise<ScriptedServer> {
    const server = await ScriptedServer.start(script);
    cleanups.push(() => server.stop());
    return server;
  }

  /** The library gets nothing from this machine's files or from a metadata service. */
  function open(variables: NodeJS.ProcessEnv): S3Storage {
    const files = { AWS_CONFIG_FILE: devNull, AWS_SHARED_CREDENTIALS_FILE: devNull };
    process.env = { AWS_EC2_METADATA_DISABLED: "true", AWS_REGION: "eu", ...files, ...KEYS, ...variables };
    const storage = new S3Storage({ bucket: "bucket", directory: "p" });
    cleanups.push(() => storage.close());
    return storage;
  }

  const page = (key: string, isTruncated: boolean, token: string): string =>
    `<ListBucketResult><IsTruncated>${isTruncated}</IsTruncated><Contents><Key>p/${key}</Key></Contents>` +
    `<NextContinuationToken>${token}</NextContinuationToken></ListBucketResult>`;

  /** Lists a server that sends these pages, and refuses any further request. */
  async function list(...pages: string[]): Promise<string[]> {
    const { endpoint } = await serve((_, count) =>
      count > pages.length ? { status: 403 } : { status: 200, body: pages[count - 1]! },
    );
    return open({ AWS_ENDPOINT_URL_S3: endpoint }).list("d/");
  }

  it("ends a listing at the page that is not truncated, whatever its token", async () => {
    for (const token of ["", "more"])
      expect(await list(page("d/1", true, "t"), page("d/2", false, token))).to.deep.equal(["d/1", "d/2"]);
  });

  it("fails a listing that may be incomplete, or that would never end", async () => {
    const first = page("d/1", true, "t");
    for (const pages of [
      [""],
      [first, ""],
      ["<html>Sign in</html>"],
      [page("d/1", true, "")],
      [first, first],
    ])
      expect(await list(...pages).catch(String), pages.join()).to.include("listing may be incomplete");
  });

  it("names the bucket in the host with DYNAMOKV_S3_PATH_STYLE=false", async () => {
    // A proxy sees the whole URL, so the name need not resolve.
    const proxy = await serve(() => ({ status: 200 }));
    const variables = { AWS_ENDPOINT_URL_S3: "http://s3.invalid", HTTP_PROXY: proxy.endpoint };
    for (const value of ["false", "true", ""])
      await open({ ...variables, DYNAMOKV_S3_PATH_STYLE: value }).write("f", Buffer.of(1));
    expect(proxy.requests.map(({ target }) => target.split("?")[0])).to.deep.equal([
      "http://bucket.s3.invalid/p/f",
      "http://s3.invalid/bucket/p/f",
      "http://s3.invalid/bucket/p/f",
    ]);
    expect(() => open({ DYNAMOKV_S3_PATH_STYLE: "no" })).to.throw("must be true or false");
  });

  it("sends a large file to a server that never answers 100 Continue", async () => {
    const sizes: number[] = [];
    const receive: http.RequestListener = (request, response) => {
      let size = 0;
      request.on("data", ({ length }: Buffer) => (size += length));
      request.on("end", () => response.end(() => sizes.push(size)));
    };
    const server = http.createServer(receive).on("checkContinue", receive);
    cleanups.push(() => server.close().closeAllConnections());
    await once(server.listen(0, "127.0.0.1"), "listening");
    const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    await open({ AWS_ENDPOINT_URL_S3: endpoint }).write("f", new Uint8Array(2 ** 21));
    expect(sizes).to.deep.equal([2 ** 21]);
  }).timeout(20_000);

  it("defaults to the region us-east-1 only with an endpoint", async () => {
    const server = await serve(() => ({ status: 200 }));
    const stores = new TestStores();
    cleanups.push(() => stores.close());
    const profile = path.join(stores.directory, "config");
    writeFileSync(profile, "[default]\nregion = garage\n");
    const AWS_ENDPOINT_URL_S3 = server.endpoint;
    for (const variables of [
      { AWS_REGION: undefined },
      { AWS_REGION: undefined, AWS_CONFIG_FILE: profile },
      {},
    ])
      await open({ AWS_ENDPOINT_URL_S3, ...variables }).write("f", Buffer.of(1));
    const regions = server.requests.map(({ headers }) => headers.authorization!.split("/")[2]);
    expect(regions).to.deep.equal(["us-east-1", "garage", "eu"]);
    // If there were a default, the request would end at this proxy.
    const amazon = open({ AWS_REGION: undefined, HTTPS_PROXY: server.endpoint });
    expect(await amazon.read("f").catch(String)).to.include("set AWS_REGION");
  });

  it("goes on while a credential agent that has answered before is away", async () => {
    const s3 = await serve(() => ({ status: 200 }));
    // The library tries to renew credentials in their last minute before it sends a request.
    const Expiration = new Date(Date.now() + 50_000);
    const body = JSON.stringify({ AccessKeyId: "id", SecretAccessKey: "s", Token: "t", Expiration });
    const agent = await serve((_, count) => (count === 1 ? { status: 200, body } : "hang_up"));
    const storage = open({
      AWS_ENDPOINT_URL_S3: s3.endpoint,
      AWS_CONTAINER_CREDENTIALS_FULL_URI: agent.endpoint,
      AWS_ACCESS_KEY_ID: undefined,
      AWS_SECRET_ACCESS_KEY: undefined,
    });
    for (const name of ["f", "g"]) await storage.write(name, Buffer.of(1));
    expect(agent.requests).to.have.length.above(1);
    expect(s3.requests).to.have.length(2);
  });
});
