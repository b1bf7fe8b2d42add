import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import { createApp, readGate, MAX_READS_AT_ONCE } from "../../../../node/http/express.ts";
import { errorCode, exchange, request } from "./raw-http.ts";

describe("read gate", () => {
  const app = createApp();
  const server = createServer(app);
  const waiting: (() => void)[] = [];
  app.use(readGate());
  app.get("/document", (_request, response) => void waiting.push(() => void response.end("text")));
  app.post("/change", (_request, response) => void response.end("done"));
  before(() => once(server.listen(0, "127.0.0.1"), "listening"));
  after(() => server.close());

  it("lets 16 reads in at once, 503 to more, and changes all the same", async () => {
    const target = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
    const get = () => exchange(target, request("GET", "/document"));
    const answers = Array.from({ length: MAX_READS_AT_ONCE }, get);
    while (waiting.length < MAX_READS_AT_ONCE) await new Promise((resolve) => setTimeout(resolve, 5));
    const refused = await get();
    expect([refused.status, errorCode(refused)]).to.deep.equal([503, "overloaded"]);
    expect(refused.headers.has("retry-after")).to.equal(true);
    expect((await exchange(target, request("POST", "/change"))).status).to.equal(200);
    for (const answer of waiting.splice(0)) answer();
    expect(new Set((await Promise.all(answers)).map(({ status }) => status))).to.deep.equal(new Set([200]));
    const next = get();
    while (waiting.length === 0) await new Promise((resolve) => setTimeout(resolve, 5));
    waiting.pop()!();
    expect((await next).status).to.equal(200);
  });
});
