import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import http from "node:http";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { expect } from "chai";
import { reservePorts } from "../support/real/free-ports.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { readShellBlocks } from "../support/shell-blocks.ts";

const APACHE_MODULES = ["mpm_event", "authz_core", "proxy", "proxy_http", "filter", "deflate", "brotli"];

/** The least that makes each proxy compress its responses, with which it alters their ETags. */
const PROXIES: Record<string, { args: string[]; config: (port: number, node: string) => string }> = {
  nginx: {
    args: ["-g", "daemon off; pid nginx.pid;", "-e", "stderr", "-p", ".", "-c"],
    config: (port, node) => `events {}
      http { access_log off; gzip on; gzip_types *;
        server { listen 127.0.0.1:${port}; location / { proxy_pass http://${node}; } } }`,
  },
  haproxy: {
    args: ["-db", "-f"],
    config: (port, node) => `listen kv
      mode http
      timeout connect 1m
      timeout client 1m
      timeout server 1m
      bind 127.0.0.1:${port}
      compression algo gzip
      server node ${node}\n`,
  },
  apache2: {
    args: ["-X", "-d", ".", "-f"],
    config: (
      port,
      node,
    ) => `${APACHE_MODULES.map((name) => `LoadModule ${name}_module /usr/lib/apache2/modules/mod_${name}.so`).join("\n")}
      ServerName localhost
      PidFile apache.pid
      ErrorLog apache.log
      Listen 127.0.0.1:${port}
      ProxyPass / http://${node}/
      SetOutputFilter BROTLI_COMPRESS;DEFLATE\n`,
  },
  caddy: {
    args: ["run", "--adapter", "caddyfile", "--config"],
    config: (port, node) => `{\nadmin off\npersist_config off\nlog {\nlevel ERROR\n}\n}
      :${port} {\nbind 127.0.0.1\nencode zstd gzip\nreverse_proxy ${node}\n}\n`,
  },
};

describe("ETags through proxies that compress", function () {
  this.timeout(60_000);
  const harness = new LocalClusterHarness();
  const body = JSON.stringify(Array<string>(500).fill("text"));

  before(async () => void expectCode(await harness.up("--nodes", "1"), 0));
  after(() => harness.remove());

  for (const [name, { args, config }] of Object.entries(PROXIES))
    describe(name, () => {
      const port = reservePorts([0]);
      const origin = `http://127.0.0.1:${port}`;
      let proxy: ChildProcess;

      before(async () => {
        const file = path.join(harness.directory, `${name}.conf`);
        writeFileSync(file, config(port, harness.nodes(1)[0]!.client));
        const env = { ...process.env, XDG_DATA_HOME: harness.directory };
        // Apache signals its whole process group when it stops.
        const options = { cwd: harness.directory, env, detached: true };
        proxy = spawn(name, [...args, file], { ...options, stdio: ["ignore", "ignore", "inherit"] });
        while (proxy.exitCode === null && (await send("GET", "time").catch(() => undefined))?.status !== 200)
          await sleep(100);
      });
      after(async () => {
        proxy.kill();
        if (proxy.exitCode === null) await once(proxy, "exit");
      });

      /** Unlike `fetch`, this leaves the response compressed. */
      async function send(method: string, target: string, headers: Record<string, string> = {}) {
        const type = method === "PUT" ? { "Content-Type": "application/json" } : {};
        const request = http.request(`${origin}/v1/${target}`, { method, headers: { ...headers, ...type } });
        const [response] = (await once(request.end(method === "PUT" ? body : undefined), "response")) as [
          http.IncomingMessage,
        ];
        const { etag = "", "content-encoding": encoding } = response.resume().headers;
        return { status: response.statusCode, etag, encoding };
      }

      for (const encoding of ["gzip", ...({ apache2: ["br"], caddy: ["zstd"] }[name] ?? [])])
        it(`a condition and a watch recognize the ETag of a response in ${encoding}`, async () => {
          const accept = { "Accept-Encoding": encoding };
          const item = `items/${name}/${encoding}/1`;
          const written = await send("PUT", item, accept);
          expect(await send("PUT", item, { "If-Match": written.etag })).to.include({ status: 204 });
          for (const target of [item, `items/${name}/${encoding}`]) {
            const read = await send("GET", target, accept);
            expect(read).to.include({ status: 200, encoding });
            const watch = await send("GET", `${target}?wait_ms=1`, { ...accept, "If-None-Match": read.etag });
            expect(watch, read.etag).to.include({ status: 304 });
          }
          const { etag } = await send("GET", item, accept);
          for (const status of [204, 412])
            expect(await send("PUT", item, { "If-Match": etag }), etag).to.include({ status });
        });

      it("the guide's compare-and-set with curl succeeds once", async () => {
        const block = readShellBlocks("docs/conditions.md").find((each) => each.includes("If-Match"))!;
        const commands = block.replace("http://127.0.0.1:8081", origin).trimEnd();
        const { stdout } = await promisify(execFile)("sh", [
          "-ec",
          `${commands}\n${commands.split("\n").at(-1)!}`,
        ]);
        expect(stdout).to.match(/^204\n.*412\n$/s);
      });
    });
});
