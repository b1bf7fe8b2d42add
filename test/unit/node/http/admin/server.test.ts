import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { AdminCluster } from "../../../../../common/api/cluster.ts";
import {
  adminToken,
  type Role,
  clusterPassword,
  createConsoleToken,
} from "../../../../../common/api/credentials.ts";
import { ADMIN_PREFIX, ROUTES } from "../../../../../common/api/routes.ts";
import type { LogLine } from "../../../../../common/log.ts";
import { Access } from "../../../../../node/core/auth/acl.ts";
import { coreError } from "../../../../../node/core/errors.ts";
import type { RingAdmin } from "../../../../../node/http/admin/ring.ts";
import { AdminServer } from "../../../../../node/http/admin/server.ts";
import { adminHttpLimits } from "../../../../../node/http/limits.ts";
import { AuditLog, MAX_ENTRIES_PER_SOURCE } from "../../../../../node/server/audit-log.ts";
import { Authenticator } from "../../../../../node/server/authenticator.ts";
import { PASSWORD, rulesFor, sha256, standaloneAccess } from "../../core/auth/acl-fixtures.ts";
import { GENEROUS_LIMITS } from "../../../../support/api/http-harness.ts";
import { failed, ClusterService } from "../../../../support/api/cluster-service.ts";
import {
  errorCode,
  sendRequest,
  type RawResponse,
  RawConnection,
  request,
} from "../../../../support/api/raw-http.ts";
import { describeBadAdminInput } from "../../../../support/api/admin-input.ts";
import { describeReadLimits } from "./read-limits.ts";
import { ID, OTHER, ScriptedAdmin } from "./scripted-admin.ts";

const SECRET = new Uint8Array(32).fill(9);
const RETIRED = new Uint8Array(32).fill(8);

