/**
 * Runs a command in new network and mount namespaces, for tests that partition nodes from each other. Other
 * processes do not see its loopback interface, packet filter or mounts, and the kernel removes them when the
 * last process in the namespace exits. Without root, the command also gets a user namespace if the kernel
 * allows it.
 *
 * Invariant: filter rules and mounts are created only after `assertPrivateNetwork`, so the host's network is
 * never modified.
 *
 * Usage: node test/support/private-network.ts COMMAND…, for example mocha with one test file.
 */
import { spawn, spawnSync } from "node:child_process";
import { readlinkSync } from "node:fs";
import { constants } from "node:os";
import { fileURLToPath } from "node:url";

/**
 * The variable that identifies the host's network namespace. Every process in a private network inherits it.
 */
const HOST_NETWORK = "FAULTS_HOST_NETWORK";
/**
 * The variable that explains why no private network could be created. Tests that need one include it in their
 * error.
 */
const UNAVAILABLE_REASON = "FAULTS_NO_PRIVATE_NETWORK";
/** `install.sh` installs the packages that provide these. */
const TOOLS = ["unshare", "mount", "ip", "nft", "cc"];

export interface WrappedCommand {
  readonly file: string;
  readonly args: readonly string[];
  readonly env: NodeJS.ProcessEnv;
}

/**
 * Wraps a command so that it runs in a private network, or in the current one if this machine cannot create
 * namespaces.
 */
export function wrapInPrivateNetwork(file: string, args: readonly string[]): WrappedCommand {
  // The PATH of a non-root user lacks the directories of some of the tools.
  const env: NodeJS.ProcessEnv = { ...process.env, PATH: `${process.env["PATH"]}:/usr/sbin:/sbin` };
  const reason = probeNamespaces(env);
  if (reason !== undefined) return { file, args, env: { ...env, [UNAVAILABLE_REASON]: reason } };
  // No external server is reachable from the namespace, so skip loading the extra CA certificates in every
  // process.
  delete env["NODE_EXTRA_CA_CERTS"];
  const prefix = [...namespaceFlags(), "sh", "-c", 'ip link set lo up && exec "$@"', "sh", file, ...args];
  return { file: "unshare", args: prefix, env: { ...env, [HOST_NETWORK]: currentNetworkNamespace() } };
}

/**
 * Returns why the command will not get a private network and how to fix that, or undefined if it will get
 * one.
 */
export function unavailableReason({ env }: WrappedCommand): string | undefined {
  return env[UNAVAILABLE_REASON];
}

/** Throws an error with instructions unless this process runs in a private network. */
export function assertPrivateNetwork(): void {
  if (isPrivate()) return;
  const reason =
    process.env[UNAVAILABLE_REASON] ??
    "run it with `make test-faults FILE=…`, or prefix the command with `node test/support/private-network.ts`";
  throw new Error(
    "this test needs a private network and mount namespace for network partitions and small disks, but " +
      `there is none: ${reason}`,
  );
}

/**
 * Re-executes this program in a private network unless it is already in one. The outer process never returns.
 */
export async function enterPrivateNetwork(): Promise<void> {
  if (isPrivate()) return;
  const wrapped = wrapInPrivateNetwork(process.execPath, [...process.execArgv, ...process.argv.slice(1)]);
  const reason = unavailableReason(wrapped);
  if (reason !== undefined) throw new Error(`cannot create a private network: ${reason}`);
  await runAndExit(wrapped.file, wrapped.args, wrapped.env);
}

async function runAndExit(file: string, args: readonly string[], env: NodeJS.ProcessEnv): Promise<never> {
  const child = spawn(file, args, { stdio: "inherit", env });
  // A terminal signals both processes, but a supervisor signals only this one, so forward the signal.
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill(signal));
  const status = await new Promise<number>((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (code, signal) => resolve(code ?? 128 + constants.signals[signal!]));
  });
  process.exit(status);
}

function isPrivate(): boolean {
  const host = process.env[HOST_NETWORK];
  return process.platform === "linux" && host !== undefined && host !== currentNetworkNamespace();
}

function currentNetworkNamespace(): string {
  return readlinkSync("/proc/self/ns/net");
}

function namespaceFlags(): string[] {
  const asRoot = process.getuid?.() === 0;
  return [...(asRoot ? [] : ["--user", "--map-root-user"]), "--net", "--mount", "--"];
}

/**
 * Probes by creating the namespaces, because the kernel, the container or its security profile may forbid
 * them.
 */
function probeNamespaces(env: NodeJS.ProcessEnv): string | undefined {
  if (process.platform !== "linux")
    return `network namespaces require Linux, but the platform is ${process.platform}`;
  const missing = TOOLS.filter((tool) => spawnSync("sh", ["-c", `command -v ${tool}`], { env }).status !== 0);
  if (missing.length > 0)
    return `missing tools: ${missing.join(", ")}; install them with \`sudo ./install.sh namespaces\``;
  const script = "ip link set lo up && nft list ruleset && mount -t tmpfs none /mnt";
  const probe = spawnSync("unshare", [...namespaceFlags(), "sh", "-c", script], { env, encoding: "utf8" });
  if (probe.status === 0) return undefined;
  const hint = "this requires root or unprivileged user namespaces, so try sudo";
  return `\`unshare ${namespaceFlags().join(" ")} sh -c '${script}'\` failed: ${probe.stderr.trim()}; ${hint}`;
}

async function main(command: readonly string[]): Promise<void> {
  const [file, ...args] = command;
  if (file === undefined) {
    process.stderr.write("usage: node test/support/private-network.ts COMMAND…\n");
    process.exit(2);
  }
  const wrapped = wrapInPrivateNetwork(file, args);
  const reason = unavailableReason(wrapped);
  if (reason !== undefined) {
    process.stderr.write(`private-network: ${reason}\n`);
    process.exit(1);
  }
  await runAndExit(wrapped.file, wrapped.args, wrapped.env);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await main(process.argv.slice(2));
