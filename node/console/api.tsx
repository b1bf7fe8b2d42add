import type { ErrorBody } from "../../common/api/admin.ts";
import {
  buildRequest,
  type RouteArguments,
  type RouteName,
  type RouteResponse,
} from "../../common/api/routes.ts";
import { type Credentials, endSession, session } from "./session.tsx";

/** The console's client for the admin API of the node that served the page. */

/** Set by the node, because it depends on the node's timeouts. */
const TIMEOUT_MS = Number(document.body.dataset["timeoutMs"]);

export interface ApiError {
  readonly error: string;
  /** 0 if there was no response. */
  readonly status: number;
  /** The code in the node's response, if there was one. */
  readonly code?: string;
  /** Whether a change may have been made despite the error. */
  readonly maybeApplied: boolean;
}

/** Sends a GET to the key-value API, and parses the JSON response. Never rejects. */
export function apiGet<T extends object>(path: string): Promise<T | ApiError> {
  return request(path, { method: "GET" });
}

/** Calls a route of the admin API. Never rejects. */
export function callAdmin<Name extends RouteName>(
  name: Name,
  ...[params]: RouteArguments<Name>
): Promise<RouteResponse<Name> | ApiError> {
  const { target, ...options } = buildRequest(name, params as object | undefined);
  const headers = options.body === undefined ? {} : { "Content-Type": "application/json" };
  return request(target, { ...options, headers });
}

/** Has the nodes count their requests for this long. Never rejects. */
export function fetchTop(seconds: number): Promise<RouteResponse<"top"> | ApiError> {
  return request(buildRequest("top", { seconds }).target, {
    method: "GET",
    timeoutMs: TIMEOUT_MS + 1_000 * seconds,
  });
}

/** Every administrator may read the users and their permissions, and nobody else. Never rejects. */
export function fetchAccessAs(credentials: Credentials): Promise<RouteResponse<"access"> | ApiError> {
  return request(buildRequest("access").target, { method: "GET", credentials });
}

export interface Write {
  readonly method: "PUT" | "POST" | "DELETE";
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array<ArrayBuffer>;
}

/** Sends a write to the key-value API. Never rejects. */
export function apiWrite(path: string, write: Write): Promise<object | ApiError> {
  return request(path, write);
}

/** For requests and ring changes. `crypto.randomUUID` does not exist on a page that another machine serves without TLS. */
export function randomId(): string {
  return `console-${crypto.getRandomValues(new Uint32Array(3)).join("-")}`;
}

interface RequestOptions {
  readonly method: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array<ArrayBuffer>;
  readonly timeoutMs?: number;
  /** Defaults to the session's. */
  readonly credentials?: Credentials;
}

async function request<T>(
  path: string,
  { headers, timeoutMs = TIMEOUT_MS, credentials = session.value.credentials, ...options }: RequestOptions,
): Promise<T | ApiError> {
  const authHeader = credentials === undefined ? {} : { Authorization: credentials.authorization };
  try {
    const signal = AbortSignal.timeout(timeoutMs);
    const response = await fetch(path, { ...options, headers: { ...headers, ...authHeader }, signal });
    const body = (response.status === 204 ? {} : await response.json()) as T | ErrorBody;
    if (response.ok) return body as T;
    if (response.status === 401 && credentials !== undefined) endSession(credentials);
    const { message, code, maybeApplied } = (body as ErrorBody).error;
    return { ...failure(message, response.status, maybeApplied === true), code };
  } catch (error) {
    const isTimeout = error instanceof DOMException && error.name === "TimeoutError";
    const cause = isTimeout ? `did not respond within ${timeoutMs / 1_000} s` : "is not responding";
    return failure(`This node ${cause}.`, 0, options.method !== "GET");
  }
}

function failure(message: string, status: number, maybeApplied: boolean): ApiError {
  const error = maybeApplied
    ? `${message.replace(/\.$/, "")}. The change may still have been made; check before you repeat it.`
    : message;
  return { error, status, maybeApplied };
}
