import { type EventEmitter, once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import type { AddressInfo } from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { partitionOf, positionOf } from "../../client/router.ts";
import { type RoutingTable, SIBLINGS_TYPE, TIME_HEADER } from "../../common/api/http.ts";
import { type Command, Driver } from "../support/clients/driver.ts";
import {
  errorResponse,
  noValue,
  type ScriptedResponse,
  written,
} from "../support/clients/scripted-server.ts";
import { ScriptedStreams, type StreamCall } from "../support/clients/scripted-streams.ts";
import { until } from "../support/until.ts";
import type { Over, Transport } from "./transports.ts";

/** Runs the section `routing` of cases.yaml, whose header explains the fields of these types. */

export interface RoutingCase {
  readonly name: string;
  readonly over?: Over;
  readonly members?: number;
  readonly zone?: string;
  readonly key?: string | null;
  readonly variable?: string;
  readonly option?: boolean;
  readonly proxy?: boolean;
  readonly also?: string;
  readonly password?: boolean;
  readonly timeoutMs?: number;
  readonly warnings?: number;
  readonly steps: readonly Step[];
}

interface Step {
  readonly call?: keyof typeof CALLS;
  readonly to?: readonly Server[];
  readonly settles?: Server;
  readonly times?: number;
  readonly atOnce?: boolean;
  readonly atMostRouted?: number;
  readonly atMostConnections?: number;
  readonly attempt?: number;
  readonly members?: Behavior;
  readonly endpointFails?: number;
  readonly table?: Partial<RoutingTable> | "refused" | "first owners down" | "unknown hosts";
  readonly timesOut?: boolean;
  readonly gathers?: number;
  readonly hotKey?: number;
  readonly waitMs?: number;
}

type Server = "endpoint" | "first owner" | "second owner" | "owner in the zone";
type Behavior =
  | "ok"
  | "slow"
  | "silence"
  | "hang up"
  | "closed"
  | { readonly status: number; readonly code: string; readonly maybeApplied?: boolean };

const CALLS = {
  get: { call: "get" },
  put: { call: "put", value: "v" },
  delete: { call: "delete" },
  "consistent get": { call: "get", consistent: true },
  "conditional put": { call: "put", value: "v", ifAbsent: true },
} as const satisfies Record<string, Partial<Command>>;

/** Its length takes two bytes in a key's position. */
const BUCKET = "b".repeat(130);
const PARTITIONS = 256;
const ROUND = 64;
const ENDPOINT = -1;

interface Received {
  /** The index of a member, or ENDPOINT. */
  readonly server: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly isStreamed: boolean;
}

export async function runRoutingCase(
  commandLine: string,
  testCase: RoutingCase,
  { stream, isStreamed }: Transport,
): Promise<void> {
  const { members = 6, key = "true", variable, option, proxy = false, timeoutMs = 60_000 } = testCase;
  const cluster = await ScriptedCluster.start(members, testCase.zone);
  const root = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bindings-"));
  const files = {
    type: "dynamokv",
    uri: proxy ? "http://127.0.0.1:1" : cluster.url,
    routing: key,
    ...(testCase.password && { username: "shop", password: "s3cret" }),
  };
  const also = testCase.also?.replace("PORT", new URL(cluster.url).port) ?? [];
  mkdirSync(path.join(root, "store"));
  for (const [name, text] of Object.entries(files))
    if (text !== null) writeFileSync(path.join(root, "store", name), text);
  const driver = new Driver(commandLine, {
    ...process.env,
    SERVICE_BINDING_ROOT: root,
    DYNAMOKV_ROUTING: variable,
  });
  const client = {
    client: "routing",
    endpoints: proxy ? [cluster.url, also].flat() : [],
    binding: true,
    routing: option,
    stream,
    timeoutMs,
  };
  let keys = 0;

  /** Makes a call that must succeed. */
  async function call({ call: kind = "put", hotKey }: Step): Promise<{ name: string; received: Received[] }> {
    const name = `é/a+b %41 ${hotKey === undefined ? keys++ : keys}`;
    cluster.received.delete(name);
    const { error } = await driver.run({ ...client, ...CALLS[kind], bucket: BUCKET, key: name });
    expect(error?.message, `${kind} of ${name}`).to.equal(undefined);
    return { name, received: cluster.received.get(name)! };
  }

  async function runStep(step: Step): Promise<void> {
    cluster.change(step);
    await sleep(step.waitMs ?? 0);
    if (step.timesOut) {
      const { error } = await driver.run({ ...client, call: "list", bucket: BUCKET });
      return void expect(error?.code).to.equal("timeout");
    }
    const { settles, to, times = 1, attempt } = step;
    if (settles !== undefined)
      return void (await until(`calls go to the ${settles}`, async () => {
        // Enough keys that they meet every member, or nearly so in a large cluster.
        const calls = [];
        for (let i = 0; i < ROUND; i++) calls.push(await call(step));
        return calls.every(
          ({ name, received }) =>
            received.length === 1 && received[0]!.server === cluster.find(settles, name),
        );
      }));
    const calls = step.atOnce ? await Promise.all(Array.from({ length: times }, () => call(step))) : [];
    while (calls.length < times) calls.push(await call(step));
    for (const { name, received } of calls) {
      if (to !== undefined)
        expect(received.map(({ server }) => server)).to.deep.equal(
          to.map((each) => cluster.find(each, name)),
        );
      if (attempt !== undefined)
        expect(Number(received.at(-1)!.headers["x-dynamo-attempt"] ?? 1)).to.equal(attempt);
      expect(new Set(received.map(({ headers }) => headers["x-dynamo-request-id"])).size, "IDs").to.equal(1);
    }
    if (step.hotKey !== undefined) {
      const servers = calls.map(({ received }) => received[0]!.server);
      expect(new Set(servers).size, "owners of the hot key").to.equal(step.hotKey);
      keys += 1;
    }
    const routed = calls.filter(({ received }) => received[0]!.server !== ENDPOINT);
    expect(routed.length, "routed calls").to.be.at.most(step.atMostRouted ?? Infinity);
    expect(cluster.mostConnections, "connections to a member").to.be.at.most(
      step.atMostConnections ?? Infinity,
    );
  }

  try {
    for (const step of testCase.steps) await runStep(step);
    if (testCase.warnings !== undefined) {
      const warnings = (): number => driver.log.split("routing does not work").length - 1;
      await until("the client has warned", async () => {
        await call({});
        return warnings() >= testCase.warnings!;
      });
      expect(warnings(), "warnings").to.equal(testCase.warnings);
    }
    for (const request of [...cluster.received.values()].flat()) {
      expect("x-dynamo-cluster" in request.headers, "only routed requests name a cluster").to.equal(
        request.server !== ENDPOINT,
      );
      expect(request.isStreamed, "on a stream").to.equal(isStreamed);
    }
  } finally {
    driver.close();
    cluster.stop();
    rmSync(root, { recursive: true });
  }
}

/** An endpoint that serves a routing table, and the members in that table. Member i is in the zone i mod 3. */
class ScriptedCluster {
  /** By key. */
  readonly received = new Map<string, Received[]>();
  /** The most that one member has had open at a time. */
  mostConnections = 0;
  readonly #streams = new Map<http.Server, ScriptedStreams>();
  readonly #endpoint = this.#createServer(ENDPOINT);
  readonly #members: readonly http.Server[];
  #table!: RoutingTable;
  #refusesTable = false;
  #behavior: Behavior = "ok";
  #endpointFails = 0;
  #isEndpointSilent = false;
  #gathers = 0;
  /** Resumes each request that the endpoint is withholding. */
  readonly #gathered = new Set<() => void>();

  private constructor(members: number) {
    this.#members = Array.from({ length: members }, (_, i) => this.#createServer(i));
  }

  static async start(count: number, zone?: string): Promise<ScriptedCluster> {
    const cluster = new ScriptedCluster(count);
    for (const server of [cluster.#endpoint, ...cluster.#members])
      await once(server.listen(0, "127.0.0.1"), "listening");
    const members = cluster.#members.map((server, i) => ({
      id: String(i),
      address: addressOf(server),
      zone: zone === undefined ? "" : `zone-${i % 3}`,
      reachable: true,
    }));
    const owners = Array.from({ length: PARTITIONS }, (_, partition) =>
      [0, 1, 2].map((i) => (partition + i) % count),
    );
    cluster.#table = {
      clusterId: "first",
      epoch: 1,
      hash: "",
      partitions: PARTITIONS,
      replicas: 3,
      zone: zone ?? "",
      members,
      owners,
    };
    return cluster;
  }

  get url(): string {
    return `http://${addressOf(this.#endpoint)}`;
  }

  change({
    members = this.#behavior,
    endpointFails = 0,
    table = {},
    timesOut = false,
    gathers = 0,
  }: Step): void {
    [this.#isEndpointSilent, this.#gathers] = [timesOut, gathers];
    [this.#behavior, this.#endpointFails] = [members, endpointFails];
    if (members === "closed") for (const server of this.#members) this.#close(server);
    const current = this.#table;
    if (table === "refused") this.#refusesTable = true;
    else if (table === "first owners down")
      this.#table = {
        ...current,
        members: current.members.map((member, i) => ({ ...member, reachable: i > 0 })),
        owners: current.owners.map((owners) => [0, 1 + (owners[0]! % (current.members.length - 1))]),
      };
    else if (table === "unknown hosts")
      this.#table = {
        ...current,
        members: current.members.map((member, i) => ({ ...member, address: `node-${i}.invalid:1` })),
      };
    else this.#table = { ...current, ...table };
  }

  find(server: Server, key: string): number | undefined {
    const { owners, members, zone } = this.#table;
    const ofKey = owners[partitionOf(positionOf(Buffer.from(BUCKET), Buffer.from(key)), PARTITIONS)] ?? [];
    const nearby = ofKey.find((i) => members[i]?.zone === zone);
    return {
      endpoint: ENDPOINT,
      "first owner": ofKey[0],
      "second owner": ofKey[1],
      "owner in the zone": nearby,
    }[server];
  }

  stop(): void {
    for (const server of [this.#endpoint, ...this.#members]) this.#close(server);
  }

  #close(server: http.Server): void {
    server.close().closeAllConnections();
    this.#streams.get(server)!.closeAll();
  }

  #createServer(index: number): http.Server {
    let connections = 0;
    const serve = async (request: http.IncomingMessage, response: http.ServerResponse): Promise<void> => {
      await once(request.resume(), "end").catch(() => undefined);
      const { method = "", url: target = "", headers } = request;
      if (index === ENDPOINT && this.#gathers > 0) await this.#gather(response);
      const reply = await this.#respond(index, { method, target, headers }, false);
      if (reply === "hang up") request.socket.destroy();
      else if (reply !== "silence")
        response
          .writeHead(reply.status, {
            ...reply.headers,
            ...(reply.status !== 204 && { "Content-Length": reply.body?.length ?? 0 }),
          })
          .end(reply.body);
    };
    const serveCall = async (call: StreamCall): Promise<void> => {
      const { socket } = call.stream.upgrade;
      if (index === ENDPOINT && this.#gathers > 0) await this.#gather(socket.setMaxListeners(0));
      const reply = await this.#respond(index, call, true);
      if (reply === "hang up") socket.destroy();
      else if (reply === "silence") call.confirmsCancel = false;
      else call.respond(reply);
    };
    const server = http.createServer({ keepAliveTimeout: 60_000 }, (...args) => void serve(...args));
    this.#streams.set(server, new ScriptedStreams(server, (call) => void serveCall(call)));
    return server.on("connection", (socket) => {
      if (index !== ENDPOINT) this.mostConnections = Math.max(this.mostConnections, ++connections);
      socket.once("close", () => connections--);
    });
  }

  #gather(connection: EventEmitter): Promise<void> {
    return new Promise((resume) => {
      this.#gathered.add(resume);
      connection.once("close", () => this.#gathered.delete(resume));
      if (this.#gathered.size < this.#gathers) return;
      this.#gathers = 0;
      for (const each of this.#gathered) each();
    });
  }

  async #respond(
    server: number,
    { method, target: url, headers }: Pick<StreamCall, "method" | "target" | "headers">,
    isStreamed: boolean,
  ): Promise<ScriptedResponse | "silence" | "hang up"> {
    if (url.startsWith("/v1/ring"))
      return this.#refusesTable
        ? errorResponse(404, { code: "not_found" })
        : { status: 200, body: JSON.stringify(this.#table) };
    if (server === ENDPOINT && this.#isEndpointSilent) return "silence";
    const key = /^\/v1\/kv\/b+\/([^?]+)/.exec(url)?.[1];
    const received = key === undefined ? [] : (this.received.get(decodeURIComponent(key)) ?? []);
    if (key !== undefined) this.received.set(decodeURIComponent(key), received);
    received.push({ server, headers, isStreamed });
    const behavior = server === ENDPOINT ? "ok" : this.#behavior;
    if (behavior === "silence") return behavior;
    if (
      server !== ENDPOINT &&
      (headers["x-dynamo-cluster"] ?? this.#table.clusterId) !== this.#table.clusterId
    )
      return errorResponse(421, { code: "misdirected_request" });
    if (key === undefined) return { status: 200, headers: { [TIME_HEADER]: String(Date.now()) } };
    if (behavior === "hang up") return behavior;
    if (behavior === "slow") await sleep(100);
    if (typeof behavior === "object") return errorResponse(behavior.status, behavior);
    if (
      server === ENDPOINT &&
      received.filter((each) => each.server === ENDPOINT).length <= this.#endpointFails
    )
      return errorResponse(503, { code: "overloaded", maybeApplied: false });
    if (method !== "GET") return { ...written, headers: { ...written.headers, ETag: '"1"' } };
    if (!headers.accept?.includes(SIBLINGS_TYPE)) return noValue();
    const body = JSON.stringify({ siblings: [], context: "none", owners: { responded: 3, total: 3 } });
    return { status: 200, headers: { ...noValue().headers, "Content-Type": SIBLINGS_TYPE }, body };
  }
}

const addressOf = (server: http.Server): string => `127.0.0.1:${(server.address() as AddressInfo).port}`;
