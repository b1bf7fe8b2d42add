import type { DynamoNode } from "../../../node/core/node.ts";
import { isRejection } from "../../../node/core/requests/admission.ts";
import type { Caller, Request, Result } from "../../../node/core/requests/operations.ts";
import type { CoverageMarks } from "../coverage-marks.ts";
import type { EventLoop } from "../../support/virtual/world/event-loop.ts";
import { userNamed } from "../../support/virtual/world/execute.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";

/**
 * Checks admission control. To the other checkers, a rejection is an error that promises no effect
 * ("rejected_write_applied"), and the wait for a slot counts toward the deadline ("deadline_missed").
 */

/** Longer than a node holds memory for a peer's request, or a slot after its response. */
const RELEASE_LIMIT_MS = 65_000;

/** Attributes every third request to a second user, so that users compete for the slots. */
export function observeAdmission({ executor }: DynamoNode, marks: CoverageMarks): void {
  const execute = executor.execute.bind(executor);
  let count = 0;
  executor.execute = async <R extends Request>(request: R, caller: Caller): Promise<Result<R["op"]>> => {
    const result = await execute(request, { ...caller, principal: userNamed(++count % 3 === 0 ? "b" : "a") });
    if (isRejection(result))
      marks.hit(
        result.reason === "queue_timeout" ? "request timed out in a queue" : "request found a full queue",
      );
    return result;
  };
}

/** I19. Sends a copy of some puts and deletes as another request, whose client leaves as soon as it has started. */
export function abandonWrites({ executor }: DynamoNode, report: (detail: string) => void): void {
  const execute = executor.execute.bind(executor);
  let count = 0;
  executor.execute = <R extends Request>(request: R, caller: Caller): Promise<Result<R["op"]>> => {
    const result = execute(request, caller);
    const write: Request = request;
    if ((write.op === "put" || write.op === "delete") && ++count % 16 === 0) {
      let checks = 0;
      const leaving = { ...caller, reservation: undefined, isGone: () => checks++ > 0 };
      void execute({ ...write, requestId: "abandoned" }, leaving).then(({ kind }) => {
        if (kind !== "failed") report(`a copy of ${write.op} ${write.requestId} succeeded without a client`);
      });
    }
    return result;
  };
}

/** I18. Call it when the faults have ended and the clients have stopped. */
export async function findLeak(
  hosts: readonly SimulatedHost[],
  loop: EventLoop,
): Promise<string | undefined> {
  for (const host of hosts) {
    const isIdle = (): boolean => host.node?.admission.isIdle !== false;
    if (!isIdle()) await loop.runUntil(loop.nowMs + RELEASE_LIMIT_MS, isIdle);
    if (!isIdle()) return `${host.id.slice(-2)} is not idle: ${JSON.stringify(host.node!.admission.load())}`;
  }
  return undefined;
}
