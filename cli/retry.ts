import { randomUUID } from "node:crypto";
import { nextAttempt } from "../client/attempts.ts";
import { type BatchOperation, type BatchOptions, type BatchResult, withRequestId } from "../client/batch.ts";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";
import { backoffMs, defaultRetryLimits, pause } from "../client/retry.ts";
import type { CliIo } from "./io.ts";
import { scaled } from "./timeout-scale.ts";

/** Retries for long-running commands, which must outlast a restart of a node or a short outage of S3. */

/** How long a call is retried after its first failure. */
const RETRY_TIMEOUT_MS = 60_000;
const LIMITS = { ...defaultRetryLimits, minBackoffMs: 100, maxBackoffMs: 5_000 };

interface RetryOptions {
  readonly signal?: AbortSignal;
  /** Default: a retriable DynamoError. */
  readonly isTransient?: (error: unknown) => boolean;
  readonly onFirstRetry?: (error: Error) => void;
}

/** Retries `call` with backoff for up to RETRY_TIMEOUT_MS while its errors are transient. It must not write a key. */
export async function withRetries<T>(
  call: () => Promise<T>,
  { signal, isTransient = isRetriable, onFirstRetry }: RetryOptions = {},
): Promise<T> {
  let deadlineMs: number | undefined;
  for (let retry = 0; ; retry++) {
    try {
      return await call();
    } catch (error) {
      deadlineMs ??= performance.now() + scaled(RETRY_TIMEOUT_MS);
      if (!isTransient(error) || signal?.aborted === true || performance.now() >= deadlineMs) throw error;
      if (retry === 0) onFirstRetry?.(error as Error);
      const retryAfterMs = error instanceof DynamoError ? error.retryAfterMs : undefined;
      await pause(Math.max(retryAfterMs ?? 0, backoffMs(retry, LIMITS, Math.random)), signal);
    }
  }
}

/** The options that mark several calls of the client as attempts of the same write. */
export interface Attempt {
  readonly requestId: string;
  readonly attempt: number;
  readonly firstSentMs?: number | undefined;
}

/** As long as the attempt number is 1, each try gets a new stamp. */
function attemptAfter(previous: Attempt, error: unknown): Attempt {
  if (!(error instanceof DynamoError)) return previous;
  const attempt = nextAttempt(previous.attempt, error);
  return attempt === previous.attempt ? previous : { ...previous, attempt, firstSentMs: error.firstSentMs };
}

/**
 * Like `withRetries`, for a write. All attempts share one request ID, because a delayed attempt with its own ID could
 * undo a later write. From 50 seconds after the first attempt that may have been applied, the nodes can end the retries
 * with outcome_unknown.
 */
export function retryWrite<T>(write: (attempt: Attempt) => Promise<T>): Promise<T> {
  let attempt: Attempt = { requestId: randomUUID(), attempt: 1 };
  return withRetries(() =>
    write(attempt).catch((error: unknown) => {
      attempt = attemptAfter(attempt, error);
      throw error;
    }),
  );
}

/**
 * Like `retryWrite`, for a batch. It resends each operation until that succeeds or its error `isResult`. Rejects if no
 * operation completes for a minute, or if one is refused. The operations share their 50 seconds.
 */
export async function retryBatch(
  client: DynamoClient,
  operations: readonly BatchOperation[],
  {
    isResult,
    requestId = randomUUID(),
    ...options
  }: BatchOptions & { readonly isResult?: (error: DynamoError) => boolean } = {},
): Promise<Map<BatchOperation, BatchResult>> {
  const completed = new Map<BatchOperation, BatchResult>();
  let attempt: Attempt = { requestId, attempt: 1 };
  while (completed.size < operations.length)
    await withRetries(async () => {
      const pending = operations.filter((operation) => !completed.has(operation));
      const batch = pending.map((each) =>
        withRequestId(each, `${attempt.requestId}.${operations.indexOf(each)}`),
      );
      const results = await client.batch(batch, { ...options, ...attempt }).catch((error: unknown) => {
        attempt = attemptAfter(attempt, error);
        throw error;
      });
      attempt = attemptAfter(attempt, results.find(({ error }) => error?.maybeApplied)?.error);
      for (const [i, result] of results.entries())
        if (result.error === undefined || isResult?.(result.error)) completed.set(pending[i]!, result);
      if (!pending.some((operation) => completed.has(operation))) throw results[0]!.error!;
    });
  return completed;
}

function isRetriable(error: unknown): boolean {
  return error instanceof DynamoError && error.retriable;
}

/**
 * Retries a command's first request, because a network policy may admit a new pod only after some seconds.
 * Reports the wait, since the address may also be wrong.
 */
export function awaitCluster<T>(call: () => Promise<T>, io: CliIo): Promise<T> {
  const onFirstRetry = ({ message }: Error): void =>
    io.err(`Waiting up to ${scaled(RETRY_TIMEOUT_MS) / 1_000} s for the cluster: ${message}\n`);
  return withRetries(call, { onFirstRetry });
}
