import { request as httpsRequest, type RequestOptions } from "node:https";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { KubeConfig } from "@kubernetes/client-node";

/**
 * A minimal JSON client for the Kubernetes API server, with keep-alive connections. The Kubernetes library
 * supplies only credentials, TLS and proxy settings. Importing just its config module would save no memory, because
 * that loads all API classes too.
 *
 * The library's API classes are not used because they open a TLS connection per request, have no timeout, and
 * convert timestamps to objects, which a server-side apply would send back altered. Here every request has a
 * deadline and objects are left exactly as the API server sent them.
 */

export interface ApiRequest {
  readonly method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** Includes the query string, e.g. "/api/v1/pods?limit=500". */
  readonly path: string;
  readonly body?: unknown;
  readonly contentType?: string;
  readonly timeoutMs?: number;
}

const REQUEST_TIMEOUT_MS = 15_000;
const MAX_RESPONSE_BYTES = 64 * 1024 * 1024;

/** The API server rejected a request or, with status 0, could not be reached. */
export class ApiError extends Error {
  readonly status: number;

  constructor(message: string, { status, cause }: { readonly status: number; readonly cause?: unknown }) {
    super(message, { cause });
    this.name = "ApiError";
    this.status = status;
  }
}

export function isNotFound(error: unknown): boolean {
  return error instanceof ApiError && error.status === 404;
}

export function isConflict(error: unknown): boolean {
  return error instanceof ApiError && error.status === 409;
}

/**
 * Whether the error is 400 Bad Request, 403 Forbidden (a quota or policy) or 422 Invalid, or the 500 with which
 * server-side apply rejects an unknown field or a duplicate name.
 */
export function isRejected(error: unknown): error is ApiError {
  if (!(error instanceof ApiError)) return false;
  return (
    [400, 403, 422].includes(error.status) || error.message.includes("failed to create typed patch object")
  );
}

export class ApiConnection {
  readonly #config: KubeConfig;
  /** Number of requests sent, by method, for metrics. */
  readonly requestCounts = new Map<string, number>();

  constructor(config: KubeConfig) {
    this.#config = config;
    reuseAgents(config);
  }

  /** Resolves with the parsed response body. Rejects with ApiError. */
  async json<T>(request: ApiRequest): Promise<T> {
    return JSON.parse(await this.text(request)) as T;
  }

  /** Resolves with the response body. Rejects with ApiError. */
  async text(request: ApiRequest): Promise<string> {
    return readBody(await this.open({ ...request, timeoutMs: request.timeoutMs ?? REQUEST_TIMEOUT_MS }));
  }

  /** Resolves as soon as the response headers arrive, so the body can be streamed. Rejects with ApiError. */
  async open({
    method,
    path,
    body,
    contentType = "application/json",
    timeoutMs,
  }: ApiRequest): Promise<IncomingMessage> {
    this.requestCounts.set(method, (this.requestCounts.get(method) ?? 0) + 1);
    const server = this.#config.getCurrentCluster()?.server;
    if (server === undefined) {
      throw new ApiError(
        "no API server is configured. Set KUBECONFIG or run the operator inside a Kubernetes cluster",
        { status: 0 },
      );
    }
    const url = new URL(server.replace(/\/$/, "") + path);
    const options: RequestOptions = {};
    await this.#config.applyToHTTPSOptions(options);
    const payload = body === undefined ? undefined : Buffer.from(JSON.stringify(body));
    const headers = {
      ...options.headers,
      accept: "application/json",
      "user-agent": "dynamokv-operator",
      ...(payload === undefined ? {} : { "content-type": contentType, "content-length": payload.length }),
    };
    const response = await sendRequest(url, { ...options, method, headers }, payload, timeoutMs);
    const status = response.statusCode ?? 0;
    if (status < 300) return response;
    throw toApiError(status, await readBody(response), `${method} ${path}`);
  }
}

function sendRequest(
  url: URL,
  options: RequestOptions,
  payload: Buffer | undefined,
  timeoutMs: number | undefined,
): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const description = `${options.method} ${url.pathname}`;
    const send = url.protocol === "https:" ? httpsRequest : httpRequest;
    const outgoing = send(url, options, (response) => {
      if (timeoutMs !== undefined) response.once("close", () => clearTimeout(timer));
      else clearTimeout(timer);
      resolve(response);
    });
    // A streamed body has no deadline, but the headers must still arrive in time.
    const timer = setTimeout(
      () => outgoing.destroy(new Error(`request timed out after ${timeoutMs ?? REQUEST_TIMEOUT_MS} ms`)),
      timeoutMs ?? REQUEST_TIMEOUT_MS,
    );
    outgoing.once("error", (cause) => {
      clearTimeout(timer);
      reject(
        new ApiError(`${description}: cannot reach the API server: ${cause.message}`, { status: 0, cause }),
      );
    });
    outgoing.end(payload);
  });
}

async function readBody(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  try {
    for await (const chunk of response as AsyncIterable<Buffer>) {
      bytes += chunk.length;
      if (bytes > MAX_RESPONSE_BYTES) throw new Error(`the body exceeds ${MAX_RESPONSE_BYTES} bytes`);
      chunks.push(chunk);
    }
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ApiError(`failed to read the API server's response: ${reason}`, { status: 0, cause });
  }
  return Buffer.concat(chunks).toString("utf8");
}

function toApiError(status: number, text: string, request: string): ApiError {
  let message = text.slice(0, 1_000);
  try {
    const parsed = JSON.parse(text) as { message?: unknown };
    if (typeof parsed.message === "string") message = parsed.message;
  } catch {
    // Not JSON, such as a proxy's error page. Use the raw text as the message.
  }
  return new ApiError(`${request}: ${status} ${message}`, { status });
}

/**
 * The library's agent closes its connection after each request, and keeps the certificates that it was created
 * with, even after the files have changed. This patches it to use one keep-alive agent per set of credentials.
 */
function reuseAgents(config: KubeConfig): void {
  type CreateAgent = (cluster: unknown, options: Record<string, unknown>) => unknown;
  const inner = config as unknown as { createAgent: CreateAgent; agentCache: Map<string, unknown> };
  const create = inner.createAgent.bind(config);
  let previous: string | undefined;
  inner.createAgent = (cluster, options) => {
    const credentials = JSON.stringify(
      [options["ca"], options["cert"], options["key"], options["servername"]].map(String),
    );
    if (credentials !== previous) inner.agentCache.clear();
    previous = credentials;
    // Each watch occupies a connection, so a limit on active ones would starve all other requests.
    return create(cluster, { ...options, keepAlive: true, maxFreeSockets: 16 });
  };
}

/**
 * Loads the file named by KUBECONFIG, falling back to the home directory and then the pod's ServiceAccount.
 */
export function loadKubeConfig(): KubeConfig {
  const config = new KubeConfig();
  config.loadFromDefault();
  return config;
}
