import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { type AddressInfo, connect, type Socket } from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { clusterPasswordFrom } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { CLUSTER_USER } from "../../common/api/credentials.ts";
import { ENV } from "../../common/api/deployment.ts";
import { generateCa } from "../../operator/controller/ca.ts";
import { certificate } from "../support/certificates.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { eventually, until } from "../support/until.ts";
import { type Command, Driver, DRIVERS, type Reply } from "../support/clients/driver.ts";
import { describeHotKey } from "./hot-key.ts";
import { describeNginx } from "./nginx.ts";

/**
 * What the contract's cases cannot show: leases, watches, listings, bindings, TLS and pools. Some tests run only for Go
 * and Java, because the other clients have them in their own suites. `make test-clients` runs this file, and
 * `LANGUAGES=Go,Bun` selects some of the drivers.
 */

const LANGUAGES = (process.env["LANGUAGES"]?.split(",") ?? Object.keys(DRIVERS)) as (keyof typeof DRIVERS)[];
const LONG_TIMEOUT_MS = 60_000;
/** After this time, the clients for Node.js and Python have noticed a new password. */
const PASSWORD_REREAD_MS = 1_100;
const identity = certificate("first");

type Handler = (request: http.IncomingMessage, response: http.ServerResponse) => void;
type Call = Omit<Command, "client" | "endpoints">;

/**
 * A driver with a binding, whose address is a proxy that gives each connection to one node, as a Service does. While a
 * test has its own `handle`, the proxy refuses streams, whose requests that could not see.
 */
class Application {
  readonly language: string;
  readonly proxy = https.createServer(identity, (request, response) => this.handle(request, response));
  /** The nodes that get new connections. */
  backends: readonly string[] = [];
  connections = 0;
  handle: Handler = () => undefined;
  readonly #root = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bindings-"));
  readonly #nodeOf = new WeakMap<Socket, string>();
  readonly #streams = new Set<Socket>();
  readonly #driver: Driver;
  #clients = 0;

