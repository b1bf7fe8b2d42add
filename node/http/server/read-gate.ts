import type { NextFunction, Request, Response } from "express";
import { whenOver } from "./answer-end.ts";
import { sendError } from "./express-conventions.ts";

/**
 * Limits how many documents about the node, its members and its ring are read at once. Everyone may ask for
 * them, and they keep the event loop busy. Keys and values have their own admission (admission.ts), but wait
 * for the same event loop. A read counts until its answer has left and the turn of the event loop is over.
 * This matters because most are answered within their turn.
 */
export const READS_AT_ONCE_MAX = 16;

export function readGate(
  readsMax = READS_AT_ONCE_MAX,
): (request: Request, response: Response, next: NextFunction) => void {
  const message = `this node answers at most ${readsMax} such reads at once: retry, or ask another node`;
  let reads = 0;
  return (request, response, next) => {
    if (request.method !== "GET" && request.method !== "HEAD") {
      next();
    } else if (reads >= readsMax) {
      sendError(response, { status: 503, code: "overloaded", message });
    } else {
      reads += 1;
      whenOver(response, () => setImmediate(() => (reads -= 1)));
      next();
    }
  };
}
