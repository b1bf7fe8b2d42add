import { readFileSync } from "node:fs";
import type { Socket } from "node:net";
import { devNull } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { load, YAML11_SCHEMA } from "js-yaml";
import pLimit from "p-limit";
import { BINARY_SIBLINGS_TYPE, SIBLINGS_TYPE, TIME_HEADER } from "../../common/api/http.ts";
import { certificate } from "../support/certificates.ts";
import { reservePorts } from "../support/real/free-ports.ts";
import {
  binarySiblings,
  errorResponse,
  type RecordedRequest,
  type Script,
  type ScriptedResponse,
  ScriptedServer,
} from "../support/clients/scripted-server.ts";
import { until } from "../support/until.ts";
import { type Command, Driver, DRIVERS } from "../support/clients/driver.ts";
import { describeBindingFiles } from "./binding-files.ts";
import { type OverloadCase, runOverloadCase } from "./overload.ts";
import { type RoutingCase, runRoutingCase } from "./routing.ts";
import { describeStreams } from "./streams.ts";
import { itOver, type Over, type Transport } from "./transports.ts";

/** Runs cases.yaml, whose header explains the fields of these types. */

interface Case {
  readonly name: string;
  readonly over?: Over;
  readonly endpoints?: number;
  readonly closed?: number;
  readonly tls?: boolean;
  readonly ca?: boolean | "empty";
  readonly address?: string;
  readonly timeoutMs?: number;
  readonly calls?: readonly CallKind[];
  readonly steps: readonly Step[];
}

interface Step {
  readonly requests?: readonly Exchange[];
  readonly told?: "ok" | { readonly code?: string; readonly maybeApplied?: boolean };
  readonly times?: number;
  readonly atOnce?: number;
  readonly atMostInFlight?: number;
  readonly always?: Response;
  readonly atMost?: number;
  readonly breaks?: Response;
  readonly atMostBroken?: number;
  readonly waitMs?: number;
  readonly repeats?: boolean;
  readonly cancels?: boolean;
  readonly meanwhile?: boolean;
}

interface Exchange {
  readonly attempt?: number;
  readonly to?: "A" | "B" | "C";
  readonly stamp?: "same";
  readonly connection?: "reused" | "new" | "idle";
  readonly gets: Response;
  readonly afterMs?: number;
  readonly skipMs?: number;
  readonly minTimeoutMs?: number;
}

type Response =
  | "ok"
  | "hang up"
  | "silence"
  | "garbage"
  | "half"
  | "too much"
  | (ScriptedResponse & { readonly code?: string; readonly maybeApplied?: boolean });

const CALLS = {
  get: { call: "get", bucket: "b" },
  put: { call: "put", bucket: "b", value: "v" },
  "put with a context": { call: "put", bucket: "b", value: "v", context: "seen" },
  "conditional put": { call: "put", bucket: "b", value: "v", ifMatch: '"1"' },
  delete: { call: "delete", bucket: "b" },
  renew: { call: "renew", bucket: "b" },
  increment: { call: "increment", bucket: "b.doc", value: "n" },
} as const satisfies Record<string, Partial<Command>>;

type CallKind = keyof typeof CALLS;

const WRITES = (Object.keys(CALLS) as CallKind[]).filter((kind) => kind !== "get" && kind !== "renew");
const CONCURRENCY = 16;
/** For a case that is not about time. */
const LONG_TIMEOUT_MS = 60_000;
/** Far less than any `skipMs`, and more than a busy machine can delay a request. */
const MAX_STAMP_ERROR_MS = 120_000;
const MAX_RESPONSE_BYTES = 64 * 1024 * 1024;
const LOGIN = { user: "shop", password: "s3cret" };
const CREDENTIALS = btoa(`${LOGIN.user}:${LOGIN.password}`);
const identity = certificate("first");

