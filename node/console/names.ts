/** The names of buckets, keys and items. They can hold any bytes, so the console keeps them percent-encoded. */

/** A key, or with `sort` one of its items. */
export interface KeyName {
  readonly bucket: string;
  readonly key: string;
  readonly sort?: string | undefined;
}

/** Decodes a name for display. A name that is not valid UTF-8 stays percent-encoded. */
export function decodeName(escaped: string): string {
  try {
    return decodeURIComponent(escaped);
  } catch {
    return escaped;
  }
}

/** Encodes a name from the node or from the address bar as `encodeURIComponent` would, so that equal names compare equal. */
export function normalizeName(escaped: string): string {
  return escaped.replaceAll(/%[\da-f]{2}|./gisu, (part) =>
    /^%[89a-f]/i.test(part) ? part.toUpperCase() : encodeURIComponent(decodeName(part)),
  );
}

/** `{bucket}/{key}` or `{bucket}/{key}/{sort}`. */
export function joinName({ bucket, key, sort }: KeyName): string {
  return sort === undefined ? `${bucket}/${key}` : `${bucket}/${key}/${sort}`;
}

export function apiPath(name: KeyName): string {
  return `/v1/${name.sort === undefined ? "kv" : "items"}/${joinName(name)}`;
}

/** Browsers resolve `.` and `..` as segments of the path, even when they are percent-encoded. */
export function isRequestable({ bucket, key, sort }: KeyName): boolean {
  return ![bucket, key, sort].some((name) => name === "." || name === "..");
}
