import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Express, NextFunction, Request, Response } from "express";
import { type AdminRing, AdoptedIdentity, PeerAddresses } from "../../../common/api/admin.ts";
import { LIVENESS_PATH, METRICS_PATH, READINESS_PATH } from "../../../common/api/deployment.ts";
import { CONTEXT_HEADER, SIBLINGS_TYPE } from "../../../common/api/http.ts";
import { adminDocument } from "../../../common/api/openapi/admin-api.ts";
import type { Principal } from "../../core/auth/acl.ts";
import type { BucketKey } from "../../core/coordinator/types.ts";
import { parseNodeId } from "../../core/node-id.ts";
import { toClientName } from "../../core/version/item-name.ts";
import { OverloadedError } from "../../server/admission.ts";
import type { AuditLog } from "../../server/audit-log.ts";
import type { Authenticator } from "../../server/authenticator.ts";
import { Listener } from "../../server/listener.ts";
import { handleConnectionErrors, Connections, enableFairParsing, rejectRequest } from "../connections.ts";
import { HttpError, overloadedResponse } from "../errors.ts";
import { RequestContext, type RequestContextDeps } from "../request-context.ts";
import {
  addErrorHandlers,
  addOpenApi,
  createApp,
  methodNotAllowed,
  limitConcurrentReads,
  requireNoBody,
  sendError,
} from "../express.ts";
import { handleKv, isKvRequest, type KvDeps } from "../kv.ts";
import type { HttpLimits, HttpObserver } from "../limits.ts";
import {
  closeGracefully,
  createServer,
  type HostPort,
  listen,
  openPlaintextListener,
  type PortOptions,
} from "../listen.ts";
import { parseName } from "../params.ts";
import { checkHead, connectionState, isSafeMethod, AllowedHosts } from "../request.ts";
import { addAuditDetails, auditRequest } from "./audit.ts";
import { AdminAuth, ANTI_ENTROPY_ALL } from "./auth.ts";
import { sendResult, checkBody, invalidBody, jsonBody } from "./bodies.ts";
import { canForward, type ClusterView } from "./cluster.ts";
import { addConsole } from "./console.ts";
import { addRingChangeRoutes, parseBootstrapParams, type RingAdmin } from "./ring.ts";
import {
  ACCESS_PATH,
  type AccessRouteDeps,
  addAccessRoutes,
  addBucketRoutes,
  type NodeAdmin,
} from "./routes.ts";
import { type NodeStatus, NO_RING_ERROR } from "./status.ts";

/**
 * The admin port: health probes, metrics, the web console and the admin API. Clients need no access to it.
 * Writes require an administrator (auth.ts); over TLS, reads do too, and so do reads that reveal something
 * about users or stored keys. Liveness means that the process responds, and
 * readiness that it should receive client traffic.
 */

