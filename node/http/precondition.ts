import type { IncomingMessage } from "node:http";
import { CONTEXT_HEADER } from "../../common/api/http.ts";
import type { Precondition } from "../core/coordinator/types.ts";
import { NO_ENTITY_TAG } from "../core/version/context.ts";
import { unsupportedPrecondition } from "./errors.ts";
import { consistentUnsupported, type KvQuery } from "./params.ts";
import { isSafeMethod } from "./request.ts";

/**
 * Conditional requests on a key or item (RFC 9110, section 13). Every combination that cannot be served as asked
 * is refused, here or by `checkSupported`.
 */

type Head = Pick<IncomingMessage, "method" | "headers">;

/** The conditional headers that `parsePrecondition` evaluates for this method. */
export function conditionalHeaders(method: string | undefined): readonly ("If-Match" | "If-None-Match")[] {
  if (method === "PUT" || method === "POST") return ["If-Match", "If-None-Match"];
  return method === "DELETE" ? ["If-Match"] : [];
}

/**
 * Returns the condition of a write, if it has one, and validates `consistent` too. Call `checkSupported` first.
 *
 * @throws HttpError 400 precondition_unsupported
 */
export function parsePrecondition({ method = "", headers }: Head, query: KvQuery): Precondition | undefined {
  if (isSafeMethod(method)) {
    if (query.isConsistent === true) checkCompatible("a consistent read", headers, query);
    return undefined;
  }
  if (query.isConsistent === true) throw consistentUnsupported();
  const { "if-match": ifMatch, "if-none-match": ifNoneMatch } = headers;
  if (ifMatch === undefined && ifNoneMatch === undefined) return undefined;
  checkCompatible("a conditional write", headers, query);
  if (ifMatch === undefined) {
    if (ifNoneMatch === "*") return { kind: "absent" };
    throw unsupportedPrecondition("on a write, If-None-Match must be *; to compare an ETag, use If-Match");
  }
  if (ifNoneMatch !== undefined) throw unsupportedPrecondition("send either If-Match or If-None-Match");
  return ifMatch === "*" ? { kind: "present" } : { kind: "matches", etags: parseEtags(ifMatch) };
}

function checkCompatible(subject: string, headers: Head["headers"], query: KvQuery): void {
  const { r, w, pr, pw } = query.options;
  if ((r ?? w ?? pr ?? pw) !== undefined)
    throw unsupportedPrecondition(
      `${subject} takes no r, w, pr or pw: it always uses a majority of the owners`,
    );
  if (headers["x-dynamo-context"] !== undefined)
    throw unsupportedPrecondition(`${subject} takes no ${CONTEXT_HEADER}: it covers all of the key's values`);
  if (query.waitMs !== undefined) throw unsupportedPrecondition(`${subject} takes no wait_ms`);
  if (query.modifiedMs !== undefined) throw unsupportedPrecondition(`${subject} takes no modified_ms`);
}

/**
 * Removes what a proxy appends to the ETag of a response that it compresses. Apache and Caddy do so, and pass the altered
 * tag on when the client sends it back.
 */
export function withoutEncodingSuffixes(header: string): string {
  return header.replaceAll(/--?(?:gzip|br|zstd|deflate)"/g, '"');
}

const MAX_ETAGS = 16;
/** Proxies add and remove "W/", so it is ignored. No tag of ours has a comma or is nearly this long. */
const ETAG = /^(?:W\/)?"([\x21\x23-\x7e]{0,128})"$/;
/** The forms of `entityTag`: no value, the dot of one, or the hash of several. */
const ISSUED_TAG = new RegExp(`^(?:${NO_ENTITY_TAG}|[0-9a-f]{16}#\\d+\\.\\d+|[0-9a-f]{32})$`);

/** Returns the tags without their quotes. Duplicate headers have been joined with a comma. */
function parseEtags(header: string): string[] {
  const etags = withoutEncodingSuffixes(header)
    .split(",")
    .map((each) => ETAG.exec(each.trim())?.[1]);
  if (etags.length > MAX_ETAGS || !etags.every((etag) => etag !== undefined))
    throw unsupportedPrecondition(
      `If-Match must be *, or up to ${MAX_ETAGS} ETags as responses have them, including their quotes`,
    );
  // Refuse tags that no node issues. After a 412, the client would read again, get another altered tag, and loop forever.
  if (!etags.some((etag) => ISSUED_TAG.test(etag)))
    throw unsupportedPrecondition(
      `If-Match has "${etags[0]}", which is not the ETag of a key or item. Send that of a get or a write; if you did, ` +
        "a proxy has altered it, and must be told to leave ETags alone",
    );
  return etags;
}
