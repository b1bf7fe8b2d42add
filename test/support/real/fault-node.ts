import { type ChildProcess, spawn } from "node:child_process";
import { closeSync, mkdirSync, openSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import type { MemoryCgroup } from "../../../bench/cgroup.ts";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { logTail } from "../../../cli/local/process.ts";
import type { AdminStatus, Readiness } from "../../../common/api/admin.ts";
import { heapFlags } from "../../../common/heap.ts";
import { ENV } from "../../../common/api/deployment.ts";

/**
 * One real node process with its own IP address, so that the packet filter can tell nodes apart. It is a
 * child of the test and does not outlive it. Signals are sent through the child process
 * handle, never to a PID read from a file.
 */
export interface FaultNodeOptions {
  /** Starts at 1. */
  readonly index: number;
  readonly host: string;
  readonly directory: string;
  /** The peer addresses of all nodes. */
  readonly peers: readonly string[];
  readonly secretFile: string;
  /** Whether the node may be outside the ring because it has not joined yet or has left. */
  readonly mayBeNonMember: boolean;
  /** A CA with its key. The node then also serves TLS, at `tlsClient` and `redis`. */
  readonly issuerFile?: string | undefined;
}

export const NODE_MAIN = fileURLToPath(new URL("../../../dist/node/main.js", import.meta.url));
const MAX_READY_MS = 60_000;
const MAX_EXIT_MS = 30_000;
const POLL_MS = 50;
export const PORTS = {
  client: 8_080,
  tlsClient: 8_443,
  admin: 9_080,
  tlsAdmin: 9_443,
  peer: 7_080,
  redis: 6_380,
} as const;

/** A test whose hooks fail does not get to stop its nodes. */
const children = new Set<ChildProcess>();
process.once("exit", () => children.forEach((child) => child.kill("SIGKILL")));

export class FaultNode implements LocalNode {
  readonly index: number;
  readonly name: string;
  readonly host: string;
  readonly directory: string;
  readonly dataDir: string;
  readonly logFile: string;
  readonly pidFile: string;
  readonly client: string;
  readonly tlsClient: string;
  readonly admin: string;
  readonly peer: string;
  readonly redis: string;
  /** Additional environment variables for subsequent starts. */
  env: Readonly<Record<string, string>> = {};
  /** The entry point for subsequent starts. */
  program = NODE_MAIN;
  /** The flags for subsequent starts, by name. */
  flags: Readonly<Record<string, string>>;
  /** The memory limit for subsequent starts. */
  cgroup: MemoryCgroup | undefined;
  readonly #mayBeNonMember: boolean;
  #child: ChildProcess | undefined;

  constructor({ index, host, directory, peers, secretFile, mayBeNonMember, issuerFile }: FaultNodeOptions) {
    this.#mayBeNonMember = mayBeNonMember;
    this.index = index;
    this.name = `node-${index}`;
    this.host = host;
    this.directory = directory;
    this.dataDir = path.join(directory, "data");
    this.logFile = path.join(directory, "log");
    this.pidFile = path.join(directory, "pid");
    this.client = `${host}:${PORTS.client}`;
    this.tlsClient = `${host}:${PORTS.tlsClient}`;
    this.admin = `${host}:${PORTS.admin}`;
    this.peer = `${host}:${PORTS.peer}`;
    this.redis = `${host}:${PORTS.redis}`;
    this.flags = {
      name: this.name,
      "data-dir": this.dataDir,
      "client-listen": this.client,
      "admin-listen": this.admin,
      "peer-listen": this.peer,
      "redis-listen": this.redis,
      seeds: peers.join(","),
      "cluster-secret-file": secretFile,
      ...(issuerFile !== undefined && {
        "tls-issuer-file": issuerFile,
        "client-listen": this.tlsClient,
        "admin-listen": `${host}:${PORTS.tlsAdmin}`,
        "plaintext-client-listen": this.client,
        "console-listen": this.admin,
      }),
    };
    mkdirSync(this.dataDir, { recursive: true });
  }

  url(scheme: "http" | "https"): string {
    return `${scheme}://${scheme === "https" ? this.tlsClient : this.client}`;
  }

  get isRunning(): boolean {
    return this.#child !== undefined && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** Starts the process without waiting for the node to become ready. */
  spawn(): void {
    if (this.isRunning) throw new Error(`node ${this.index} is already running`);
    const flags = Object.entries(this.flags).flatMap(([name, value]) => [`--${name}`, value]);
    // Passing the heap flags saves the node a restart, but in a cgroup it must compute its own.
    const [file, ...args] = this.cgroup?.wrap([process.execPath]) ?? [process.execPath, ...heapFlags()];
    const log = openSync(this.logFile, "a");
    try {
      this.#child = spawn(file!, [...args, this.program, ...flags], {
        env: { ...process.env, [ENV.shutdownDelayMs]: "0", ...this.env },
        stdio: ["ignore", log, log],
      });
    } finally {
      closeSync(log);
    }
    const child = this.#child;
    children.add(child.once("exit", () => children.delete(child)));
    writeFileSync(this.pidFile, `${this.#child.pid}\n`);
  }

  /**
   * Starts the node and resolves when it is ready or, if `mayBeNonMember` is set, reports that it is not a
   * member. Throws with the tail of its log if it exits or times out first.
   */
  async start(): Promise<void> {
    this.spawn();
    await this.waitUntilReady();
  }

  /** Waits for the same conditions as `start`. */
  async waitUntilReady(): Promise<void> {
    const deadlineMs = performance.now() + MAX_READY_MS;
    for (;;) {
      const { ready, reason } = await this.readiness();
      if (ready || (this.#mayBeNonMember && (await this.isNonMember()))) return;
      if (!this.isRunning || performance.now() > deadlineMs) {
        const problem = this.isRunning ? `is not ready: ${reason}` : "exited";
        throw new Error(
          `node ${this.index} ${problem}; last lines of ${this.logFile}:\n${logTail(this, 15)}`,
        );
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  async readiness(): Promise<Readiness> {
    try {
      const response = await fetch(`http://${this.admin}/readyz`, { signal: AbortSignal.timeout(2_000) });
      return (await response.json()) as Readiness;
    } catch (error) {
      return { ready: false, reason: String(error) };
    }
  }

  /** Whether the node is running and reports that it is not a ring member. */
  async isNonMember(): Promise<boolean> {
    try {
      const response = await fetch(`http://${this.admin}/admin/v1/status`, {
        signal: AbortSignal.timeout(2_000),
      });
      const { state } = (await response.json()) as AdminStatus;
      return state === "no_ring" || state === "left";
    } catch {
      return false;
    }
  }

  /** Sends the signal without waiting for its effect. Throws if the node is not running. */
  signal(name: NodeJS.Signals): void {
    if (!this.isRunning) throw new Error(`node ${this.index} is not running; see ${this.logFile}`);
    this.#child!.kill(name);
  }

  /** Sends the signal and resolves when the process has exited. */
  async terminate(name: "SIGKILL" | "SIGTERM"): Promise<void> {
    const child = this.#child;
    if (child === undefined || !this.isRunning) return;
    const exit = new Promise<void>((resolve) => child.once("exit", () => resolve()));
    child.kill(name);
    const killTimer = setTimeout(() => child.kill("SIGKILL"), MAX_EXIT_MS);
    await exit;
    clearTimeout(killTimer);
    rmSync(this.pidFile, { force: true });
  }
}
