/** Runs the commands that the guides mark with "Needs Docker". `make test-docker` provides the engine and the image. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect } from "chai";
import { projectFile, requireEnv } from "../support/kubectl/installed-operator.ts";
import { run } from "../support/kubectl/kubectl.ts";
import { assertPrivateNetwork } from "../support/private-network.ts";
import { readBlocks, readPage } from "../support/shell-blocks.ts";
import { until, WAIT_TIMEOUT_MS } from "../support/until.ts";

const RUN_LOCALLY = "docs/install.md#on-your-own-machine";
const TESTING = "docs/recipes.md#test-your-application";

/** An application's test, which uses both variables of the Compose file. */
const APPLICATION_TEST = `
import { connect } from "node:net";
const url = process.env.DYNAMOKV_ENDPOINTS + "/v1/kv/carts/ada";
const before = await fetch(url);
await fetch(url, { method: "PUT", body: "tea" });
const value = await (await fetch(url)).text();
const { hostname, port } = new URL(process.env.REDIS_URL);
const redis = connect(port, hostname);
redis.write("*2\\r\\n$4\\r\\nINCR\\r\\n$6\\r\\nvisits\\r\\n");
for await (const reply of redis) {
  console.log("results:", before.status, value, String(reply).trim());
  break;
}
`;

describe("the guides on a Docker engine", () => {
  let directory: string;

  before(assertPrivateNetwork);
  beforeEach(() => void (directory = mkdtempSync(path.join(tmpdir(), "dynamokv-docker-"))));
  afterEach(async () => {
    await shell("docker ps --all --quiet | xargs --no-run-if-empty docker rm --force");
    rmSync(directory, { recursive: true });
  });

  const shell = (commands: string): Promise<string> =>
    run("bash", ["-euo", "pipefail", "-c", commands], { directory, timeoutMs: WAIT_TIMEOUT_MS });

  /** Runs the guide's `docker run` with these additional flags, until the cluster is ready. */
  async function startContainer(flags = ""): Promise<{ welcome: string; pressCtrlC: () => Promise<void> }> {
    const command = /^docker run [^]*/m.exec(dockerCommands(RUN_LOCALLY))![0];
    const child = spawn("bash", [
      "-c",
      `exec ${command.replace("dynamokv dev", `-e DYNAMOKV_TIMEOUT_SCALE=10 ${flags} $&`)}`,
    ]);
    const exited = once(child, "close");
    let output = "";
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text));
    await until("the cluster is ready", () => {
      expect(child.exitCode, output).to.equal(null);
      return output.includes("Ctrl-C");
    });
    const pressCtrlC = async (): Promise<void> => {
      child.kill("SIGINT");
      expect(await exited, output).to.deep.equal([0, null]);
    };
    return { welcome: output, pressCtrlC };
  }

  it("`docker run` serves on the published ports, and what it prints is true", async () => {
    const { welcome, pressCtrlC } = await startContainer();
    const suggested = welcome.match(/^ {2}(docker|curl) .*/gm)!;
    expect(suggested).to.have.length(5);
    expect(await shell(suggested.join("\n"))).to.match(/hello[^]*200 OK[^]*hello/);
    expect(await shell("redis-cli -p 6383 incr visits")).to.equal("1\n");
    const consoleUrl = /Web console: (\S+)/.exec(welcome)![1]!;
    expect(await shell(`curl -sSfL '${consoleUrl}'`)).to.include("<title>DynamoKV");
    await pressCtrlC();
    expect(await shell("docker ps --all --quiet; docker volume ls --quiet")).to.equal("");
    expect(welcome).to.not.include("keeps their data");
  });

  it("the guide's volume keeps the data, also if the container is killed", async () => {
    const volume = /`(-v \S+)`/.exec(readPage(RUN_LOCALLY))![1]!;
    const url = "http://127.0.0.1:8081/v1/kv/carts";
    const first = await startContainer(volume);
    await shell(`curl -sSf -X PUT -d tea ${url}/ada`);
    await first.pressCtrlC();
    await startContainer(volume);
    await shell(`curl -sSf -X PUT -d pot ${url}/eve; docker rm --force $(docker ps --quiet)`);
    const third = await startContainer(volume);
    expect(await shell(`curl -sSf ${url}/ada ${url}/eve`)).to.equal("teapot");
    await third.pressCtrlC();
    await shell("docker volume prune --all --force");
  });

  it("the CLI names the secret of a stopped local cluster that the container refuses", async () => {
    const dynamokv = projectFile("dynamokv");
    await shell(`${dynamokv} local up --nodes 1; ${dynamokv} local down`);
    await startContainer();
    expect(await shell(`! ${dynamokv} put a b c 2>&1`)).to.match(
      /refuses .*\.local\/cluster-secret.*--endpoint/,
    );
    await shell(`${dynamokv} put a b c --endpoint http://127.0.0.1:8081`);
  });

  it("the Compose file runs an application's tests, each time against an empty node", async () => {
    const files = {
      "compose.yaml": readBlocks(TESTING, "yaml")[0]!,
      // No other image with Node.js is at hand.
      Dockerfile: "FROM dynamokv\nENTRYPOINT []\nWORKDIR /shop\nCOPY package.json test.mjs ./\n",
      "package.json": JSON.stringify({ scripts: { test: "node test.mjs" } }),
      "test.mjs": APPLICATION_TEST,
    };
    for (const [name, text] of Object.entries(files)) writeFileSync(path.join(directory, name), text);
    for (let round = 0; round < 2; round++)
      expect(await shell(dockerCommands(TESTING))).to.include("results: 404 tea :1");
  });

  it("`make image` gives an unchanged image the same tag, and a changed one another", async () => {
    for (const file of ["deploy/image.sh", "charts/dynamokv/Chart.yaml"])
      cpSync(projectFile(file), path.join(directory, file));
    const build = (content: string): Promise<string> =>
      shell(`printf 'FROM scratch\\nCOPY file /\\n' >Dockerfile; echo ${content} >file
        deploy/image.sh ${requireEnv("DYNAMOKV_TEST_REGISTRY")}/dynamokv >&2
        cat charts/dynamokv/last-image`);
    const first = await build("one");
    expect(await build("one")).to.equal(first);
    expect(await build("two")).to.not.equal(first);
  });
});

function dockerCommands(page: string): string {
  return readBlocks(page, "sh").find((block) => block.startsWith("# Needs Docker."))!;
}
