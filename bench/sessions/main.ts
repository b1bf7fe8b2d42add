import { execFileSync } from "node:child_process";
import { realpathSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { BENCH_PORT_OFFSET, type Cluster, OWN_DIST, startCluster } from "../cluster.ts";
import { compare, comparisonHelp, comparisonOptions, parseOutput, printResult } from "../comparison.ts";
import { type Contender, usageOf } from "../contender.ts";
import { type Generator, runLoad } from "../load.ts";
import type { Peer } from "../peers/peer.ts";
import { redis, redisDefault } from "../peers/redis.ts";
import { markdownReport } from "../report.ts";
import type { Start } from "../run.ts";
import { startServers, untilAnswered } from "../servers.ts";

const LENGTHS = { rounds: "5", seconds: "2", warmup: "6" };
const GENERATOR = fileURLToPath(new URL("generator.ts", import.meta.url));

const HELP = `usage: npm run bench:sessions -- [OPTION…]

Writes and reads sessions in turns: over HTTP, through the port for Redis clients, and at a real Redis.

  --redis NAME    durable (default): three servers that sync each write; default: one server that does not
${comparisonHelp(LENGTHS)}
Needs redis-server 7.2 or newer. \`sudo ./install.sh e2e\` installs it.`;

function loadThrough(protocol: string, ports: readonly (number | string)[]): Contender["load"] {
  const generator: Generator = (port, { mode, prefix, keys, valueBytes, connections, seconds }) => {
    const numbers = [keys, valueBytes, connections, seconds].map(String);
    return [process.execPath, GENERATOR, protocol, port, mode, prefix, ...numbers];
  };
  return (phase, interrupted) => runLoad(generator, ports.map(String), phase, interrupted);
}

/** Both ports belong to one cluster. So they have the same rows and the same warmth. */
function bothPorts(): Start[] {
  let cluster: Cluster;
  const ports = (first: number): number[] => [0, 1, 2].map((i) => first + BENCH_PORT_OFFSET + i);
  return [
    async (directory) => {
      cluster = await startCluster(join(directory, "dynamokv"), { name: "HTTP", dist: OWN_DIST });
      return { ...cluster, load: loadThrough("http", ports(8_081)) };
    },
    async () => ({
      ...cluster,
      name: "Redis port",
      load: loadThrough("redis", ports(6_381)),
      stop: async () => undefined,
    }),
  ];
}

async function startRedis(peer: Peer, directory: string): Promise<Contender> {
  const run = (file: string, ...args: string[]): string =>
    execFileSync(file, args, { encoding: "utf8", stdio: "pipe" }).trim();
  const home = join(realpathSync(run("sh", "-c", "command -v redis-server")), "../..");
  const ports = peer.endpoints.map((endpoint) => endpoint.split(":")[1]!);
  const servers = peer.servers(home, directory);
  const { processes, stop } = await startServers(servers, () =>
    untilAnswered(async () => {
      const online = run("redis-cli", "-p", ports[0]!, "info", "replication").split("state=online").length;
      if (online < servers.length) throw new Error("the replicas of Redis do not follow it");
    }),
  );
  const version = /v=(\S+)/.exec(run("redis-server", "--version"))![1]!;
  return {
    name: "Redis",
    conditions: { version, settings: peer.settings, syncsFirst: peer.syncsFirst },
    // It has no compiler that must get warm.
    warmups: 0,
    ...usageOf(processes),
    load: loadThrough(peer.client ?? "redis", ports),
    stop,
  };
}

async function main(args: string[]): Promise<void> {
  const options = { ...comparisonOptions(LENGTHS), redis: { type: "string", default: "durable" } } as const;
  const { values } = parseArgs({ args, options });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const peer = { durable: redis, default: redisDefault }[values.redis];
  if (peer === undefined) throw new Error(`--redis is durable or default, not ${values.redis}`);
  const report = await compare({
    starts: [...bothPorts(), (directory) => startRedis(peer, directory)],
    phases: ["put", "get"],
    command: ["npm run bench:sessions", ...(args.length === 0 ? [] : ["--", ...args])].join(" "),
    values,
  });
  printResult(report, markdownReport(report), output);
}

await main(process.argv.slice(2));
