import { execFile, spawn, type StdioOptions } from "node:child_process";
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import net from "node:net";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { ENV } from "../../common/api/deployment.ts";
import { createWhole } from "../secrets.ts";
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
  if (existsSync(node.logFile) && statSync(node.logFile).size > LOG_BYTES_MAX) {
    renameSync(node.logFile, `${node.logFile}.old`);
  }
  const log = openSync(node.logFile, "a");
  try {
    const options = {
      detached: true,
      env: nodeEnvironment(),
      stdio: ["ignore", log, log] satisfies StdioOptions,
    };
    const child = spawn(process.execPath, [NODE_MAIN, ...flags], options);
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

/** Sends SIGTERM. If the process outlives STOP_MS_MAX, sends SIGKILL. */
export async function stopNode(node: LocalNode): Promise<"stopped" | "killed" | "not_running"> {
  const pid = await runningPid(node);
  if (pid === undefined) {
    rmSync(node.pidFile, { force: true });
    return "not_running";
  }
  signal(pid, "SIGTERM");
  const gentle = await gone(node, pid, STOP_MS_MAX);
  if (!gentle) {
    signal(pid, "SIGKILL");
    if (!(await gone(node, pid, KILL_MS_MAX)))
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
const LOG_BYTES_MAX = 16 * 1024 * 1024;
const STOP_MS_MAX = 20_000;
const KILL_MS_MAX = 5_000;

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
export async function pidByCommand(args: readonly string[]): Promise<number | undefined> {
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

/** Whether a port is free, and if not, which process has it. That saves a person the search. */
export async function isPortFree(address: string): Promise<boolean> {
  const { host, port } = hostAndPort(address);
  const server = net.createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(false));
    server.listen({ host, port, exclusive: true }, () => server.close(() => resolve(true)));
  });
}

/**
 * `process 123 (nginx)`. It is "another process" if the system does not tell: not on Linux, or another
 * user's.
 */
export function portHolder(address: string): string {
  const unknown = "another process";
  try {
    const inode = listenerInode(hostAndPort(address).port);
    const pid = inode === undefined ? undefined : processWithSocket(inode);
    if (pid === undefined) return unknown;
    return `process ${pid} (${readFileSync(`/proc/${pid}/comm`, "utf8").trim()})`;
  } catch {
    return unknown;
  }
}

function hostAndPort(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(":");
  return { host: address.slice(0, colon), port: Number(address.slice(colon + 1)) };
}

/** Columns of /proc/net/tcp: sl, local address, remote address, state (0A: listening), …, inode (tenth). */
function listenerInode(port: number): string | undefined {
  const hexPort = port.toString(16).toUpperCase().padStart(4, "0");
  for (const file of ["/proc/net/tcp", "/proc/net/tcp6"]) {
    for (const line of readFileSync(file, "utf8").split("\n").slice(1)) {
      const columns = line.trim().split(/\s+/);
      if (columns[1]?.endsWith(`:${hexPort}`) === true && columns[3] === "0A") return columns[9];
    }
  }
  return undefined;
}

function processWithSocket(inode: string): string | undefined {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .find((pid) => {
      try {
        const descriptors = readdirSync(`/proc/${pid}/fd`);
        return descriptors.some((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`) === `socket:[${inode}]`);
      } catch {
        return false; // The process ended, or is another user's.
      }
    });
}

/**
 * Allows one `up`, `down` or `wipe` at a time in a directory. Two at once would take each other's probes for
 * foreign listeners, and would overwrite each other's pid files.
 *
 * The lock is a file with the holder's process number and command line. After a reboot, the number alone may
 * belong to another process. If the holder has ended, the lock is taken over. The wait is bounded.
 */
export async function withDirectoryLock<T>(
  directory: string,
  progress: (line: string) => void,
  action: () => Promise<T>,
): Promise<T> {
  mkdirSync(directory, { recursive: true });
  const file = path.resolve(directory, "lock");
  await acquire(file, progress);
  try {
    return await action();
  } finally {
    rmSync(file, { force: true });
  }
}

/**
 * Call this before this process takes its first lock. In a container that was killed and is started again,
 * the holder may have had the number and the command line of this very process.
 */
export function dropLockOfNamesake(directory: string): void {
  const file = path.resolve(directory, "lock");
  if (existsSync(file) && keptIn(file)?.startsWith(`${process.pid}\n`) === true)
    rmSync(file, { force: true });
}

async function acquire(file: string, progress: (line: string) => void): Promise<void> {
  const deadlineMs = performance.now() + WAIT_MS_MAX;
  const own = `${process.pid}\n${await commandLine(process.pid)}`;
  for (let attempt = 0; ; attempt++) {
    if (await createWhole(file, own)) return;
    const kept = keptIn(file);
    if (kept === undefined) continue;
    const [, pid = "", command] = /^(\d{1,10})\n([^]*)$/.exec(kept) ?? [];
    if (pid === "" || command === "" || (await commandLine(Number(pid))) !== command) {
      rmSync(file, { force: true });
      continue;
    }
    if (attempt === 0) progress(`process ${pid} is starting or stopping nodes here: waiting for it`);
    if (performance.now() >= deadlineMs)
      throw new Error(`process ${pid} still starts or stops nodes here: wait for it, or end it`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** Undefined if the holder has just removed it. */
function keptIn(file: string): string | undefined {
  try {
    return readFileSync(file, "utf8");
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
}

const WAIT_MS_MAX = 90_000;
const POLL_MS = 100;