/** Declares a test for each case. `commandLine` starts a driver (driver.ts). */
export function describeContract(name: string, commandLine: string, hasStreams: boolean): void {
  describe(`the client contract: ${name}`, () => {
    const text = readFileSync(new URL("cases.yaml", import.meta.url), "utf8");
    const { cases, overload, routing } = load(text, { schema: YAML11_SCHEMA }) as {
      cases: Case[];
      overload: OverloadCase[];
      routing: RoutingCase[];
    };
    let driver: Driver;
    before(() => void (driver = new Driver(commandLine)));
    after(() => driver.close());

    for (const each of cases)
      itOver({ over: "both", ...each }, hasStreams, (transport) =>
        Promise.all((each.calls ?? WRITES).map((kind) => new CaseRun(driver, each, kind, transport).run())),
      );
    if (hasStreams) describeStreams(commandLine);
    describeBindingFiles(commandLine);
    describe("overload", () => {
      // Nothing can interrupt a Python thread that waits for a lock, so the blocking client has no deadlines.
      const hasDeadlines = commandLine !== DRIVERS.Python;
      for (const each of overload)
        if (
          hasDeadlines ||
          [each, ...(each.before ?? [])].every(({ deadlineMs }) => deadlineMs === undefined)
        )
          itOver({ over: "either", ...each }, hasStreams, (transport) =>
            runOverloadCase(driver, each, transport),
          );
    });
    describe("routing", () => {
      for (const each of routing)
        itOver({ over: "either", ...each }, hasStreams, (transport) =>
          runRoutingCase(commandLine, each, transport),
        );
    });
  });
}

interface Received extends RecordedRequest {
  readonly server: string;
  readonly clusterMs: number;
  readonly previous: Received | undefined;
  readonly isNewConnection: boolean;
  /** How many the server had accepted by then. */
  readonly connections: number;
}

/** One case with one kind of call. */
class CaseRun {
  readonly #driver: Driver;
  readonly #case: Case;
  readonly #kind: CallKind;
  readonly #transport: Transport;
  /** The indexes of the servers, in the order of their first requests. */
  readonly #order: number[] = [];
  readonly #sockets = new Set<Socket>();
  readonly #resetSockets = new Set<Socket>();
  readonly #keysById = new Map<unknown, string>();
  /** The requests of the current step, by key. */
  readonly #received = new Map<string, Received[]>();
  #client!: Omit<Command, "call">;
  #step: Step = {};
  #last: Received | undefined;
  #idleSocket: Socket | undefined;
  #broken: Response | undefined;
  #brokenRequests = 0;
  #inFlight = 0;
  #mostInFlight = 0;
  #offsetMs = 3_600_000;
  #keys = 0;

  constructor(driver: Driver, testCase: Case, kind: CallKind, transport: Transport) {
    this.#driver = driver;
    this.#case = testCase;
    this.#kind = kind;
    this.#transport = transport;
  }

