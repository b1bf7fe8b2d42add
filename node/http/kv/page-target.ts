import type { PageRequest } from "../../core/coordinator/requests.ts";
import { endOfShare } from "../../core/ring/position.ts";
import { BadRequest } from "../server/bad-request.ts";
import { parseInteger, parseKvQuery } from "./kv-query.ts";
import { decodeBucket, decodePrefix } from "./kv-target.ts";

/**
 * The two requests for one page of a scan: `GET /v1/scan` shows records, and `GET /v1/kv/{bucket}` lists the
 * keys of a bucket.
 */
export type PageTarget = Omit<PageRequest, "footprint">;

const LIMIT_DEFAULT = 1_000;
const LIMIT_MAX = 10_000;
const LIMIT_WITH_VALUES_MAX = 1_000;
const SEGMENTS_MAX = 1_024;

const LIST_PARAMETERS = ["prefix", "limit", "after", "r", "timeout_ms"] as const;
const SCAN_PARAMETERS = [
  "bucket",
  "limit",
  "values",
  "after",
  "segment",
  "segments",
  "r",
  "timeout_ms",
] as const;
type Parameter = (typeof LIST_PARAMETERS)[number] | (typeof SCAN_PARAMETERS)[number];

const PAGE = /^\/v1\/(?:scan|kv\/([^/?]+))(?:\?(.*))?$/;

export function isPageRequest({
  method,
  url = "",
}: {
  method?: string | undefined;
  url?: string | undefined;
}): boolean {
  return (method === "GET" || method === "HEAD") && PAGE.test(url);
}

/** `target` must be that of a page request. A timeout beyond `timeoutMsMax` is cut to it. */
export function parsePageTarget(target: string, timeoutMsMax: number): PageTarget | BadRequest {
  const [, bucket, query = ""] = PAGE.exec(target)!;
  const given = parametersOf(query, bucket === undefined ? SCAN_PARAMETERS : LIST_PARAMETERS);
  if (given instanceof BadRequest) return given;
  const text = (name: Parameter): string | undefined => given.get(name);
  const ofCore = (["r", "timeout_ms"] as const).filter((name) => given.has(name));
  const core = parseKvQuery(ofCore.map((name) => `${name}=${text(name)}`).join("&"), timeoutMsMax);
  if (core instanceof BadRequest) return core;
  const name = bucket ?? text("bucket");
  const named = name === undefined ? undefined : decodeBucket(name);
  if (named instanceof BadRequest) return named;
  const prefix = decodePrefix(text("prefix") ?? "");
  if (prefix instanceof BadRequest) return prefix;
  const values = text("values") ?? "true";
  if (values !== "true" && values !== "false") return invalid("values is neither true nor false");
  const shows = bucket !== undefined ? "keys" : values === "true" ? "records" : "outlines";
  const limit = numberIn(given, "limit", { most: shows === "records" ? LIMIT_WITH_VALUES_MAX : LIMIT_MAX });
  if (limit instanceof BadRequest) return limit;
  const place = placeOf(given);
  if (place instanceof BadRequest) return place;
  const { options } = core;
  return { bucket: named, prefix, ...place, limit: limit ?? LIMIT_DEFAULT, shows, options };
}

/** As sent, by name. A misspelt name is refused: it would change what is listed. */
function parametersOf(query: string, known: readonly Parameter[]): Map<Parameter, string> | BadRequest {
  const given = new Map<Parameter, string>();
  for (const part of query === "" ? [] : query.split("&")) {
    const equals = part.indexOf("=");
    const text = equals === -1 ? part : part.slice(0, equals);
    const name = known.find((each) => each === text);
    if (name === undefined)
      return invalid(
        `unknown query parameter ${JSON.stringify(text.slice(0, 40))}; known are ${known.join(", ")}`,
      );
    if (given.has(name)) return invalid(`${name} is given twice`);
    const value = equals === -1 ? "" : part.slice(equals + 1);
    // Forms write a space like this, paths a plus.
    if (value.includes("+")) return invalid(`${name} has a +: write %20 for a space, or %2B for a plus`);
    given.set(name, value);
  }
  return given;
}

function placeOf(given: ReadonlyMap<Parameter, string>): Pick<PageRequest, "after" | "segment"> | BadRequest {
  const of = numberIn(given, "segments", { most: SEGMENTS_MAX });
  if (of instanceof BadRequest) return of;
  if ((of === undefined) !== !given.has("segment")) return invalid("segment and segments need each other");
  const index = numberIn(given, "segment", { least: 0, most: (of ?? 1) - 1 });
  if (index instanceof BadRequest) return index;
  const segment = of === undefined || index === undefined ? undefined : { index, of };
  const token = given.get("after");
  if (token === undefined) return { after: undefined, segment };
  if (!TOKEN.test(token)) return invalid("after is not the `next` of an earlier page");
  const after = Buffer.from(token, "hex");
  if (segment !== undefined && !isIn(segment, after))
    return invalid("after is the `next` of another segment");
  return { after, segment };
}

function isIn({ index, of }: NonNullable<PageRequest["segment"]>, position: Buffer): boolean {
  return position.compare(endOfShare(index - 1, of)) > 0 && position.compare(endOfShare(index, of)) <= 0;
}

const TOKEN = /^[0-9a-f]{32}$/;

function numberIn(
  given: ReadonlyMap<Parameter, string>,
  name: Parameter,
  { least = 1, most }: { least?: number; most: number },
): number | BadRequest | undefined {
  const text = given.get(name);
  if (text === undefined) return undefined;
  const value = parseInteger(text);
  if (value !== undefined && value >= least && value <= most) return value;
  return invalid(`${name} is not an integer from ${least} to ${most}`);
}

function invalid(message: string): BadRequest {
  return new BadRequest(400, "invalid_query", message);
}
