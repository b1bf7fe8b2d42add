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

/** Retries `call` with backoff for up to RETRY_TIMEOUT_MS while its errors are transient. It must be idempotent. */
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
