import type { BucketSettings } from "../ring/bucket-settings.ts";
import { failure } from "./request-plan.ts";
import type { AskedTimeToLive, Failure, TimeToLive } from "./requests.ts";

/**
 * How long the value of a put lives; undefined: for ever. What the request does not say comes from its
 * bucket. A default never contradicts the request: it gives way to what the request says. For `marginMs`, see
 * `ClusterClock.ttlMarginMs`.
 */
export function timeToLiveOf(
  asked: AskedTimeToLive | undefined,
  settings: BucketSettings | undefined,
  marginMs = 0,
): TimeToLive | undefined | Failure {
  const defaultMs = 1_000 * (settings?.ttlSeconds ?? 0);
  const ttlMs = asked?.ttlMs ?? Math.min(defaultMs, asked?.maxAgeMs ?? Infinity);
  if (asked?.maxAgeMs !== undefined && (ttlMs === 0 || asked.maxAgeMs < ttlMs)) return invalid;
  if (ttlMs === 0) return undefined;
  const maxAgeMs = asked?.maxAgeMs ?? Math.max(ttlMs, 1_000 * (settings?.maxAgeSeconds ?? 0));
  return { ttlMs: ttlMs + marginMs, maxAgeMs: maxAgeMs + marginMs };
}

/** 0 means for ever. */
export function ttlMsOf(askedMs: number | undefined, settings: BucketSettings | undefined): number {
  return askedMs ?? 1_000 * (settings?.ttlSeconds ?? 0);
}

const invalid = failure(
  "invalid_ttl",
  "max_age_s is from 1 on, and not less than ttl_s, which must be from 1 on too: here or in the bucket's settings",
);
export const ttlMissing = failure(
  "invalid_ttl",
  "a PATCH needs a ttl_s from 1 on, given here or set for the bucket",
);
