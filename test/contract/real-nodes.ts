import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import type { AddressInfo, Socket } from "node:net";
import os from "node:os";
import path from "node:path";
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

/**
 * What the contract's cases cannot show of the clients for Go and Java: leases, bindings, TLS and pools. The other
 * clients have such tests in test/integration/clients. `make test-clients` runs this file.
 */

const LANGUAGES = ["Go", "Java"] as const;
const LONG_TIMEOUT_MS = 60_000;
const identity = certificate("first");

type Handler = (request: http.IncomingMessage, response: http.ServerResponse) => void;
type Call = Omit<Command, "client" | "endpoints">;

/** A driver with a binding, whose address is a proxy that gives each connection to one node, as a Service does. */
class Application {
  readonly language: string;
  readonly proxy = https.createServer(identity, (request, response) => this.handle(request, response));
  /** The nodes that get new connections. */
  backends: readonly string[] = [];
  connections = 0;
  handle: Handler = () => undefined;
  readonly #root = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bindings-"));
  readonly #nodeOf = new WeakMap<Socket, string>();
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
  connect(timeoutMs = LONG_TIMEOUT_MS): (call: Call) => Promise<Reply> {
    const client = String(this.#clients++);
    return (call) => this.#driver.run({ client, endpoints: [], timeoutMs, bucket: "b", ...call });
  }

  close(): void {
    this.#driver.close();
    this.proxy.close().closeAllConnections();
    rmSync(this.#root, { recursive: true });
  }
}

async function ok(pending: Promise<Reply>): Promise<Reply> {
  const reply = await pending;
  expect(reply.error, reply.error?.message).to.equal(undefined);
  return reply;
}

describe("the clients for Go and Java on real nodes, with a binding and TLS", () => {
  // A frozen node must be noticed as soon as in production.
  const harness = new LocalClusterHarness({ [ENV.timeoutScale]: "1" });
  const nodes = harness.nodes(3);
  let applications: Application[] = [];
  /** Avoids the first node, which a test freezes. */
  let client: DynamoClient;
  let login: { username: string; password: string };
  let otherCa: string;

  /** The languages run at the same time, because most tests mainly wait. */
  async function inEachLanguage(test: (app: Application) => Promise<void>): Promise<void> {
    const results = await Promise.allSettled(applications.map(test));
    for (const [i, result] of results.entries())
      if (result.status === "rejected")
        throw new Error(`${LANGUAGES[i]}: ${String(result.reason)}`, { cause: result.reason });
  }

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
    inEachLanguage(async (app) => {
      const run = app.connect();
      for (const key of ["a/../b", "50%25+?#&;=", "x\\y|[z] é😀"].map((name) => app.language + name)) {
        await ok(run({ call: "append", key, value: "v" }));
        expect((await client.get("b", key)).value, key).to.deep.equal(["v"]);
      }
    }));

  it("keeps a connection for each parallel call, and survives the close of them all, as when a node stops", () =>
    inEachLanguage(async (app) => {
      const run = app.connect();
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
      app.proxy.closeAllConnections();
      await ok(run({ call: "put", key: `${app.language}-restart`, value: "v" }));
    }));

  it("follows a rotation of the password and of the CA", () =>
    inEachLanguage(async (app) => {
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
      app.proxy.closeAllConnections();
      expect((await put()).error?.message).to.match(/certificate|PKIX/);
      bindDefaults(app);
      await ok(put());
    }));

  it("waits for the lease of another client, and gets a higher token", () =>
    inEachLanguage(async (app) => {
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
    inEachLanguage(async (app) => {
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
    inEachLanguage(async (app) => {
      const [deleted, silent] = [`${app.language}-deleted`, `${app.language}-silent`];
      app.handle = (request, response) => {
        const isExtension = request.url!.includes(silent) && "if-match" in request.headers;
        if (!isExtension) app.passOn(request, response);
      };
      const replies = [deleted, silent].map((key) =>
        app.connect(5_000)({ call: "lease", key, holdMs: 3_600_000 }),
      );
      await untilClaimed(deleted);
      await client.delete("b", deleted);
      for (const reply of replies) expect((await reply).error?.code).to.equal("lease_lost");
    }));

  it("leaves a frozen node, and keeps its lease for longer than the TTL meanwhile", async () => {
    const [frozen, ...others] = nodes.map((node) => node.client);
    const signal = (name: string) => process.kill(Number(readFileSync(nodes[0]!.pidFile, "utf8")), name);
    const holders = new Map<Application, Promise<Reply>>();
    await inEachLanguage(async (app) => {
      const key = `${app.language}-frozen`;
      app.backends = [frozen!];
      let isClaimed = false;
      app.handle = (request, response) => {
        if (request.method === "PUT") response.once("finish", () => (isClaimed = true));
        app.passOn(request, response);
      };
      holders.set(app, app.connect(5_000)({ call: "lease", key, ttlSeconds: 15, holdMs: 16_000 }));
      await until(() => isClaimed);
      app.backends = others;
    });
    signal("SIGSTOP");
    try {
      await inEachLanguage(async (app) => {
        const next = await client.lease("b", `${app.language}-frozen`, { waitMs: 2 * LONG_TIMEOUT_MS });
        await next.release();
        expect((await ok(holders.get(app)!)).token).to.be.below(next.token);
      });
    } finally {
      signal("SIGCONT");
    }
  });

  it("connects to a node whose certificate is from the operator's CA", async () => {
    const node = new SingleNode();
    const secure = node.clientPort + 3;
    const issuer = await generateCa("single", ["localhost"]);
    const file = path.join(node.directory, "issuer.pem");
    writeFileSync(file, issuer.certificate + issuer.key);
    try {
      await node.spawn({
        settings: {
          "client-listen": `127.0.0.1:${secure}`,
          "plaintext-client-listen": `127.0.0.1:${node.clientPort}`,
          "admin-listen": `127.0.0.1:${node.clientPort + 4}`,
          "console-listen": new URL(node.admin).host,
          "tls-issuer-file": file,
          "tls-names": "localhost",
        },
      });
      await node.waitUntilServing();
      await inEachLanguage(async (app) => {
        app.bind({
          uri: `https://localhost:${secure}`,
          "ca.crt": issuer.certificate,
          username: CLUSTER_USER,
          password: clusterPasswordFrom(path.join(node.directory, "secret")),
        });
        await ok(app.connect()({ call: "put", key: app.language, value: "milk" }));
        expect((await node.client.get("b", app.language)).text()).to.equal("milk");
      });
    } finally {
      await node.remove();
    }
  });
});
