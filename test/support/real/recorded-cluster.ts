import { execFile } from "node:child_process";
import { closeSync, cpSync, openSync, readFileSync } from "node:fs";
import path from "node:path";
import { Api } from "../formats/api.ts";
import { eventually } from "../until.ts";
import { SingleNode } from "./single-node.ts";

export const THIS_CHECKOUT = path.join(import.meta.dirname, "../../..");

export interface RecordedClusterOptions {
  readonly nodes: number;
  readonly secretFile: string;
  /** The time that the nodes' clocks show at first, in Unix milliseconds. */
  readonly nowMs: number;
  /** The directory of the compiled code that the nodes and the CLI run. */
  readonly checkout?: string;
  /** Flags of the nodes, named without the leading dashes. */
  readonly settings?: Readonly<Record<string, string>>;
}

const TIMEOUT_MS = 30_000;
const [ADMIN_PORT, PEER_PORT, REDIS_PORT] = [1, 2, 3];

/** Real nodes of any version, whose clocks are set so that a fixture's age does not matter. */
export class RecordedCluster {
  readonly nodes: readonly SingleNode[];
  readonly #options: RecordedClusterOptions;
  #clockOffsetMs: number;

  constructor(options: RecordedClusterOptions) {
    this.#options = options;
    this.#clockOffsetMs = options.nowMs - Date.now();
    this.nodes = Array.from({ length: options.nodes }, () => new SingleNode());
    for (const { directory } of this.nodes) cpSync(options.secretFile, path.join(directory, "secret"));
  }

  get nowMs(): number {
    return Date.now() + this.#clockOffsetMs;
  }

  /** Takes effect for the processes that start from now on. */
  advanceClock(ms: number): void {
    this.#clockOffsetMs += ms;
  }

  /** Resolves when the processes have started, which may be before they listen. */
  async start(indexes: readonly number[] = [...this.nodes.keys()]): Promise<void> {
    const seeds = this.nodes.map(({ clientPort }) => `127.0.0.1:${clientPort + PEER_PORT}`).join(",");
    for (const index of indexes) {
      const node = this.nodes[index]!;
      const quorum = String(Math.min(2, this.nodes.length));
      const settings = {
        name: `node-${index + 1}`,
        seeds,
        "redis-listen": `127.0.0.1:${node.clientPort + REDIS_PORT}`,
        "read-quorum": quorum,
        "write-quorum": quorum,
        ...this.#options.settings,
      };
      const log = openSync(path.join(node.directory, "log"), "a");
      await node.spawn({
        main: this.#program("node"),
        env: this.#env(),
        settings,
        stdio: ["ignore", log, log],
      });
      closeSync(log);
    }
  }

  async stop(
    indexes: readonly number[] = [...this.nodes.keys()],
    signal: NodeJS.Signals = "SIGTERM",
  ): Promise<void> {
    await Promise.all(indexes.map((index) => this.nodes[index]!.terminate(signal)));
  }

  /** Resolves when the node is ready. Rejects with its log if it has exited. */
  async api(index = 0): Promise<Api> {
    await this.#poll(index, "/readyz");
    return this.#api(index);
  }

  /** Creates the ring of nodes that have started with empty data directories. */
  async bootstrap(replicas: number): Promise<void> {
    const members = [];
    for (const index of this.nodes.keys())
      members.push(((await this.#poll(index, "/admin/v1/status"))["node"] as { id: string }).id);
    const body = JSON.stringify({ clusterId: "fixtures", members, replicas, partitions: 16 });
    const headers = { "content-type": "application/json" };
    await eventually(() =>
      this.#api(0).call({ method: "POST", path: "/admin/v1/ring/bootstrap", headers, body }),
    );
  }

  /** Resolves to the first node when all are ready, and have delivered their hints. */
  async settle(): Promise<Api> {
    for (const index of this.nodes.keys()) await this.api(index);
    for (const index of this.nodes.keys())
      await eventually(`node-${index + 1} to deliver its hints`, async () => {
        const { pending } = (await this.#poll(index, "/admin/v1/status"))["hints"] as { pending: object };
        return Object.values(pending).every((count) => count === 0);
      });
    return this.#api(0);
  }

  /** Runs the CLI against the cluster, and returns its output. Rejects if it fails. */
  readonly run = (...args: string[]): Promise<string> => {
    const urls = (offset: number): string =>
      this.nodes.map(({ clientPort }) => `http://127.0.0.1:${clientPort + offset}`).join(",");
    const flags = ["--endpoint", urls(0), "--admin", urls(ADMIN_PORT), "--timeout-ms", String(TIMEOUT_MS)];
    const command = [this.#program("cli"), ...args, ...flags, "--secret-file", this.#options.secretFile];
    return new Promise((resolve, reject) =>
      execFile(process.execPath, command, { env: { ...process.env, ...this.#env() } }, (error, out) =>
        error ? reject(new Error(`${error.message}${out}`)) : resolve(out),
      ),
    );
  };

  log(index: number): string {
    return readFileSync(path.join(this.nodes[index]!.directory, "log"), "utf8");
  }

  async remove(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.remove()));
  }

  #api(index: number): Api {
    const client = this.nodes[index]!.clientPort;
    const ports = { client, admin: client + ADMIN_PORT, redis: client + REDIS_PORT };
    return new Api(ports, this.#options.secretFile);
  }

  async #poll(index: number, route: string): Promise<Readonly<Record<string, unknown>>> {
    const hasExited = (): boolean => !this.nodes[index]!.isRunning;
    const attempt = async () => {
      if (hasExited()) throw new Error(`node-${index + 1} has exited:\n${this.log(index)}`);
      return (await this.#api(index).call({ method: "GET", path: route })).body;
    };
    return eventually(`${route} of node-${index + 1}`, attempt, { isFatal: hasExited });
  }

  #program(name: "node" | "cli"): string {
    return path.join(this.#options.checkout ?? THIS_CHECKOUT, "dist", name, "main.js");
  }

  #env(): Record<string, string> {
    const clock = `const now = Date.now; Date.now = () => now() + ${this.#clockOffsetMs};`;
    return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(clock)}` };
  }
}
