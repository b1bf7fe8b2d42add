import type { AnswerQuestion } from "../../core/ports/transport.ts";
import { BadRequest } from "../server/bad-request.ts";
import { parseBucketAndKey } from "../kv/kv-target.ts";
import type { NodeStatus } from "./node-status.ts";
import { ownReport } from "./own-report.ts";

/**
 * The questions of the admin API that travel from the asked node to another one. Each has a short answer. All
 * but `COMPARE` only read. Their names are the paths below `/admin/v1/`, except the first two.
 */
export const REPORT_QUESTION = "report";
/** Begins to compare copies with all co-owners, and does not wait for the end. */
export const COMPARE = "compare";
const STATUS = "status";
const MEMBERS = "members";
const HISTORY = "history";
const REPLICA = "replica/";

/** True if `path`, below `/admin/v1/`, can be answered by another node for this one. */
export function canBePassed(path: string): boolean {
  return [STATUS, MEMBERS, HISTORY].includes(path) || path.startsWith(REPLICA);
}

/** Answers what other nodes were asked about this one. */
export function answersOf(
  status: Pick<NodeStatus, "status" | "members" | "history" | "replica">,
  compare: () => void,
): AnswerQuestion {
  return async (question) => {
    if (question === REPORT_QUESTION) return ownReport(status.status(), status.history());
    if (question === STATUS) return status.status();
    if (question === MEMBERS) return status.members();
    if (question === COMPARE) {
      compare();
      return {};
    }
    if (question === HISTORY) return status.history();
    if (!question.startsWith(REPLICA)) return undefined;
    const key = parseBucketAndKey(question.slice(REPLICA.length));
    return key instanceof BadRequest ? undefined : status.replica(key);
  };
}
