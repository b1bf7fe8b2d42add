import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { expect } from "chai";
import "../support/real/long-timeouts.ts";
import { readShellBlocks } from "../support/shell-blocks.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const TIMEOUT_MS = 600_000;

/** An application's test. The console is bundled in a step of its own, so a package could lack it. */
const APPLICATION_TEST = `set -e
dynamokv put carts ada apples >&2
dynamokv get carts ada
node -e 'fetch(process.env.DYNAMOKV_ADMIN_ENDPOINTS + "/console/console.js").then(({ status }) => console.log("", status))'`;

/** This downloads packages, so `make test-e2e` runs it outside the private network of the other files. */
describe("the CLI as a dependency of a project", function () {
  this.timeout(TIMEOUT_MS);
  let scratch: string;
  let project: string;

  beforeEach(() => {
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-installed-"));
    project = path.join(scratch, "project");
    mkdirSync(project);
    const scripts = { test: "dynamokv local run -- sh test.sh" };
    writeFileSync(path.join(project, "package.json"), JSON.stringify({ scripts }));
    writeFileSync(path.join(project, "test.sh"), APPLICATION_TEST);
  });
  afterEach(() => rmSync(scratch, { recursive: true }));

  /** Runs commands in the project, and returns their standard output. */
  function shell(commands: string, variables: Readonly<Record<string, string>> = {}): string {
    const { status, stdout, stderr } = spawnSync("bash", ["-euc", commands], {
      cwd: project,
      env: { ...process.env, ROOT, npm_config_ignore_scripts: "false", ...variables },
      encoding: "utf8",
      timeout: TIMEOUT_MS,
    });
    expect(status, stdout + stderr).to.equal(0);
    return stdout;
  }

  function expectWorkingCommand(): void {
    expect(shell("npm test --silent")).to.equal("apples 200\n");
    // Messages suggest this command, which must not fetch another package from the registry.
    expect(shell("npx --offline dynamokv-cli --version")).to.equal(shell('"$ROOT/dynamokv" --version'));
  }

  it("runs a node, a put and a get when it is installed from a packed file", () => {
    shell(`npm pack --silent "$ROOT" && npm install --save-dev ./dynamokv-cli-*.tgz`);
    expectWorkingCommand();
  });

  it("does the same when it is installed from a git URL, as the guide says", () => {
    // A repository of its own has the uncommitted changes too, and needs no history.
    const repository = path.join(scratch, "dynamokv.git");
    shell(
      `git init --quiet --bare && git --work-tree="$ROOT" add --all
      git -c user.name=test -c user.email=test@example.com -c commit.gpgSign=false --work-tree="$ROOT" commit -qm test`,
      { GIT_DIR: repository },
    );
    const [install] = readShellBlocks("docs/recipes.md#test-your-application");
    shell(install!, { KV_REPOSITORY: pathToFileURL(repository).href });
    expectWorkingCommand();
  });
});