describe("admin port", () => {
  const admin = new ScriptedAdmin();
  const service = new ClusterService();
  const target = { host: "127.0.0.1", port: 0 };
  const failures: string[] = [];
  const metrics = { scrape: (): Promise<void> => Promise.resolve() };
  let access: Access;
  const audited: LogLine[] = [];
  const audit = new AuditLog((line) => audited.push(line));
  const { executor, admission } = service.createExecutor(1_000_000);
  const limits = { ...adminHttpLimits, ...GENEROUS_LIMITS };
  const server = new AdminServer({
    timeoutScale: 1,
    status: admin,
    admin,
    // Its responses are tested in ring.test.ts.
    ringChanges: { progress: () => undefined } as unknown as RingAdmin,
    // Its responses are tested in cluster.test.ts.
    cluster: {
      read: ({ owners }) => Promise.resolve({ reportedBy: "node-1", owners } as unknown as AdminCluster),
      query: (node, query) => Promise.resolve({ node, query }),
      sizes: () => Promise.resolve({ buckets: [], missingNodes: [] }),
      countRequests: () => Promise.resolve({ usages: [], missingNodes: [] }),
      startAntiEntropy: () => Promise.resolve(["node-1"]),
    },
    keys: () => [SECRET, RETIRED],
    access: standaloneAccess("read"),
    authenticator: new Authenticator({
      access: () => access,
      clusterKeys: () => [SECRET],
      nowMs: () => Date.now(),
      observer: { recordAnonymousAccess: () => {} },
      audit,
    }),
    audit,
    kv: {
      executor,
      admission,
      maxValueBytes: 1024,
      requestTimeoutMs: 2_000,
      maxRequestTimeoutMs: 60_000,
      nowMs: () => Date.now(),
    },
    metrics: () =>
      metrics.scrape().then(() => ({ contentType: "text/plain; version=0.0.4", text: "dynamokv_x 1\n" })),
    limits,
    observer: {
      responded: () => {},
      shed: () => {},
      recordAnonymousAccess: () => {},
      connected: () => {},
      denied: () => {},
      connectionRejected: () => {},
      handlerFailed: (error) => failures.push(String(error)),
    },
  });
  before(async () => (target.port = (await server.start({ host: "127.0.0.1", port: 0 })).port));
  after(() => server.stop(200));
  beforeEach(() => {
    access = new Access({ anonymous: "read", users: {} });
    admin.isReady = true;
    admin.hasRing = true;
    admin.bootstraps.length = 0;
    audit.flush();
    audited.length = 0;
  });

  const get = (path: string): Promise<RawResponse> => sendRequest(target, request("GET", path));
  const json = (response: RawResponse): unknown => JSON.parse(response.body.toString("utf8"));

  function bootstrap(body: unknown, headers: readonly string[] = [bearer(SECRET)]): Promise<RawResponse> {
    const text = typeof body === "string" ? body : JSON.stringify(body);
    return sendRequest(
      target,
      request("POST", "/admin/v1/ring/bootstrap", ["Content-Type: application/json", ...headers], text),
    );
  }

  describeReadLimits(target, metrics);

  it("lists a bucket's keys like the client port, but requires the token", async () => {
    expect(errorCode(await get("/v1/kv/carts"))).to.equal("unauthorized");
    const withToken = (path: string) => sendRequest(target, request("GET", path, [bearer(SECRET)]));
    const listed = await withToken("/v1/kv/carts?prefix=a");
    expect([listed.status, json(listed)]).to.deep.equal([200, { keys: [], progress: 1 }]);
    expect(Buffer.from(service.pages[0]!.bucket!).toString()).to.equal("carts");
    expect((await withToken("/v1/kv/%ff")).status).to.equal(200);
    expect(errorCode(await withToken("/v1/kv/carts?w=3"))).to.equal("invalid_query");
    service.failure = failed("quorum_unreachable", "retry");
    const rejected = await withToken("/v1/kv/carts");
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([503, "quorum_unreachable"]);
  });

  it("returns a key in the siblings format for a console token, and denies that token other admin writes", async () => {
    service.failure = undefined;
    const consoleAuth = `Authorization: Bearer ${createConsoleToken(RETIRED, Date.now(), "editor")}`;
    expect(errorCode(await get("/v1/kv/carts/alice"))).to.equal("unauthorized");
    const read = await sendRequest(target, request("GET", "/v1/kv/carts/a%2Fb", [consoleAuth]));
    expect(json(read)).to.deep.include({ dynamokv: "siblings", siblings: [] });
    const accept = request("POST", "/admin/v1/stale-data/accept", [consoleAuth]);
    expect(errorCode(await sendRequest(target, accept))).to.equal("unauthorized");
  });

  it("reveals replicas and Merkle roots only to a token or to a client that may read the data", async () => {
    access = new Access(rulesFor([{ name: "carts", permissions: ["read"] }]));
    const basic = (password: string): string => `Authorization: Basic ${btoa(`shop:${password}`)}`;
    const viewer = `Authorization: Bearer ${createConsoleToken(SECRET, Date.now(), "viewer")}`;
    const clients = [[], ["Authorization: Bearer x"], [basic(`x${PASSWORD}`)], [basic(PASSWORD)], [viewer]];
    const expected = {
      "/admin/v1/replica/carts/k": [401, 401, 401, 200, 200],
      "/admin/v1/replica/c%61rts/k?node=node-2": [401, 401, 401, 200, 200],
      "/admin/v1/replica/prices/k": [401, 401, 401, 403, 200],
      "http://localhost/admin/v1/replica/prices/k?node=node-2": [401, 401, 401, 403, 200],
      "/admin/v1/partitions": [401, 401, 401, 403, 200],
      "/admin/v1/status": [200, 200, 200, 200, 200],
    };
    for (const [path, statuses] of Object.entries(expected)) {
      const responses = await Promise.all(
        clients.map((head) => sendRequest(target, request("GET", path, head))),
      );
      expect(
        responses.map(({ status }) => status),
        path,
      ).to.deep.equal(statuses);
    }
    admin.requestedKeys.length = 0;
  });

  it("gives a user what its admin permission allows, and stored values only from its own buckets", async () => {
    const user = {
      passwords: [{ sha256: sha256(PASSWORD) }],
      buckets: [{ name: "carts", permissions: ["read"] }],
    } as const;
    const users = { shop: user, bob: { ...user, admin: "read" }, ada: { ...user, admin: "write" } } as const;
    access = new Access({ anonymous: "write", users });
    const expected = {
      "GET /admin/v1/access": [401, 403, 200, 200],
      "POST /admin/v1/stale-data/accept": [401, 403, 403, 200],
      "GET /v1/kv/carts/k": [401, 403, 200, 200],
      "GET /v1/kv/prices/k": [401, 403, 403, 403],
    };
    for (const [line, statuses] of Object.entries(expected)) {
      const [method, path] = line.split(" ");
      const responses = await Promise.all(
        ["eve", "shop", "bob", "ada"].map((name) =>
          sendRequest(
            target,
            request(method!, path!, [`Authorization: Basic ${btoa(`${name}:${PASSWORD}`)}`]),
          ),
        ),
      );
      expect(
        responses.map(({ status }) => status),
        line,
      ).to.deep.equal(statuses);
      expect(responses[0]!.headers.get("www-authenticate"), "browsers must not cache a password").to.match(
        /^Bearer/,
      );
    }
  });

  it("audits every request except routine reads, even on an unknown route, and omits keys and passwords", async () => {
    const viewer = `Authorization: Bearer ${createConsoleToken(SECRET, Date.now(), "viewer")}`;
    const basic = (name: string): string => `Authorization: Basic ${btoa(`${name}:${PASSWORD}`)}`;
    for (const [method, path, header] of [
      ["GET", "/admin/v1/status", bearer(SECRET)],
      ["GET", "/admin/v1/quotas", bearer(SECRET)],
      ["GET", "/admin/v1/future", bearer(SECRET)],
      ["GET", "/v1/kv/carts?prefix=private", viewer],
      ["DELETE", "/v1/items/carts/private/private", viewer],
      ["POST", "http://localhost/admin/v1/identity", basic(`${PASSWORD}-private`)],
      ["GET", "/admin/v1/replica/carts/private", basic('private\n{"audit":true}')],
    ] as const)
      await sendRequest(target, request(method, path, [header]));
    expect(
      audited.map(({ event, user, credential, path, outcome }) => [event, user, credential, path, outcome]),
    ).to.deep.equal([
      ["admin_request", "cluster", "cluster_secret", "/admin/v1/future", "failed"],
      ["admin_request", "cluster", "console_token", "/v1/kv/carts", "allowed"],
      ["admin_request", "cluster", "console_token", "/v1/items/carts/*", "denied"],
      ["authentication_failed", undefined, "password", "/admin/v1/identity", "denied"],
      ["authentication_failed", undefined, "password", "/admin/v1/replica/carts/*", "denied"],
    ]);
    expect(JSON.stringify(audited)).not.to.include("private");
  });

  it("lets the console's editor make only the changes that the console offers", async () => {
    const editor = `Authorization: Bearer ${createConsoleToken(SECRET, Date.now(), "editor")}`;
    const admitted: string[] = [];
    for (const { method, path } of Object.values(ROUTES).filter((route) => route.method !== "GET")) {
      const { status } = await sendRequest(target, request(method, ADMIN_PREFIX + path, [editor]));
      if (status !== 401) admitted.push(path);
    }
    expect(admitted).to.have.members([
      "anti-entropy/all",
      "ring/plan",
      "ring/changes",
      "ring/changes/cancel",
    ]);
  });

  it("audits the body of a change, but never a password hash, even if the change is refused", async () => {
    const head = [bearer(SECRET), "Content-Type: application/json"];
    await sendRequest(target, request("POST", "/admin/v1/peers/dial", head, '{"addresses":["a:1"]}'));
    const rules = JSON.stringify(rulesFor([]));
    const refused = await sendRequest(
      target,
      request("PUT", "/admin/v1/access", [...head, "If-Match: 9"], rules),
    );
    expect(refused.status).to.equal(412);
    expect(audited.map(({ details }) => details)).to.deep.equal([{ addresses: ["a:1"] }, undefined]);
  });

  it("audits which bucket was scanned", async () => {
    await sendRequest(target, request("GET", "/v1/scan?prefix=private&bucket=carts", [bearer(SECRET)]));
    expect(audited[0]).to.deep.include({ path: "/v1/scan", details: { bucket: "carts" } });
  });

  it("audits every use of the cluster user's password, without a rate limit", async () => {
    const header = `Authorization: Basic ${btoa(`cluster:${clusterPassword(SECRET)}`)}`;
    for (let i = 0; i <= MAX_ENTRIES_PER_SOURCE; i++)
      await sendRequest(target, request("GET", "/admin/v1/replica/carts/ada", [header]));
    expect(audited).to.have.length(MAX_ENTRIES_PER_SOURCE + 1);
  });

  it("closes a connection that pipelines more than two requests", async () => {
    const client = new RawConnection(target);
    client.write(request("GET", "/livez").repeat(100));
    for (const status of [200, 200, 503]) expect((await client.readResponse()).status).to.equal(status);
    await client.closed();
  });

  it("is live whenever it responds, and ready only when the node reports so", async () => {
    expect((await get("/livez")).status).to.equal(200);
    expect((await get("/readyz")).status).to.equal(200);
    admin.isReady = false;
    const unready = await get("/readyz");
    expect([unready.status, json(unready)]).to.deep.equal([503, { ready: false, reason: "draining" }]);
    expect((await get("/livez")).status).to.equal(200);
  });

  it("responds to a probe while all other connections owe the body of a rejected request", async () => {
    const clients: RawConnection[] = [];
    while (clients.length < adminHttpLimits.maxConnections) {
      const client = new RawConnection(target);
      clients.push(client);
      await once(client.socket, "connect");
    }
    for (const client of clients) client.write(request("POST", "/livez", ["Content-Length: 9"]));
    for (const client of clients) expect((await client.readResponse()).status).to.equal(405);
    expect((await get("/livez")).status).to.equal(200);
    for (const client of clients) client.destroy();
  });

  it("responds to a probe while other clients hold the maximum number of connections", async () => {
    const clients = Array.from({ length: adminHttpLimits.maxConnections }, () => new RawConnection(target));
    for (const client of clients) {
      client.write(request("GET", "/livez"));
      expect((await client.readResponse()).status).to.equal(200);
    }
    expect((await get("/livez")).status).to.equal(200);
    for (const client of clients) client.destroy();
  });

  it("rejects a stalled body under memory pressure", async () => {
    const others = admission.openReservation("");
    others.grow(800_000);
    Object.assign(limits, { pressureIdleTimeoutMs: 50 });
    try {
      const headers = ["Content-Type: application/json", "Content-Length: 9", bearer(SECRET)];
      const response = await sendRequest(target, request("POST", "/admin/v1/ring/bootstrap", headers));
      expect([response.status, errorCode(response)]).to.deep.equal([503, "overloaded"]);
    } finally {
      others.release();
      Object.assign(limits, GENEROUS_LIMITS);
    }
  });

  it("serves metrics with the content type that prom-client specifies", async () => {
    const response = await get("/metrics");
    expect([response.status, response.body.toString()]).to.deep.equal([200, "dynamokv_x 1\n"]);
    expect(response.headers.get("content-type")).to.include("version=0.0.4");
  });

  it("serves the node's status, members and ring, and 404 no_ring without a ring", async () => {
    expect(json(await get("/admin/v1/status"))).to.deep.equal(admin.status());
    expect(json(await get("/admin/v1/members"))).to.deep.equal({ members: [] });
    expect(json(await get("/admin/v1/ring"))).to.deep.equal(admin.ring());
    expect(json(await get("/admin/v1/ring/changes/current"))).to.deep.equal({});
    admin.hasRing = false;
    const missing = await get("/admin/v1/ring");
    expect([missing.status, errorCode(missing)]).to.deep.equal([404, "no_ring"]);
    expect((await get("/admin/v1/preference-list/b/k")).status).to.equal(503);
  });

  it("serves the cluster view, and forwards queries to other nodes", async () => {
    expect(json(await get("/admin/v1/cluster"))).to.deep.equal({ reportedBy: "node-1", owners: false });
    expect(json(await get("/admin/v1/cluster?owners=true"))).to.deep.include({ owners: true });
    expect(errorCode(await get("/admin/v1/cluster?owner=true"))).to.equal("invalid_query");
    expect(json(await get("/admin/v1/status?node=node-2"))).to.deep.equal({
      node: "node-2",
      query: "status",
    });
    const replica = { node: OTHER, query: "replica/carts/a%2Fb" };
    expect(json(await get(`/admin/v1/replica/carts/a%2Fb?node=${OTHER}`))).to.deep.equal(replica);
    for (const query of ["ring?node=node-2", "status?nod=node-2", "status?node=", "status?node=a&node=b"])
      expect(errorCode(await get(`/admin/v1/${query}`)), query).to.equal("invalid_query");
  });

  it("treats buckets and keys as bytes", async () => {
    expect((await get("/admin/v1/preference-list/%ff/a%2Fb")).status).to.equal(200);
    expect((await get("/admin/v1/replica/%ff/a%2Fb")).status).to.equal(200);
    for (const { bucket, key } of admin.requestedKeys.slice(-2)) {
      expect([...bucket, ...key]).to.deep.equal([0xff, 0x61, 0x2f, 0x62]);
    }
    expect(errorCode(await get("/admin/v1/replica/b/%zz"))).to.equal("invalid_key");
    for (const path of [
      "/admin/v1/replica",
      "/admin/v1/replica/b",
      "/admin/v1/replica/b/k/s/x",
      "/admin/v1/Replica/b/k",
    ]) {
      expect((await get(path)).status, path).to.equal(404);
    }
  });

  it("distinguishes a missing replica from a storage failure", async () => {
    admin.replicaResult = coreError("no_replica", "no replica");
    expect((await get("/admin/v1/replica/b/k")).status).to.equal(404);
    admin.replicaResult = coreError("storage_failed", "disk");
    const failure = await get("/admin/v1/replica/b/k");
    expect([failure.status, errorCode(failure)]).to.deep.equal([503, "storage_failed"]);
  });

  it("lists the partitions that the node stores", async () => {
    const response = await get("/admin/v1/partitions");
    expect(json(response)).to.deep.equal({
      partitions: [{ partition: 3, role: "owner", keys: 2, root: "ab".repeat(16) }],
    });
    admin.hasRing = false;
    const missing = await get("/admin/v1/partitions");
    expect([missing.status, errorCode(missing)]).to.deep.equal([503, "no_ring"]);
  });

  it("runs a repair for a token holder with the given timeout, and returns 409 if one is in progress", async () => {
    const post = (query: string, headers = [bearer(SECRET)]): Promise<RawResponse> =>
      sendRequest(target, request("POST", `/admin/v1/anti-entropy${query}`, headers));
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
    admin.repairResult = coreError("busy", "already in progress");
    const busy = await post("");
    expect([busy.status, errorCode(busy)]).to.deep.equal([409, "busy"]);
    const get405 = await get("/admin/v1/anti-entropy");
    expect([get405.status, get405.headers.get("allow")]).to.deep.equal([405, "POST"]);
  });

  it("lets an editor start anti-entropy on all nodes, but not a viewer", async () => {
    const post = (role: Role): Promise<RawResponse> =>
      sendRequest(
        target,
        request("POST", "/admin/v1/anti-entropy/all", [
          `Authorization: Bearer ${createConsoleToken(SECRET, Date.now(), role)}`,
        ]),
      );
    const started = await post("editor");
    expect([started.status, json(started)]).to.deep.equal([200, { nodes: ["node-1"] }]);
    const rejected = await post("viewer");
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([403, "forbidden"]);
  });

  it("lets only an editor write, and replaces only the versions in the given context", async () => {
    const write = (
      method: string,
      role: Role,
      headers: readonly string[],
      value?: string,
    ): Promise<RawResponse> => {
      const allHeaders = [
        `Authorization: Bearer ${createConsoleToken(SECRET, Date.now(), role)}`,
        ...headers,
      ];
      return sendRequest(target, request(method, "/v1/kv/carts/shown", allHeaders, value));
    };
    const read = async () => {
      const response = await sendRequest(target, request("GET", "/v1/kv/carts/shown", [bearer(SECRET)]));
      return json(response) as { siblings: readonly { text: string }[]; context: string };
    };
    const context = async () => [`X-Dynamo-Context: ${(await read()).context}`];
    expect((await write("PUT", "editor", await context(), "first")).status).to.equal(204);
    const old = await context();
    expect((await write("PUT", "editor", old, "second")).status).to.equal(204);
    // A client that read only the first value does not replace the second.
    expect((await write("PUT", "editor", old, "third")).status).to.equal(204);
    expect((await read()).siblings.map(({ text }) => text)).to.have.members(["second", "third"]);
    expect(errorCode(await write("PUT", "editor", [], "unguarded"))).to.equal("invalid_context");
    expect(errorCode(await write("PUT", "viewer", await context(), "x"))).to.equal("forbidden");
    expect(errorCode(await write("DELETE", "viewer", await context()))).to.equal("forbidden");
    expect((await write("DELETE", "editor", await context())).status).to.equal(204);
    expect((await read()).siblings).to.deep.equal([]);
  });

  it("puts and deletes a document without a context, but deletes no range", async () => {
    const headers = [bearer(SECRET), "Content-Type: application/json"];
    const responses = [
      await sendRequest(target, request("PUT", "/v1/items/carts.doc/k/s", headers, "1")),
      await sendRequest(target, request("DELETE", "/v1/items/carts.doc/k?all=true", headers)),
      await sendRequest(target, request("DELETE", "/v1/items/carts.doc/k/s", headers)),
    ];
    expect(responses.map(({ status }) => status)).to.deep.equal([204, 400, 204]);
  });

  it("lets only an editor update a document, and no value", async () => {
    const body = JSON.stringify({ operations: [{ op: "set", path: ["a"], value: 1 }] });
    const update = async (role: Role, bucket: string) => {
      const headers = [
        `Authorization: Bearer ${createConsoleToken(SECRET, Date.now(), role)}`,
        "Content-Type: application/json",
      ];
      return (await sendRequest(target, request("POST", `/v1/kv/${bucket}/updated`, headers, body))).status;
    };
    expect(await update("viewer", "carts.doc")).to.equal(403);
    expect(await update("editor", "carts")).to.equal(400);
    expect(await update("editor", "carts.doc")).to.equal(200);
  });

  it("cancels a repair when its client disconnects", async () => {
    admin.hangsUntilAbandoned = true;
    const before = admin.repairs.length;
    const client = connect(target.port, target.host);
    client.write(request("POST", "/admin/v1/anti-entropy", [bearer(SECRET)]));
    while (admin.repairs.length === before) await delay(5);
    await delay(50);
    expect(admin.hangsUntilAbandoned, "while the client is connected").to.equal(true);
    client.destroy();
    while (admin.hangsUntilAbandoned) await delay(5);
  });

  it("audits a request whose client resets the connection, and later its result", async () => {
    admin.hangsUntilAbandoned = true;
    const before = admin.repairs.length;
    const client = connect(target.port, target.host);
    client.write(request("POST", "/admin/v1/anti-entropy", [bearer(SECRET)]));
    while (admin.repairs.length === before) await delay(5);
    client.resetAndDestroy();
    while (audited.length < 2) await delay(5);
    expect(audited[0]).to.include({ outcome: "unknown", user: "cluster", remote: "127.0.0.1" });
    expect(audited[1]!["status"]).to.be.a("number");
  });

  it("bootstraps a ring only with a valid token, including one from a retired key", async () => {
    const body = { clusterId: "c", members: [ID, OTHER], replicas: 2 };
    for (const key of [SECRET, RETIRED]) {
      const bootstrapped = await bootstrap(body, [bearer(key)]);
      expect([bootstrapped.status, json(bootstrapped)]).to.deep.equal([
        200,
        { clusterId: "c", epoch: 1, hash: "ab" },
      ]);
    }
    expect(admin.bootstraps[0]).to.deep.equal({ ...body, partitions: 256 });
    admin.bootstraps.length = 0;
    const wrong = [
      [],
      [bearer(new Uint8Array(32))],
      ["Authorization: Basic eDp5"],
      ["Authorization: Bearer"],
    ];
    for (const headers of wrong) {
      const rejected = await bootstrap(body, headers);
      expect([rejected.status, errorCode(rejected)]).to.deep.equal([401, "unauthorized"]);
      expect(rejected.headers.has("www-authenticate")).to.equal(true);
    }
    expect(admin.bootstraps).to.deep.equal([]);
  });

  it("rejects an invalid bootstrap request", async () => {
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
      { ...good, replicas: 2 },
      { clusterId: "c", members: [ID, OTHER] },
    ];
    for (const body of bad) {
      const response = await bootstrap(body);
      expect(response.status, JSON.stringify(body)).to.equal(400);
      expect(errorCode(response)).to.equal("invalid_request");
    }
    const untyped = await sendRequest(
      target,
      request("POST", "/admin/v1/ring/bootstrap", [bearer(SECRET)], JSON.stringify(good)),
    );
    expect(untyped.status, "without its Content-Type").to.equal(400);
    expect((await bootstrap({ ...good, clusterId: "x".repeat(2 ** 20) })).status).to.equal(413);
    expect(admin.bootstraps).to.deep.equal([]);
  });

  it("maps bootstrap errors to their HTTP status", async () => {
    const cases = [
      ["ring_exists", 409],
      ["members_unreachable", 503],
      ["invalid_request", 400],
    ] as const;
    for (const [code, status] of cases) {
      admin.bootstrapResult = coreError(code, "why");
      const response = await bootstrap({ clusterId: "c", members: [ID], replicas: 1 });
      expect([response.status, errorCode(response)]).to.deep.equal([status, code]);
    }
  });

  it("lets a token holder make an empty node adopt a lost member's ID, and reports a rejection", async () => {
    const adopt = (body: unknown, ...headers: string[]): Promise<RawResponse> => {
      const all = ["Content-Type: application/json", ...headers];
      return sendRequest(target, request("POST", "/admin/v1/identity", all, JSON.stringify(body)));
    };
    expect((await adopt({ id: OTHER })).status, "without a token").to.equal(401);
    for (const body of [[], {}, { id: 5 }, { id: "node-1" }, { id: OTHER, force: true }]) {
      expect((await adopt(body, bearer(SECRET))).status, JSON.stringify(body)).to.equal(400);
    }
    expect(admin.adopted).to.deep.equal([]);
    expect(json(await adopt({ id: OTHER }, bearer(SECRET)))).to.deep.equal({ id: OTHER });
    expect(admin.adopted).to.deep.equal([OTHER]);
    admin.adoptionResult = coreError("identity_rejected", "not empty");
    const rejected = await adopt({ id: OTHER }, bearer(SECRET));
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([409, "identity_rejected"]);
  });

  it("accepts stale data only with the admin token", async () => {
    const accept = (...headers: string[]): Promise<RawResponse> =>
      sendRequest(target, request("POST", "/admin/v1/stale-data/accept", headers));
    expect((await accept()).status, "without a token").to.equal(401);
    expect(json(await accept(bearer(SECRET)))).to.deep.equal({ accepted: true });
  });

  it("returns JSON for 404, 405 and 500, without a stack trace", async () => {
    expect(errorCode(await get("/nothing"))).to.equal("not_found");
    expect(errorCode(await get("/admin/v1/%zz"))).to.equal("not_found");
    expect(errorCode(await get("/console/nothing.js"))).to.equal("not_found");
    const bootstrap405 = await get("/admin/v1/ring/bootstrap");
    expect([bootstrap405.status, bootstrap405.headers.get("allow")]).to.deep.equal([405, "POST"]);
    const remove = (...headers: string[]): Promise<RawResponse> =>
      sendRequest(target, request("DELETE", "/admin/v1/replica/b/k", headers));
    const delete405 = await remove(bearer(SECRET));
    expect([delete405.status, errorCode(delete405)]).to.deep.equal([405, "method_not_allowed"]);
    expect((await remove()).status, "a write without a token, on any route").to.equal(401);
    admin.status = () => {
      throw new Error("injected");
    };
    const failure = await get("/admin/v1/status");
    expect([failure.status, errorCode(failure)]).to.deep.equal([500, "internal_error"]);
    expect(failure.body.toString()).to.not.include("injected");
    expect(failures).to.include("Error: injected");
  });

  describe("invalid input", () => {
    describeBadAdminInput(
      () => target,
      () => adminToken(SECRET),
    );
  });
});

function bearer(key: Uint8Array): string {
  return `Authorization: Bearer ${adminToken(key)}`;
}
