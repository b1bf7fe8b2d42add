import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { SystemUnderTest } from "./system.ts";

/** Starts a local DynamoKV cluster from a compiled checkout. */

/** Avoids the ports of `make up`, so that a running local cluster is not disturbed. */
export const BENCH_PORT_OFFSET = 650;

export interface Cluster extends SystemUnderTest {
  readonly baseUrls: readonly string[];
  readonly adminUrls: readonly string[];
}

interface RunningNode {
  readonly client: string;
  readonly admin: string;
  readonly pid: number;
}

const run = promisify(execFile);

/**
 * Starts three nodes the way a user would, because the defaults are what is being measured. It uses the
 * checkout's own CLI, so that older and newer commits can be measured.
 */
export async function startCluster(
  directory: string,
  { name, checkout, portOffset }: { name: string; checkout: string; portOffset: number },
): Promise<Cluster> {
  const cli = join(checkout, "dist/cli/main.js");
  if (!existsSync(cli)) throw new Error(`${cli} does not exist; run \`make build\` in ${checkout}`);
  const local = async (...args: string[]): Promise<string> =>
    (await run(process.execPath, [cli, "--output", "json", "local", ...args, "--dir", directory])).stdout;
  const stop = async (): Promise<void> => {
    await local("wipe");
  };
  try {
    await local("up", "--nodes", "3", "--port-offset", String(portOffset));
    const { nodes } = JSON.parse(await local("status")) as { nodes: readonly RunningNode[] };
    return {
      name,
      version: await describeCommit(checkout),
      settings: "defaults; 3 nodes, N=3, W=2, R=2",
      client: "dynamokv",
      endpoints: nodes.map(({ client }) => new URL(client).host),
      pids: nodes.map(({ pid }) => pid),
      baseUrls: nodes.map(({ client }) => client),
      adminUrls: nodes.map(({ admin }) => admin),
      stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

/**
 * The last commit that can affect a measurement, with "-dirty" if there are uncommitted changes. Publishing
 * one result therefore does not change the commit that the next one cites.
 */
async function describeCommit(checkout: string): Promise<string> {
  const paths = ["--", ":!docs", ":!test", ":!README.md", ":!bench/*results.json"];
  const git = async (...args: string[]): Promise<string> =>
    (await run("git", ["-C", checkout, ...args, ...paths])).stdout.trim();
  const commit = await git("log", "-1", "--format=%h");
  return (await git("status", "--porcelain")) === "" ? commit : `${commit}-dirty`;
}
