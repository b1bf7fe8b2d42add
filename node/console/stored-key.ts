/**
 * The answers of `GET /v1/kv/…` that the page shows (docs/reference/http-api.md). Names in them are written
 * as in a path.
 */
export interface KeyPage {
  readonly keys: readonly string[];
  /** Which part of the store the walk has passed, from 0 to 1. */
  readonly scanned: number;
  /** Missing at the end. */
  readonly next?: string;
}

export interface StoredKey {
  /** A write with it replaces exactly these siblings. */
  readonly context: string;
  readonly siblings: readonly SiblingJson[];
}

export interface SiblingJson {
  /** Base64. */
  readonly value: string;
  /** Missing if the value is no UTF-8. */
  readonly text?: string;
  readonly contentType: string;
  readonly modified: string;
  readonly expires?: string;
}

/** For people. A name that is no UTF-8 stays as it is written in a path. */
export function nameShown(escaped: string): string {
  try {
    return decodeURIComponent(escaped);
  } catch {
    return escaped;
  }
}