  async run(): Promise<void> {
    const { name, endpoints = 1, closed = 0, timeoutMs = LONG_TIMEOUT_MS, steps } = this.#case;
    const { tls = false, ca = tls, address } = this.#case;
    const servers: ScriptedServer[] = [];
    for (let i = 0; i < endpoints; i++) {
      const script: Script = (request) => this.#serve(request, i, servers[i]!);
      servers.push(await ScriptedServer.start(script, tls ? identity : undefined));
      servers[i]!.nowMs = () => Date.now() + this.#offsetMs;
    }
    const addresses = [
      ...servers.flatMap(
        ({ endpoint }) => address?.replace("HOST", new URL(endpoint).host).split(",") ?? endpoint,
      ),
      ...Array.from({ length: closed }, () => `http://127.0.0.1:${reservePorts([0])}`),
    ];
    const caFile = ca === "empty" ? devNull : ca ? identity.caFile : undefined;
    const { stream } = this.#transport;
    this.#client = {
      client: `${name}: ${this.#kind}`,
      endpoints: addresses,
      timeoutMs,
      stream,
      caFile,
      ...LOGIN,
    };
    try {
      for (const step of steps) await this.#runStep(step);
    } finally {
      await this.#driver.run({ ...this.#client, call: "close" });
      await Promise.all(servers.map((server) => server.stop()));
    }
  }

  async #runStep(step: Step): Promise<void> {
    await sleep(step.waitMs ?? 0);
    this.#step = step;
    this.#broken ??= step.breaks;
    this.#received.clear();
    const limit = pLimit(step.atOnce ?? CONCURRENCY);
    await Promise.all(Array.from({ length: step.times ?? 1 }, () => limit(() => this.#call(step))));
    expect([...this.#received.values()].flat(), "requests").to.have.length.at.most(step.atMost ?? Infinity);
    expect(this.#mostInFlight, "requests in flight").to.be.at.most(step.atMostInFlight ?? Infinity);
    expect(this.#brokenRequests, "requests to the broken server").to.be.at.most(
      step.atMostBroken ?? Infinity,
    );
  }

  async #call({ requests, told = "ok", repeats = false, cancels = false, meanwhile }: Step): Promise<void> {
    const key = `key-${repeats ? this.#keys : ++this.#keys}`;
    const received: Received[] = [];
    this.#received.set(key, received);
    const reply = this.#driver.run({
      ...this.#client,
      ...CALLS[this.#kind],
      key,
      repeats,
      cancelable: cancels,
    });
    if (cancels) {
      await Promise.race([reply, until(() => received.length === requests!.length)]);
      await this.#driver.run({ ...this.#client, call: "cancel" });
    }
    if (meanwhile) {
      await until(() => received.length > 0);
      await this.#driver.run({ ...this.#client, ...CALLS.get, key: "meanwhile" });
    }
    const { error } = await reply;
    const label = `${this.#kind} of ${key}`;
    if (told === "ok") expect(error, `${label}: ${error?.message}`).to.equal(undefined);
    else expect(error ?? {}, `${label}: ${error?.message ?? "succeeded"}`).to.include(told);
    expect(error?.message ?? "", label)
      .to.not.include(LOGIN.password)
      .and.not.include(CREDENTIALS);

    for (const request of received) this.#checkSameCall(request, received[0]!, key);
    if (this.#step.always === "silence") {
      const totalMs = received.reduce((sum, request) => sum + timeoutOf(request), 0);
      expect(totalMs, "the timeout_ms of all attempts").to.be.at.most(this.#client.timeoutMs!);
    }
    if (requests === undefined) return;
    expect(received, `requests for the ${label}`).to.have.length(requests.length);
    for (const [i, request] of received.entries())
      await this.#check(request, requests[i]!, `request ${i + 1} for the ${label}`);
  }

  #checkSameCall(request: Received, first: Received, key: string): void {
    const essence = ({ method, target, headers, body }: Received): unknown[] => [
      method,
      target.replace(/timeout_ms=\d+/, ""),
      ...["x-dynamo-request-id", "x-dynamo-context", "if-match"].map((name) => headers[name]),
      body.toString(),
    ];
    expect(essence(request)).to.deep.equal(essence(first));
    // The reset of a silent stream cuts other calls off, which go on as plain requests.
    if (this.#broken !== "silence" || !this.#transport.isStreamed)
      expect(request.call !== undefined, "on a stream").to.equal(this.#transport.isStreamed);
    expect(request.headers.authorization).to.equal(`Basic ${CREDENTIALS}`);
    const id = request.headers["x-dynamo-request-id"];
    expect(id, "request ID").to.match(/^[!-~]{16,64}$/);
    expect(this.#keysById.get(id) ?? key, "the key of this request ID").to.equal(key);
    this.#keysById.set(id, key);
    expect(timeoutOf(request), "timeout_ms").to.be.within(1, this.#client.timeoutMs! - 1);
  }

  async #check(request: Received, expected: Exchange, label: string): Promise<void> {
    const { headers, previous, socket, tcp } = request;
    if (expected.to !== undefined) expect(request.server, `${label}: server`).to.equal(expected.to);
    if (expected.connection === "new")
      expect(request.isNewConnection, `${label}: new connection`).to.equal(true);
    if (expected.connection === "reused")
      expect(request.connections, `${label}: connections`).to.equal(previous!.connections);
    if (expected.connection === "idle")
      expect(socket === this.#idleSocket, `${label}: idle connection`).to.equal(true);
    expect(timeoutOf(request), `${label}: timeout_ms`).to.be.at.least(expected.minTimeoutMs ?? 1);
    if (expected.gets === "silence")
      await until(`the connection of ${label} is reset`, () => {
        // If a FIN has come first, only a write notices the reset. An empty one cannot provoke it.
        if (tcp.writable) tcp.write("");
        return this.#resetSockets.has(socket);
      });
    if (this.#kind === "get") return;
    expect(Number(headers["x-dynamo-attempt"] ?? 1), `${label}: attempt`).to.equal(expected.attempt);
    const stampOf = (each: Received): number => Number(each.headers["x-dynamo-first-sent-ms"]);
    if (expected.stamp === "same") expect(stampOf(request), `${label}: stamp`).to.equal(stampOf(previous!));
    else expect(stampOf(request), `${label}: stamp`).to.be.closeTo(request.clusterMs, MAX_STAMP_ERROR_MS);
  }

  #serve(request: RecordedRequest, index: number, server: ScriptedServer) {
    const { target, socket } = request;
    const [clusterMs, connections] = [server.nowMs(), server.connections];
    if (target.startsWith("/v1/time")) return { status: 200, headers: { [TIME_HEADER]: String(clusterMs) } };
    if (target.includes("/meanwhile?")) {
      this.#idleSocket = socket;
      return success(request);
    }
    if (!this.#order.includes(index)) this.#order.push(index);
    if (this.#broken !== undefined && index === this.#order[0]) {
      this.#brokenRequests += 1;
      server.answersProbes = this.#broken !== "silence";
      return toScripted(this.#broken, request);
    }
    const isNewConnection = !this.#sockets.has(socket);
    if (isNewConnection) this.#sockets.add(socket.once("error", () => this.#resetSockets.add(socket)));
    const received = this.#received.get(/key-\d+/.exec(target)?.[0] ?? "") ?? [];
    const name = "ABC"[this.#order.indexOf(index)]!;
    this.#last = { ...request, server: name, clusterMs, previous: this.#last, isNewConnection, connections };
    const exchange = this.#step.requests?.[received.length];
    received.push(this.#last);
    // A request that the case does not expect succeeds, so that the call ends.
    const response = toScripted(exchange?.gets ?? this.#step.always ?? "ok", request);
    if (typeof response === "string") return response;
    if (exchange?.afterMs !== undefined) return this.#delay(response, exchange.afterMs);
    if (exchange?.skipMs === undefined) return response;
    this.#offsetMs += exchange.skipMs;
    return { ...response, headers: { ...response.headers, [TIME_HEADER]: String(server.nowMs()) } };
  }

  async #delay(response: ScriptedResponse, delayMs: number): Promise<ScriptedResponse> {
    this.#mostInFlight = Math.max(this.#mostInFlight, ++this.#inFlight);
    await sleep(delayMs);
    this.#inFlight -= 1;
    return response;
  }
}

function timeoutOf({ target }: RecordedRequest): number {
  return Number(/[?&]timeout_ms=(\d+)/.exec(target)?.[1]);
}

function toScripted(response: Response, request: RecordedRequest) {
  if (response === "ok") return success(request);
  if (response === "silence") {
    if (request.call !== undefined) request.call.confirmsCancel = false;
    return "no_response";
  }
  if (response === "hang up") return "hang_up";
  if (response === "garbage") {
    request.socket.end("SSH-2.0-OpenSSH_10.0\r\n\r\n");
    return "no_response";
  }
  if (response === "half") {
    request.call?.sendPart(Buffer.from("{"));
    request.socket.end(
      request.call ? "" : "HTTP/1.1 200 OK\r\nX-Dynamo-Context: written\r\nContent-Length: 2\r\n\r\n{",
    );
    return "no_response";
  }
  if (response === "too much") {
    // Padding keeps the body valid, so nothing but its size is a reason to refuse it.
    const valid = success({ ...request, call: undefined });
    return { ...valid, body: String(valid.body).padEnd(MAX_RESPONSE_BYTES + 1) };
  }
  const { status, code, maybeApplied, headers } = response;
  if (code === undefined) return response;
  return errorResponse(status, { code, ...(maybeApplied !== undefined && { maybeApplied }) }, headers);
}

/** Over a stream, the siblings are binary. Otherwise they are JSON, as from a node that has no streams. */
function success({ method, headers: { accept = "" }, call }: RecordedRequest): ScriptedResponse {
  const headers = { "X-Dynamo-Context": "written", ETag: '"2"', "X-Dynamo-Owners": "3/3" };
  if (method === "PUT" || method === "DELETE" || method === "PATCH") return { status: 204, headers };
  const [value, contentType, modified] = ['{"n":1}', "application/json", "2026-01-02T03:04:05.678Z"];
  if (call !== undefined && accept.startsWith(`${BINARY_SIBLINGS_TYPE},`))
    return binarySiblings([value], "written");
  if (!accept.includes(SIBLINGS_TYPE))
    return {
      status: 200,
      headers: { ...headers, "Content-Type": contentType, "X-Dynamo-Modified": modified },
      body: value,
    };
  const siblings = [{ value: btoa(value), contentType, modified }];
  const body = JSON.stringify({ siblings, context: "written", owners: { responded: 3, total: 3 } });
  return { status: 200, headers: { ...headers, "Content-Type": SIBLINGS_TYPE }, body };
}
