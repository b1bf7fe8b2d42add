import { TTL_SECONDS_MAX } from "../../contract/http-headers.ts";
import type { AskedTimeToLive, RequestOptions } from "../../core/coordinator/requests.ts";
import { BadRequest, type BadRequestCode } from "../server/bad-request.ts";

/**
 * The query of a key-value request: r, w, pr, pw, timeout_ms, ttl_s, max_age_s, modified_ms. Each comes at
 * most once, and each is a plain decimal integer. An unknown name is refused, because a misspelt `w=3` that
 * is ignored is a durability bug. The coordinator checks whether a quorum fits N, and whether the value can
 * live as long as asked: N and the settings of the bucket are in the ring.
 */
export interface KvQuery {
  readonly options: RequestOptions;
  readonly timeToLive: AskedTimeToLive;
  /** When the value of a put was first written. */
  readonly modifiedMs?: number | undefined;
}

const noQuery: KvQuery = {
  options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined },
  timeToLive: {},
};

/** No ring has more replicas. See RingParameters. */
const QUORUM_MAX = 7;

type Writable<T> = { -readonly [K in keyof T]: T[K] };

/** A timeout beyond `timeoutMsMax` is cut to it. */
export function parseKvQuery(query: string, timeoutMsMax: number): KvQuery | BadRequest {
  if (query === "") return noQuery;
  const options: Writable<RequestOptions> = { ...noQuery.options };
  const timeToLive: Writable<AskedTimeToLive> = {};
  let modifiedMs: number | undefined;
  for (const part of query.split("&")) {
    const equals = part.indexOf("=");
    const name = equals === -1 ? part : part.slice(0, equals);
    const text = equals === -1 ? "" : part.slice(equals + 1);
    if (name === "ttl_s" || name === "max_age_s") {
      const field = name === "ttl_s" ? "ttlMs" : "maxAgeMs";
      if (timeToLive[field] !== undefined)
        return new BadRequest(400, "invalid_ttl", `${name} is given twice`);
      const seconds = parseInteger(text);
      if (seconds === undefined || seconds > TTL_SECONDS_MAX)
        return new BadRequest(400, "invalid_ttl", `${name} is not an integer from 0 to ${TTL_SECONDS_MAX}`);
      timeToLive[field] = 1_000 * seconds;
      continue;
    }
    if (name === "modified_ms") {
      if (modifiedMs !== undefined || !parseInteger(text)) return BAD_MODIFIED;
      modifiedMs = Number(text);
      continue;
    }
    const field = fieldOf(name);
    if (field === undefined) {
      const known = "r, w, pr, pw, timeout_ms, ttl_s, max_age_s, modified_ms";
      return new BadRequest(
        400,
        "invalid_query",
        `unknown query parameter ${quoted(name)}; known are ${known}`,
      );
    }
    const code: BadRequestCode = field === "timeoutMs" ? "invalid_timeout" : "invalid_quorum";
    if (options[field] !== undefined) return new BadRequest(400, code, `${name} is given twice`);
    const value = parseInteger(text);
    if (value === undefined || value < 1 || (field !== "timeoutMs" && value > QUORUM_MAX)) {
      const range =
        field === "timeoutMs"
          ? "a whole number of milliseconds from 1"
          : `an integer from 1 to ${QUORUM_MAX}`;
      return new BadRequest(400, code, `${name} is not ${range}`);
    }
    options[field] = field === "timeoutMs" ? Math.min(value, timeoutMsMax) : value;
  }
  return { options, timeToLive, modifiedMs };
}

const BAD_MODIFIED = new BadRequest(
  400,
  "invalid_query",
  "modified_ms is not one time, in milliseconds since 1970",
);

/** The timeout in a target that was not checked yet: enough to refuse it. Undefined if it gives none. */
export function timeoutIn(target: string): number | undefined {
  const found = TIMEOUT.exec(target);
  return found === null ? undefined : Number(found[1]);
}

const TIMEOUT = /[?&]timeout_ms=(\d+)/;

function fieldOf(name: string): keyof RequestOptions | undefined {
  switch (name) {
    case "r":
    case "w":
    case "pr":
    case "pw":
      return name;
    case "timeout_ms":
      return "timeoutMs";
    default:
      return undefined;
  }
}

/** Only digits: no sign, space or exponent. At most 15 of them, so that the number is exact. */
export function parseInteger(text: string): number | undefined {
  return /^[0-9]{1,15}$/.test(text) ? Number(text) : undefined;
}

function quoted(name: string): string {
  return JSON.stringify(name.slice(0, 40));
}
