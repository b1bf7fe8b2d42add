import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { localNode } from "../cli/local/layout.ts";
import { preload } from "./preload.ts";
import type { SystemUnderTest } from "./system.ts";

/** Starts a local DynamoKV cluster from a compiled checkout. */

/** Avoids the ports of `make up`, so that a running local cluster is not disturbed. */
export const BENCH_PORT_OFFSET = 650;

export interface Cluster extends SystemUnderTest {
  readonly baseUrls: readonly string[];
  readonly adminUrls: readonly string[];
}

export interface ClusterOptions {
  readonly name: string;
  readonly checkout: string;
  readonly portOffset: number;
  /** From 3 to 9. Defaults to 3. */
  readonly size?: number;
  /** See `preload`. Requires three nodes. */
  readonly preloadedKeys?: number;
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
  { name, checkout, portOffset, size = 3, preloadedKeys }: ClusterOptions,
  interrupted?: AbortSignal,
): Promise<Cluster> {
  const cli = join(checkout, "dist/cli/main.js");
  if (!existsSync(cli)) throw new Error(`${cli} does not exist; run \`make build\` in ${checkout}`);
  const local = async (...args: string[]): Promise<string> =>
    (await run(process.execPath, [cli, "--output", "json", "local", ...args, "--dir", directory])).stdout;
  const stop = async (): Promise<void> => {
    await local("wipe");
  };
  try {
    await local("up", "--nodes", String(size), "--port-offset", String(portOffset));
    if (preloadedKeys !== undefined) {
      await local("down");
      const dataDirs = [1, 2, 3].map((index) => localNode(directory, index, portOffset).dataDir);
      await preload(dataDirs, preloadedKeys, interrupted);
      await local("up");
    }
    const { nodes } = JSON.parse(await local("status")) as { nodes: readonly RunningNode[] };
    return {
      name,
      version: await describeCommit(checkout),
      settings: `defaults; ${size} nodes, N=3, W=2, R=2`,
      client: "dynamokv",
      endpoints: nodes.map(({ client }) => new URL(client).host),
      pids: nodes.map(({ pid }) => pid),
      preloadedKeys,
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
