import type { ErrorBody } from "../../common/api/admin.ts";

const TIMEOUT_MS = 5_000;
/** Lasts as long as the tab. */
const STORED_AS = "dynamokv-sign-in";

/** Takes a sign-in out of the address, where it would stay in the history. */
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
  /** 0 if there was no answer. */
  readonly status: number;
}

/** GETs JSON from the node that served this page. Never rejects. */
export function ask<T extends object>(path: string): Promise<T | Refused> {
  return request(path, { method: "GET" });
}

/** The same for what changes something. Without a body in the answer, the result is `{}`. */
export function act<T extends object>(path: string, body?: object): Promise<T | Refused> {
  if (body === undefined) return request(path, { method: "POST" });
  const headers = { "Content-Type": "application/json" };
  return request(path, { method: "POST", headers, body: JSON.stringify(body) });
}

/** Replaces the values that this context covers, or deletes them if there is no new one. */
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
