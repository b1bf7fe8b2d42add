import type { ErrorBody } from "../../common/api/admin.ts";

/** The console's client for the admin API of the node that served the page. */


const TIMEOUT_MS = 5_000;
/** The sessionStorage key of the console token, which therefore lasts as long as the tab. */
const STORED_AS = "dynamokv-sign-in";

/** Moves a token from the URL to sessionStorage, so that it does not end up in the browser history. */
export function keepSignIn(): void {
  const token = /^#token=([\w.-]+)$/.exec(window.location.hash)?.[1];
  if (token === undefined) return;
  sessionStorage.setItem(STORED_AS, token);
  window.location.replace("#data");
}

export function isSignedIn(): boolean {
  return sessionStorage.getItem(STORED_AS) !== null;
}

export interface Refused {
  readonly error: string;
  /** 0 if there was no response. */
  readonly status: number;
}

/** Sends a GET and parses the JSON response. Never rejects. */
export function ask<T extends object>(path: string): Promise<T | Refused> {
  return request(path, { method: "GET" });
}

/** Sends a POST. Never rejects. A response without a body yields `{}`. */
export function act<T extends object>(path: string, body?: object): Promise<T | Refused> {
  if (body === undefined) return request(path, { method: "POST" });
  const headers = { "Content-Type": "application/json" };
  return request(path, { method: "POST", headers, body: JSON.stringify(body) });
}

/** Replaces the values that the context covers, or deletes them if `value` is omitted. */
export function replaceKey(
  path: string,
  context: string,
  value?: { readonly text: string; readonly contentType: string },
): Promise<object | Refused> {
  const seen = { "X-Dynamo-Context": context };
  if (value === undefined) return request(path, { method: "DELETE", headers: seen });
  const headers = { ...seen, "Content-Type": value.contentType };
  return request(path, { method: "PUT", headers, body: value.text });
}

interface Sent {
  readonly method: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

async function request<T extends object>(path: string, { headers, ...sent }: Sent): Promise<T | Refused> {
  const token = sessionStorage.getItem(STORED_AS);
  const signedIn = token === null ? {} : { Authorization: `Bearer ${token}` };
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const answer = await fetch(path, { ...sent, headers: { ...headers, ...signedIn }, signal });
    const body = (answer.status === 204 ? {} : await answer.json()) as T | ErrorBody;
    if (answer.ok) return body as T;
    if (answer.status === 401) sessionStorage.removeItem(STORED_AS);
    return { error: (body as ErrorBody).error.message, status: answer.status };
  } catch {
    return { error: "This node does not answer. The page asks it again.", status: 0 };
  }
}
