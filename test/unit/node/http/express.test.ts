import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import { createApp, limitConcurrentReads, MAX_CONCURRENT_READS } from "../../../../node/http/express.ts";
import { errorCode, sendRequest, request } from "../../../support/api/raw-http.ts";

describe("limitConcurrentReads", () => {
  const app = createApp();
  const server = createServer(app);
  const waiting: (() => void)[] = [];
  app.use(limitConcurrentReads());
  app.get("/document", (_request, response) => void waiting.push(() => void response.end("text")));
  app.post("/change", (_request, response) => void response.end("done"));
  before(() => once(server.listen(0, "127.0.0.1"), "listening"));
  after(() => server.close());

  it("admits 16 concurrent reads, returns 503 for more, and does not limit writes", async () => {
    const target = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
    const get = () => sendRequest(target, request("GET", "/document"));
    const responses = Array.from({ length: MAX_CONCURRENT_READS }, get);
    while (waiting.length < MAX_CONCURRENT_READS) await new Promise((resolve) => setTimeout(resolve, 5));
    const rejected = await get();
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([503, "overloaded"]);
    expect(rejected.headers.has("retry-after")).to.equal(true);
    expect((await sendRequest(target, request("POST", "/change"))).status).to.equal(200);
    for (const respond of waiting.splice(0)) respond();
    expect(new Set((await Promise.all(responses)).map(({ status }) => status))).to.deep.equal(new Set([200]));
    const next = get();
    while (waiting.length === 0) await new Promise((resolve) => setTimeout(resolve, 5));
    waiting.pop()!();
    expect((await next).status).to.equal(200);
  });
});