  constructor(language: (typeof LANGUAGES)[number]) {
    this.language = language;
    this.#driver = new Driver(DRIVERS[language], { ...process.env, SERVICE_BINDING_ROOT: this.#root });
    mkdirSync(path.join(this.#root, "store"));
    this.proxy.keepAliveTimeout = 60_000;
    this.proxy.on("secureConnection", (socket) =>
      this.#nodeOf.set(socket, this.backends[this.connections++ % this.backends.length]!),
    );
    this.proxy.on("upgrade", (request: http.IncomingMessage, socket: Socket) =>
      this.#tunnel(request, socket),
    );
  }

  #tunnel({ url, headers }: http.IncomingMessage, socket: Socket): void {
    this.#streams.add(socket.on("error", () => undefined));
    if (this.handle !== this.passOn)
      return void socket
        .resume()
        .end("HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    const [host, port] = this.#nodeOf.get(socket)!.split(":");
    const node = connect({ host: host!, port: Number(port), noDelay: true }).on("error", () =>
      socket.destroy(),
    );
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`);
    node.write(`GET ${url} HTTP/1.1\r\n${lines.join("")}\r\n`);
    socket
      .once("close", () => node.destroy())
      .pipe(node)
      .pipe(socket);
  }

  closeConnections(): void {
    this.proxy.closeAllConnections();
    for (const socket of this.#streams) socket.destroy();
    this.#streams.clear();
  }

  readonly passOn: Handler = (request, response) => {
    const { method, url, headers, socket } = request;
    const options = { method, path: url, headers, agent: false };
    const forwarded = http.request(`http://${this.#nodeOf.get(socket)}`, options, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode!, { ...answer.headers, connection: "keep-alive" })),
    );
    request.pipe(forwarded.on("error", () => socket.destroy()));
  };

  /** Replaces each file atomically, as the kubelet does. */
  bind(files: Readonly<Record<string, string>>): void {
    for (const [name, text] of Object.entries(files)) {
      const file = path.join(this.#root, "store", name);
      writeFileSync(`${file}.new`, text);
      renameSync(`${file}.new`, file);
    }
  }

  /** Returns a function that makes calls with a new client, which is created from the binding on the first. */
  connect(options: Partial<Command> = {}): (call: Call) => Promise<Reply> {
    const client = { client: String(this.#clients++), endpoints: [], timeoutMs: LONG_TIMEOUT_MS, ...options };
    return (call) => this.#driver.run({ ...client, bucket: "b", ...call });
  }

  close(): void {
    this.#driver.close();
    this.proxy.close();
    this.closeConnections();
    rmSync(this.#root, { recursive: true });
  }
}

async function ok(pending: Promise<Reply>): Promise<Reply> {
  const reply = await pending;
  expect(reply.error, reply.error?.message).to.equal(undefined);
  return reply;
}

describe("the clients on real nodes, with a binding and TLS", () => {
  // A frozen node must be noticed as soon as in production.
  const harness = new LocalClusterHarness({ [ENV.timeoutScale]: "1" });
  const nodes = harness.nodes(3);
  let applications: Application[] = [];
  /** Avoids the first node, which a test freezes. */
  let client: DynamoClient;
  let login: { username: string; password: string };
  let otherCa: string;

  /** The languages run at the same time, because most tests mainly wait. */
  async function inEachLanguage(
    test: (app: Application) => Promise<void>,
    apps = applications,
  ): Promise<void> {
    const results = await Promise.allSettled(apps.map(test));
    for (const [i, result] of results.entries())
      if (result.status === "rejected")
        throw new Error(`${apps[i]!.language}: ${String(result.reason)}`, { cause: result.reason });
  }

  const inGoAndJava = (test: (app: Application) => Promise<void>): Promise<void> =>
    inEachLanguage(
      test,
      applications.filter(({ language }) => language === "Go" || language === "Java"),
    );

  async function addUser(username: string): Promise<typeof login> {
    const { out } = expectCode(await harness.cli(3, ["user", "add", username, "--write", "*"]), 0);
    const user = { username, password: /PASSWORD=(\S+)/.exec(out)![1]! };
    for (const node of nodes) await eventually(async () => expect(await statusFor(user, node)).to.equal(404));
    return user;
  }

  async function statusFor({ username, password }: typeof login, node: { client: string }): Promise<number> {
    const headers = { Authorization: `Basic ${btoa(`${username}:${password}`)}` };
    return (await fetch(`http://${node.client}/v1/kv/b/missing`, { method: "HEAD", headers })).status;
  }

  const bindDefaults = (app: Application): void =>
    app.bind({
      ...login,
      type: "dynamokv",
      uri: `https://localhost:${(app.proxy.address() as AddressInfo).port}`,
      "ca.crt": `${otherCa}\n${identity.ca.toString()}`,
    });

  const untilClaimed = (key: string): Promise<unknown> =>
    eventually(async () => expect((await client.get("b", key)).exists, `${key} is claimed`).to.equal(true));

  before(async () => {
    applications = LANGUAGES.map((language) => new Application(language));
    for (const { proxy } of applications) await once(proxy.listen(0, "127.0.0.1"), "listening");
    expectCode(await harness.up("--nodes", "3"), 0);
    expectCode(await harness.cli(3, ["user", "anonymous", "none"]), 0);
    login = await addUser("app");
    client = new DynamoClient({
      endpoints: nodes.slice(1).map((node) => node.client),
      user: login.username,
      password: login.password,
      timeoutMs: LONG_TIMEOUT_MS,
    });
    otherCa = (await generateCa("other", ["other.test"])).certificate;
  });
  beforeEach(() => {
    for (const app of applications) {
      bindDefaults(app);
      [app.handle, app.backends, app.connections] = [app.passOn, nodes.map((node) => node.client), 0];
    }
  });
  after(async () => {
    for (const app of applications) app.close();
    await harness.remove();
    client.close();
  });

  it("escapes keys as the Node.js client does", () =>
    inGoAndJava(async (app) => {
      const run = app.connect();
      for (const key of ["a/../b", "50%25+?#&;=", "x\\y|[z] é😀"].map((name) => app.language + name)) {
        await ok(run({ call: "append", key, value: "v" }));
        expect((await client.get("b", key)).value, key).to.deep.equal(["v"]);
      }
    }));

  it("keeps a connection for each parallel call, and survives the close of them all, as when a node stops", () =>
    inGoAndJava(async (app) => {
      const run = app.connect({ stream: false });
      const parallel = 16;
      for (let round = 0; round < 5; round++) {
        // No call ends before all have a connection.
        const held: Parameters<Handler>[] = [];
        app.handle = (...exchange) => {
          if (held.push(exchange) < parallel) return;
          app.handle = app.passOn;
          for (const each of held) app.passOn(...each);
        };
        await Promise.all(Array.from({ length: parallel }, (_, i) => ok(run({ call: "get", key: `k${i}` }))));
      }
      expect(app.connections).to.be.below(2 * parallel);
      app.closeConnections();
      await ok(run({ call: "put", key: `${app.language}-restart`, value: "v" }));
    }));

  it("follows a rotation of the password and of the CA", () =>
    inGoAndJava(async (app) => {
      const old = await addUser(`${app.language.toLowerCase()}-old`);
      app.bind(old);
      const run = app.connect();
      const put = (): Promise<Reply> => run({ call: "put", key: `${app.language}-rotation`, value: "v" });
      await ok(put());
      // A new password can reach the pod before it reaches the nodes.
      app.bind({ password: "not yet known" });
      await ok(put());
      expectCode(await harness.cli(3, ["user", "remove", old.username]), 0);
      await eventually(async () => expect((await put()).error?.code).to.equal("unauthenticated"));
      bindDefaults(app);
      await ok(put());

      app.bind({ "ca.crt": otherCa });
      // A resumed session would need no certificate.
      app.proxy.setTicketKeys(randomBytes(48));
      app.closeConnections();
      expect((await put()).error?.message).to.match(/certificate|PKIX/);
      bindDefaults(app);
      await ok(put());
    }));

  it("waits for the lease of another client, and gets a higher token", () =>
    inGoAndJava(async (app) => {
      const key = `${app.language}-turns`;
      const first = await client.lease("b", key, { ttlSeconds: 600 });
      let watches = 0;
      app.handle = (request, response) => {
        if (request.method === "GET" && request.url!.includes(key)) watches += 1;
        app.passOn(request, response);
      };
      const second = ok(app.connect()({ call: "lease", key, ttlSeconds: 600 }));
      await until(() => watches > 0);
      expect(await first.release()).to.equal(true);
      expect((await second).token).to.be.above(first.token);
      expect((await client.get("b", key, { consistent: true })).exists).to.equal(false);
    }));

  it("withdraws a claim whose call was canceled", () =>
    inGoAndJava(async (app) => {
      const [run, key] = [app.connect(), `${app.language}-canceled`];
      app.handle = (request, response) => {
        if (request.method !== "PUT") return app.passOn(request, response);
        app.handle = app.passOn;
        app.passOn(request, new http.ServerResponse(request));
      };
      const lease = run({ call: "lease", key, ttlSeconds: 600, cancelable: true });
      await untilClaimed(key);
      await run({ call: "cancel" });
      expect((await lease).error?.code).to.equal("aborted");
      expect((await client.get("b", key, { consistent: true })).exists).to.equal(false);
    }));

  it("stops the work of a holder whose lease is deleted, or cannot be extended", () =>
    inGoAndJava(async (app) => {
      const [deleted, silent] = [`${app.language}-deleted`, `${app.language}-silent`];
      app.handle = (request, response) => {
        const isExtension = request.url!.includes(silent) && "if-match" in request.headers;
        if (!isExtension) app.passOn(request, response);
      };
      const replies = [deleted, silent].map((key) =>
        app.connect({ timeoutMs: 5_000 })({ call: "lease", key, holdMs: 3_600_000 }),
      );
      await untilClaimed(deleted);
      await client.delete("b", deleted);
      for (const reply of replies) expect((await reply).error?.code).to.equal("lease_lost");
    }));

  it("leaves a frozen node, and keeps its lease for longer than the TTL meanwhile", async () => {
    const [frozen, ...others] = nodes.map((node) => node.client);
    const signal = (name: string) => process.kill(Number(readFileSync(nodes[0]!.pidFile, "utf8")), name);
    const holders = new Map<Application, Promise<Reply>>();
    await inGoAndJava(async (app) => {
      const key = `${app.language}-frozen`;
      app.backends = [frozen!];
      let isClaimed = false;
      app.handle = (request, response) => {
        if (request.method === "PUT") response.once("finish", () => (isClaimed = true));
        app.passOn(request, response);
      };
      holders.set(
        app,
        app.connect({ timeoutMs: 5_000 })({ call: "lease", key, ttlSeconds: 15, holdMs: 16_000 }),
      );
      await until(() => isClaimed);
      app.backends = others;
    });
    signal("SIGSTOP");
    try {
      await inGoAndJava(async (app) => {
        const next = await client.lease("b", `${app.language}-frozen`, { waitMs: 2 * LONG_TIMEOUT_MS });
        await next.release();
        expect((await ok(holders.get(app)!)).token).to.be.below(next.token);
      });
    } finally {
      signal("SIGCONT");
    }
  });

  for (const [kind, ifAbsent, newLogin] of [
    ["plain", false, "bob"],
    ["conditional", true, undefined],
  ] as const)
    it(`does not undo a logout with the context of a retried ${kind} put`, () =>
      inEachLanguage(async (app) => {
        const [run, session] = [app.connect(), { bucket: "sessions.lww", key: `${app.language}-${kind}` }];
        const lost = new Promise<Socket>((resolve) => {
          app.handle = (request, response) => {
            if (request.method !== "PUT") return app.passOn(request, response);
            app.handle = app.passOn;
            app.passOn(request, new http.ServerResponse(request));
            resolve(request.socket);
          };
        });
        const put = ok(run({ call: "put", ...session, value: "ada", ifAbsent }));
        const [{ bucket, key }, socket] = [session, await lost];
        await eventually(async () => expect((await client.get(bucket, key)).exists).to.equal(true));
        await client.delete(bucket, key);
        if (newLogin !== undefined) await client.put(bucket, key, newLogin);
        socket.destroy();

        await ok(run({ call: "put", ...session, value: "saved", context: (await put).context }));
        const entry = await client.get(bucket, key);
        expect(entry.exists ? entry.text() : undefined).to.equal(newLogin);
      }));

  it("sends the binding's password with a new client's first calls, if they are simultaneous", () =>
    inEachLanguage(async (app) => {
      // Each new client is one more chance for its threads to race.
      for (let i = 0; i < 10; i++) {
        const run = app.connect();
        await ok(run({ call: "burst", key: "k", times: 8 }));
        await run({ call: "close" });
      }
    }));

  it("keeps the password that it was created with, if its first calls come before the nodes know a new one", () =>
    inEachLanguage(async (app) => {
      const run = app.connect();
      await ok(run({ call: "print" })); // creates the client, and sends nothing
      app.bind({ password: "not yet known" });
      await sleep(PASSWORD_REREAD_MS);
      await ok(run({ call: "get", key: "k" }));
      await ok(run({ call: "lease", key: `${app.language}-first-lease` }));
    }));

  it("reads a password at once that was missing when the client was created", () =>
    inEachLanguage(async (app) => {
      const run = app.connect();
      app.bind({ password: "" });
      await ok(run({ call: "print" }));
      bindDefaults(app);
      await ok(run({ call: "get", key: "k" }));
    }));

  it("does not show the password when the client or its configuration is logged", () =>
    inEachLanguage(async (app) => {
      const run = app.connect();
      await ok(run({ call: "get", key: "k" }));
      expect((await ok(run({ call: "print" }))).values!.join())
        .to.not.include(login.password)
        .and.not.include(btoa(`${login.username}:${login.password}`));
    }));

  it("applies the binding's CA to the caller's own endpoints, unless they are http", () =>
    inEachLanguage(async (app) => {
      const get = { call: "get", key: "k" } as const;
      const plaintext = `http://${nodes[1]!.client}`;
      for (const endpoint of [plaintext, `localhost:${(app.proxy.address() as AddressInfo).port}`])
        await ok(app.connect({ binding: true, endpoints: [endpoint] })(get));
      const mixed = app.connect({ binding: true, endpoints: [plaintext, "https://localhost:1"] });
      expect((await mixed(get)).error?.code).to.equal("invalid_argument");
      app.bind({ uri: plaintext });
      expect((await app.connect()(get)).error?.code).to.equal("invalid_argument");
    }));

  it("refuses a binding whose CA is empty", () =>
    inEachLanguage(async (app) => {
      app.bind({ uri: nodes[1]!.client, "ca.crt": "" });
      expect((await app.connect()({ call: "get", key: "k" })).error?.code).to.equal("invalid_argument");
    }));

  it("ends a queued call when the client is closed, although those in flight are stuck", () =>
    inEachLanguage(
      async (app) => {
        const run = app.connect({ timeoutMs: 10 * LONG_TIMEOUT_MS });
        const held: Parameters<Handler>[] = [];
        app.handle = (request, response) =>
          request.url!.includes("stuck") ? held.push([request, response]) : app.passOn(request, response);
        const stuck = run({ call: "burst", key: "stuck", times: 64 });
        await Promise.race([stuck, until(() => held.length === 64)]);
        const queued = run({ call: "put", key: "never", value: "v" });
        // Nothing shows that the call has reached the queue. If it has not, it must fail in the same way.
        await sleep(200);
        await run({ call: "close" });
        expect((await queued).error).to.include({ code: "aborted", maybeApplied: false });
        app.handle = app.passOn;
        for (const [, response] of held) response.writeHead(400).end();
        await stuck;
      },
      // In Go, only its context ends a call.
      applications.filter(({ language }) => language !== "Go"),
    ));

  it("lists the keys of a bucket in pages, and reports unreadable ones after all others", async () => {
    const keys = ["a/1", "a/2 é😀", "a/50%25+", "a+b", "b"];
    for (const key of keys) await client.put("listed", key, "v", { w: 3 });
    await inEachLanguage(async (app) => {
      const list = { call: "list", bucket: "listed" } as const;
      const run = app.connect();
      app.handle = (request, response) => {
        request.url += "&limit=2";
        app.passOn(request, response);
      };
      expect((await ok(run(list))).values).to.have.members(keys);
      expect((await ok(run({ ...list, key: "a+" }))).values).to.deep.equal(["a+b"]);

      const pages = [
        { keys: ["first"], progress: 0.3, next: "p2", unreadable: 1 },
        { keys: [], progress: 0.6, next: "p3" },
        { keys: ["last"], progress: 1 },
      ];
      app.handle = (_, response) => response.end(JSON.stringify(pages.shift()));
      const { values, error } = await run(list);
      expect([values, error?.code]).to.deep.equal([["first", "last"], "key_lost"]);

      app.handle = (_, response) => response.end("{}");
      expect((await run(list)).error?.code).to.equal("invalid_response");
    });
  });

  it("fails a call that stays queued for 30 seconds, but lets leases and watches pass the queue", () =>
    inEachLanguage(async (app) => {
      const [run, key] = [app.connect({ timeoutMs: 10 * LONG_TIMEOUT_MS }), `${app.language}-queue`];
      const held: Parameters<Handler>[] = [];
      app.handle = (request, response) =>
        request.url!.includes("stuck") ? held.push([request, response]) : app.passOn(request, response);
      const stuck = ok(run({ call: "burst", key: "stuck", times: 64 }));
      await Promise.race([stuck, until(() => held.length === 64)]);
      const queued = run({ call: "put", key, value: "queued" });
      const watch = ok(run({ call: "watch", key, value: "changed" }));
      await ok(run({ call: "lease", key: `${key}-lease`, holdMs: 11_000 }));
      await client.put("b", key, "changed");
      await watch;
      expect((await queued).error).to.include({ code: "client_busy", maybeApplied: false });
      for (const each of held) app.passOn(...each);
      await stuck;
      expect((await client.get("b", key)).text()).to.equal("changed");
    }));

  for (const [i, language] of LANGUAGES.entries())
    it(`takes turns at a lease with Node.js: ${language}`, async () => {
      const [key, holdMs, total] = [`${language}-shared`, 100, 48];
      const run = applications[i]!.connect({ binding: true, endpoints: [`http://${nodes[1]!.client}`] });
      await ok(run({ call: "lease", key }));
      const turns = { driver: 0, node: 0 };
      const take = {
        driver: () => ok(run({ call: "lease", key, holdMs })),
        node: () => client.lease("b", key).then((lease) => sleep(holdMs).then(() => lease.release())),
      };
      await Promise.all(
        (["driver", "driver", "node", "node"] as const).map(async (side) => {
          for (; turns.driver + turns.node < total; turns[side] += 1) await take[side]();
        }),
      );
      expect(Math.min(turns.driver, turns.node), JSON.stringify(turns)).to.be.at.least(total / 3);
    });

  describe("with a node whose certificate is from the operator's CA", () => {
    const node = new SingleNode();
    const secure = node.clientPort + 3;
    const issuerFile = path.join(node.directory, "issuer.pem");
    let ca: string;

    async function start(): Promise<void> {
      await node.spawn({
        settings: {
          "client-listen": `127.0.0.1:${secure}`,
          "plaintext-client-listen": `127.0.0.1:${node.clientPort}`,
          "admin-listen": `127.0.0.1:${node.clientPort + 4}`,
          "console-listen": new URL(node.admin).host,
          "tls-issuer-file": issuerFile,
          "tls-names": "localhost",
        },
      });
      await node.waitUntilServing();
    }

    before(async () => {
      const issuer = await generateCa("single", ["localhost"]);
      ca = issuer.certificate;
      writeFileSync(issuerFile, ca + issuer.key);
      await start();
    });
    beforeEach(() => {
      const password = clusterPasswordFrom(path.join(node.directory, "secret"));
      for (const app of applications)
        app.bind({ uri: `https://localhost:${secure}`, "ca.crt": ca, username: CLUSTER_USER, password });
    });
    after(() => node.remove());

    for (const [i, language] of LANGUAGES.entries())
      it(`serves 2,000 simultaneous gets with its defaults, and keeps a lease meanwhile: ${language}`, async () => {
        const [run, key] = [applications[i]!.connect({ timeoutMs: undefined }), `${language}-burst`];
        await ok(run({ call: "put", key: language, value: "milk" }));
        let isHeld = true;
        const lease = run({ call: "lease", key, ttlSeconds: 3, holdMs: 4_000 }).finally(
          () => (isHeld = false),
        );
        await eventually(async () => !isHeld || (await node.client.get("b", key)).exists);
        for (;;) {
          await ok(run({ call: "burst", key: language, times: 2_000 }));
          if (!isHeld) break;
        }
        await ok(lease);
        await run({ call: "close" });
      });

    it("watches a key through a restart of the node that outlasts a call's retries", async () => {
      const watches = applications.map((app) =>
        app.connect({ timeoutMs: undefined })({ call: "watch", key: "flag", value: "on" }),
      );
      await until(async () => (await node.metric("dynamokv_watch_waiting")) === applications.length);
      await node.terminate("SIGKILL");
      await sleep(6_000);
      await start();
      await node.client.put("b", "flag", "on");
      await inEachLanguage(async (app) => {
        expect((await ok(watches[applications.indexOf(app)]!)).values).to.deep.equal(["", "on"]);
      });
    });
  });
});

describeHotKey(LANGUAGES);
describeNginx(LANGUAGES);
