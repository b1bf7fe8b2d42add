import { expect } from "chai";
import { Access, type Permission } from "../../../../node/core/auth/acl.ts";
import { PASSWORD, rulesFor } from "../core/auth/acl-fixtures.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { request, sendRequest } from "../../../support/api/raw-http.ts";

const SHOP = `Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`;

describe("client port: conditional requests", () => {
  let node: HttpHarness;
  beforeEach(async () => {
    node = new HttpHarness();
    await node.start();
  });
  afterEach(() => node.stop());

  const grant = (...permissions: Permission[]): void => {
    node.access = new Access(rulesFor(["names", "names.doc"].map((name) => ({ name, permissions }))));
  };

  it("need the read permission, because they reveal the ETag", async () => {
    const status = async (method: string, query: string, ...headers: string[]): Promise<number> => {
      const body = method === "PUT" ? "v" : undefined;
      const data = request(method, `/v1/kv/names/ada${query}`, [SHOP, ...headers], body);
      return (await sendRequest(node, data)).status;
    };
    const statuses = async (): Promise<number[]> => [
      await status("PUT", ""),
      await status("GET", "?consistent=true"),
      await status("PUT", "", "If-None-Match: *"),
      await status("DELETE", "", 'If-Match: "0123456789abcdef#0.1"'),
    ];
    grant("write");
    expect(await statuses()).to.deep.equal([204, 403, 403, 403]);
    grant("read");
    expect(await statuses()).to.deep.equal([403, 200, 403, 403]);
    const huge = request("PUT", "/v1/kv/names/ada", [SHOP, "Content-Length: 99999999"]);
    expect((await sendRequest(node, huge)).status, "before the size is checked").to.equal(403);
    grant("read", "write");
    expect(await statuses()).to.deep.equal([204, 200, 412, 412]);
  });

  it("refuse an ETag that no node can have issued, unless a proxy has only appended its encoding", async () => {
    grant("read", "write");
    const put = (...headers: string[]) =>
      sendRequest(node, request("PUT", "/v1/kv/names/ada", [SHOP, ...headers], "v"));
    const etag = (await put()).headers.get("etag")!;
    const refused = await put(`If-Match: ${etag.slice(0, -1)}-cdn"`);
    expect([refused.status, refused.body.toString().includes("-cdn")]).to.deep.equal([400, true]);
    for (const status of [204, 412])
      expect((await put(`If-Match: ${etag.slice(0, -1)}-gzip"`)).status).to.equal(status);
  });

  it("include if_new, which reveals whether a document exists", async () => {
    const put = request(
      "PUT",
      "/v1/kv/names.doc/ada?if_new=true",
      [SHOP, "Content-Type: application/json"],
      "1",
    );
    const statuses = [];
    for (const permissions of [["write"], ["read", "write"], ["read", "write"]] as const) {
      grant(...permissions);
      statuses.push((await sendRequest(node, put)).status);
    }
    expect(statuses).to.deep.equal([403, 204, 412]);
  });
});
