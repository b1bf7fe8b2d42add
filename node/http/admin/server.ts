import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Express } from "express";
import { LIVENESS_PATH, METRICS_PATH, READINESS_PATH } from "../../../common/api/deployment.ts";
import { CONTEXT_HEADER, SIBLINGS_TYPE } from "../../../common/api/http.ts";
import { adminDocument } from "../../../common/api/openapi/admin-api.ts";
import { findRoute } from "../../../common/api/routes.ts";
import type { Principal } from "../../core/auth/acl.ts";
import { kindOf } from "../../core/version/kind.ts";
import { MAX_CLOCK_SKEW_MS } from "../../core/version/lifetime.ts";
import type { AuditLog } from "../../server/audit-log.ts";
import type { Authenticator } from "../../server/authenticator.ts";
import { type HostPort, Listener } from "../../server/listener.ts";
import { handleConnectionErrors, Connections, enableFairParsing, rejectRequest } from "../connections.ts";
import { HttpError, overloaded } from "../errors.ts";
import { PlainContext } from "../plain-context.ts";
import type { RequestContextDeps } from "../request-context.ts";
import {
  addErrorHandlers,
  addOpenApi,
  createApp,
  methodNotAllowed,
  limitConcurrentReads,
} from "../express.ts";
import { handleKv, isKvRequest, type KvDeps } from "../kv.ts";
import type { HttpLimits, HttpObserver } from "../limits.ts";
import { closeGracefully, createServer, listen, openPlaintextListener, type PortOptions } from "../listen.ts";
import { isKvTarget, isRangeTarget, parseKvTarget } from "../params.ts";
import { checkHead, connectionState, isSafeMethod, AllowedHosts } from "../request.ts";
import { addAuditDetails, auditRequest } from "./audit.ts";
import { AdminAuth } from "./auth.ts";
import { addConsole } from "./console.ts";
import { createHandlers, type HandlerDeps } from "./handlers.ts";
import { serveRoutes } from "./router.ts";

/**
 * The admin port: health probes, metrics, the web console and the admin API. Clients need no access to it.
 * Writes require an administrator (auth.ts); over TLS, reads do too, and so do reads that reveal something
 * about users or stored keys. Liveness means that the process responds, and
 * readiness that it should receive client traffic.
 */

interface AdminServerOptions extends HandlerDeps {
  /** The currently valid keys of the cluster secret. */
  readonly keys: () => readonly Uint8Array[];
  readonly authenticator: Authenticator;
  readonly audit: AuditLog;
  /** For the web console, because a browser can only call the port that served the page. */
  readonly kv: KvDeps;
  readonly timeoutScale: number;
  readonly metrics: () => Promise<{ contentType: string; text: string }>;
  readonly limits: HttpLimits;
  readonly observer: HttpObserver;
  /**
   * Serves only probes and metrics. The probe listener is a separate server, so that its clients, who need no
   * credentials, cannot take the connections and read slots of the admin port.
   */
  readonly isProbeListener?: boolean;
}

/**
 * The kernel drops a connection that finds the accept queue full, and its client tries again only after a
 * second, which fails a probe. These connections are cheap, so it is faster to wait behind a flood of them.
 */
const ADMIN_BACKLOG = 4_096;

export class AdminServer {
  readonly listener: Listener<Server>;
  readonly #connections: Connections;
  readonly #auth: AdminAuth;
  readonly #app: Express;
  readonly #options: AdminServerOptions;
  readonly #requestDeps: RequestContextDeps;
  #hosts = new AllowedHosts("localhost");

