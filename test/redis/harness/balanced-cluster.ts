import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import type { Redis } from "ioredis";
import { ENV } from "../../../common/api/deployment.ts";
import { FaultCluster } from "../../support/real/fault-cluster.ts";
import { type FaultNode, PORTS } from "../../support/real/fault-node.ts";
import { between, type CutMode } from "../../support/real/packet-filter.ts";
import { openRedis } from "../../support/api/redis-client.ts";
import { type Command, Program } from "./programs.ts";
import { eventually } from "../../support/until.ts";

const BALANCER = "127.0.0.1:6379";
export const REDIS_URL = `redis://${BALANCER}`;
export const REAL_REDIS = "127.0.0.1:16379";

/**
 * Real nodes behind HAProxy. Like a Kubernetes Service, it routes new connections to ready nodes and leaves
 * existing connections open.
 */
export class BalancedCluster {
  readonly faults: FaultCluster;
  readonly #programs: Program[] = [];
  readonly #clients: Redis[] = [];

  constructor(members: number) {
    this.faults = new FaultCluster({ members, unjoined: 0 });
  }

  get nodes(): readonly FaultNode[] {
    return this.faults.nodes;
  }

  async start(env: Command["env"] = {}): Promise<void> {
    await this.faults.bootstrap({ [ENV.redisAddress]: BALANCER, [ENV.shutdownDelayMs]: "5000", ...env });
    const file = `${this.faults.directory}/haproxy.cfg`;
    const lines = [
      "global\n maxconn 2000",
      `listen redis\n bind ${BALANCER}\n mode tcp\n balance roundrobin\n option redispatch 1`,
      " timeout connect 1s\n timeout client 1h\n timeout server 1h",
      " option httpchk GET /readyz\n default-server check inter 500ms fall 2 rise 1",
      ...this.nodes.map((node) => ` server ${node.name} ${node.redis} port ${PORTS.admin}`),
    ];
    writeFileSync(file, `${lines.join("\n")}\n`);
    this.run({ argv: ["haproxy", "-db", "-f", file] });
    await this.connect();
  }

  /** Starts a Redis server at `REAL_REDIS`, to compare with. */
  async startRealRedis(): Promise<void> {
    this.run({ argv: ["redis-server", "--bind", "127.0.0.1", "--port", "16379", "--save", ""] });
    await this.connect(REAL_REDIS);
  }

  run(command: Command, env: Command["env"] = {}): Program {
    const program = new Program(command, { REDIS_URL, ...env });
    this.#programs.push(program);
    return program;
  }

  /** Starts a web server and returns its URL. */
  async serve(server: Command): Promise<string> {
    const port = 3_000 + this.#programs.length;
    const program = this.run(server, { PORT: String(port) });
    const url = `http://127.0.0.1:${port}`;
    await eventually(async () => (await fetch(`${url}/name`)).text()).catch((cause: unknown) => {
      throw new Error(`the server did not start: ${program.errors}`, { cause });
    });
    return url;
  }

  /** Connects a client that neither follows redirects nor retries. */
  async connect(address = BALANCER, db = 0): Promise<Redis> {
    const client = openRedis(`redis://${address}/${db}`);
    this.#clients.push(client);
    await eventually(() => client.ping());
    return client;
  }

  connectToEach(): Promise<Redis[]> {
    return Promise.all(this.nodes.map(({ redis }) => this.connect(redis)));
  }

  /** Partitions these nodes from all others. Clients can still reach both sides. */
  partition(isolated: readonly FaultNode[], mode: CutMode = "drop"): Promise<void> {
    const others = this.nodes.filter((node) => !isolated.includes(node));
    return this.faults.network.cut(between(hostsOf(isolated), hostsOf(others)), mode);
  }

  async restart(node: FaultNode, signal: "SIGKILL" | "SIGTERM", downtimeMs = 0): Promise<void> {
    await node.terminate(signal);
    await pause(downtimeMs);
    await node.start();
  }

  async remove(): Promise<void> {
    for (const client of this.#clients) client.disconnect();
    await Promise.all(this.#programs.map((program) => program.kill()));
    await this.faults.remove();
  }
}

export function hostsOf(nodes: readonly FaultNode[]): string[] {
  return nodes.map(({ host }) => host);
}
