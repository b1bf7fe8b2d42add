import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { commitOf, OWN_DIST } from "./cluster.ts";
import { type Contender, usageOf } from "./contender.ts";
import { runLoad, wrk } from "./load.ts";
import { startServers, untilAnswered } from "./servers.ts";

const PROTOTYPE = fileURLToPath(new URL("ceiling/prototype.cjs", import.meta.url));

export const CEILING_URLS = [9000, 9001, 9002].map((port) => `http://127.0.0.1:${port}`);

/** The bare prototype: quorum and fsync, and nothing else that a store needs. Its ports are fixed. */
export async function startCeiling(directory: string): Promise<Contender> {
  const version = await commitOf(OWN_DIST);
  const commands = [0, 1, 2].map((index) => ({
    dataDir: join(directory, `ceiling-${index}`),
    command: [process.execPath, PROTOTYPE, String(index)] as const,
  }));
  const servers = await startServers(commands, async () => {
    for (const url of CEILING_URLS) await untilAnswered(() => fetch(url));
  });
  return {
    name: "ceiling",
    conditions: {
      version,
      settings: "3 processes, N=3, W=2, R=2",
      syncsFirst: true,
    },
    warmups: 1,
    ...usageOf(servers.processes),
    load: (phase, interrupted) => runLoad(wrk, CEILING_URLS, phase, interrupted),
    stop: servers.stop,
  };
}