  constructor(options: AdminServerOptions) {
    this.#options = options;
    const { kv, limits, observer } = options;
    this.#requestDeps = {
      ...kv,
      listener: "admin",
      limits,
      observer,
      mustCloseConnection: () => false,
      onFlushed: (socket, bytes) => this.#connections.flushed(socket, bytes),
    };
    this.#auth = new AdminAuth(options.keys, options.authenticator);
    this.#app = createAdminApp(options, this.#auth);
    const server = createServer(limits);
    enableFairParsing(server, observer);
    this.listener = new Listener(server, { allowHalfOpen: true, backlog: ADMIN_BACKLOG });
    this.#connections = new Connections(server, limits, observer, {
      admission: kv.admission,
      evictsAfterResponse: true,
    });
    // Listening for expectations ensures that "100 Continue" is sent only by routes that read a body
    // (bodies.ts).
    for (const event of ["request", "checkContinue", "checkExpectation"])
      server.on(event, (request: IncomingMessage, response: ServerResponse) =>
        this.#dispatch(request, response),
      );
    handleConnectionErrors(server, observer);
  }

  async start(address: HostPort, options: PortOptions = {}): Promise<HostPort> {
    this.#hosts = new AllowedHosts(address.host, options.allowedHosts);
    await openPlaintextListener(this.listener, options);
    return listen(this.listener.server, address, { ...options, backlog: ADMIN_BACKLOG });
  }

  async stop(graceMs: number): Promise<void> {
    await closeGracefully(this.listener, this.#connections, graceMs);
  }

  #dispatch(request: IncomingMessage, response: ServerResponse): void {
    const connection = connectionState(request.socket);
    if (connection.isClosing) return;
    auditRequest(request, response, { auth: this.#auth, audit: this.#options.audit });
    connection.recordRequest(request, response);
    // A repair can take an hour, which must not count toward the time that its client has to read the result.
    response.once("prefinish", () => (connection.lastActiveMs = performance.now()));
    response.once("close", () => (connection.unsentResponses -= 1));
    if (++connection.unsentResponses > this.#options.limits.maxPipelinedRequests) {
      // Stop parsing, because a connection with a backlog cannot be evicted and delays all others.
      connection.isClosing = connection.isMalformed = true;
      rejectRequest(request, response, overloaded("pipeline"));
      return;
    }
    try {
      checkHead(request, connection, this.#hosts);
      if (this.#options.isProbeListener === true && !PROBE_PATHS.has(request.url ?? "")) throw TLS_REQUIRED;
    } catch (error) {
      if (!(error instanceof HttpError)) throw error;
      rejectRequest(request, response, error);
      return;
    }
    if (isKvRequest(request) && CONSOLE_METHODS.has(request.method ?? "")) {
      this.#handleKvRequest(request, response);
      return;
    }
    const { pipeline } = connection;
    const entry = pipeline.enter(isSafeMethod(request.method ?? ""));
    response.once("close", () => pipeline.leave(entry));
    if (entry.isRunning) this.#app(request, response);
    else entry.onStart = () => this.#app(request, response);
  }

  /** Serves the key-value API to an administrator, within their bucket permissions. */
  #handleKvRequest(request: IncomingMessage, response: ServerResponse): void {
    const ctx = new PlainContext(request, response, this.#requestDeps);
    // Unlike the other routes, a scan names its bucket in the query.
    const bucket = /^\/v1\/scan\?(?:[^&]*&)*bucket=([^&]{1,765})/.exec(request.url ?? "")?.[1];
    if (bucket !== undefined) addAuditDetails(response, { bucket });
    let principal: Principal;
    try {
      principal = this.#auth.requireAdministrator(request);
      // This ensures that a console user replaces only the values that the page displayed. A document has no context.
      const guards = ["x-dynamo-context", "if-match", "if-none-match"];
      const isGuarded = guards.some((name) => request.headers[name] !== undefined);
      if (!isSafeMethod(ctx.method) && !isGuarded && !isDocumentTarget(request.url ?? ""))
        throw new HttpError(
          400,
          "invalid_context",
          `a write on the admin port requires the ${CONTEXT_HEADER} returned by a get, or a condition`,
        );
    } catch (error) {
      ctx.fail(error);
      return;
    }
    // Always respond with JSON, so that no stored value is served as a page of the console's origin.
    request.headers.accept = SIBLINGS_TYPE;
    void handleKv(ctx, principal, this.#options.kv);
  }
}

/** How much longer than a request's own timeout the console waits. */
const CONSOLE_MARGIN_MS = 3_000;
const CONSOLE_METHODS: ReadonlySet<string> = new Set(["GET", "HEAD", "PUT", "POST", "DELETE"]);

const PROBE_PATHS: ReadonlySet<string> = new Set([LIVENESS_PATH, READINESS_PATH, METRICS_PATH]);
const TLS_REQUIRED = new HttpError(
  403,
  "tls_required",
  `this plaintext listener serves only ${[...PROBE_PATHS].join(", ")}: use the TLS admin port`,
);

function createAdminApp(options: AdminServerOptions, auth: AdminAuth): Express {
  const { status, cluster, metrics, observer } = options;
  const app = createApp(({ method, url }) => findRoute(method, url)?.route.isConditional === true);
  addProbes(app, status);
  // Public resources have their own concurrency limit, so unauthenticated clients cannot lock out
  // administrators.
  app.use(["/console", "/openapi.json", METRICS_PATH], limitConcurrentReads());
  addConsole(app, options.kv.requestTimeoutMs + CONSOLE_MARGIN_MS * options.timeoutScale, () => ({
    nowMs: options.kv.nowMs(),
    lateAfterMs: options.kv.requestTimeoutMs + MAX_CLOCK_SKEW_MS,
  }));
  addOpenApi(app, adminDocument);
  addMetrics(app, metrics);
  const [clusterLimit, defaultLimit] = [
    limitConcurrentReads(MAX_CONCURRENT_CLUSTER_READS),
    limitConcurrentReads(),
  ];
  app.use(auth.protectApi, (request, response, next) =>
    (findRoute("GET", request.url)?.name === "cluster" ? clusterLimit : defaultLimit)(
      request,
      response,
      next,
    ),
  );
  const forward = (node: string, path: string): Promise<object> => cluster.query(node, path);
  app.use(serveRoutes(createHandlers(options, auth), { auth, forward, ring: () => status.ring() }));
  addErrorHandlers(app, (error, requestId) => observer.handlerFailed(error, requestId));
  return app;
}

/** Probes are registered before the concurrency limits, so they get a response under any load. */
function addProbes(app: Express, status: AdminServerOptions["status"]): void {
  app.get(LIVENESS_PATH, (_request, response) => {
    response.json({ live: true });
  });
  app.get(READINESS_PATH, (_request, response) => {
    const readiness = status.ready();
    response.status(readiness.ready ? 200 : 503).json(readiness);
  });
  for (const path of [LIVENESS_PATH, READINESS_PATH]) app.all(path, methodNotAllowed("GET", "HEAD"));
}

function addMetrics(app: Express, metrics: AdminServerOptions["metrics"]): void {
  app.get(METRICS_PATH, async (_request, response) => {
    const { contentType, text } = await metrics();
    response.set("Content-Type", contentType).end(text);
  });
  app.all(METRICS_PATH, methodNotAllowed("GET", "HEAD"));
}

/**
 * Requests for the cluster view share one snapshot and all wait while a node is unresponsive, so they have a
 * separate, higher limit.
 */
const MAX_CONCURRENT_CLUSTER_READS = 128;

/** @throws HttpError if the target has an invalid name. */
function isDocumentTarget(url: string): boolean {
  return isKvTarget(url) && !isRangeTarget(url) && kindOf(parseKvTarget(url)) === "documents";
}
