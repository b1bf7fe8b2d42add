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
import { scaled } from "../timeout-scale.ts";

/** Starts, finds and stops the background processes of a local cluster. */

/**
 * Returns the node's PID if it is running. A PID file is not enough, because the PID may be reused after a
 * reboot, so a process counts only if its command line contains the node's data directory. No other process
 * is ever signaled. Without a valid PID file, the command lines of all processes are searched.
 */
export async function runningPid(node: LocalNode): Promise<number | undefined> {
  const text = existsSync(node.pidFile) ? readFileSync(node.pidFile, "utf8").trim() : "";
  const pid = /^\d{1,10}$/.test(text) ? Number(text) : 0;
  if (pid > 1 && (await isNodeProcess(node, pid))) return pid;
  return pidByCommand(["--data-dir", node.dataDir]);
}

async function isNodeProcess(node: LocalNode, pid: number): Promise<boolean> {
  return (await commandLine(pid)).includes(node.dataDir);
}

/** Starts the node with its output appended to the log, and writes the PID file before returning. */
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
    // Passing the heap flags spares the node an execve.
    const child = spawn(process.execPath, [...heapFlags(), NODE_MAIN, ...flags], options);
    if (child.pid === undefined) throw new Error(`cannot start ${process.execPath} ${NODE_MAIN}`);
    child.unref();
    writeFileSync(node.pidFile, `${child.pid}\n`);
    return child.pid;
  } finally {
    closeSync(log);
  }
}

/** Whether the node was started before its program was last built or installed, as it is after a pull. */
export function isOutdated(node: LocalNode): boolean {
  const modifiedMs = (file: string): number | undefined => statSync(file, { throwIfNoEntry: false })?.mtimeMs;
  return (modifiedMs(node.pidFile) ?? Infinity) < (modifiedMs(NODE_BUNDLE) ?? 0);
}

/** Returns the nodes that are not running, and removes their stale PID files. */
export async function clearStale(nodes: readonly LocalNode[]): Promise<LocalNode[]> {
  const pids = await Promise.all(nodes.map(runningPid));
  const dead = nodes.filter((_, i) => pids[i] === undefined);
  for (const node of dead) rmSync(node.pidFile, { force: true });
  return dead;
}

/** Sends SIGTERM, then SIGKILL if the process is still running after STOP_TIMEOUT_MS. */
export async function stopNode(node: LocalNode): Promise<"stopped" | "killed" | "not_running"> {
  const pid = await runningPid(node);
  if (pid === undefined) {
    rmSync(node.pidFile, { force: true });
    return "not_running";
  }
  signal(pid, "SIGTERM");
  const graceful = await waitForExit(node, pid, scaled(STOP_TIMEOUT_MS));
  if (!graceful) {
    signal(pid, "SIGKILL");
    if (!(await waitForExit(node, pid, scaled(KILL_TIMEOUT_MS))))
      throw new Error(`process ${pid} of ${node.name} is still running after SIGKILL`);
  }
  rmSync(node.pidFile, { force: true });
  return graceful ? "stopped" : "killed";
}

/** The last lines of a node's log, to show when it fails to start. */
export function logTail(node: LocalNode, lineCount: number): string {
  if (!existsSync(node.logFile)) return "";
  return readFileSync(node.logFile, "utf8").trimEnd().split("\n").slice(-lineCount).join("\n");
}

/**
 * Inherits this process's environment, so that DYNAMOKV_LOG_LEVEL=debug reaches the nodes. It drops the
 * advertised addresses, which would be the same for all nodes, and the certificate, because the local cluster
 * has no client TLS.
 */
function nodeEnvironment(): NodeJS.ProcessEnv {
  const env = { ...process.env };
  const { advertiseAddress, advertiseClientAddress, tlsCertificateFile, tlsKeyFile } = ENV;
  for (const name of [advertiseAddress, advertiseClientAddress, tlsCertificateFile, tlsKeyFile])
    delete env[name];
  return env;
}

async function waitForExit(node: LocalNode, pid: number, timeoutMs: number): Promise<boolean> {
  const deadlineMs = performance.now() + timeoutMs;
  while (await isNodeProcess(node, pid)) {
    if (performance.now() >= deadlineMs) return false;
    await new Promise((resolve) => setTimeout(resolve, 25));
  }
  return true;
}

/** Ignores a process that has exited since it was checked. */
function signal(pid: number, name: "SIGTERM" | "SIGKILL"): void {
  try {
    process.kill(pid, name);
  } catch (error) {
    if (!(error instanceof Error && "code" in error && error.code === "ESRCH")) throw error;
  }
}

const NODE_MAIN = fileURLToPath(new URL("../../node/main.js", import.meta.url));
const NODE_BUNDLE = fileURLToPath(new URL("../../node/bundle.js", import.meta.url));
const MAX_LOG_BYTES = 16 * 1024 * 1024;
const STOP_TIMEOUT_MS = 20_000;
const KILL_TIMEOUT_MS = 5_000;
/** A kernel thread never has arguments. */
const EXEC_TIMEOUT_MS = 2_000;

/** A process's arguments, with the platform's separator. Empty if it does not exist or is a zombie. */
export async function commandLine(pid: number): Promise<string> {
  // ps fails if there is no such process.
  if (!hasProc()) return ps("command=", "-p", String(pid)).catch(() => "");
  // Linux also shows no arguments in the midst of an exec or an exit, and `spawn` can return before its exec is complete.
  const deadlineMs = performance.now() + scaled(EXEC_TIMEOUT_MS);
  for (;;) {
    const text = readProc(pid, "cmdline");
    const isAlive = (): boolean => /^State:\s+[^ZX\s]/m.test(readProc(pid, "status"));
    if (text !== "" || !isAlive() || performance.now() >= deadlineMs) return text;
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
}

/** Finds a process whose command line contains these consecutive arguments. */
async function pidByCommand(args: readonly string[]): Promise<number | undefined> {
  if (hasProc()) {
    const needle = `\0${args.join("\0")}\0`;
    return readdirSync("/proc")
      .filter((name) => /^\d+$/.test(name))
      .map(Number)
      .find((pid) => readProc(pid, "cmdline").includes(needle));
  }
  const needle = ` ${args.join(" ")} `;
  const line = (await ps("pid=,command=", "-ax")).split("\n").find((each) => `${each} `.includes(needle));
  return line === undefined ? undefined : Number.parseInt(line, 10);
}

/** macOS has no /proc. */
function hasProc(): boolean {
  return existsSync("/proc/self/cmdline");
}

function readProc(pid: number, file: "cmdline" | "status"): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, "utf8");
  } catch {
    return "";
  }
}

async function ps(columns: string, ...selectors: string[]): Promise<string> {
  return (await promisify(execFile)("ps", ["-ww", "-o", columns, ...selectors])).stdout;
}
