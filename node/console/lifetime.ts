import { NO_MAX_AGE } from "../../common/api/http.ts";
import type { SiblingJson } from "./values.ts";

/** The expiry and the maximum age that a write gives its value. */

/** Whole seconds as the user has entered them. A field that is empty or omitted changes nothing. */
export interface Lifetime {
  readonly ttl?: string | undefined;
  readonly maxAge?: string | undefined;
}

/**
 * The query of a write that replaces these siblings. Unless the user has entered others, it preserves the expiry and
 * the maximum age of the sibling that lives longest, and a new key gets the bucket's defaults.
 */
export function expiryQuery(
  siblings: readonly SiblingJson[],
  { ttl = "", maxAge = "" }: Lifetime = {},
): string {
  const query = new URLSearchParams();
  const keepsExpiry = ttl === "" && siblings.length > 0;
  if (keepsExpiry) query.set("expires_ms", String(latestMs(siblings, ({ expires }) => expires)));
  else if (ttl !== "") query.set("ttl_s", ttl);
  const untilMs = renewableUntilMs(siblings);
  if (maxAge !== "") query.set("max_age_s", maxAge);
  else if (keepsExpiry || (Number(ttl) > 0 && untilMs < Date.parse(NO_MAX_AGE)))
    query.set("renewable_until_ms", String(untilMs));
  return query.size === 0 ? "" : `?${query.toString()}`;
}

/** Whether the maximum age that `expiryQuery` preserves would cut the entered TTL short. `nowMs` is cluster time. */
export function exceedsMaxAge(
  siblings: readonly SiblingJson[],
  { ttl = "", maxAge = "" }: Lifetime,
  nowMs: number,
): boolean {
  return Number(ttl) > 0 && maxAge === "" && nowMs + 1_000 * Number(ttl) > renewableUntilMs(siblings);
}

/** How long the siblings had left when they were written. Undefined if there are none, or one never expires. */
export function lifetimeOf(siblings: readonly SiblingJson[]): Lifetime | undefined {
  if (siblings.length === 0 || siblings.some(({ expires }) => expires === undefined)) return undefined;
  const writtenMs = latestMs(siblings, ({ modified }) => modified);
  const secondsUntil = (timeMs: number): string =>
    String(Math.max(1, Math.round((timeMs - writtenMs) / 1_000)));
  const untilMs = renewableUntilMs(siblings);
  return {
    ttl: secondsUntil(latestMs(siblings, ({ expires }) => expires)),
    maxAge: untilMs < Date.parse(NO_MAX_AGE) ? secondsUntil(untilMs) : undefined,
  };
}

function renewableUntilMs(siblings: readonly SiblingJson[]): number {
  return siblings.some(({ renewableUntil }) => renewableUntil !== undefined)
    ? latestMs(siblings, ({ expires, renewableUntil }) => renewableUntil ?? expires)
    : Date.parse(NO_MAX_AGE);
}

/** A missing time means never. */
function latestMs(
  siblings: readonly SiblingJson[],
  time: (sibling: SiblingJson) => string | undefined,
): number {
  return Math.max(...siblings.map((sibling) => Date.parse(time(sibling) ?? NO_MAX_AGE)));
}
