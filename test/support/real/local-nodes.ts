/** Helpers for sending requests to the nodes of a local cluster and for inspecting their processes. */
import { readFileSync } from "node:fs";
import { expect } from "chai";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { eventually } from "../until.ts";

interface KeyResponse {
  readonly status: number;
  readonly context: string | null;
  readonly body: string;
}

export async function sendRequest(
  node: LocalNode,
  key: string,
  init: { method?: string; body?: string; context?: string } = {},
): Promise<KeyResponse> {
  const { method = "GET", body, context } = init;
  const response = await fetch(`http://${node.client}/v1/kv/demo/${key}`, {
    method,
    ...(body === undefined ? {} : { body }),
    headers: {
      "Content-Type": "text/plain",
      ...(context === undefined ? {} : { "X-Dynamo-Context": context }),
    },
  });
  return {
    status: response.status,
    context: response.headers.get("x-dynamo-context"),
    body: await response.text(),
  };
}

/** The status of a request for a key. `as` is "user:password", or empty for an anonymous request. */
export async function statusAt(
  { client }: LocalNode,
  { method = "GET", bucket = "carts-1", as = "" } = {},
): Promise<number> {
  const headers: Record<string, string> = as === "" ? {} : { Authorization: `Basic ${btoa(as)}` };
  const body = method === "PUT" ? "v" : null;
  const response = await fetch(`http://${client}/v1/kv/${bucket}/a`, { method, headers, body });
  await response.arrayBuffer();
  return response.status;
}

export async function untilStatus(nodes: readonly LocalNode[], expected: number, as = ""): Promise<void> {
  for (const node of nodes)
    await eventually(async () => expect(await statusAt(node, { as }), node.name).to.equal(expected));
}

export function pidOf(node: LocalNode): number {
  return Number(readFileSync(node.pidFile, "utf8"));
}

/** A process that has exited may remain as a zombie with an empty command line until init reaps it. */
export function hasExited(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch {
    return true;
  }
  return process.platform === "linux" && readFileSync(`/proc/${pid}/cmdline`, "utf8") === "";
}
