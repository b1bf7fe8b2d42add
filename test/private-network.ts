/**
 * Gives a command a network of its own, for tests that cut nodes off from each other. The command runs in a
 * new network and mount namespace. Other processes do not see its loopback, packet filter and mounts. The
 * kernel removes them when the last process in the namespace ends. Without root, the command also gets a user
 * namespace, if the kernel allows those.
 *
 * Invariant: rules and mounts are made only after `assertPrivateNetwork`, so the host's own network stays
 * untouched.
 *
 * Usage: node test/private-network.ts COMMAND…, for example one test file run by mocha.
 */
import { spawn, spawnSync } from "node:child_process";
import { readlinkSync } from "node:fs";
import { constants } from "node:os";
import { fileURLToPath } from "node:url";

/** Names the host's network namespace. Every process inside a private network inherits this variable. */
const HOST_NETWORK = "FAULTS_HOST_NETWORK";
/** Says why there is no private network. A test that needs one puts this reason in its error. */
const REFUSED = "FAULTS_NO_PRIVATE_NETWORK";
/** `install.sh` installs their packages. */
const TOOLS = ["unshare", "mount", "ip", "nft", "cc"];

export interface PlacedCommand {
  readonly file: string;
  readonly args: readonly string[];
  readonly env: NodeJS.ProcessEnv;
}

/** How to start the command in a private network, or in this network if the machine cannot make one. */
export function placedInPrivateNetwork(file: string, args: readonly string[]): PlacedCommand {
  // The PATH of ordinary users lacks the folders of some tools.
  const env: NodeJS.ProcessEnv = { ...process.env, PATH: `${process.env["PATH"]}:/usr/sbin:/sbin` };
  const refusal = refusalOf(env);
  if (refusal !== undefined) return { file, args, env: { ...env, [REFUSED]: refusal } };
  // No server of the outside can be reached there. Yet every process would read its authorities at its start.
  delete env["NODE_EXTRA_CA_CERTS"];
  const prefix = [...namespaceFlags(), "sh", "-c", 'ip link set lo up && exec "$@"', "sh", file, ...args];
  return { file: "unshare", args: prefix, env: { ...env, [HOST_NETWORK]: network() } };
}

/** Why a placed command has no private network, and what to do. Undefined if it has one. */
export function refusalIn({ env }: PlacedCommand): string | undefined {
  return env[REFUSED];
}

/** Throws unless this process has a network of its own. The error says what to do. */
export function assertPrivateNetwork(): void {
  if (isPrivate()) return;
  const reason =
    process.env[REFUSED] ?? "run it with `make test-faults FILE=…`, or after `node test/private-network.ts`";
  throw new Error(
    `netsplits and small disks are made in a network and mount namespace of the test's own, and there is none: ${reason}`,
  );
}

/** Runs this program again in a private network, unless it is in one. The outer process never returns. */
export async function enterPrivateNetwork(): Promise<void> {
  if (isPrivate()) return;
  const placed = placedInPrivateNetwork(process.execPath, [...process.execArgv, ...process.argv.slice(1)]);
  const refusal = refusalIn(placed);
  if (refusal !== undefined) throw new Error(`there is no private network: ${refusal}`);
  await runInstead(placed.file, placed.args, placed.env);
}

async function runInstead(file: string, args: readonly string[], env: NodeJS.ProcessEnv): Promise<never> {
  const child = spawn(file, args, { stdio: "inherit", env });
  // A terminal signals both processes. A supervisor signals only this one, so this one passes the signal on.
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill(signal));
  const status = await new Promise<number>((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (code, signal) => resolve(code ?? 128 + constants.signals[signal!]));
  });
  process.exit(status);
}

function isPrivate(): boolean {
  const host = process.env[HOST_NETWORK];
  return process.platform === "linux" && host !== undefined && host !== network();
}

function network(): string {
  return readlinkSync("/proc/self/ns/net");
}

function namespaceFlags(): string[] {
  const asRoot = process.getuid?.() === 0;
  return [...(asRoot ? [] : ["--user", "--map-root-user"]), "--net", "--mount", "--"];
}

/** Tries it, because the kernel, the container around this process or its security profile may forbid it. */
function refusalOf(env: NodeJS.ProcessEnv): string | undefined {
  if (process.platform !== "linux") return `this is ${process.platform}, and only Linux has them`;
  const missing = TOOLS.filter((tool) => spawnSync("sh", ["-c", `command -v ${tool}`], { env }).status !== 0);
  if (missing.length > 0)
    return `not installed: ${missing.join(", ")}; \`sudo ./install.sh namespaces\` installs what is missing`;
  const script = "ip link set lo up && nft list ruleset && mount -t tmpfs none /mnt";
  const tried = spawnSync("unshare", [...namespaceFlags(), "sh", "-c", script], { env, encoding: "utf8" });
  if (tried.status === 0) return undefined;
  const may = "root may have one, or whoever the kernel gives user namespaces: try sudo";
  return `\`unshare ${namespaceFlags().join(" ")} sh -c '${script}'\` says: ${tried.stderr.trim()}; ${may}`;
}

async function main(command: readonly string[]): Promise<void> {
  const [file, ...args] = command;
  if (file === undefined) {
    process.stderr.write("usage: node test/private-network.ts COMMAND…\n");
    process.exit(2);
  }
  const placed = placedInPrivateNetwork(file, args);
  const refusal = refusalIn(placed);
  if (refusal !== undefined) {
    process.stderr.write(`private-network: ${refusal}\n`);
    process.exit(1);
  }
  await runInstead(placed.file, placed.args, placed.env);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await main(process.argv.slice(2));
