import { setTimeout as pause } from "node:timers/promises";
import type { PageOutcome, PageRequest } from "../core/coordinator/types.ts";

/**
 * Lets scans with values give way to the other clients of this node. A page is work for all its owners at
 * once, and delays the requests that meet it. So pages are short while there are such clients, and few of
 * their requests meet one. Without other clients, a scan has its full speed.
 *
 * The rest comes before the answer. So it holds for every client, also for one that changes nodes.
 */
export interface ScanPaceParts {
  readonly read: (request: PageRequest) => Promise<PageOutcome>;
  /** When the latest read or write of a key came in. */
  readonly latestRequestMs: () => number;
  /** For requests that name no timeout. */
  readonly requestTimeoutMs: number;
}

/** A node counts as used for this long after a request. */
const USED_MS = 1_000;
/** Shorter pages are hardly cheaper (docs/explanation/benchmarks.md#backups). */
const RECORDS_WHILE_USED = 50;
/** One request in twenty meets a page. A busy node takes longer for a page, and so rests longer. */
const REST_FACTOR = 19;
/** So a scan goes on under any load. */
const REST_MS_MAX = 500;
/** Of the time that the client still waits. The answer has yet to travel. */
const REST_SHARE_MAX = 1 / 4;

export async function pacedPage(
  request: PageRequest,
  { read, latestRequestMs, requestTimeoutMs }: ScanPaceParts,
  time: { nowMs(): number; rest(ms: number): Promise<unknown> } = realTime,
): Promise<PageOutcome> {
  // People wait for lists and counts.
  if (request.shows !== "records") return read(request);
  const beganMs = time.nowMs();
  const isUsed = beganMs - latestRequestMs() < USED_MS;
  const page = await read(
    isUsed ? { ...request, limit: Math.min(request.limit, RECORDS_WHILE_USED) } : request,
  );
  if (page.kind === "failed" || page.next === undefined || latestRequestMs() < beganMs) return page;
  const tookMs = time.nowMs() - beganMs;
  const leftMs = Math.max(0, (request.options.timeoutMs ?? requestTimeoutMs) - tookMs);
  await time.rest(Math.min(REST_FACTOR * tookMs, REST_MS_MAX, REST_SHARE_MAX * leftMs));
  return page;
}

const realTime = { nowMs: (): number => performance.now(), rest: pause };