interface AdminServerOptions {
  readonly status: Pick<NodeStatus, keyof NodeStatus>;
  readonly admin: Pick<NodeAdmin, keyof NodeAdmin>;
  readonly ringChanges: Pick<RingAdmin, keyof RingAdmin>;
  readonly cluster: Pick<ClusterView, "read" | "query" | "startAntiEntropy">;
  /** The currently valid keys of the cluster secret. */
  readonly keys: () => readonly Uint8Array[];
  readonly access: AccessRouteDeps["access"];
  readonly authenticator: Authenticator;
  readonly audit: AuditLog;
  /** For the web console, because a browser can only call the port that served the page. */
  readonly kv: KvDeps;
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
    this.#requestDeps = { admission: kv.admission, limits, observer, mustCloseConnection: () => false };
    this.#auth = new AdminAuth(options.keys, options.authenticator);
    this.#app = createAdminApp(options, this.#auth);
    const server = createServer(limits);
    enableFairParsing(server, observer);
    this.listener = new Listener(server, { allowHalfOpen: true, backlog: ADMIN_BACKLOG });
    this.#connections = new Connections(server, limits, observer, { evictsAfterResponse: true });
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
    response.once("close", () => (connection.unsentResponses -= 1));
    if (++connection.unsentResponses > this.#options.limits.maxPipelinedRequests) {
      // Stop parsing, because a connection with a backlog cannot be evicted and delays all others.
      connection.isClosing = connection.isMalformed = true;
      rejectRequest(request, response, overloadedResponse(new OverloadedError("pipeline")));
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
    const ctx = new RequestContext(request, response, this.#requestDeps);
    // Unlike the other routes, a scan names its bucket in the query.
    const bucket = /^\/v1\/scan\?(?:[^&]*&)*bucket=([^&]{1,765})/.exec(request.url ?? "")?.[1];
    if (bucket !== undefined) addAuditDetails(response, { bucket });
    let principal: Principal;
    try {
      principal = this.#auth.requireAdministrator(request);
      // This ensures that a console user replaces only the values that the page displayed.
      const guards = ["x-dynamo-context", "if-match", "if-none-match"];
      if (!isSafeMethod(ctx.method) && guards.every((name) => request.headers[name] === undefined))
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

const CONSOLE_METHODS: ReadonlySet<string> = new Set(["GET", "HEAD", "PUT", "DELETE"]);

const PROBE_PATHS: ReadonlySet<string> = new Set([LIVENESS_PATH, READINESS_PATH, METRICS_PATH]);
const TLS_REQUIRED = new HttpError(
  403,
  "tls_required",
  `this plaintext listener serves only ${[...PROBE_PATHS].join(", ")}: use the TLS admin port`,
);

const MAX_BOOTSTRAP_BODY_BYTES = 64 * 1024;

function createAdminApp(options: AdminServerOptions, auth: AdminAuth): Express {
  const { status, admin, ringChanges, metrics, observer } = options;
  const app = createApp({ versioned: [ACCESS_PATH] });
  addProbes(app, status);
  // Public resources have their own concurrency limit, so unauthenticated clients cannot lock out
  // administrators.
  app.use(["/console", "/openapi.json", METRICS_PATH], limitConcurrentReads());
  addConsole(app);
  addOpenApi(app, adminDocument);
  addMetrics(app, metrics);
  const [clusterLimit, defaultLimit] = [
    limitConcurrentReads(MAX_CONCURRENT_CLUSTER_READS),
    limitConcurrentReads(),
  ];
  app.use(auth.protectApi, (request, response, next) =>
    (request.path === "/admin/v1/cluster" ? clusterLimit : defaultLimit)(request, response, next),
  );
  // These precede `?node=` forwarding. A Merkle root allows offline guessing of the values below it.
  app.use(
    "/admin/v1/replica",
    auth.requireReader((path) => toClientName(parseName(path)).bucket),
  );
  app.use(
    "/admin/v1/partitions",
    auth.requireReader(() => undefined),
  );
  addCluster(app, options.cluster);
  addStatusRoutes(app, status);
  app.use(
    "/admin/v1/preference-list",
    keyRoute((key, response) => sendResult(response, status.preferenceList(key) ?? NO_RING_ERROR)),
  );
  app.use(
    "/admin/v1/replica",
    keyRoute(async (key, response) => sendResult(response, await status.replica(key))),
  );
  app.post("/admin/v1/anti-entropy", requireNoBody, async (request, response) => {
    if (request.url === ANTI_ENTROPY_ALL) {
      addAuditDetails(response, { all: true });
      response.status(202).json({ nodes: await options.cluster.startAntiEntropy() });
      return;
    }
    const timeoutMs = parseTimeoutMs(request.url);
    // A disconnected client is indistinguishable from one that has only half-closed the connection. The
    // repair stops in both cases, because it could otherwise run for hours.
    const isWanted = (): boolean => !response.closed && !request.socket.readableEnded;
    if (timeoutMs !== undefined) sendResult(response, await admin.repair(timeoutMs, isWanted));
    else sendError(response, { status: 400, code: "invalid_query", message: INVALID_REPAIR_QUERY });
  });
  app.all("/admin/v1/anti-entropy", methodNotAllowed("POST"));
  app.post(
    "/admin/v1/ring/bootstrap",
    jsonBody(MAX_BOOTSTRAP_BODY_BYTES),
    async (request: Request, response: Response) => {
      const params = parseBootstrapParams(request.body);
      addAuditDetails(response, params);
      sendResult(response, await admin.bootstrapRing(params));
    },
  );
  app.all("/admin/v1/ring/bootstrap", methodNotAllowed("POST"));
  app.post("/admin/v1/stale-data/accept", requireNoBody, async (_request, response) => {
    sendResult(response, await admin.acceptStaleData());
  });
  app.all("/admin/v1/stale-data/accept", methodNotAllowed("POST"));
  addIdentity(app, admin);
  addPeerDial(app, admin);
  const ring = (): AdminRing | undefined => status.ring();
  addRingChangeRoutes(app, { changes: ringChanges, ring });
  addAccessRoutes(app, { access: options.access, requireAuth: auth.protectReads });
  addBucketRoutes(app, { changes: ringChanges, ring });
  app.get("/admin/v1/quotas", (_request, response) => sendResult(response, admin.quotas()));
  app.all("/admin/v1/quotas", methodNotAllowed("GET", "HEAD"));
  addErrorHandlers(app, (error, requestId) => observer.handlerFailed(error, requestId));
  return app;
}

function addIdentity(app: Express, admin: AdminServerOptions["admin"]): void {
  app.post(
    "/admin/v1/identity",
    jsonBody(MAX_IDENTITY_BODY_BYTES),
    (request: Request, response: Response) => {
      const id = parseNodeId(checkBody(AdoptedIdentity, request.body).id);
      addAuditDetails(response, { id });
      sendResult(response, admin.adoptIdentity(id));
    },
  );
  app.all("/admin/v1/identity", methodNotAllowed("POST"));
}

const MAX_IDENTITY_BODY_BYTES = 1_024;

function addPeerDial(app: Express, admin: AdminServerOptions["admin"]): void {
  app.post("/admin/v1/peers/dial", jsonBody(MAX_DIAL_BODY_BYTES), (request: Request, response: Response) => {
    const { addresses } = checkBody(PeerAddresses, request.body);
    addAuditDetails(response, { addresses });
    for (const [index, address] of addresses.entries())
      if (!admin.dialPeer(address)) throw invalidBody(`addresses[${index}]: expected host:port`);
    response.json({ addresses });
  });
  app.all("/admin/v1/peers/dial", methodNotAllowed("POST"));
}

const MAX_DIAL_BODY_BYTES = 64 * 1024;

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

const NOT_FORWARDABLE =
  "the `node` parameter is supported only for status, members, history and replica: send this request " +
  "to that node directly";

/**
 * Adds the cluster view and `?node=` forwarding, so that access to one admin port is enough to inspect every
 * node.
 */
function addCluster(app: Express, cluster: AdminServerOptions["cluster"]): void {
  app.use("/admin/v1", async (request: Request, response: Response, next: NextFunction) => {
    const [, path = "", node] = /^\/([^?]*)\?node=([\w.~-]{1,128})$/.exec(request.url) ?? [];
    if (node === undefined || !isSafeMethod(request.method)) next();
    else if (canForward(path)) sendResult(response, await cluster.query(node, path));
    else sendError(response, { status: 400, code: "invalid_query", message: NOT_FORWARDABLE });
  });
  app.get("/admin/v1/cluster", async (request, response) => {
    const query = /\?.*$/.exec(request.url)?.[0] ?? "";
    if (query === "" || query === "?owners=true") response.json(await cluster.read({ owners: query !== "" }));
    else
      sendError(response, {
        status: 400,
        code: "invalid_query",
        message: "the only supported query is owners=true",
      });
  });
  app.all("/admin/v1/cluster", methodNotAllowed("GET", "HEAD"));
}

function addStatusRoutes(app: Express, status: AdminServerOptions["status"]): void {
  app.get("/admin/v1/status", (_request, response) => {
    response.json(status.status());
  });
  app.get("/admin/v1/members", (_request, response) => {
    response.json(status.members());
  });
  app.get("/admin/v1/history", (_request, response) => {
    response.json(status.history());
  });
  app.get("/admin/v1/ring", (_request, response) => {
    const ring = status.ring();
    if (ring !== undefined) response.json(ring);
    else sendError(response, { ...NO_RING_ERROR, status: 404 });
  });
  app.get("/admin/v1/partitions", async (_request, response) => {
    sendResult(response, await status.partitions());
  });
  for (const name of ["status", "members", "history", "ring", "partitions"])
    app.all(`/admin/v1/${name}`, methodNotAllowed("GET", "HEAD"));
}

/**
 * Buckets and keys are arbitrary bytes, so they are parsed from the raw request target instead of by Express.
 */
function keyRoute(handle: (key: BucketKey, response: Response) => void | Promise<void>) {
  return async (request: Request, response: Response): Promise<void> => {
    if (request.method !== "GET" && request.method !== "HEAD") {
      methodNotAllowed("GET", "HEAD")(request, response);
      return;
    }
    await handle(parseName(request.url.slice(1)), response);
  };
}

const REPAIR_TIMEOUT_MS = 60_000;
const MAX_REPAIR_TIMEOUT_MS = 3_600_000;
const INVALID_REPAIR_QUERY = `the query must be all=true, or timeout_ms with an integer from 1 to ${MAX_REPAIR_TIMEOUT_MS}`;

/** Returns undefined if the query is invalid. */
function parseTimeoutMs(url: string): number | undefined {
  const queryStart = url.indexOf("?");
  if (queryStart === -1) return REPAIR_TIMEOUT_MS;
  const timeoutMs = Number(/^timeout_ms=(\d{1,7})$/.exec(url.slice(queryStart + 1))?.[1] ?? 0);
  return timeoutMs >= 1 && timeoutMs <= MAX_REPAIR_TIMEOUT_MS ? timeoutMs : undefined;
}

/**
 * Requests for the cluster view share one snapshot and all wait while a node is unresponsive, so they have a
 * separate, higher limit.
 */
const MAX_CONCURRENT_CLUSTER_READS = 128;
