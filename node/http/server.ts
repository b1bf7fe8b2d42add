import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Express } from "express";
import { clientDocument } from "../../common/api/openapi/client-api.ts";
import type { ByteBudget } from "../core/memory-budget.ts";
import { Admission, EventLoopDelay } from "../server/admission.ts";
import type { SignIns } from "../server/authenticator.ts";
import { Listener } from "../server/listener.ts";
import type { KeyValueService } from "../server/service.ts";
import { BatchHandler } from "./batch.ts";
import { answerConnectionErrors, type Connections } from "./connections.ts";
import { BadRequest } from "./errors.ts";
import { addFallbacks, addOpenApi, createApp, methodNotAllowed, readGate, sendError } from "./express.ts";
import { servePlainRequests } from "./fast-path.ts";
import { KvHandler } from "./kv.ts";
import type { HttpLimits, HttpObserver } from "./limits.ts";
import {
  closeGracefully,
  connectionsOf,
  createServer,
  type HostPort,
  listen,
  openSideDoors,
  type PortOptions,
} from "./listen.ts";
import { isKvTarget, isPageRequest } from "./params.ts";
import { connectionState, refusalOfHead, ServedHosts } from "./request.ts";
import type { KvRequest, KvResponse } from "./responses.ts";

/**
 * The client port. `KvHandler` serves keys and values on node:http directly: through Express, an answer would
 * cost five times as much. Everything else on the port is Express, with the same errors and headers. The
 * admin API cannot be reached here.
 */
export interface ClientServerOptions {
  readonly service: KeyValueService;
  /** JSON. Undefined without a ring. */
  readonly routingTable: () => string | undefined;
  readonly signIns: Pick<SignIns, "callerOf">;
  readonly limits: HttpLimits;
  /** For all bytes that clients make this node hold. */
  readonly budget: ByteBudget;
  /** For requests that name no timeout. */
  readonly requestTimeoutMs: number;
  readonly requestTimeoutMsMax: number;
  /** Cluster time, in milliseconds since 1970. */
  readonly nowMs: () => number;
  /** Whether the ring no longer lists this node. */
  readonly hasLeft: () => boolean;
  readonly observer: HttpObserver;
  /** Called when requests begin to wait in line, and when that is over. */
  readonly onLine?: (state: { readonly hasLine: boolean }) => void;
}

const ADJUST_EVERY_MS = 250;
const MAKE_ROOM_EVERY_MS = 50;

export class ClientServer {
  readonly listener: Listener<Server>;
  readonly #connections: Connections;
  readonly #handler: KvHandler;
  readonly #batches: BatchHandler;
  readonly #app: Express;
  readonly #signIns: ClientServerOptions["signIns"];
  readonly #admission: Admission;
  readonly #eventLoop: EventLoopDelay;
  readonly #onLine: ClientServerOptions["onLine"];
  #hasLine = false;
  #hosts = new ServedHosts("localhost");
  #timers: readonly NodeJS.Timeout[] = [];

