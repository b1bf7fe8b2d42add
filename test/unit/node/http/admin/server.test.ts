import { connect } from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { AdminCluster } from "../../../../../common/api/cluster.ts";
import { adminToken, type Role, signIn } from "../../../../../common/api/credentials.ts";
import { refuse } from "../../../../../node/core/errors.ts";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import type { RingAdmin } from "../../../../../node/http/admin/ring.ts";
import { AdminServer } from "../../../../../node/http/admin/server.ts";
import { adminHttpLimits } from "../../../../../node/http/limits.ts";
import { Admission } from "../../../../../node/server/admission.ts";
import { standaloneAccess } from "../../core/auth/acl-fixtures.ts";
import { PATIENT_LIMITS } from "../http-harness.ts";
import { failed, MemoryKeyValueService } from "../memory-key-value-service.ts";
import { errorCode, exchange, type RawAnswer, RawConnection, request } from "../raw-http.ts";
import { describeBadAdminInput } from "./admin-input.ts";
import { describeReadPlaces } from "./read-places.ts";
import { ID, OTHER, ScriptedAdmin } from "./scripted-admin.ts";

const SECRET = new Uint8Array(32).fill(9);
const RETIRED = new Uint8Array(32).fill(8);

describe("admin port", () => {
  const admin = new ScriptedAdmin();
  const service = new MemoryKeyValueService();
  const target = { host: "127.0.0.1", port: 0 };
  const failures: string[] = [];
  const metrics = { scrape: (): Promise<void> => Promise.resolve() };
  const server = new AdminServer({
    status: admin,
    admin,
    // Its responses are tested in ring.test.ts.
    ringChanges: { progress: () => undefined } as unknown as RingAdmin,
    // Its responses are tested in cluster.test.ts.
    cluster: {
      read: ({ owners }) => Promise.resolve({ reportedBy: "node-1", owners } as unknown as AdminCluster),
      ask: (node, question) => Promise.resolve({ node, question }),
      compareAll: () => Promise.resolve(["node-1"]),
    },
    keys: () => [SECRET, RETIRED],
    access: standaloneAccess("read"),
    kv: {
      service,
      admission: new Admission(256, new MemoryBudget(1_000_000)),
      maxValueBytes: 1024,
      requestTimeoutMs: 2_000,
      maxRequestTimeoutMs: 60_000,
      nowMs: () => Date.now(),
    },
    metrics: () =>
      metrics.scrape().then(() => ({ contentType: "text/plain; version=0.0.4", text: "dynamokv_x 1\n" })),
    limits: { ...adminHttpLimits, ...PATIENT_LIMITS },
    observer: {
      answered: () => {},
      shed: () => {},
      letInAnonymously: () => {},
      connected: () => {},
      denied: () => {},
      connectionRefused: () => {},
      handlerFailed: (error) => failures.push(String(error)),
    },
  });
  before(async () => (target.port = (await server.start({ host: "127.0.0.1", port: 0 })).port));
  after(() => server.stop(200));
  beforeEach(() => {
    admin.isReady = true;
    admin.hasRing = true;
    admin.formations.length = 0;
  });

  const get = (path: string): Promise<RawAnswer> => exchange(target, request("GET", path));
  const json = (answer: RawAnswer): unknown => JSON.parse(answer.body.toString("utf8"));

  function form(body: unknown, headers: readonly string[] = [bearer(SECRET)]): Promise<RawAnswer> {
    const text = typeof body === "string" ? body : JSON.stringify(body);
    return exchange(
      target,
      request("POST", "/admin/v1/ring/bootstrap", ["Content-Type: application/json", ...headers], text),
    );
  }

  describeReadPlaces(target, metrics);

  it("lists the keys of a bucket as the client port does, for those who have the token", async () => {
    expect(errorCode(await get("/v1/kv/carts"))).to.equal("unauthorized");
    const withToken = (path: string) => exchange(target, request("GET", path, [bearer(SECRET)]));
    const listed = await withToken("/v1/kv/carts?prefix=a");
    expect([listed.status, json(listed)]).to.deep.equal([200, { keys: [], scanned: 1 }]);
    expect(Buffer.from(service.pages[0]!.bucket!).toString()).to.equal("carts");
    expect((await withToken("/v1/kv/%ff")).status).to.equal(200);
    expect(errorCode(await withToken("/v1/kv/carts?w=3"))).to.equal("invalid_query");
    service.failure = failed("quorum_unreachable", "retry");
    const refused = await withToken("/v1/kv/carts");
    expect([refused.status, errorCode(refused)]).to.deep.equal([503, "quorum_unreachable"]);
  });

  it("shows a key in one shape to a person who has signed in, and lets nobody change more", async () => {
    service.failure = undefined;
    const signedIn = `Authorization: Bearer ${signIn(RETIRED, Date.now(), "act")}`;
    expect(errorCode(await get("/v1/kv/carts/alice"))).to.equal("unauthorized");
    const shown = await exchange(target, request("GET", "/v1/kv/carts/a%2Fb", [signedIn]));
    expect(json(shown)).to.deep.include({ dynamokv: "siblings", siblings: [] });
    const keep = request("POST", "/admin/v1/stale-data/accept", [signedIn]);
    expect(errorCode(await exchange(target, keep))).to.equal("unauthorized");
  });

  it("is live as long as it answers, and ready only when the node says so", async () => {
    expect((await get("/livez")).status).to.equal(200);
    expect((await get("/readyz")).status).to.equal(200);
    admin.isReady = false;
    const unready = await get("/readyz");
    expect([unready.status, json(unready)]).to.deep.equal([503, { ready: false, reason: "draining" }]);
    expect((await get("/livez")).status).to.equal(200);
  });

  it("answers a probe while strangers hold as many connections as the port takes", async () => {
    const strangers = Array.from({ length: adminHttpLimits.maxConnections }, () => new RawConnection(target));
    for (const stranger of strangers) {
      stranger.write(request("GET", "/livez"));
      expect((await stranger.answer()).status).to.equal(200);
    }
    expect((await get("/livez")).status).to.equal(200);
    for (const stranger of strangers) stranger.destroy();
  });

  it("serves metrics in the type that prom-client names", async () => {
    const answer = await get("/metrics");
    expect([answer.status, answer.body.toString()]).to.deep.equal([200, "dynamokv_x 1\n"]);
    expect(answer.headers.get("content-type")).to.include("version=0.0.4");
  });

  it("serves status, members and ring as the node tells them; 404 no_ring without a ring", async () => {
    expect(json(await get("/admin/v1/status"))).to.deep.equal(admin.status());
    expect(json(await get("/admin/v1/members"))).to.deep.equal({ members: [] });
    expect(json(await get("/admin/v1/ring"))).to.deep.equal(admin.ring());
    expect(json(await get("/admin/v1/ring/changes/current"))).to.deep.equal({});
    admin.hasRing = false;
    const missing = await get("/admin/v1/ring");
    expect([missing.status, errorCode(missing)]).to.deep.equal([404, "no_ring"]);
    expect((await get("/admin/v1/preference-list/b/k")).status).to.equal(503);
  });

  it("tells of the whole cluster, and passes questions on to other nodes", async () => {
    expect(json(await get("/admin/v1/cluster"))).to.deep.equal({ reportedBy: "node-1", owners: false });
    expect(json(await get("/admin/v1/cluster?owners=true"))).to.deep.include({ owners: true });
    expect(errorCode(await get("/admin/v1/cluster?owner=true"))).to.equal("invalid_query");
    expect(json(await get("/admin/v1/status?node=node-2"))).to.deep.equal({
      node: "node-2",
      question: "status",
    });
    const replica = { node: OTHER, question: "replica/carts/a%2Fb" };
    expect(json(await get(`/admin/v1/replica/carts/a%2Fb?node=${OTHER}`))).to.deep.equal(replica);
    expect(errorCode(await get("/admin/v1/ring?node=node-2"))).to.equal("invalid_query");
  });

  it("takes buckets and keys as bytes", async () => {
    expect((await get("/admin/v1/preference-list/%ff/a%2Fb")).status).to.equal(200);
    expect((await get("/admin/v1/replica/%ff/a%2Fb")).status).to.equal(200);
    for (const { bucket, key } of admin.asked.slice(-2)) {
      expect([...bucket, ...key]).to.deep.equal([0xff, 0x61, 0x2f, 0x62]);
    }
    expect(errorCode(await get("/admin/v1/replica/b/%zz"))).to.equal("invalid_key");
    for (const path of [
      "/admin/v1/replica",
      "/admin/v1/replica/b",
      "/admin/v1/replica/b/k/x",
      "/admin/v1/Replica/b/k",
    ]) {
      expect((await get(path)).status, path).to.equal(404);
    }
  });

  it("says whether a replica is missing or could not be read", async () => {
    admin.replicaResult = refuse("no_replica", "no copy");
    expect((await get("/admin/v1/replica/b/k")).status).to.equal(404);
    admin.replicaResult = refuse("storage_failed", "disk");
    const broken = await get("/admin/v1/replica/b/k");
    expect([broken.status, errorCode(broken)]).to.deep.equal([503, "storage_failed"]);
  });

  it("tells the partitions that it holds", async () => {
    const answer = await get("/admin/v1/partitions");
    expect(json(answer)).to.deep.equal({
      partitions: [{ partition: 3, role: "owner", keys: 2, root: "ab".repeat(16) }],
    });
    admin.hasRing = false;
    const missing = await get("/admin/v1/partitions");
    expect([missing.status, errorCode(missing)]).to.deep.equal([503, "no_ring"]);
  });

  it("compares copies for whoever has the token, in the time that it is given, one at a time", async () => {
    const post = (query: string, headers = [bearer(SECRET)]): Promise<RawAnswer> =>
      exchange(target, request("POST", `/admin/v1/anti-entropy${query}`, headers));
    expect((await post("", [])).status).to.equal(401);
    expect(admin.repairs).to.deep.equal([]);
    expect(json(await post(""))).to.deep.equal({ exchanges: [], recordsMoved: 0, bytesMoved: 0 });
    expect((await post("?timeout_ms=1500")).status).to.equal(200);
    for (const query of [
      "?timeout_ms=0",
      "?timeout_ms=1e3",
      "?timeout_ms=3600001",
      "?timeout_ms=1&timeout_ms=2",
      "?w=1",
    ])
      expect(errorCode(await post(query)), query).to.equal("invalid_query");
    expect(admin.repairs).to.deep.equal([60_000, 1_500]);
    admin.repairResult = refuse("busy", "comparing already");
    const busy = await post("");
    expect([busy.status, errorCode(busy)]).to.deep.equal([409, "busy"]);
    const get405 = await get("/admin/v1/anti-entropy");
    expect([get405.status, get405.headers.get("allow")]).to.deep.equal([405, "POST"]);
  });

  it("lets all nodes compare their copies for a person who has signed in to act, and not only to look", async () => {
    const post = (role: Role): Promise<RawAnswer> =>
      exchange(
        target,
        request("POST", "/admin/v1/anti-entropy?all=true", [
          `Authorization: Bearer ${signIn(SECRET, Date.now(), role)}`,
        ]),
      );
    const begun = await post("act");
    expect([begun.status, json(begun)]).to.deep.equal([202, { nodes: ["node-1"] }]);
    const refused = await post("view");
    expect([refused.status, errorCode(refused)]).to.deep.equal([403, "forbidden"]);
  });

  it("replaces only what a person was shown, and only for who has signed in to act", async () => {
    const write = (
      method: string,
      role: Role,
      headers: readonly string[],
      value?: string,
    ): Promise<RawAnswer> => {
      const signed = [`Authorization: Bearer ${signIn(SECRET, Date.now(), role)}`, ...headers];
      return exchange(target, request(method, "/v1/kv/carts/shown", signed, value));
    };
    const shown = async () => {
      const answer = await exchange(target, request("GET", "/v1/kv/carts/shown", [bearer(SECRET)]));
      return json(answer) as { siblings: readonly { text: string }[]; context: string };
    };
    const context = async () => [`X-Dynamo-Context: ${(await shown()).context}`];
    expect((await write("PUT", "act", await context(), "first")).status).to.equal(204);
    const old = await context();
    expect((await write("PUT", "act", old, "second")).status).to.equal(204);
    // A client that read only the first value does not replace the second.
    expect((await write("PUT", "act", old, "third")).status).to.equal(204);
    expect((await shown()).siblings.map(({ text }) => text)).to.have.members(["second", "third"]);
    expect(errorCode(await write("PUT", "act", [], "blind"))).to.equal("invalid_context");
    expect(errorCode(await write("PUT", "view", await context(), "x"))).to.equal("forbidden");
    expect(errorCode(await write("DELETE", "view", await context()))).to.equal("forbidden");
    expect((await write("DELETE", "act", await context())).status).to.equal(204);
    expect((await shown()).siblings).to.deep.equal([]);
  });

  it("tells a repair whose client has gone that nobody waits for it", async () => {
    admin.hangsUntilUnwanted = true;
    const before = admin.repairs.length;
    const client = connect(target.port, target.host);
    client.write(request("POST", "/admin/v1/anti-entropy", [bearer(SECRET)]));
    while (admin.repairs.length === before) await delay(5);
    await delay(50);
    expect(admin.hangsUntilUnwanted, "as long as the client waits").to.equal(true);
    client.destroy();
    while (admin.hangsUntilUnwanted) await delay(5);
  });

  it("forms a ring for whoever has the cluster's token, also a rotated one, and for nobody else", async () => {
    const body = { clusterId: "c", members: [ID, OTHER], replicas: 2 };
    for (const key of [SECRET, RETIRED]) {
      const formed = await form(body, [bearer(key)]);
      expect([formed.status, json(formed)]).to.deep.equal([200, { clusterId: "c", epoch: 1, hash: "ab" }]);
    }
    expect(admin.formations[0]).to.deep.equal({ ...body, partitions: 256 });
    admin.formations.length = 0;
    const wrong = [
      [],
      [bearer(new Uint8Array(32))],
      ["Authorization: Basic eDp5"],
      ["Authorization: Bearer"],
    ];
    for (const headers of wrong) {
      const refused = await form(body, headers);
      expect([refused.status, errorCode(refused)]).to.deep.equal([401, "unauthorized"]);
      expect(refused.headers.has("www-authenticate")).to.equal(true);
    }
    expect(admin.formations).to.deep.equal([]);
  });

  it("refuses a formation that is not exactly right", async () => {
    const good = { clusterId: "c", members: [ID], replicas: 1 };
    const bad: unknown[] = [
      "{",
      "[]",
      '"text"',
      "",
      {},
      { clusterId: "c" },
      { ...good, clusterId: "" },
      { ...good, clusterId: "a/b" },
      { ...good, clusterId: 7 },
      { ...good, members: [] },
      { ...good, members: [ID, ID] },
      { ...good, members: [ID.toUpperCase().replace("1", "A")] },
      { ...good, members: ["127.0.0.1:7081"] },
      { ...good, members: ID },
      { ...good, partitions: 7 },
      { ...good, partitions: 255 },
      { ...good, partitions: "256" },
      { ...good, partitions: 131_072 },
      { ...good, replicas: 0 },
      { ...good, replicas: 8 },
      { ...good, replica: 3 },
    ];
    for (const body of bad) {
      const answer = await form(body);
      expect(answer.status, JSON.stringify(body)).to.equal(400);
      expect(errorCode(answer)).to.equal("invalid_request");
    }
    const typed = await exchange(
      target,
      request("POST", "/admin/v1/ring/bootstrap", [bearer(SECRET)], JSON.stringify(good)),
    );
    expect(typed.status, "without its Content-Type").to.equal(400);
    expect((await form({ ...good, clusterId: "x".repeat(100_000) })).status).to.equal(413);
    expect(admin.formations).to.deep.equal([]);
  });

  it("says why a ring was not formed", async () => {
    const cases = [
      ["ring_exists", 409],
      ["members_unreachable", 503],
      ["invalid_request", 400],
    ] as const;
    for (const [code, status] of cases) {
      admin.formResult = refuse(code, "why");
      const answer = await form({ clusterId: "c", members: [ID], replicas: 1 });
      expect([answer.status, errorCode(answer)]).to.deep.equal([status, code]);
    }
  });

  it("lets whoever holds the secret give an empty node the id of a lost one, and says why where not", async () => {
    const adopt = (body: unknown, ...headers: string[]): Promise<RawAnswer> => {
      const all = ["Content-Type: application/json", ...headers];
      return exchange(target, request("POST", "/admin/v1/identity", all, JSON.stringify(body)));
    };
    expect((await adopt({ id: OTHER })).status, "without a token").to.equal(401);
    for (const body of [[], {}, { id: 5 }, { id: "node-1" }, { id: OTHER, force: true }]) {
      expect((await adopt(body, bearer(SECRET))).status, JSON.stringify(body)).to.equal(400);
    }
    expect(admin.adopted).to.deep.equal([]);
    expect(json(await adopt({ id: OTHER }, bearer(SECRET)))).to.deep.equal({ id: OTHER });
    expect(admin.adopted).to.deep.equal([OTHER]);
    admin.adoptionResult = refuse("identity_rejected", "not empty");
    const refused = await adopt({ id: OTHER }, bearer(SECRET));
    expect([refused.status, errorCode(refused)]).to.deep.equal([409, "identity_rejected"]);
  });

  it("accepts stale data only on a request with the secret", async () => {
    const keep = (...headers: string[]): Promise<RawAnswer> =>
      exchange(target, request("POST", "/admin/v1/stale-data/accept", headers));
    expect((await keep()).status, "without a token").to.equal(401);
    expect(json(await keep(bearer(SECRET)))).to.deep.equal({ kept: true });
  });

  it("answers everything else in JSON: 404, 405, and 500 without a stack", async () => {
    expect(errorCode(await get("/nothing"))).to.equal("not_found");
    expect(errorCode(await get("/admin/v1/%zz"))).to.equal("not_found");
    expect(errorCode(await get("/console/constructor")), "a name of every object").to.equal("not_found");
    expect(errorCode(await get("/console/node/console/nothing.js"))).to.equal("not_found");
    const form405 = await get("/admin/v1/ring/bootstrap");
    expect([form405.status, form405.headers.get("allow")]).to.deep.equal([405, "POST"]);
    const remove = (...headers: string[]): Promise<RawAnswer> =>
      exchange(target, request("DELETE", "/admin/v1/replica/b/k", headers));
    const delete405 = await remove(bearer(SECRET));
    expect([delete405.status, errorCode(delete405)]).to.deep.equal([405, "method_not_allowed"]);
    expect((await remove()).status, "a write without a token, whatever its route").to.equal(401);
    admin.status = () => {
      throw new Error("planted");
    };
    const broken = await get("/admin/v1/status");
    expect([broken.status, errorCode(broken)]).to.deep.equal([500, "internal_error"]);
    expect(broken.body.toString()).to.not.include("planted");
    expect(failures).to.include("Error: planted");
  });

  describe("bad input", () => {
    describeBadAdminInput(
      () => target,
      () => adminToken(SECRET),
    );
  });
});

function bearer(key: Uint8Array): string {
  return `Authorization: Bearer ${adminToken(key)}`;
}
