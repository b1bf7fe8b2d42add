import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const run = promisify(execFile);

/** Runs the examples that users copy, exactly as they are in the repository. */
describe("examples on a three-node cluster", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const endpoints = nodes.map(({ client }) => `http://${client}`).join();
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-examples-"));

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
  });
  after(async () => {
    rmSync(scratch, { recursive: true });
    await harness.remove();
  });

  describe("the shopping cart", () => {
    const example = (name: string): string => path.join(ROOT, "examples/cart", name);
    const env = {
      ...process.env,
      DYNAMOKV_ENDPOINTS: endpoints,
      PYTHONPATH: path.join(ROOT, "client/python"),
    };
    const commands: [file: string, ...args: string[]][] = [
      [process.execPath, path.join(scratch, "cart.mjs")],
      ["python3", "-B", example("cart.py")],
      [path.join(scratch, "cart-in-go")],
    ];

    before(async () => {
      const installed = path.join(scratch, "node_modules/dynamokv");
      mkdirSync(installed, { recursive: true });
      writeFileSync(path.join(installed, "package.json"), `{ "type": "module", "exports": "./index.js" }`);
      const client = new URL("../../dist/client/client.js", import.meta.url).href;
      writeFileSync(path.join(installed, "index.js"), `export * from ${JSON.stringify(client)};\n`);
      for (const name of ["cart.mjs", "shop.mjs"]) copyFileSync(example(name), path.join(scratch, name));
      await run("go", ["build", "-o", path.join(scratch, "cart-in-go"), example("cart.go")]);
    });

    it("loses no item when clients in all languages write concurrently and a node is killed", async () => {
      const items = Array.from({ length: 6 }, (_, i) => i);
      const victimPid = Number(readFileSync(nodes[1]!.pidFile, "utf8"));
      await Promise.all(
        commands.map(async ([file, ...args], language) => {
          for (const i of items) {
            if (language === 0 && i === 2) process.kill(victimPid, "SIGKILL");
            await run(file, [...args, "party", `item-${language}-${i}`], { env });
          }
        }),
      );
      const { stdout } = await run(commands[0]![0], [...commands[0]!.slice(1), "party"], { env });
      const expected = commands.flatMap((_, language) => items.map((i) => `item-${language}-${i}`));
      expect(stdout.trim().split(" ")).to.have.members(expected);
      expectCode(await harness.up(), 0);
    });

    it("does not resurrect removed or paid items when others add to the cart concurrently", async () => {
      const shop = async (...changes: string[]): Promise<string> => {
        const { stdout } = await run(
          process.execPath,
          [path.join(scratch, "shop.mjs"), "grace", ...changes],
          { env },
        );
        return stdout.trim();
      };
      expect(await shop("+milk", "+bread")).to.equal("bread milk");
      await Promise.all([shop("-milk"), shop("+tea")]);
      expect(await shop()).to.equal("bread tea");
      await Promise.all([shop("pay"), shop("+jam")]);
      expect(["", "jam"]).to.include(await shop());
    });
  });

  describe("the session service", () => {
    const apps: ChildProcess[] = [];
    afterEach(() => apps.splice(0).forEach((app) => app.kill()));

    async function start(): Promise<string> {
      const env = {
        ...process.env,
        DYNAMOKV_ENDPOINTS: endpoints,
        PYTHONPATH: path.join(ROOT, "client/python"),
      };
      const app = spawn("python3", ["-B", path.join(ROOT, "examples/sessions/app.py"), "0"], { env });
      apps.push(app);
      const [line] = (await once(app.stdout, "data")) as [Buffer];
      return line.toString().trim();
    }

    it("shares a login between its processes until logout", async () => {
      const settings = ["--ttl", "30m", "--max-age", "12h", "--conflicts", "last-write-wins"];
      expectCode(await harness.command(1, ["bucket", "set", "sessions", ...settings]), 0);
      const [one, other] = await Promise.all([start(), start()]);
      const login = await fetch(`${one}/login`, { method: "POST", body: "ada" });
      const cookie = login.headers.get("set-cookie")!.split(";")[0]!;
      const fetchUser = async (url: string, headers = { cookie }): Promise<[number, string]> => {
        const response = await fetch(`${url}/me`, { headers });
        return [response.status, (await response.json()) as string];
      };
      expect(await fetchUser(other)).to.deep.equal([200, "ada"]);
      expect(await fetchUser(one, { cookie: "session=guessed" })).to.deep.equal([401, "log in first"]);
      expect((await fetch(`${other}/login`, { method: "DELETE", headers: { cookie } })).status).to.equal(200);
      expect(await fetchUser(one)).to.deep.equal([401, "log in first"]);
    });
  });

  describe("the proxy configurations", () => {
    const page = readFileSync(path.join(ROOT, "docs/how-to/behind-a-proxy.md"), "utf8");
    const proxies = {
      nginx: { endpoint: "http://127.0.0.1:8080/kv", args: ["-g", "daemon off;", "-c"] },
      haproxy: { endpoint: "http://127.0.0.1:8090", args: ["-db", "-f"] },
    };
    let proxy: ChildProcess | undefined;
    afterEach(() => proxy?.kill());

    for (const [name, { endpoint, args }] of Object.entries(proxies)) {
      it(`${name} forwards all requests, including while a node is down`, async () => {
        const settings = nodes.reduce(
          (text, { index, client, admin }) =>
            text
              .replaceAll(`127.0.0.1:808${index}`, client)
              .replaceAll(`port 908${index}`, `port ${admin.split(":")[1]}`),
          new RegExp(`\`\`\`${name}\\n([^]*?)\`\`\``).exec(page)![1]!,
        );
        const file = path.join(scratch, `${name}.conf`);
        writeFileSync(file, settings);
        proxy = spawn(name, [...args, file], { stdio: ["ignore", "ignore", "inherit"] });
        const client = new DynamoClient({ endpoints: [endpoint], timeoutMs: 30_000, retries: 20 });
        try {
          for (const key of ["..", "a/b?c", "%2e", "ü"]) {
            await client.putBlind(name, key, "x");
            await client.update(name, key, ([sibling]) => `${sibling!.text()}y`);
            expect((await client.get(name, key)).text(), key).to.equal("xy");
          }
          expectCode(await harness.local("stop", "node-3"), 0);
          for (let i = 0; i < 20; i++) await client.putBlind(name, `outage-${i}`, "x");
          for (let i = 0; i < 20; i++)
            expect((await client.get(name, `outage-${i}`)).siblings, String(i)).to.have.length(1);
        } finally {
          client.close();
          expectCode(await harness.local("start", "node-3"), 0);
        }
      });
    }
  });
});
