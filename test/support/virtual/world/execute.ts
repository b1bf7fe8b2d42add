import type { DynamoNode } from "../../../../node/core/node.ts";
import type { Caller, Request, Result } from "../../../../node/core/requests/operations.ts";

/** A user who has every permission. */
export const userNamed = (name: string): Caller["principal"] => ({ name, hasPermission: () => true });

/** The ports of admission control for a node that uses no CPU time and logs no requests. */
export const UNMONITORED = { busyMs: () => 0, monitor: { finished: () => {} } };

/** Sends a request into a node as a listener would, by default for an anonymous client. */
export function execute<R extends Request>(
  node: Pick<DynamoNode, "executor">,
  request: R,
  caller: Partial<Caller> = {},
): Promise<Result<R["op"]>> {
  const bytes = request.op === "put" ? request.value.length : 0;
  return node.executor.execute(request, { principal: userNamed(""), bytes, ...caller });
}
