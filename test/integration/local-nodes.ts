/** Requests to the nodes of a local cluster, and their processes. */
import { readFileSync } from "node:fs";
import type { LocalNode } from "../../cli/local/layout.ts";

interface Spoken {
  readonly status: number;
  readonly context: string | null;
  readonly body: string;
}

export async function ask(
  node: LocalNode,
  key: string,
  init: { method?: string; body?: string; context?: string } = {},
): Promise<Spoken> {
  const { method = "GET", body, context } = init;
  const answer = await fetch(`http://${node.client}/v1/kv/demo/${key}`, {
    method,
    ...(body === undefined ? {} : { body }),
    headers: {
      "Content-Type": "text/plain",
      ...(context === undefined ? {} : { "X-Dynamo-Context": context }),
    },
  });
  return {
    status: answer.status,
    context: answer.headers.get("x-dynamo-context"),
    body: await answer.text(),
  };
}

export function pidOf(node: LocalNode): number {
  return Number(readFileSync(node.pidFile, "utf8"));
}

/** An ended process may stay as a zombie without a command line, until init removes it. */
export function hasEnded(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch {
    return true;
  }
  return process.platform === "linux" && readFileSync(`/proc/${pid}/cmdline`, "utf8") === "";
}
