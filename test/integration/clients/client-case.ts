import { readFileSync } from "node:fs";
import type { JsonObject } from "../../../client/entry.ts";

/** One row of `cases.json`. Each client has a runner for these rows, in its own language. */
export interface ClientCase {
  readonly name: string;
  /** The addresses that the client asks. By default those of all nodes. */
  readonly at?: Exclude<keyof Addresses, "cluster">;
  /** One of the three nodes is killed while the steps run. */
  readonly killsANode?: true;
  readonly steps: readonly Step[];
}

export interface Addresses {
  readonly cluster: readonly string[];
  /** Nobody listens there. */
  readonly closed: readonly string[];
  /** Takes every request and never answers. */
  readonly silent: readonly string[];
}

export interface Step {
  readonly do: "get" | "put" | "putBlind" | "delete" | "deleteKey" | "renew" | "update" | "keys" | "batch";
  /** Of `keys`, the prefix. */
  readonly key?: Content;
  readonly value?: Content;
  /** Seconds, as in the query of the same name: of a put or a renewal. */
  readonly ttl?: number;
  readonly maxAge?: number;
  /** Whether the values of the returned entry expire. */
  readonly expires?: boolean;
  /**
   * How many items an update adds, one after another: "0", "1" and so on. A batch puts each under its own
   * key.
   */
  readonly items?: number;
  /** All of them at the same time instead. */
  readonly atOnce?: true;
  /** Keeps the entry that the step returns under this name. */
  readonly as?: string;
  /** The entry that is put or deleted. By default that of the previous step. */
  readonly from?: string;
  /** The values of the returned entry, or the keys that were found. In any order. */
  readonly shows?: readonly Content[];
  /** The code of the expected error. */
  readonly fails?: string;
  readonly maybeApplied?: true;
}

/** Text, bytes, JSON, a text of this length, or a JSON list with this number of items. */
export type Content =
  | string
  | { readonly hex: string }
  | { readonly json: JsonObject }
  | { readonly long: number }
  | { readonly items: number };

/** What a runner gets. */
export interface CaseOrder extends Pick<ClientCase, "steps"> {
  readonly bucket: string;
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
}

/** Rejects if a step does not end as its row says. */
export interface ClientRunner {
  readonly language: string;
  run(order: CaseOrder): Promise<void>;
  close(): void;
}

export function clientCases(): readonly ClientCase[] {
  const file = new URL("cases.json", import.meta.url);
  return JSON.parse(readFileSync(file, "utf8")) as readonly ClientCase[];
}
