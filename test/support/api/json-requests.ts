import { setTimeout as pause } from "node:timers/promises";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { until } from "../until.ts";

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
  return toJsonResponse(response, await response.text());
}

export function toJsonResponse(response: Pick<Response, "status" | "headers">, text: string): JsonResponse {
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

/** The HTTP API of a cluster, in real or virtual time. */
export interface JsonNodes {
  /** Like `sendJson`. Nodes are numbered from 0. */
  send(node: number, method: string, target: string, parts?: RequestParts): Promise<JsonResponse>;
  nowMs(): number;
  /** Resolves when the cluster time of every running node is this far beyond `nowMs`. */
  wait(ms: number): Promise<void>;
}

export function realNodes(nodes: readonly (LocalNode & { readonly isRunning?: boolean })[]): JsonNodes {
  return {
    send: (node, ...request) => sendJson(nodes[node]!, ...request),
    nowMs: Date.now,
    async wait(ms) {
      const untilMs = Date.now() + ms;
      await pause(ms);
      for (const node of nodes.filter(({ isRunning }) => isRunning !== false))
        await until(
          async () => toMs(((await sendJson(node, "GET", "time")).json as { time: string }).time) > untilMs,
        );
    },
  };
}
