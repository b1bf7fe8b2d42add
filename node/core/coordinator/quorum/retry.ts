import { isPlausibleStamp, mayHaveDropped, type Stamp, type TrimTimes } from "../../version/request-log.ts";
import type { RequestError } from "../types.ts";
import { requestError } from "./plan.ts";

/** What puts, updates and conditional writes share in recognizing retries (docs/contributing/decisions/0002-one-write-one-dot.md). */

/** Returns an error unless a request that is not in the log is certainly new (version/request-log.ts). */
export function checkStamp(log: TrimTimes, stamp: Stamp, nowMs: number): RequestError | undefined {
  const { isRetry, firstSentMs } = stamp;
  if (mayHaveDropped(log, stamp) || (firstSentMs !== undefined && !isPlausibleStamp(firstSentMs, nowMs)))
    return isRetry ? outcomeUnknown : firstSentMs === undefined ? overtaken : stampRefused;
  return undefined;
}

const overtaken = requestError(
  "overloaded",
  "nothing was changed, because too many later requests for this key have overtaken this one, or a " +
    "node's clock was ahead: retry",
);

export const stampRefused = requestError(
  "stamp_refused",
  "this attempt changed nothing, because the time of the first attempt is too far from cluster time: correct the clock, " +
    "and send the request with a new time unless another attempt of it was sent",
);

export const outcomeUnknown: RequestError = {
  ...requestError(
    "outcome_unknown",
    "the request was not executed again, because the result of an earlier attempt is no longer known: " +
      "read the key to find out",
  ),
  maybeApplied: true,
};
