import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  cpSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { load } from "js-yaml";
import { readBlocks, readShellBlocks } from "../support/shell-blocks.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/** Pages, each with a pattern for the results that its text promises, in order. */
const WALKTHROUGHS = {
  "docs/backups.md":
    /^\["book"\][^]*"user":"cluster"[^]*^restored 2 keys\n\{"tea":1\}[^]*^restored 2 keys\n\{"jam":2\}[^]*^restored 1 keys$[^]*\["book"\]\{"bucket":"carts","key":"alice",/m,
  "docs/conditions.md":
    /^204\n412\ntaken by 17\n5 tickets sold\n204\nworker-1 has token \d+\nworker-2 has token \d+$/m,
  "docs/watches-and-feeds.md#follow-a-bucket":
    /^\d{4,}\n[^]*"key":"AD-02","siblings":\[\][^]*^BR-SP São Paulo\n(?:(?!XX-AT).*\n)*XX-AT Atlantis\n(?:(?!XX-AT|BR-SP ).*\n)*CH-ZH Zürich$/m,
  "docs/nodejs.md": /^dynamokv-[\d.]+\.tgz$/m,
  "docs/redis.md": /^(?=[^]*^- ZADD )(?=[^]*^- SADD .*TOOLARGE)[^]*^OK\nOK\n1$/m,
  "docs/moving-data.md":
    /^The load generator used \d+ %[^]*^0{19}2\n0{18}10\n.*"parcel":1234567890123456789/m,
  "docs/tutorial.md":
    /"bread".*\n[^]*"bread".*"milk"[^]*Too few nodes[^]*"user":"grace".*"tea"[^]*^\{"honey":1\}[^]*Please log in.*\n\{'bread': 1, 'milk': 1\}\nmerging 2 siblings\n.*'ada'.*\n(valid\n)+expired\n[^]*^\{"items":\{"tea":1\}\}$/m,
};
/** Runs `make shop` in the background instead of in a terminal of its own. */
const START_SHOP = `./dynamokv local up
make --old-file=up shop >.local/shop.log 2>&1 &
trap "kill $!; rm .local/shop.log" EXIT
curl -sSf --retry 60 --retry-delay 1 --retry-connrefused -o /dev/null http://127.0.0.1:3000`;
/** The other pages and sections under test, each with a pattern for the last line that its commands print. */
const PAGES = {
  "docs/security.md#the-audit-log": /"user":"cluster".*"name":"ada"/,
  "docs/how-it-works.md#choose-r-and-w": /^on$/,
  "docs/watches-and-feeds.md#watch-a-key": /^\{"newCheckout":true\}$/,
  "docs/recipes.md#keep-an-inbox-in-order": /^2026-12-20T17:45:00Z_90c1$/,
  "docs/recipes.md#log-a-user-out-everywhere": /^404$/,
  "docs/users.md#quotas": /^uploads .*10(\.0)? GiB/,
  "docs/recipes.md#limit-the-rate-of-requests": /^1$/,
  "docs/install.md#on-your-own-machine": /^hello$/,
  "docs/recipes.md#find-a-value-by-a-second-attribute": /^ada$/,
  "docs/recipes.md#store-sessions": /^404$/,
  "docs/users.md#manage-users": /^Clients without a password have no access\.$/,
};
/** Its last command needs a context that an earlier one prints. */
const SIBLINGS = "docs/how-it-works.md#concurrent-writes";
/** Looks for a failed request, which its test must first cause. */
const HOT_KEYS = "docs/production.md";
/** Looks for a mass delete and a slow request, which its test must first cause. */
const TROUBLESHOOTING = "docs/how-to/troubleshooting.md";
/** Needs three machines, so three-machines.test.ts covers it. */
const THREE_MACHINES = "docs/install.md#on-three-machines";
/** documented-ca.test.ts covers it. */
const TLS = "docs/security.md#enable-tls";
/** client-projects.ts covers its commands and fixtures. */
const TESTING = "docs/recipes.md#test-your-application";
/** test/support/clients/guides.ts covers them. */
const GENERATED_CLIENTS = ["docs/go.md", "docs/java.md"];
/** Runs the contract's cases, as `make check` does. */
const CONTRACT = "docs/clients.md#the-client-contract";
/** These need Kubernetes, so other-installs.test.ts and applications.test.ts in test/kubernetes cover them. */
const IN_KUBERNETES = ["docs/install.md#in-kubernetes", "docs/operations.md", "docs/recovery.md"];

/** Runs all `sh` blocks of a page in order in one shell, against a fresh cluster on the default ports. */
describe("the commands in the documentation run as written", function () {
  this.timeout(180_000);
  let checkout: string;

  // Each test gets its own checkout, so that the commands cannot modify this one.
  beforeEach(() => {
    checkout = mkdtempSync(path.join(os.tmpdir(), "dynamokv-page-"));
    for (const name of readdirSync(ROOT)) {
      const [from, to] = [path.join(ROOT, name), path.join(checkout, name)];
      // Copied rather than linked, because the commands build the client package and link it into the shop.
      if (["client", "node", "examples"].includes(name))
        cpSync(from, to, { recursive: true, verbatimSymlinks: true });
      else if (![".git", ".local", ".ci", "myapp"].includes(name)) symlinkSync(from, to);
    }
    // npm reuses the installed copies, so it needs no registry.
    mkdirSync(path.join(checkout, "myapp/node_modules"), { recursive: true });
    for (const name of ["node_modules/undici", "node_modules/ws", "node_modules/@opentelemetry/api"])
      cpSync(path.join(ROOT, name), path.join(checkout, "myapp", name), { recursive: true });
  });
  afterEach(async () => {
    await shell("./dynamokv local wipe");
    rmSync(checkout, { recursive: true });
  });

  async function shell(commands: string): Promise<string> {
    const env = { ...process.env, npm_config_offline: "true", PYTHONDONTWRITEBYTECODE: "1" };
    const run = spawn("bash", ["-euo", "pipefail"], { cwd: checkout, env });
    let out = "";
    let err = "";
    run.stdout.on("data", (text: Buffer) => (out += text.toString()));
    run.stderr.on("data", (text: Buffer) => (err += text.toString()));
    run.stdin.end(commands);
    const [code] = (await once(run, "close")) as [number | null];
    expect(code, `${out}\n${err}`).to.equal(0);
    return out;
  }

  it("covers every command of the guides", () => {
    const pages = globSync(["docs/*.md", "docs/how-to/*.md"], { cwd: ROOT });
    const covered = [
      ...Object.keys({ ...WALKTHROUGHS, ...PAGES }),
      SIBLINGS,
      HOT_KEYS,
      TROUBLESHOOTING,
      THREE_MACHINES,
      TLS,
      TESTING,
      CONTRACT,
      ...GENERATED_CLIENTS,
      ...IN_KUBERNETES,
    ];
    expect(covered.filter((page) => readShellBlocks(page).length === 0)).to.deep.equal([]);
    expect(covered.flatMap(readShellBlocks)).to.have.members(pages.flatMap(readShellBlocks));
  });

  it("README.md, with every command run twice", async () => {
    const blocks = ["README.md#quick-start", "README.md#use-it-from-code"].flatMap(readShellBlocks);
    // test/kubernetes/other-installs.test.ts runs the Kubernetes block.
    expect([...blocks, ...readBlocks("README.md#run-in-kubernetes", "sh")]).to.have.members(
      readShellBlocks("README.md"),
    );
    writeFileSync(path.join(checkout, "myapp/shop.mjs"), readBlocks("README.md#use-it-from-code", "js")[0]!);
    const commands = `${blocks.join("")}node myapp/shop.mjs`
      .replace("make up", "./dynamokv local up")
      .split("\n");
    // Values are printed without a newline.
    const output = await shell(commands.map((command) => `${command}\necho\n`.repeat(2)).join(""));
    const printed = ["{ bread: 1, tea: 2 }", "{ user: 'bob' }", "{ held: true }"];
    const results = [[`["apples"]`], [`["apples","pears"]`], printed];
    expect(output.split("\n").filter((line) => /^(\[|\{ )/.test(line))).to.deep.equal(
      results.flatMap((lines) => [...lines, ...lines]),
    );
  });

  it(SIBLINGS, async () => {
    const [first, second, get, resolve] = readShellBlocks(SIBLINGS)[0]!.split("\n");
    const conflict = await shell(`./dynamokv local up; ${first}; ${second}; ! ${get} 2>&1`);
    expect(conflict).to.include("2 siblings").and.include('["milk"]').and.include('["tea"]');
    await shell(resolve!.replace("CONTEXT", /VALUE --context (\S+)/.exec(conflict)![1]!));
    expect(await shell(get!)).to.equal('["milk","tea"]');
  });

  it(`the Compose service of ${TESTING}, without its container`, async () => {
    type Service = {
      command: string[];
      environment: Record<string, string>;
      healthcheck: { test: string[] };
    };
    const { services } = load(readBlocks(TESTING, "yaml")[0]!) as {
      services: Record<"dynamokv" | "tests", Service>;
    };
    const { command, environment, healthcheck } = services.dynamokv;
    const variables = Object.entries(environment).map((pair) => pair.join("="));
    const { DYNAMOKV_ENDPOINTS, REDIS_URL } = services.tests.environment;
    const output = await shell(`export DYNAMOKV_LOCAL_LISTEN=0.0.0.0 ${variables.join(" ")}
      ./dynamokv ${command.join(" ")} >&2 &
      trap "kill $!; wait" EXIT
      until ./${healthcheck.test.slice(1).join(" ")} >&2; do kill -0 $!; done
      curl -sSf --noproxy '*' --connect-to dynamokv::127.0.0.2: -X PUT -d tea ${DYNAMOKV_ENDPOINTS}/v1/kv/carts/ada
      redis-cli -u ${REDIS_URL!.replace("dynamokv", "127.0.0.2")} incr visits
      ./dynamokv local status | grep -c Running`);
    expect(output).to.equal("1\n1\n");
  });

  it(HOT_KEYS, async () => {
    const [top, search] = readShellBlocks(HOT_KEYS);
    const output = await shell(`./dynamokv local up
      ${top}
      ./dynamokv local stop node-2
      ./dynamokv local stop node-3
      curl -s -H 'traceparent: 00-9a8cef0b3ab624642fa4931f2fb7f075-00f067aa0ba902b7-01' \\
        http://127.0.0.1:8081/v1/kv/sessions/ada
      ./dynamokv local down
      ${search}`);
    expect(output).to.match(/"event":"request_failed".*"bucket":"sessions"/);
  });

  it(TROUBLESHOOTING, async () => {
    const output = await shell(`DYNAMOKV_TIMEOUT_SCALE=1 ./dynamokv local up
      ./dynamokv put carts alice '["book"]'
      ./dynamokv bucket clear carts --yes
      kill -STOP $(cat .local/node-2/pid)
      (sleep 0.5; kill -CONT $(cat .local/node-2/pid)) &
      curl -s 'http://127.0.0.1:8081/v1/kv/carts/alice?r=3'
      until grep -q keys_deleted .local/node-*/log; do sleep 0.1; done
      ${readShellBlocks(TROUBLESHOOTING).join("")}`);
    expect(output).to.match(/The key was deleted at [^]*"bucket":"carts","deletes":1[^]* node-2 replica$/m);
  });

  for (const [page, results] of Object.entries(WALKTHROUGHS)) {
    it(page, async () => {
      const commands = readShellBlocks(page)
        .join("")
        .replace("make up", "./dynamokv local up")
        .replace("make shop", () => START_SHOP)
        .replace("make wipe", "./dynamokv local wipe")
        // A longer benchmark would test nothing more and would keep all cores busy.
        .replace("bench --seconds 10", "bench --seconds 2");
      expect(await shell(commands)).to.match(results);
    });
  }

  for (const [page, lastLine] of Object.entries(PAGES)) {
    it(page, async () => {
      const commands = readShellBlocks(page)
        .join("")
        // Everything is already compiled.
        .replaceAll("make wipe && ", "./dynamokv local wipe && ")
        .replaceAll("make up", "./dynamokv local up")
        .replaceAll("make wipe", "echo && true");
      expect((await shell(commands)).trimEnd().split("\n").at(-1)).to.match(lastLine);
    });
  }
});
