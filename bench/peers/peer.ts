import { join } from "node:path";
import { runGenerator, runProgram } from "../generator.ts";
import { type ServerCommand, startServers } from "../servers.ts";
import { BENCH_DIRECTORY, findCompilerThreads, ROOT, type SystemUnderTest } from "../system.ts";

/**
 * A database to compare DynamoKV with. Like DynamoKV, each of its nodes syncs a write to disk before
 * acknowledging it. `install.sh` knows it by its name in lower case.
 */
export interface Peer extends Pick<SystemUnderTest, "name" | "settings" | "client" | "endpoints"> {
  /** The commands that start its servers. */
  servers(installDir: string, directory: string): readonly ServerCommand[];
}

/** Several JVMs starting on two cores need much of this time. */
const READY_SECONDS = 300;

/** Returns the version. Does nothing if the database is installed. */
export const installPeer = ({ name }: Peer, interrupted?: AbortSignal): Promise<string> =>
  runProgram(join(ROOT, "bench/peers/install.sh"), [name.toLowerCase()], interrupted);

/** Installs the database if needed and starts it. It is ready once every endpoint accepts a put. */
export async function startPeer(
  peer: Peer,
  directory: string,
  interrupted: AbortSignal,
): Promise<SystemUnderTest> {
  const { name, settings, client, endpoints } = peer;
  const version = await installPeer(peer, interrupted);
  const installDir = join(BENCH_DIRECTORY, "peers", `${name.toLowerCase()}-${version}`);
  const servers = await startServers(peer.servers(installDir, directory), async () => {
    await runGenerator(peer, { mode: "ready", seconds: READY_SECONDS }, interrupted);
  });
  const compilerThreads = servers.pids.flatMap(findCompilerThreads);
  return { name, version, settings, client, endpoints, compilerThreads, ...servers };
}
