import type { ErrorBody } from "../../common/api/admin.ts";
import {
  buildRequest,
  type RouteArguments,
  type RouteName,
  type RouteResponse,
} from "../../common/api/routes.ts";

/** The console's client for the admin API of the node that served the page. */

/** Set by the node, because it depends on the node's timeouts. */
const TIMEOUT_MS = Number(document.body.dataset["timeoutMs"]);
/** The sessionStorage key of the Authorization header, which therefore lasts as long as the tab. */
const STORAGE_KEY = "dynamokv-sign-in";

/** Moves a token from the URL to sessionStorage, so that it does not end up in the browser history. */
export function storeTokenFromUrl(): void {
  const token = /^#token=([\w.-]+)$/.exec(window.location.hash)?.[1];
  if (token === undefined) return;
  sessionStorage.setItem(STORAGE_KEY, `Bearer ${token}`);
  window.location.replace("#ring");
}

/** Stores the credentials if they belong to an administrator. Otherwise returns the reason. Never rejects. */
export async function signIn(user: string, password: string): Promise<string | undefined> {
  const authorization = `Basic ${btoa(String.fromCodePoint(...new TextEncoder().encode(`${user}:${password}`)))}`;
  // Every administrator may read this resource, and nobody else.
  const init = {
    method: "HEAD",
    headers: { Authorization: authorization },
    signal: AbortSignal.timeout(TIMEOUT_MS),
  };
  const status = (await fetch(buildRequest("access").target, init).catch(() => undefined))?.status;
  if (status === 401) return "Invalid user name or password.";
  if (status === 403) return `${user} is not an administrator.`;
  if (status !== 200) return "This node is not responding. Try again.";
  sessionStorage.setItem(STORAGE_KEY, authorization);
  return undefined;
}

export function signOut(): void {
  sessionStorage.removeItem(STORAGE_KEY);
  window.location.reload();
}

export function isSignedIn(): boolean {
  return sessionStorage.getItem(STORAGE_KEY) !== null;
}

export interface ApiError {
  readonly error: string;
  /** 0 if there was no response. */
  readonly status: number;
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
  return request(buildRequest("top", { seconds }).target, { method: "GET" }, TIMEOUT_MS + 1_000 * seconds);
}

/** Replaces the values that the context covers, or deletes them if `value` is omitted. A document has no context. */
export function replaceKey(
  path: string,
  context: string | undefined,
  value?: { readonly text: string; readonly contentType: string },
): Promise<object | ApiError> {
  const contextHeader = context === undefined ? {} : { "X-Dynamo-Context": context };
  if (value === undefined) return request(path, { method: "DELETE", headers: contextHeader });
  const headers = { ...contextHeader, "Content-Type": value.contentType };
  return request(path, { method: "PUT", headers, body: value.text });
}

interface RequestOptions {
  readonly method: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

async function request<T>(
  path: string,
  { headers, ...options }: RequestOptions,
  timeoutMs = TIMEOUT_MS,
): Promise<T | ApiError> {
  const authorization = sessionStorage.getItem(STORAGE_KEY);
  const authHeader = authorization === null ? {} : { Authorization: authorization };
  try {
    const signal = AbortSignal.timeout(timeoutMs);
    const response = await fetch(path, { ...options, headers: { ...headers, ...authHeader }, signal });
    const body = (response.status === 204 ? {} : await response.json()) as T | ErrorBody;
    if (response.ok) return body as T;
    // The user may have signed in since this request was sent.
    if (response.status === 401 && authorization !== null) sessionStorage.removeItem(STORAGE_KEY);
    return { error: (body as ErrorBody).error.message, status: response.status };
  } catch (error) {
    const isTimeout = error instanceof DOMException && error.name === "TimeoutError";
    const cause = isTimeout ? `did not respond within ${timeoutMs / 1_000} s` : "is not responding";
    const effect =
      options.method === "GET" ? "" : " The change may still have been made; check before you repeat it.";
    return { error: `This node ${cause}.${effect}`, status: 0 };
  }
}
