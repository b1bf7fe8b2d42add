import { hash } from "node:crypto";
import type { Sibling } from "../../client/entry.ts";
import { DEFAULT_CONTENT_TYPE } from "../../common/api/http.ts";
import { toText } from "../../common/redis-elements.ts";

/** Redis values in the form in which the Redis port stores them (docs/redis.md), and their comparison. */

export type RedisType = "string" | "hash" | "set";

/** The most fields or members that the Redis port accepts. */
export const MAX_ELEMENTS = 2_000;

/** The most that DYNAMOKV_MAX_VALUE_BYTES can be. The nodes enforce their actual limit. */
export const MAX_VALUE_BYTES = 64 * 2 ** 20;

const COLLECTION_TYPE = "application/vnd.dynamokv.document+json";

export interface Content {
  readonly bytes: Uint8Array;
  readonly contentType: string;
  /** In cluster time. Infinity if the key has no TTL of its own. */
  readonly expiresMs: number;
}

/**
 * Sorts the elements, so that equal values have equal bytes.
 *
 * @param parts the string, the members, or each field's name and value
 */
export function encodeValue(type: RedisType, parts: readonly Buffer[]): Omit<Content, "expiresMs"> {
  if (type === "string") return { bytes: parts[0]!, contentType: DEFAULT_CONTENT_TYPE };
  const texts = parts.map(toText);
  const json = type === "set" ? JSON.stringify(texts.sort()) : encodeHash(texts);
  return { bytes: Buffer.from(json), contentType: COLLECTION_TYPE };
}

/** An object would put the names that are integers first. */
function encodeHash(texts: readonly string[]): string {
  const fields = new Map(texts.flatMap((name, i) => (i % 2 === 0 ? [[name, texts[i + 1]!] as const] : [])));
  const toField = (name: string): string => `${JSON.stringify(name)}:${JSON.stringify(fields.get(name))}`;
  return `{${[...fields.keys()].sort().map(toField).join()}}`;
}

/** A stored value as Redis clients see it. A maximum age 1 ms after the expiry marks the database's default TTL. */
export function storedContent({ bytes, contentType, expires, renewableUntil }: Sibling): Content {
  const hasOwnTtl = expires !== undefined && Number(renewableUntil) - Number(expires) !== 1;
  return { bytes, contentType, expiresMs: hasOwnTtl ? expires.getTime() : Infinity };
}

/** Stands for a value in comparisons. */
export interface Fingerprint {
  readonly digest: string;
  readonly expiresMs: number;
}

export function fingerprint({ bytes, contentType, expiresMs }: Content): Fingerprint {
  return {
    digest: `${Number(contentType === COLLECTION_TYPE)}${hash("sha256", bytes, "base64")}`,
    expiresMs,
  };
}

/** Two readings of one expiry time differ a little, because each is converted from the server's clock. */
export const EXPIRY_TOLERANCE_MS = 1_000;

export function isSame(left: Fingerprint, right: Fingerprint | undefined): boolean {
  return (
    left.digest === right?.digest &&
    (left.expiresMs === right.expiresMs || Math.abs(left.expiresMs - right.expiresMs) <= EXPIRY_TOLERANCE_MS)
  );
}
