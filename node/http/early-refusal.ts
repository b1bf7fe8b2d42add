import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { errorHeaders, SHED_MESSAGES } from "./errors.ts";
import { DRAINED_BYTES_MAX, type ShedReason } from "./limits.ts";
import { hasBody } from "./request.ts";

/**
 * Refuses a request while the node accepts none of its kind. Almost nothing of the request is read for this,
 * because the cost matters. At twice the capacity, every second request ends here, and its cost is taken from
 * those that are served. The answer equals any other 503 (errors.ts), but most of its text is ready.
 */
export interface EarlyAnswer {
  /** Flat name-value pairs. */
  readonly headers: string[];
  readonly text: string;
}

/** `givenId`: the client's request id, checked. Undefined if it sent none. */
export function earlyAnswer(reason: ShedReason, givenId: string | undefined): EarlyAnswer {
  const requestId = givenId ?? randomUUID();
  const { before, after } = TEXTS[reason];
  const text = before + (givenId === undefined ? `"${requestId}"` : JSON.stringify(givenId)) + after;
  return { headers: errorHeaders({ status: 503 }, requestId, text), text };
}

/** Whether Node may read and drop the rest of the body: cheaper for both sides than a new connection. */
export function hasSmallBody(request: Pick<IncomingMessage, "headers">): boolean {
  return !hasBody(request) || Number(request.headers["content-length"] ?? Infinity) <= DRAINED_BYTES_MAX;
}

const TEXTS = Object.fromEntries(
  Object.entries(SHED_MESSAGES).map(([reason, message]) => [
    reason,
    {
      before: `{"error":{"code":"overloaded","message":${JSON.stringify(message)},"requestId":`,
      after: `,"maybeApplied":false}}`,
    },
  ]),
) as Readonly<Record<ShedReason, { before: string; after: string }>>;
