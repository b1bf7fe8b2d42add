import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import "../support/real/long-timeouts.ts";
import { readBlocks, readShellBlocks } from "../support/shell-blocks.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const GUIDE = "docs/recipes.md#test-your-application";
const TIMEOUT_MS = 600_000;

/** Jest's sandbox has its own Error, Date and Object, which differ from those of Node.js's modules. */
const SANDBOX_TESTS = `
test("stores what was created outside the sandbox", async () => {
  for (const bytes of [Buffer.from("a"), new TextEncoder().encode("a"), Uint8Array.of(97)]) {
    await carts.put(bytes, bytes);
    expect((await carts.get("a")).text()).toBe("a");
  }
  await carts.update("ada", () => structuredClone({ tea: [1] }));
  expect((await carts.get("ada")).value).toStrictEqual({ tea: [1] });
  await expect(carts.put("ada", structuredClone([new Date(NaN)]))).rejects.toThrow("invalid Date");
});
test("says why none of a host's addresses can be reached", async () => {
  const addresses = ["127.0.0.1", "127.0.0.2"].map((address) => ({ address, family: 4 }));
  jest.spyOn(require("node:dns"), "lookup").mockImplementation((_, __, done) => setImmediate(done, null, addresses));
  const other = new DynamoClient({ endpoints: ["http://localhost:1"], retries: 0 });
  await expect(other.get("carts", "ada")).rejects.toThrow("ECONNREFUSED 127.0.0.1");
});
test("can be mocked", () => {
  expect(jest.isMockFunction(new (jest.createMockFromModule("dynamokv").DynamoClient)().get)).toBe(true);
});`;

/** This downloads the tools, so `make test-e2e` runs it outside the private network of the other files. */
describe("the packed clients in a new project, with the default settings of common tools", function () {
  this.timeout(TIMEOUT_MS);
  const [, npmTest, pytest] = readShellBlocks(GUIDE);
  const project = mkdtempSync(path.join(os.tmpdir(), "dynamokv-project-"));
  after(() => rmSync(project, { recursive: true }));

  const write = (name: string, text: string): void => writeFileSync(path.join(project, name), text);

  function shell(commands: string): string {
    const PATH = [`${project}/node_modules/.bin`, `${project}/.venv/bin`, ROOT, process.env["PATH"]].join(
      ":",
    );
    const { status, stdout, stderr } = spawnSync("bash", ["-ec", commands], {
      cwd: project,
      env: { ...process.env, PATH, ROOT, NO_COLOR: "1" },
      encoding: "utf8",
      timeout: TIMEOUT_MS,
    });
    expect(status, stdout + stderr).to.equal(0);
    return stdout + stderr;
  }

  describe("Node.js", () => {
    const [fixture, vitestImports] = readBlocks(GUIDE, "js");

    before(() => {
      write("package.json", `{ "scripts": { "test": "jest jest.test" } }`);
      shell(`(cd "$ROOT" && npm pack --ignore-scripts=false ./client --pack-destination "$OLDPWD")
        npm install --ignore-scripts --no-audit ./dynamokv-*.tgz jest@30.5.2 vitest@5.1.2 typescript@5.9.3`);
    });

    it("runs the guide's fixture in Jest", () => {
      write("jest.test.js", fixture! + SANDBOX_TESTS);
      expect(shell(npmTest!)).to.include("4 passed").and.not.to.include("did not exit");
    });

    it("runs the guide's fixture in Vitest", () => {
      write("vitest.test.js", vitestImports! + fixture!.split("\n").slice(2).join("\n"));
      expect(shell("dynamokv local run -- vitest run vitest.test")).to.include("1 passed");
    });

    it("has types for each of TypeScript 5's module resolutions", () => {
      const [imports, ...body] = readBlocks("README.md#use-it-from-code", "js")[0]!.split("\n");
      write("cart.ts", `${imports}\nexport async function main() {${body.join("\n")}}`);
      write("tsconfig.json", `{ "files": ["cart.ts"], "compilerOptions": { "types": [] } }`);
      for (const module of ["commonjs", "node16", "preserve"])
        shell(`tsc --noEmit --strict --skipDefaultLibCheck --target es2020 --module ${module}`);
    });

    it("works in a minified bundle", () => {
      write(
        "main.js",
        `import { DynamoClient } from "dynamokv";
        DynamoClient.fromBinding().update("counters", "a", (n = 41) => n + 1).then(({ value }) => console.log(value));`,
      );
      shell(
        `"$ROOT/node_modules/.bin/esbuild" main.js --bundle --minify --platform=node --outfile=bundle.js`,
      );
      expect(shell("dynamokv local run -- node bundle.js")).to.equal("42\n");
    });
  });

  describe("Python", () => {
    const manifest = readFileSync(path.join(ROOT, "client/python/pyproject.toml"), "utf8");
    const oldest = /"aiohttp *>=([\d.]+)/.exec(manifest)![1]!;

    before(() => {
      readBlocks(GUIDE, "python").forEach((block, i) => write(`test_guide_${i}.py`, block));
      shell(`cp "$ROOT"/examples/fastapi/*.py . && python3 -m venv .venv
        pip wheel --no-deps "$ROOT/client/python"
        pip install --no-compile -c "$ROOT/test/e2e/requirements.txt" fastapi httpx2==2.18.4 pytest==9.2.0 pytest-asyncio==1.5.0`);
    });

    for (const aiohttp of [`aiohttp==${oldest}`, `aiohttp>=${oldest}`])
      it(`runs the guide's fixtures and the FastAPI example's tests in pytest, beside ${aiohttp}`, () => {
        shell(`pip install --no-compile --upgrade "$(echo dynamokv-*.whl)[asyncio]" '${aiohttp}'`);
        const output = shell(pytest!);
        // Warnings would be counted before the "in".
        expect(output, output).to.include("4 passed in");
      });
  });
});
