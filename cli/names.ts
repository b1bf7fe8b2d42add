import { InvalidArgumentError } from "commander";
import { pathSegment } from "../client/http.ts";
import type { BucketKey, Name } from "../client/options.ts";

/** Selects and prints the names of keys, which are text or bytes. */

/** Parses the argument of an option that limits a write to some keys. An unset shell variable must not lift the limit. */
export function parsePrefix(text: string): string {
  if (text === "")
    throw new InvalidArgumentError("The prefix is empty. To select all keys, omit the option.");
  if (text.endsWith("*")) throw new InvalidArgumentError("A prefix is not a pattern. Omit the *.");
  return text;
}

export function startsWith(name: Name, prefix: Name): boolean {
  const [bytes, start] = [Buffer.from(name), Buffer.from(prefix)];
  return Buffer.compare(bytes.subarray(0, start.length), start) === 0;
}

/** `bucket/key` or `bucket/key/sort`, on one line. A part is quoted if it could be misread. */
export function formatName({ bucket, key, sort }: BucketKey): string {
  const format = (part: Name): string => {
    if (part.length === 0) return '""';
    if (typeof part !== "string") return pathSegment(part, "key");
    return /[\s"/%\p{Control}]/u.test(part) ? JSON.stringify(part) : part;
  };
  return [bucket, key, ...(sort === undefined ? [] : [sort])].map(format).join("/");
}

/** Quotes and escapes a name if it has a control character, such as a newline. */
export function onOneLine(name: string): string {
  return /\p{Control}/u.test(name) ? JSON.stringify(name) : name;
}

/** Percent-encodes the parts, which preserves every byte. */
export function nameToJson({ bucket, key, sort }: BucketKey): Record<keyof BucketKey, string | undefined> {
  return {
    bucket: pathSegment(bucket, "bucket"),
    key: pathSegment(key, "key"),
    sort: sort === undefined ? undefined : pathSegment(sort, "sort key"),
  };
}