  constructor(options: ClientServerOptions) {
    const { limits, observer } = options;
    this.#eventLoop = new EventLoopDelay(limits.eventLoopDelayMsMax);
    this.#admission = new Admission(limits, { eventLoop: this.#eventLoop, budget: options.budget });
    const parts = { ...options, admission: this.#admission };
    this.#handler = new KvHandler(parts);
    this.#batches = new BatchHandler(parts, this.#handler.closesAfterwards);
    this.#app = clientApp(options);
    this.#signIns = options.signIns;
    this.#onLine = options.onLine;
    const server = createServer(limits);
    this.listener = new Listener(server, { allowHalfOpen: true });
    servePlainRequests(server, {
      limits,
      observer,
      isOpen: () => !this.#handler.closesAfterwards(),
      serve: (request, answer) => this.#handle(request, answer, false),
    });
    this.#connections = connectionsOf(server, options);
    server.on("connection", () => observer.connected());
    server.on("request", (request, response) => this.#dispatch(request, response, false));
    server.on("checkContinue", (request, response) => this.#dispatch(request, response, true));
    server.on("checkExpectation", (request, response) => this.#dispatch(request, response, true));
    answerConnectionErrors(server, observer);
  }

  /** Resolves with the real address. Rejects if the port is not free. */
  async start(address: HostPort, options: PortOptions = {}): Promise<HostPort> {
    this.#hosts = new ServedHosts(address.host, options.hostNames);
    await openSideDoors(this.listener, options);
    const taken = await listen(this.listener.server, address, options);
    this.#eventLoop.start();
    this.#timers = [
      setInterval(() => this.#adjust(performance.now()), ADJUST_EVERY_MS).unref(),
      setInterval(() => this.#makeRoom(performance.now()), MAKE_ROOM_EVERY_MS).unref(),
    ];
    return taken;
  }

  /** From now on, each answer ends its connection. Clients move on while this node still serves. */
  drain(): void {
    this.#handler.drain();
  }

  /** Resolves when all connections are closed. Those still busy after `graceMs` are cut. */
  async stop(graceMs: number): Promise<void> {
    this.drain();
    await closeGracefully(this.listener, this.#connections, graceMs);
    this.#eventLoop.stop();
    for (const timer of this.#timers) clearInterval(timer);
    this.#tellLine(false);
  }

  /** Other ports for clients share it. */
  get admission(): Admission {
    return this.#admission;
  }

  /** For metrics. */
  load(): {
    requests: number;
    readsLimit: number;
    writesLimit: number;
    heldBytes: number;
    eventLoopDelayMs: number;
  } {
    return {
      requests: this.#admission.requests(),
      readsLimit: this.#admission.limit("read"),
      writesLimit: this.#admission.limit("write"),
      heldBytes: this.#admission.heldBytes(),
      eventLoopDelayMs: this.#eventLoop.delayMs(),
    };
  }

  #adjust(nowMs: number): void {
    this.#admission.adjust(nowMs);
    this.#tellLine(this.#admission.hasLine);
  }

  #tellLine(hasLine: boolean): void {
    if (hasLine !== this.#hasLine) this.#onLine?.({ hasLine });
    this.#hasLine = hasLine;
  }

  /** So that a few slow clients or a silent node do not shut out the others. */
  #makeRoom(nowMs: number): void {
    this.#admission.makeRoom(nowMs);
    if (this.#admission.isTight) this.#connections.hurry(nowMs);
  }

  #dispatch(request: IncomingMessage, response: ServerResponse, expectsContinue: boolean): void {
    connectionState(request.socket).found(request, response);
    if (!this.#handle(request, response, expectsContinue)) this.#app(request, response);
  }

  /**
   * Every request of the port comes here first, in whatever way it was read. So nobody gets past the check of
   * who it is. False if the request is not about keys.
   */
  #handle(request: KvRequest, response: KvResponse, expectsContinue: boolean): boolean {
    const connection = connectionState(request.socket);
    const refusal = refusalOfHead(request, connection, this.#hosts);
    const caller = refusal ?? this.#signIns.callerOf(request.headers, connection);
    if (caller instanceof BadRequest)
      this.#handler.refuse(request, response, { refusal: caller, expectsContinue });
    else if (isKvTarget(request.url ?? "") || isPageRequest(request))
      this.#handler.handle(request, response, { caller, expectsContinue });
    else if (BatchHandler.takes(request))
      this.#batches.handle(request, response, { caller, expectsContinue });
    else return false;
    return true;
  }
}

function clientApp({ routingTable, observer }: ClientServerOptions): Express {
  const app = createApp();
  app.get("/v1/ring", readGate(), (_request, response) => {
    const table = routingTable();
    if (table !== undefined) response.type("json").end(table);
    else sendError(response, { status: 503, code: "no_ring", message: "this node is not in a ring yet" });
  });
  addOpenApi(app, clientDocument);
  for (const path of ["/v1/ring", "/v1/scan"]) app.all(path, methodNotAllowed("GET", "HEAD"));
  app.all("/v1/batch", methodNotAllowed("POST"));
  addFallbacks(app, (error, requestId) => observer.handlerFailed(error, requestId));
  return app;
}
