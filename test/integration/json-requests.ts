import type { LocalNode } from "../../cli/local/layout.ts";

export interface RequestParts {
  /** Sent as JSON. */
  readonly body?: unknown;
  readonly headers?: Readonly<Record<string, string>>;
}

export interface JsonResponse {
  readonly status: number;
  readonly headers: Headers;
  /** Undefined if the body is empty. */
  readonly json: unknown;
  /** The request header that sends the response's context back, if it has one. */
  readonly context: Readonly<Record<string, string>>;
  /** The expiry and the end of the maximum age, as Unix time in milliseconds or Infinity. */
  readonly limits: readonly [expiresMs: number, renewableUntilMs: number];
}

/** Sends one request to keys that hold JSON, without the retries and conveniences of a client. `target` follows "/v1/". */
export async function sendJson(
  { client }: LocalNode,
  method: string,
  target: string,
  { body, headers }: RequestParts = {},
): Promise<JsonResponse> {
  const response = await fetch(`http://${client}/v1/${target}`, {
    method,
    headers: { "Content-Type": "application/json", ...headers },
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const text = await response.text();
  const timeOf = (name: string): number => toMs(response.headers.get(name) ?? undefined);
  const context = response.headers.get("X-Dynamo-Context");
  return {
    status: response.status,
    headers: response.headers,
    json: text === "" ? undefined : (JSON.parse(text) as unknown),
    context: context === null ? {} : { "X-Dynamo-Context": context },
    limits: [timeOf("X-Dynamo-Expires"), timeOf("X-Dynamo-Renewable-Until")],
  };
}

/** A time that a response omits is unlimited. */
export function toMs(time: string | undefined): number {
  return time === undefined ? Infinity : Date.parse(time);
}

export function attempt(requestId: string, n: number): Record<string, string> {
  return { "X-Dynamo-Request-Id": requestId, "X-Dynamo-Attempt": String(n) };
}
