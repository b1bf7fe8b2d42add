import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { Redis } from "ioredis";
import { untilAnswered } from "../../../bench/servers.ts";
import { ENV } from "../../../common/api/deployment.ts";
import { FaultCluster } from "../../faults/harness/fault-cluster.ts";
import { type FaultNode, PORTS } from "../../faults/harness/fault-node.ts";
import { between, type Manner } from "../../faults/harness/packet-filter.ts";
import { type Command, Program } from "./programs.ts";

const BALANCER = "127.0.0.1:6379";
export const REDIS_URL = `redis://${BALANCER}`;

/**
 * Real nodes behind HAProxy. Like a Kubernetes Service, it routes new connections to ready nodes and leaves
 * existing connections open.
 */
export class BalancedCluster {
  readonly faults: FaultCluster;
  readonly #programs: Program[] = [];
  readonly #clients: Redis[] = [];

  constructor(members: number) {
    this.faults = new FaultCluster({ members, spares: 0 });
  }

  get nodes(): readonly FaultNode[] {
    return this.faults.nodes;
  }

  async start(env: Command["env"] = {}): Promise<void> {
    await this.faults.form({ [ENV.redisAddress]: BALANCER, [ENV.shutdownDelayMs]: "5000", ...env });
    const file = `${this.faults.directory}/haproxy.cfg`;
    const lines = [
      "global\n maxconn 2000",
      `listen redis\n bind ${BALANCER}\n mode tcp\n balance roundrobin\n option redispatch 1`,
      " timeout connect 1s\n timeout client 1h\n timeout server 1h",
      " option httpchk GET /readyz\n default-server check inter 500ms fall 2 rise 1",
      ...this.nodes.map((node) => ` server ${node.name} ${node.redis} port ${PORTS.admin}`),
    ];
    writeFileSync(file, `${lines.join("\n")}\n`);
    this.run({ words: ["haproxy", "-db", "-f", file] });
    await this.connect();
  }

  run(command: Command, env: Command["env"] = {}): Program {
    const program = new Program(command, { REDIS_URL, ...env });
    this.#programs.push(program);
    return program;
  }

  /** Starts a web server and returns its URL. */
  async serve(shop: Command): Promise<string> {
    const port = 3_000 + this.#programs.length;
    const program = this.run(shop, { PORT: String(port) });
    const url = `http://127.0.0.1:${port}`;
    await untilAnswered(async () => (await fetch(`${url}/name`)).text()).catch((cause: unknown) => {
      throw new Error(`a shop does not answer: ${program.errors}`, { cause });
    });
    return url;
  }

  /** Connects a client that neither follows redirects nor retries. */
  async connect(address = BALANCER, db = 0): Promise<Redis> {
    const client = new Redis(`redis://${address}/${db}`, {
      maintNotifications: "disabled",
      maxRetriesPerRequest: 0,
      enableOfflineQueue: false,
      retryStrategy: () => 200,
    });
    this.#clients.push(client.on("error", () => undefined));
    await untilAnswered(() => client.ping());
    return client;
  }

  connectToEach(): Promise<Redis[]> {
    return Promise.all(this.nodes.map(({ redis }) => this.connect(redis)));
  }

  /** Partitions these nodes from all others. Clients can still reach both sides. */
  part(some: readonly FaultNode[], manner: Manner = "drop"): Promise<void> {
    const others = this.nodes.filter((node) => !some.includes(node));
    return this.faults.network.cut(between(hostsOf(some), hostsOf(others)), manner);
  }

  async restart(node: FaultNode, signal: "SIGKILL" | "SIGTERM", awayMs = 0): Promise<void> {
    await node.end(signal);
    await pause(awayMs);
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
