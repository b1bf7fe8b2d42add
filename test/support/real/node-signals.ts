import type { LocalNode } from "../../../cli/local/layout.ts";
import { runningPid } from "../../../cli/local/process.ts";

/**
 * Sends signals to the nodes of a local cluster. A PID is used only after checking that it belongs to that
 * node.
 */
const MAX_EXIT_MS = 30_000;
const POLL_MS = 10;

/** Signals all nodes within one event loop iteration. Throws if any of them is not running. */
export async function signalNodes(nodes: readonly LocalNode[], signal: NodeJS.Signals): Promise<void> {
  const pids = await Promise.all(nodes.map(runningPid));
  const running = pids.map((pid, i) => {
    if (pid === undefined)
      throw new Error(`node ${nodes[i]!.index} is not running; see ${nodes[i]!.logFile}`);
    return pid;
  });
  for (const pid of running) process.kill(pid, signal);
}

/** Signals all nodes and resolves when their processes have exited. */
export async function terminateNodes(
  nodes: readonly LocalNode[],
  signal: "SIGKILL" | "SIGTERM",
): Promise<void> {
  await signalNodes(nodes, signal);
  const deadlineMs = performance.now() + MAX_EXIT_MS;
  for (const node of nodes) {
    while ((await runningPid(node)) !== undefined) {
      if (performance.now() > deadlineMs)
        throw new Error(`node ${node.index} is still running after ${signal}`);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
}
