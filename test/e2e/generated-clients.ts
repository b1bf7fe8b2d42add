import { type ChildProcessWithoutNullStreams, execFile, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import type { AddressInfo, Socket } from "node:net";
import os from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { expect } from "chai";
import { clusterPasswordFrom } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { CLUSTER_USER } from "../../common/api/credentials.ts";
import { ENV } from "../../common/api/deployment.ts";
import { generateCa } from "../../operator/controller/ca.ts";
import { certificate } from "../certificates.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { SingleNode } from "../integration/single-node.ts";
import { readBlocks } from "../shell-blocks.ts";
import { eventually, until } from "../unit/until.ts";

const HOUR_MS = 3_600_000;
const JAVA_CLASSES = ".:kv/target/classes:kv/target/dependency/*";
const GUIDES = [
  {
    language: "go",
    files: { example: "main.go", complete: "dynamokv.go", driver: "driver.go" },
    build: "go build -o driver driver.go dynamokv.go",
    start: ["./driver"],
  },
  {
    language: "java",
    files: { example: "Main.java", complete: "DynamoKV.java", driver: "Driver.java" },
    build: `javac -cp '${JAVA_CLASSES}' Driver.java DynamoKV.java`,
    start: ["java", "-cp", JAVA_CLASSES, "Driver"],
  },
];

type Handler = (request: http.IncomingMessage, response: http.ServerResponse) => void;

/**
 * Runs the guides for Go and Java. They download their generators, so `make test-e2e` runs this file outside the
 * private network of the others.
 */
describe("the guides for Go and Java, with a binding and TLS", function () {
  this.timeout(900_000);
  // A frozen node must be noticed as soon as in production.
  const harness = new LocalClusterHarness({ [ENV.timeoutScale]: "1" });
  const nodes = harness.nodes(3);
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-generated-"));
  const binding = path.join(scratch, "dynamokv");
  const env = { ...process.env, SERVICE_BINDING_ROOT: scratch };
  const identity = certificate("first");
  const nodeOf = new WeakMap<Socket, string>();
  let client: DynamoClient;
  let otherCa: string;
  let [connections, resets] = [0, 0];
  let handle: Handler;

  /** Like a Service, it gives each connection to one node. */
  const proxy = https.createServer(identity, (request, response) => handle(request, response));
  proxy.keepAliveTimeout = 60_000;
  proxy.on("secureConnection", (socket) => {
    nodeOf.set(socket, nodes[connections++ % nodes.length]!.client);
    socket.once("error", () => (resets += 1));
  });

  function forward(request: http.IncomingMessage, onAnswer: (answer: http.IncomingMessage) => void): void {
    const { method, url, headers, socket } = request;
    const forwarded = http.request(
      `http://${nodeOf.get(socket)}${url}`,
      { method, headers, agent: false },
      onAnswer,
    );
    request.pipe(forwarded.on("error", () => socket.destroy()));
  }

  const relay = (answer: http.IncomingMessage, response: http.ServerResponse): void =>
    void answer.pipe(response.writeHead(answer.statusCode!, { ...answer.headers, connection: "keep-alive" }));
  const passOn: Handler = (request, response) => forward(request, (answer) => relay(answer, response));

  function bind(files: Readonly<Record<string, string>>): void {
    for (const [name, text] of Object.entries(files)) writeFileSync(path.join(binding, name), text);
  }

  async function addUser(username: string): Promise<{ username: string; password: string }> {
    const { out } = expectCode(await harness.cli(3, ["user", "add", username, "--write", "*"]), 0);
    return { username, password: /PASSWORD=(\S+)/.exec(out)![1]! };
  }

  let defaults: Record<string, string>;
  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    const login = await addUser("app");
    expectCode(await harness.cli(3, ["user", "anonymous", "none"]), 0);
    const endpoints = nodes.map((node) => node.client);
    client = new DynamoClient({
      endpoints,
      user: login.username,
      password: login.password,
      timeoutMs: 30_000,
    });
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    otherCa = (await generateCa("other", ["other.test"])).certificate;
    const uri = `https://localhost:${(proxy.address() as AddressInfo).port}`;
    defaults = { ...login, uri, "ca.crt": `${otherCa}\n${identity.ca.toString()}` };
    mkdirSync(binding);
  });
  beforeEach(() => {
    bind(defaults);
    handle = passOn;
  });
  after(async () => {
    client.close();
    proxy.close();
    rmSync(scratch, { recursive: true });
    await harness.remove();
  });

  for (const { language, files, build, start } of GUIDES)
    describe(language, () => {
      const blocks = (kind: string): string[] => readBlocks(`docs/how-to/${language}.md`, kind);
      const [generate, run] = blocks("sh") as [string, string];
      const directory = path.join(scratch, language, "myapp");
      const shell = async (commands: string, cwd = directory): Promise<string> =>
        (await promisify(execFile)("bash", ["-euc", commands], { cwd, env })).stdout;
      const drivers: ChildProcessWithoutNullStreams[] = [];

      /** Starts the program in guide-drivers. The function sends it a command, if any, and resolves with its next line. */
      function startDriver(variables: NodeJS.ProcessEnv = env): (command?: string) => Promise<string> {
        const driver = spawn(start[0]!, start.slice(1), { cwd: directory, env: variables });
        drivers.push(driver);
        driver.stderr.pipe(process.stderr);
        const lines = createInterface(driver.stdout)[Symbol.asyncIterator]();
        return async (command) => {
          if (command !== undefined) driver.stdin.write(`${command}\n`);
          return String((await lines.next()).value);
        };
      }

      before(async () => {
        mkdirSync(path.dirname(directory));
        // The document needs a password here.
        const source = `-u app:${defaults["password"]} http://${nodes[0]!.client}`;
        await shell(
          generate.replace("make up", "").replace("http://127.0.0.1:8081", source),
          path.dirname(directory),
        );
        writeFileSync(path.join(directory, files.example), blocks(language).slice(0, -1).join("\n"));
        writeFileSync(path.join(directory, files.complete), blocks(language).at(-1)!);
        copyFileSync(
          new URL(`guide-drivers/${files.driver}`, import.meta.url),
          path.join(directory, files.driver),
        );
        await shell(`${build} && rm ${files.driver}`);
      });
      afterEach(() => {
        for (const driver of drivers.splice(0)) driver.kill();
      });

      it("runs the example when its clock is an hour behind and the first response to every write is lost", async () => {
        let lostResponses = (resets = 0);
        handle = (request, response) => {
          const isLost = request.method !== "GET" && request.headers["x-dynamo-attempt"] === "1";
          shiftTime(request.headers, "x-dynamo-first-sent-ms", -HOUR_MS);
          forward(request, (answer) => {
            // The clock falls behind only after the program has asked for the time, so its first write is refused.
            if (!request.url!.startsWith("/v1/time")) shiftTime(answer.headers, "x-dynamo-time-ms", HOUR_MS);
            if (!isLost || answer.statusCode === 409) return relay(answer, response);
            answer.resume();
            if (++lostResponses % 2 === 0) response.destroy();
            else response.writeHead(502).end();
          });
        };
        expect(await shell(run)).to.equal(blocks("text")[0]);
        expect(lostResponses).to.be.greaterThan(0);
        await until("the program's connection ends with a reset", () => resets > 0);
      });

      it("takes no answer of a proxy for a missing key", async () => {
        const [ask, key] = [startDriver(), `${language}-cart`];
        expect(await ask(`append ${key} milk,`)).to.equal("ok");
        const answers: Handler[] = [
          (_, response) => response.writeHead(404).end(),
          (_, response) => response.writeHead(404).end('{"error": "no route"}'),
          (_, response) => response.writeHead(200).end("<h1>Sign in</h1>"),
          (_, response) => response.writeHead(302, { location: "/v1/kv/guides/other" }).end(),
          (request, response) => passOn(Object.assign(request, { url: `/wrong${request.url}` }), response),
        ];
        for (const answer of answers) {
          handle = (request, response) => {
            handle = passOn;
            answer(request, response);
          };
          expect(await ask(`append ${key} bread,`), String(answer)).to.match(/^error/);
        }
        expect((await client.get("guides", key, { r: 3 })).text()).to.equal("milk,");
        for (const method of ["GET", "HEAD"]) {
          expect([await ask(`send ${method} /v1/kv/guides/missing W/"x"`), await ask()]).to.deep.equal([
            "404",
            "ok",
          ]);
          expect(await ask(`send ${method} /wrong/v1/kv/guides/missing W/"x"`)).to.match(/^error.*404/);
        }
        // A static error page has an ETag, like a missing key.
        handle = (_, response) => response.writeHead(404, { etag: '"5f3a-99"' }).end();
        expect(await ask(`send HEAD /v1/kv/guides/${key} W/"x"`)).to.match(/^error.*404/);
      });

      it("keeps a connection for each parallel request", async () => {
        const ask = startDriver();
        const before = connections;
        for (let page = 0; page < 40; page++) expect(await ask("parallel")).to.equal("ok");
        expect(connections - before).to.be.at.most(32);
      });

      it("survives the close of more idle connections than it has attempts, as when a node stops", async () => {
        const ask = startDriver();
        expect(await ask(`append ${language}-restart a`)).to.equal("ok");
        const held: Parameters<Handler>[] = [];
        handle = (...exchange) => {
          if (held.push(exchange) < 16) return;
          handle = passOn;
          for (const each of held) passOn(...each);
        };
        expect(await ask("parallel")).to.equal("ok");
        proxy.closeAllConnections();
        expect(await ask(`append ${language}-restart b`)).to.equal("ok");
      });

      it("refuses a caller's own request ID instead of replacing it, which would repeat a write", async () => {
        expect(await startDriver()('send GET /v1/kv/guides/any W/"x" order-7')).to.match(
          /^error.*Request-Id/,
        );
      });

      it("escapes keys as the Node.js client does", async () => {
        const ask = startDriver();
        for (const key of ["a/../b", "50%25+?#&;=", "x\\y|[z]"].map((name) => language + name)) {
          expect(await ask(`append ${key} v`)).to.equal("ok");
          expect((await client.get("guides", key, { r: 3 })).text(), key).to.equal("v");
        }
      });

      it("lets a watch wait for longer than an attempt may otherwise take", async () => {
        const ask = startDriver();
        const watch = 'send GET /v1/kv/guides/missing?wait_ms=4000 W/"none"';
        expect([await ask(watch), await ask()]).to.deep.equal(["304", "ok"]);
      });

      it("leaves a frozen node, and keeps its lease meanwhile", async () => {
        const [holder, writer, key] = [startDriver(), startDriver(), `${language}-frozen`];
        expect(await writer(`append ${key} a`)).to.equal("ok");
        let frozen: string | undefined;
        handle = (request, response) => {
          // Freeze the node of the first extension.
          if (frozen === undefined && request.headers["if-match"] !== undefined) {
            frozen = nodeOf.get(request.socket);
            signal("SIGSTOP");
          }
          if (nodeOf.get(request.socket) !== frozen) return passOn(request, response);
          // A caller's patience would end here, long after the node's own timeout.
          setTimeout(() => response.writeHead(418).end(), 8_000);
        };
        const signal = (name: string): void => {
          const node = nodes.find((each) => each.client === frozen);
          if (node !== undefined) process.kill(Number(readFileSync(node.pidFile, "utf8")), name);
        };
        try {
          expect(await holder(`lease ${key} 15 16`)).to.match(/^\d+$/);
          await until(() => frozen !== undefined);
          // One of three new connections leads to the frozen node.
          for (const item of ["b", "c", "d"]) {
            const other = startDriver();
            expect(await other(`append ${key} ${item}`)).to.equal("ok");
          }
          expect(await writer(`append ${key} e`)).to.equal("ok");
          expect(await holder()).to.equal("ok");
        } finally {
          signal("SIGCONT");
        }
        expect((await client.get("guides", key, { r: 3 })).text()).to.equal("abcde");
      });

      it("gives a lease to one holder at a time, with rising tokens, and stops the work of one that loses it", async () => {
        const [first, second, key] = [startDriver(), startDriver(), `${language}-turns`];
        const token = Number(await first(`lease ${key} 6 8`));
        const waiting = second(`lease ${key} 6 600`);
        expect(await first()).to.equal("ok");
        expect(Number(await waiting)).to.be.above(token);
        await client.delete("leases", key);
        expect(await second()).to.equal("error: the lease is lost");
        expect(await first(`lease ${key}-silent 6 600`)).to.match(/^\d+$/);
        handle = () => undefined;
        expect(await first()).to.equal("error: the lease is lost");
      });

      it("follows a rotation of the password and of the CA", async () => {
        bind(await addUser(`${language}-old`));
        const ask = startDriver();
        const append = (): Promise<string> => ask(`append ${language}-rotation x`);
        await eventually(async () => expect(await append()).to.equal("ok"));
        expectCode(await harness.cli(3, ["user", "remove", `${language}-old`]), 0);
        await eventually(async () => expect(await append()).to.include("unauthenticated"));
        bind(defaults);
        expect(await append()).to.equal("ok");
        bind({ "ca.crt": otherCa });
        // A resumed session would need no certificate.
        proxy.setTicketKeys(randomBytes(48));
        proxy.closeAllConnections();
        expect(await append()).to.match(/^error.*(certificate|PKIX)/);
        bind(defaults);
        expect(await append()).to.equal("ok");
      });

      it("connects to a node whose certificate is from the operator's CA, and to one without a binding", async () => {
        const node = new SingleNode();
        const [plaintext, secure] = [node.clientPort, node.clientPort + 3];
        const issuer = await generateCa("single", ["localhost"]);
        const file = path.join(node.directory, "issuer.pem");
        writeFileSync(file, issuer.certificate + issuer.key);
        try {
          await node.spawn({
            settings: {
              "client-listen": `127.0.0.1:${secure}`,
              "plaintext-client-listen": `127.0.0.1:${plaintext}`,
              "admin-listen": `127.0.0.1:${node.clientPort + 4}`,
              "console-listen": new URL(node.admin).host,
              "tls-issuer-file": file,
              "tls-names": "localhost",
            },
          });
          await node.waitUntilServing();
          const password = clusterPasswordFrom(path.join(node.directory, "secret"));
          bind({
            uri: `https://localhost:${secure}`,
            "ca.crt": issuer.certificate,
            username: CLUSTER_USER,
            password,
          });
          expect(await startDriver()("append cart milk")).to.equal("ok");
          const unbound = {
            ...process.env,
            DYNAMOKV_ENDPOINTS: `http://127.0.0.1:${plaintext},http://127.0.0.1:1`,
          };
          expect(await startDriver(unbound)("append cart ,tea")).to.equal("ok");
          expect((await node.client.get("guides", "cart")).text()).to.equal("milk,tea");
        } finally {
          await node.remove();
        }
      });
    });
});

function shiftTime(headers: http.IncomingHttpHeaders, name: string, byMs: number): void {
  if (name in headers) headers[name] = String(Number(headers[name]) + byMs);
}
