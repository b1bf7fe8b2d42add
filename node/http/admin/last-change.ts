import type { LastChange } from "../../../common/api/replicas.ts";
import { lastChangeMs } from "../../core/version/age.ts";
import { beforeErasure } from "../../core/version/erasure.ts";
import { visibleLifetimes } from "../../core/version/kind.ts";
import { MAX_CLOCK_SKEW_MS } from "../../core/version/lifetime.ts";
import { type KeyRecord, newestTimestamp } from "../../core/version/record.ts";

/** What has last happened to a record, at cluster time `nowMs`. */
export function describeLastChange(record: KeyRecord, nowMs: number): LastChange {
  const [changedMs, timestampMs] = [lastChangeMs(record), newestTimestamp(record)];
  const times = {
    time: new Date(changedMs).toISOString(),
    ...(timestampMs > 0 &&
      changedMs - timestampMs > MAX_CLOCK_SKEW_MS && { timestamp: new Date(timestampMs).toISOString() }),
  };
  if (visibleLifetimes(record, nowMs).length > 0) return { state: "written", ...times };
  const expired = visibleLifetimes({ ...record, ...beforeErasure(record) }, 0);
  if (expired.length === 0) return { state: "deleted", ...times };
  // A conditional request replaces the expiry time with one that is long ago.
  const expiredMs = Math.max(...expired.map(({ expiresAtMs }) => expiresAtMs));
  const isKnown = expiredMs >= timestampMs && expiredMs <= nowMs;
  return { state: "expired", ...times, ...(isKnown && { expired: new Date(expiredMs).toISOString() }) };
}
