import { type ChildProcess, spawn, type StdioOptions } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { adminTokenFrom, ensureClusterSecret } from "../../../cli/secrets.ts";
import { AdminClient } from "../../../client/admin.ts";
import { DynamoClient } from "../../../client/client.ts";
import { ENV } from "../../../common/api/deployment.ts";
import "../api/response-validation.ts";
import "./long-timeouts.ts";
import { reservePorts } from "./free-ports.ts";

/**
 * A single-node cluster that runs as a child process of the test, for faults outside the store: streams,
 * signals, limits and files. Signals are sent through the child process handle, never to a PID read from a
 * file.
 */
export interface SingleNodeOptions {
  /** The node's entry point, if it is not that of this checkout. */
  readonly main?: string;
  readonly stdio?: StdioOptions;
  readonly env?: Readonly<Record<string, string>>;
  /** Shell commands to run before the node, such as `ulimit -n 64;`. */
  readonly shell?: string;
  readonly flags?: readonly string[];
  /** Flags that override the defaults, named without the leading dashes. */
  readonly settings?: Readonly<Record<string, string>>;
}

const NODE_MAIN = fileURLToPath(new URL("../../../dist/node/main.js", import.meta.url));
const MAX_READY_MS = 60_000;
const POLL_MS = 50;

export class SingleNode {
  readonly directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-single-"));
  readonly dataDir = path.join(this.directory, "data");
  readonly #port = reservePorts([0]);
  readonly client = new DynamoClient({
    endpoints: [`http://127.0.0.1:${this.#port}`],
    retries: 0,
    timeoutMs: 30_000,
  });
  readonly admin = `http://127.0.0.1:${this.#port + 1}`;
  child: ChildProcess | undefined;

  get isRunning(): boolean {
    return this.child !== undefined && this.child.exitCode === null && this.child.signalCode === null;
  }

  get clientPort(): number {
    return this.#port;
  }

  /** Resolves when the process has started, which may be before the node is listening. */
  async spawn({
    main = NODE_MAIN,
    stdio = "ignore",
    env = {},
    shell = "",
    flags = [],
    settings: overrides = {},
  }: SingleNodeOptions = {}): Promise<ChildProcess> {
    const secretFile = path.join(this.directory, "secret");
    await ensureClusterSecret(secretFile);
    const settings: Readonly<Record<string, string>> = {
      "data-dir": this.dataDir,
      "client-listen": `127.0.0.1:${this.#port}`,
      "admin-listen": `127.0.0.1:${this.#port + 1}`,
      "peer-listen": `127.0.0.1:${this.#port + 2}`,
      "cluster-secret-file": secretFile,
      "read-quorum": "1",
      "write-quorum": "1",
      ...overrides,
    };
    const args = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]);
    const command = [process.execPath, main, ...args, ...flags];
    this.child = spawn("sh", ["-c", `${shell} exec "$@"`, "sh", ...command], {
      stdio,
      env: { ...process.env, [ENV.shutdownDelayMs]: "0", ...env },
    });
    await once(this.child, "spawn");
    return this.child;
  }

  /** Resolves when the node is ready, bootstrapping a ring if it has none. */
  async waitUntilServing(): Promise<void> {
    const token = await adminTokenFrom(path.join(this.directory, "secret"));
    const admin = new AdminClient({ endpoint: this.admin, token, timeoutMs: 30_000 });
    const deadlineMs = performance.now() + MAX_READY_MS;
    try {
      for (;;) {
        const readiness = await admin
          .readiness()
          .catch((error: unknown) => ({ ready: false, reason: String(error) }));
        if (readiness.ready) return;
        if (!this.isRunning || performance.now() > deadlineMs) {
          throw new Error(
            this.isRunning ? `the node is not ready: ${readiness.reason}` : "the node has exited",
          );
        }
        await admin.status().then(
          ({ node, ring }) =>
            ring.epoch === 0
              ? admin.bootstrapRing({ clusterId: "single", members: [node.id], replicas: 1, partitions: 8 })
              : undefined,
          () => undefined,
        );
        await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      }
    } finally {
      admin.close();
    }
  }

  /** Puts a value and returns whether a get finds it. */
  async roundTrips(value: string): Promise<boolean> {
    await this.client.putBlind("round-trip", value, value);
    return (await this.client.get("round-trip", value)).siblings.length > 0;
  }

  async metric(name: string): Promise<number> {
    const response = await fetch(`${this.admin}/metrics`, { signal: AbortSignal.timeout(30_000) });
    const line = (await response.text()).split("\n").find((each) => each.startsWith(`${name} `));
    return Number(line?.slice(name.length + 1) ?? Number.NaN);
  }

  /** Signals the node and returns its exit code, or the signal that killed it. */
  async terminate(signal: NodeJS.Signals = "SIGTERM"): Promise<number | string | undefined> {
    const { child } = this;
    if (child === undefined) return undefined;
    if (this.isRunning) {
      const exit = once(child, "exit");
      child.kill(signal);
      await exit;
    }
    return child.exitCode ?? child.signalCode ?? undefined;
  }

  async remove(): Promise<void> {
    await this.terminate("SIGKILL");
    this.client.close();
    rmSync(this.directory, { recursive: true, force: true });
  }
}
