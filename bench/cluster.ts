import { execFile, spawn } from "node:child_process";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { localNode } from "../cli/local/layout.ts";
import { runGenerator, runProgram } from "./generator.ts";
import { BENCH_DIRECTORY, findCompilerThreads, ROOT, type SystemUnderTest, type Target } from "./system.ts";

/** Starts a local DynamoKV cluster from the working tree or from a commit. */

/** Avoids the ports of `make up`, so that a running local cluster is not disturbed. */
export const BENCH_PORT_OFFSET = 650;

/** As a target, it gets plain HTTP requests. */
export interface Cluster extends SystemUnderTest {
  readonly adminUrls: readonly string[];
  readonly redisEndpoints: readonly string[];
  /** Runs a command of the CLI as an administrator, and returns its JSON output. */
  cli(...args: string[]): Promise<unknown>;
  /** Stops all nodes, calls `change` with their data directories, and starts them. Returns their new process IDs. */
  restart(change: (dataDirs: readonly string[]) => Promise<void>): Promise<readonly number[]>;
  /** These listen only after `restartWithTls`. */
  readonly tlsEndpoints: readonly string[];
  /** Stops all nodes and starts them again, with TLS beside their plaintext ports. Returns their new process IDs. */
  restartWithTls(interrupted: AbortSignal): Promise<readonly number[]>;
}

/** Compiled sources. */
export interface Checkout {
  readonly directory: string;
  readonly version: string;
}

export interface ClusterOptions {
  readonly name: string;
  readonly checkout: Checkout;
  readonly portOffset: number;
}

interface RunningNode {
  readonly client: string;
  readonly admin: string;
  readonly pid: number;
}

const run = promisify(execFile);

/**
 * Starts the nodes the way a user would, because the defaults are what is being measured. It uses the
 * checkout's own CLI, so that older and newer commits can be measured.
 */
export async function startCluster(
  directory: string,
  { name, checkout, portOffset }: ClusterOptions,
): Promise<Cluster> {
  const main = join(checkout.directory, "dist/cli/main.js");
  const cli = async (...args: string[]): Promise<string> =>
    (await run(process.execPath, [main, "--output", "json", ...args])).stdout;
  const local = (...args: string[]): Promise<string> => cli("local", ...args, "--dir", directory);
  const listNodes = async (): Promise<readonly RunningNode[]> =>
    (JSON.parse(await local("status")) as { nodes: readonly RunningNode[] }).nodes;
  const stop = async (): Promise<void> => {
    await local("wipe");
  };
  try {
    await local("up", "--nodes", "3", "--port-offset", String(portOffset));
    const nodes = await listNodes();
    const asAdministrator = ["--admin", nodes[0]!.admin, "--secret-file", join(directory, "cluster-secret")];
    const endpoints = nodes.map(({ client }) => new URL(client).host);
    const commands = nodes.map(({ pid }) =>
      readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").slice(0, -1),
    );
    return {
      name,
      version: checkout.version,
      settings: "defaults; 3 nodes, N=3, W=2, R=2",
      client: "http",
      endpoints,
      tlsEndpoints: endpoints.map(tlsAddress),
      pids: nodes.map(({ pid }) => pid),
      compilerThreads: nodes.flatMap(({ pid }) => findCompilerThreads(pid)),
      adminUrls: nodes.map(({ admin }) => admin),
      redisEndpoints: nodes.map((_, i) => localNode(directory, i + 1, portOffset).redis),
      cli: async (...args) => JSON.parse(await cli(...args, ...asAdministrator)) as unknown,
      restart: async (change) => {
        await local("down");
        await change(nodes.map((_, i) => localNode(directory, i + 1, portOffset).dataDir));
        await local("up", "--port-offset", String(portOffset));
        return (await listNodes()).map(({ pid }) => pid);
      },
      restartWithTls: async (signal) => {
        await local("down");
        const pids = commands.map(startWithTls);
        await runGenerator({ client: "http", endpoints }, { mode: "ready", seconds: 120 }, signal);
        return pids;
      },
      stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

/** The CA of the certificate that `restartWithTls` gives the nodes. */
export const CA_FILE = join(ROOT, "test/fixtures/certificates/ca.crt");

/** Separate Go clients of a checkout, each of which knows all of these addresses. */
export const goClients = (count: number, addresses: readonly string[], { directory }: Checkout): Target => ({
  client: "dynamokv",
  endpoints: Array<string>(count).fill(addresses.join()),
  checkout: directory,
});

const tlsAddress = (plaintext: string): string =>
  plaintext.replace(/\d+$/, (port) => String(Number(port) + 10));

/** `local up` has no TLS, so this repeats its command with more flags. `local down` finds the node by its data directory. */
function startWithTls([file, ...args]: readonly string[]): number {
  const plaintextFlags = {
    "--client-listen": "--plaintext-client-listen",
    "--admin-listen": "--console-listen",
  };
  for (const [flag, plaintextFlag] of Object.entries(plaintextFlags)) {
    const index = args.indexOf(flag) + 1;
    args.splice(index, 0, tlsAddress(args[index]!), plaintextFlag);
  }
  const certificate = join(ROOT, "test/fixtures/certificates/first");
  args.push("--tls-certificate-file", `${certificate}.crt`, "--tls-key-file", `${certificate}.key`);
  return spawn(file!, args, { stdio: ["ignore", "ignore", "inherit"] }).pid!;
}

/** Builds a commit under .local, unless that was done before. Without one, returns the working tree. */
export async function prepareCheckout(revision?: string): Promise<Checkout> {
  if (revision === undefined) return { directory: ROOT, version: await describeWorkingTree() };
  const resolve = ["-C", ROOT, "rev-parse", "--verify", "--quiet", "--short", `${revision}^{commit}`];
  const version = await runProgram("git", resolve).catch((cause: unknown) => {
    throw new Error(`${revision} is not a commit of this repository`, { cause });
  });
  const directory = join(BENCH_DIRECTORY, "commits", version);
  if (!existsSync(join(directory, "built"))) {
    console.error(`building ${version} in ${directory}`);
    mkdirSync(directory, { recursive: true });
    const build =
      'git -C "$1" archive "$2" | tar -x -C "$3" && make -s -C "$3" build >&2 && touch "$3/built"';
    await runProgram("bash", ["-c", build, "bash", ROOT, version, directory]);
  }
  return { directory, version };
}

/**
 * The last commit that can affect a measurement, with "-dirty" if there are uncommitted changes. Publishing
 * one result therefore does not change the commit that the next one cites.
 */
async function describeWorkingTree(): Promise<string> {
  const paths = ["--", ":!docs", ":!test", ":!*.md", ":!bench/*results.json"];
  const git = async (...args: string[]): Promise<string> =>
    (await run("git", ["-C", ROOT, ...args, ...paths])).stdout.trim();
  const commit = await git("log", "-1", "--format=%h");
  return (await git("status", "--porcelain")) === "" ? commit : `${commit}-dirty`;
}
