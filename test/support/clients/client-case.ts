import { readFileSync } from "node:fs";
import type { DeleteRangeOptions, DocumentOptions, RangeOptions } from "../../../client/options.ts";
import type { JsonObject } from "../../../client/value.ts";

/** One test case from `cases.json`. Each client has a runner for these cases in its own language. */
export interface ClientCase {
  readonly name: string;
  /** Appended to the name of the bucket, to select its kind. */
  readonly suffix?: ".doc" | ".lww";
  /** The endpoints that the client uses. Defaults to all nodes. */
  readonly at?: Exclude<keyof Addresses, "cluster">;
  /** Kills one of the three nodes while the steps run. */
  readonly killsANode?: true;
  readonly steps: readonly Step[];
}

export interface Addresses {
  readonly cluster: readonly string[];
  /** Nothing listens at these addresses. */
  readonly closed: readonly string[];
  /** These accept requests but never respond. */
  readonly silent: readonly string[];
}

export interface Step {
  /**
   * "put", "delete" and "batchPut" write an entry, and "putKey" and "deleteKey" write by name. "update" adds items
   * to a list, "replace" is an update that returns `value`, and "change" one that applies `function`. "lease"
   * acquires the lease of the key without waiting, and expects a higher token than that of the lease saved as `from`, on
   * which "release" and "awaitLoss" act. "rewrite" gives a value a new ETag, like an extension whose response was lost.
   * In "takeTurns", four workers hold a lease `count` times in all, and each must get half of its share. "abortLease"
   * interrupts an acquisition once the key "KEY sent" exists: by closing its client if `value` is "close".
   */
  readonly do:
    | "get"
    | "put"
    | "putKey"
    | "putBlind"
    | "batchPut"
    | "document"
    | "delete"
    | "deleteKey"
    | "renew"
    | "update"
    | "replace"
    | "change"
    | "rewrite"
    | "lease"
    | "takeTurns"
    | "abortLease"
    | "release"
    | "awaitLoss"
    | "sleep"
    | "entries"
    | "keys"
    | "batch"
    | "range"
    | "watchRange"
    | "failWatches"
    | "deleteRange";
  /** For a `keys` step, this is the prefix. */
  readonly key?: Content;
  /** Selects an item of the key. A batch with this field puts items instead of keys. */
  readonly sort?: Content;
  readonly range?: Pick<
    RangeOptions & DeleteRangeOptions,
    "from" | "to" | "prefix" | "after" | "reverse" | "limit" | "all"
  >;
  /** The sort keys that a range is expected to return, in order. The step's entry is the last of them. */
  readonly sorts?: readonly Content[];
  /** How many items a range is expected to return or delete, or how many watches run until their first error. */
  readonly count?: number;
  /** Whether the first result of a range watch is expected to be cut short. */
  readonly truncated?: true;
  readonly value?: Content;
  /** Each is written as a newcomer to that language would. "slip" changes a list, and returns a number. */
  readonly function?: "increment" | "identity" | "slip";
  /** The expected `value` of the returned entry. */
  readonly hasValue?: Content;
  /** The saved entry whose ETag the returned one is expected to have. */
  readonly hasEtagOf?: string;
  /**
   * A method of a document with its arguments, and the expected result. For `read` and `watch` that is the first
   * value.
   */
  readonly call?: readonly [
    method:
      | "get"
      | "read"
      | "watch"
      | "put"
      | "delete"
      | "set"
      | "unset"
      | "increment"
      | "take"
      | "add"
      | "remove"
      | "apply",
    ...args: unknown[],
  ];
  readonly returns?: unknown;
  /** Options of the handle of a document, or for "replace", of the bucket. */
  readonly handle?: Pick<DocumentOptions, "ifExists" | "ttlSeconds" | "maxAgeSeconds">;
  /** Repeats the previous step's failed write, with the request ID and the time from its error. */
  readonly retries?: true;
  /** Further options of a get, a put, a delete, an update or the method of a document, by their names in Node.js. */
  readonly options?: Readonly<Record<string, unknown>>;
  /** Passes the ETag of the entry with this name as `ifMatch`. */
  readonly ifMatch?: string;
  /** The TTL of a put, a renewal or a lease, or the duration of a sleep, in seconds. */
  readonly ttl?: number;
  readonly maxAge?: number;
  readonly contentType?: string;
  /** The expected content type of the returned entry's only value. */
  readonly hasType?: string;
  /** Which times of the only value are expected to be exactly those of the entry saved as "before". */
  readonly keeps?: readonly ("expires" | "renewableUntil")[];
  /** The expected seconds from the write of the only value to its expiry and to its limit for renewals, if it has one. */
  readonly lives?: readonly [ttl: number, maxAge: number | null];
  /** Whether the values of the returned entry are expected to have an expiry time. */
  readonly expires?: boolean;
  /**
   * The number of items ("0", "1" and so on) that an update adds sequentially. A batch puts each under its
   * own key.
   */
  readonly items?: number;
  /** Adds the items concurrently instead. */
  readonly concurrent?: true;
  /** Saves the returned entry under this name. */
  readonly as?: string;
  /** The name of the saved entry to put or delete. Defaults to the entry from the previous step. */
  readonly from?: string;
  /** The expected values of the returned entry, or the expected keys, in any order. */
  readonly shows?: readonly Content[];
  /** The saved entry whose ETag the error is expected to have. */
  readonly failsWithEtagOf?: string;
  /** The expected error code. */
  readonly fails?: string;
  readonly maybeApplied?: true;
}

/** Text, bytes, JSON, a string of the given length, or a JSON array with the given number of items. */
export type Content =
  | string
  | { readonly hex: string }
  | { readonly json: JsonObject | number }
  | { readonly long: number }
  | { readonly items: number };

/** The input of a runner. */
export interface CaseJob extends Pick<ClientCase, "steps"> {
  readonly bucket: string;
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
}

/** Runs test cases with one client library. `run` rejects if a step does not have the expected result. */
export interface ClientRunner {
  readonly language: string;
  run(job: CaseJob): Promise<void>;
  close(): void;
}

export function loadClientCases(): readonly ClientCase[] {
  const file = new URL("cases.json", import.meta.url);
  return JSON.parse(readFileSync(file, "utf8")) as readonly ClientCase[];
}
