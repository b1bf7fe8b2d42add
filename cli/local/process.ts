import { execFile, spawn, type StdioOptions } from "node:child_process";
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { ENV } from "../../common/api/deployment.ts";
import { heapFlags } from "../../common/heap.ts";
import type { LocalNode } from "./layout.ts";

/**
 * One node of a local cluster as a background process. A pid file alone proves nothing, because after a
 * reboot the number may belong to another process. So a process counts as ours only if its command line names
 * this node's data directory. No other process ever gets a signal. If the pid file is gone, the command lines
 * of all processes are searched.
 */
export async function runningPid(node: LocalNode): Promise<number | undefined> {
  const text = existsSync(node.pidFile) ? readFileSync(node.pidFile, "utf8").trim() : "";
  const pid = /^\d{1,10}$/.test(text) ? Number(text) : 0;
  if (pid > 1 && (await isOf(node, pid))) return pid;
  return pidByCommand(["--data-dir", node.dataDir]);
}

async function isOf(node: LocalNode, pid: number): Promise<boolean> {
  return (await commandLine(pid)).includes(node.dataDir);
}

/**
 * Starts the node with these flags, and appends its output to the log. When this returns, the pid file has
 * its pid.
 */
export function startNode(node: LocalNode, flags: readonly string[]): number {
  mkdirSync(node.directory, { recursive: true });
  if (existsSync(node.logFile) && statSync(node.logFile).size > MAX_LOG_BYTES) {
    renameSync(node.logFile, `${node.logFile}.old`);
  }
  const log = openSync(node.logFile, "a");
  try {
    const options = {
      detached: true,
      env: nodeEnvironment(),
      stdio: ["ignore", log, log] satisfies StdioOptions,
    };
    // With its heap flags the node need not call execve, during which `runningPid` would not recognize it.
    const child = spawn(process.execPath, [...heapFlags(), NODE_MAIN, ...flags], options);
    if (child.pid === undefined) throw new Error(`cannot start ${process.execPath} ${NODE_MAIN}`);
    child.unref();
    writeFileSync(node.pidFile, `${child.pid}\n`);
    return child.pid;
  } finally {
    closeSync(log);
  }
}

/** Removes the pid files of nodes that do not run. Returns those nodes. */
export async function clearStale(nodes: readonly LocalNode[]): Promise<LocalNode[]> {
  const pids = await Promise.all(nodes.map(runningPid));
  const dead = nodes.filter((_, i) => pids[i] === undefined);
  for (const node of dead) rmSync(node.pidFile, { force: true });
  return dead;
}

/** Sends SIGTERM. If the process outlives MAX_STOP_MS, sends SIGKILL. */
export async function stopNode(node: LocalNode): Promise<"stopped" | "killed" | "not_running"> {
  const pid = await runningPid(node);
  if (pid === undefined) {
    rmSync(node.pidFile, { force: true });
    return "not_running";
  }
  signal(pid, "SIGTERM");
  const gentle = await gone(node, pid, MAX_STOP_MS);
  if (!gentle) {
    signal(pid, "SIGKILL");
    if (!(await gone(node, pid, MAX_KILL_MS)))
      throw new Error(`process ${pid} of ${node.name} outlives SIGKILL`);
  }
  rmSync(node.pidFile, { force: true });
  return gentle ? "stopped" : "killed";
}

/** The last lines that a node wrote. A person needs them if the node did not start. */
export function logTail(node: LocalNode, lineCount: number): string {
  if (!existsSync(node.logFile)) return "";
  return readFileSync(node.logFile, "utf8").trimEnd().split("\n").slice(-lineCount).join("\n");
}

/**
 * Our own environment, so that DYNAMOKV_LOG_LEVEL=debug reaches the nodes. Some variables are removed:
 * those that would make all nodes advertise one address, and a certificate. The local cluster has no TLS for
 * clients.
 */
function nodeEnvironment(): NodeJS.ProcessEnv {
  const own = { ...process.env };
  const { advertiseAddress, advertiseClientAddress, tlsCertificateFile, tlsKeyFile } = ENV;
  for (const name of [advertiseAddress, advertiseClientAddress, tlsCertificateFile, tlsKeyFile])
    delete own[name];
  return own;
}

async function gone(node: LocalNode, pid: number, boundMs: number): Promise<boolean> {
  const deadlineMs = performance.now() + boundMs;
  while (await isOf(node, pid)) {
    if (performance.now() >= deadlineMs) return false;
    await new Promise((resolve) => setTimeout(resolve, 25));
  }
  return true;
}

/** The process may end between the check and the signal. */
function signal(pid: number, name: "SIGTERM" | "SIGKILL"): void {
  try {
    process.kill(pid, name);
  } catch (error) {
    if (!(error instanceof Error && "code" in error && error.code === "ESRCH")) throw error;
  }
}

const NODE_MAIN = fileURLToPath(new URL("../../node/main.js", import.meta.url));
const MAX_LOG_BYTES = 16 * 1024 * 1024;
const MAX_STOP_MS = 20_000;
const MAX_KILL_MS = 5_000;

/**
 * The arguments of a process, separated as the system does it. Empty if the process does not exist or has
 * ended (a zombie).
 */
export async function commandLine(pid: number): Promise<string> {
  if (hasProc()) return ofProc(pid);
  // ps fails if there is no such process.
  return ps("command=", "-p", String(pid)).catch(() => "");
}

/** A process whose arguments contain these, one after the other. */
async function pidByCommand(args: readonly string[]): Promise<number | undefined> {
  if (hasProc()) {
    const part = `\0${args.join("\0")}\0`;
    return readdirSync("/proc")
      .filter((name) => /^\d+$/.test(name))
      .map(Number)
      .find((pid) => ofProc(pid).includes(part));
  }
  const part = ` ${args.join(" ")} `;
  const line = (await ps("pid=,command=", "-ax")).split("\n").find((each) => `${each} `.includes(part));
  return line === undefined ? undefined : Number.parseInt(line, 10);
}

/** macOS has no /proc. */
function hasProc(): boolean {
  return existsSync("/proc/self/cmdline");
}

function ofProc(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, "utf8");
  } catch {
    return "";
  }
}

async function ps(columns: string, ...which: string[]): Promise<string> {
  return (await promisify(execFile)("ps", ["-ww", "-o", columns, ...which])).stdout;
}
