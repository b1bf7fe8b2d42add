import path from "node:path";
import { expect } from "chai";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { eventually } from "../support/until.ts";
import { type CommandRun, expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

/** The HTTP API and the CLI. The simulator checks the protocol, and clients/cases.json the client libraries. */
describe("cluster: conditional requests on four nodes", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(4);
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);
  const ABSENT = { "If-None-Match": "*" };
  let requests = 0;

  /** Each request goes to the next node, so some are forwarded. `target` follows "/v1/". */
  async function send(method: string, target: string, headers: Record<string, string> = {}, body?: string) {
    const url = `http://${nodes[requests++ % nodes.length]!.client}/v1/${target}`;
    const response = await fetch(url, { method, headers, ...(body !== undefined && { body }) });
    const text = await response.text();
    return {
      status: response.status,
      headers: response.headers,
      etag: response.headers.get("ETag") ?? "",
      text,
      code: response.status >= 400 && text !== "" ? (JSON.parse(text) as ErrorJson).error.code : undefined,
    };
  }

  interface ErrorJson {
    readonly error: { readonly code: string; readonly etag?: string };
  }

  for (const target of ["kv/cas/k", "items/cas/k/1", "kv/cas.lww/k", "kv/redis.11/cas"])
    it(`creates, replaces and deletes ${target} only while the condition holds`, async () => {
      expect(await send("PUT", target, { "If-Match": "*" }, "a")).to.include({
        status: 412,
        etag: 'W/"none"',
      });
      const claims = await Promise.all(
        Array.from({ length: 8 }, (_, i) => send("PUT", target, ABSENT, String(i))),
      );
      expect(claims.map(({ status }) => status).sort((a, b) => a - b)).to.deep.equal([
        204,
        ...Array<number>(7).fill(412),
      ]);
      const winner = claims.findIndex(({ status }) => status === 204);
      const { etag } = claims[winner]!;
      for (const claim of claims) expect(claim.etag).to.equal(etag);
      for (const query of ["", "?consistent=true"])
        expect(await send("GET", target + query)).to.include({ status: 200, etag, text: String(winner) });
      expect(await send("HEAD", `${target}?consistent=true`, { "If-None-Match": etag })).to.include({
        status: 304,
      });

      const replaced = await send(
        "PUT",
        target,
        { "If-Match": `"other", ${etag.slice("W/".length)}` },
        "new",
      );
      expect(replaced.status).to.equal(204);
      const stale = { status: 412, code: "precondition_failed", etag: replaced.etag };
      expect(await send("PUT", target, { "If-Match": etag }, "late")).to.include(stale);
      expect(await send("DELETE", target, { "If-Match": etag })).to.include(stale);
      expect(await send("DELETE", target, { "If-Match": "*" })).to.include({ status: 204, etag: 'W/"none"' });
      expect(await send("GET", `${target}?consistent=true`)).to.include({ status: 404, etag: 'W/"none"' });
      expect(await send("PUT", target, { "If-Match": 'W/"none"' }, "again")).to.include({ status: 204 });
    });

  it("are refused for a document, and change nothing", async () => {
    const target = "kv/cas.doc/k";
    const increment = JSON.stringify({ operations: [{ op: "increment", path: [] }] });
    const { etag } = await send("POST", target, {}, increment);
    const condition = { "If-Match": etag, "Content-Type": "application/json" };
    for (const response of [
      await send("POST", target, condition, increment),
      await send("PUT", target, condition, "5"),
      await send("DELETE", target, condition),
      await send("GET", `${target}?consistent=true`),
    ])
      expect(response).to.include({ status: 400, code: "wrong_bucket_kind" });
    expect(await send("GET", target)).to.include({ text: "1", etag });
  });

  it("returns a higher fencing token for each conditional put through any node, and none for other writes", async () => {
    const tokenOf = async (method: string, headers = {}) =>
      (await send(method, "kv/cas/fenced", headers)).headers.get("X-Dynamo-Fencing-Token");
    for (let i = 0, last = 0; i < nodes.length; i++) {
      const token = Number(await tokenOf("PUT", ABSENT));
      expect(token).to.be.above(last);
      last = token;
      expect(await tokenOf("PUT", ABSENT)).to.equal(null);
      expect(await tokenOf("DELETE", { "If-Match": "*" })).to.equal(null);
    }
    expect(await tokenOf("PUT")).to.equal(null);
  });

  it("grants an expired lease to the next client, and no longer extends it for the first", async () => {
    const lease = await send("PUT", "kv/cas/lease?ttl_s=1", ABSENT, "first");
    expect(lease.headers.get("X-Dynamo-Expires")).to.be.a("string");
    await eventually(async () => {
      expect(await send("PUT", "kv/cas/lease?ttl_s=600", ABSENT, "second")).to.include({ status: 204 });
    });
    expect(await send("PUT", "kv/cas/lease?ttl_s=1", { "If-Match": lease.etag }, "first")).to.include({
      status: 412,
    });
  });

  it("gives a retry the result of its first attempt, even after the key has changed", async () => {
    // The node computes the second limit from the time at which each attempt arrives.
    const target = `kv/cas/retried?expires_ms=${Date.now() + 600_000}&max_age_s=6000`;
    const first = { ...ABSENT, "X-Dynamo-Request-Id": "claim", "X-Dynamo-First-Sent-Ms": String(Date.now()) };
    const { etag } = await send("PUT", target, first, "mine");
    expect(await send("DELETE", "kv/cas/retried", { "If-Match": etag })).to.include({ status: 204 });
    for (const attempt of ["2", "3", "4", "5"])
      expect(await send("PUT", target, { ...first, "X-Dynamo-Attempt": attempt }, "mine")).to.include({
        status: 204,
        etag,
      });
    expect(await send("GET", "kv/cas/retried?consistent=true")).to.include({ status: 404 });
  });

  it("refuses a stamp that its log cannot vouch for, and tells the cluster time", async () => {
    const old = { "If-Match": 'W/"none"', "X-Dynamo-Request-Id": "old", "X-Dynamo-First-Sent-Ms": "1" };
    for (const [method, body] of [
      ["PUT", "v"],
      ["DELETE", undefined],
    ] as const)
      for (const [attempt, code] of [
        ["1", "stamp_refused"],
        ["2", "outcome_unknown"],
      ] as const) {
        const response = await send(method, "kv/cas/stamped", { ...old, "X-Dynamo-Attempt": attempt }, body);
        expect(response).to.include({ status: 409, code });
        expect(Number(response.headers.get("X-Dynamo-Time-Ms"))).to.be.closeTo(Date.now(), 60_000);
      }
    expect(await send("GET", "kv/cas/stamped?consistent=true")).to.include({ status: 404 });
  });

  it("takes a condition in place of a context on the admin port", async () => {
    const Authorization = `Bearer ${await adminTokenFrom(path.join(harness.directory, "cluster-secret"))}`;
    const put = async (headers: Record<string, string>): Promise<number> => {
      const init = { method: "PUT", headers: { Authorization, ...headers }, body: "v" };
      return (await fetch(`http://${nodes[0]!.admin}/v1/kv/cas/admin`, init)).status;
    };
    expect([await put({}), await put(ABSENT), await put(ABSENT)]).to.deep.equal([400, 204, 412]);
  });

  it("the CLI prints the ETag, and exits with 9 if the condition is false", async () => {
    const etagOf = async (...args: string[]): Promise<string> =>
      (JSON.parse(expectCode(await run(...args, "--output", "json"), 0).out) as { etag: string }).etag;
    const etag = await etagOf("put", "cas", "cli", "a", "--if-absent");
    expect(await etagOf("get", "cas", "cli", "--consistent")).to.equal(etag);
    const { err } = expectCode(await run("put", "cas", "cli", "b", "--if-absent", "--output", "json"), 9);
    expect((JSON.parse(err) as ErrorJson).error).to.include({ code: "precondition_failed", etag });
    expectCode(await run("put", "cas", "cli", "b", "--if-match", etag), 0);
    expectCode(await run("delete", "cas", "cli", "--if-match", etag), 9);
    expectCode(await run("delete", "cas", "cli", "--if-match", ""), 2);
    expectCode(await run("delete", "cas", "cli", "--if-match", "*"), 0);
  });
});
