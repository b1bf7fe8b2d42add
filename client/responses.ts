import {
  CONTENT_TYPE_DEFAULT,
  CONTEXT_HEADER,
  EXPIRES_HEADER,
  MODIFIED_HEADER,
  OWNERS_HEADER,
} from "../common/api/http.ts";
import { dateOf, type Entry, entryOf, nameOf, type OwnersResponded, Sibling, siblingOf } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import {
  type Answer,
  type Asked,
  errorOfAnswer,
  headerOf,
  isObject,
  parseJson,
  pathSegment,
  queryOf,
} from "./http.ts";
import type { CallOptions, KeysOptions, Name, Named, Page, ScanOptions } from "./options.ts";
import type { CallResult } from "./retry.ts";

/** Parses the responses to reads, and fetches the pages of scans and key listings. */


/**
 * The result of a read: one value (200), several (300) or none (404). A 404 counts only if it came from a
 * node; one from a proxy or the wrong port must never be mistaken for a missing key.
 */
export interface ReadAnswer {
  readonly siblings: readonly Sibling[];
  readonly context: string;
  readonly owners: OwnersResponded | undefined;
}

export function readAnswer(answer: Answer, asked: Asked): ReadAnswer {
  const context = headerOf(answer, CONTEXT_HEADER);
  const owners = ownersOf(headerOf(answer, OWNERS_HEADER));
  switch (answer.status) {
    case 200: {
      const contentType = headerOf(answer, "content-type") || CONTENT_TYPE_DEFAULT;
      const modified = dateOf(headerOf(answer, MODIFIED_HEADER));
      if (context === "") throw badAnswer("a value without a context", asked);
      const expires = dateOf(headerOf(answer, EXPIRES_HEADER));
      return {
        siblings: [new Sibling({ bytes: answer.body, contentType, modified, expires })],
        context,
        owners,
      };
    }
    case 300:
      return { siblings: siblingsOf(answer, asked), context, owners };
    default: {
      const error = errorOfAnswer(answer, asked);
      if (error.code !== "key_not_found") throw error;
      return { siblings: [], context, owners };
    }
  }
}

function ownersOf(header: string): OwnersResponded | undefined {
  const match = /^(\d+)\/(\d+)$/.exec(header);
  return match === null ? undefined : { answered: Number(match[1]), total: Number(match[2]) };
}

function siblingsOf(answer: Answer, asked: Asked): Sibling[] {
  const body = parseJson(answer.body);
  const list = isObject(body) ? body["siblings"] : undefined;
  if (!Array.isArray(list) || list.length < 2) throw badAnswer("300 without a list of siblings", asked);
  return list.map((item: unknown) => {
    const sibling = siblingOf(item);
    if (sibling === undefined) throw badAnswer("a sibling without value and contentType", asked);
    return sibling;
  });
}

function badAnswer(what: string, asked: Asked): DynamoError {
  return new DynamoError(
    `${asked.endpoint} answered ${what}: is it a DynamoKV node of a version that we know?`,
    {
      code: "invalid_response",
      requestId: asked.requestId,
      endpoint: asked.endpoint,
    },
  );
}

interface KeyPage extends Page<string | Uint8Array> {
  /** The fraction of the store scanned so far, from 0 to 1. */
  readonly scanned: number;
}

function readKeyPage(answer: Answer, asked: Asked): KeyPage {
  const { page, ...read } = readPage(answer, asked, { list: "keys", itemOf: nameOf });
  const { scanned } = page;
  if (typeof scanned !== "number" || !(scanned >= 0 && scanned <= 1)) throw badPage(asked);
  return { ...read, scanned };
}

function readRecordPage(answer: Answer, asked: Asked): Page<Entry> {
  const { items, next } = readPage(answer, asked, { list: "records", itemOf: entryOf });
  return { items, next };
}

/** Parses a scan page without values. */
function readNamePage(answer: Answer, asked: Asked): Page<Named> {
  const { items, next } = readPage(answer, asked, { list: "records", itemOf: namesOf });
  return { items, next };
}

function readPage<T>(
  answer: Answer,
  asked: Asked,
  { list, itemOf }: { list: string; itemOf: (item: unknown) => T | undefined },
): Page<T> & { readonly page: Readonly<Record<string, unknown>> } {
  const page = parseJson(answer.body);
  if (!isObject(page) || !Array.isArray(page[list])) throw badPage(asked);
  const { next } = page;
  if (next !== undefined && (typeof next !== "string" || next === "")) throw badPage(asked);
  const items = page[list].map((item: unknown) => {
    const read = itemOf(item);
    if (read === undefined) throw badPage(asked);
    return read;
  });
  return { page, items, next };
}

function namesOf(record: unknown): Named | undefined {
  if (!isObject(record)) return undefined;
  const [bucket, key] = [nameOf(record["bucket"]), nameOf(record["key"])];
  return bucket === undefined || key === undefined ? undefined : { bucket, key };
}

function badPage({ endpoint, requestId }: Asked): DynamoError {
  const message = `${endpoint} answered no page of keys: is it a DynamoKV node of a version that we know?`;
  return new DynamoError(message, { code: "invalid_response", requestId, endpoint });
}

/** Fetches the pages of scans and key listings. */
export class StoreWalk {
  readonly #read: (path: string, query: string, options: CallOptions) => Promise<CallResult & Asked>;

  constructor(read: (path: string, query: string, options: CallOptions) => Promise<CallResult & Asked>) {
    this.#read = read;
  }

  async *keys(bucket: Name, options: KeysOptions): AsyncGenerator<Name, void, undefined> {
    const { prefix = "", r, onProgress, ...call } = options;
    const path = `/v1/kv/${pathSegment(bucket, "bucket")}`;
    const asked = { prefix: prefix.length === 0 ? undefined : pathSegment(prefix, "key"), r };
    let after: string | undefined;
    do {
      const result = await this.#read(path, queryOf({ ...asked, after }), call);
      const { items, scanned, next } = readKeyPage(result.answer, result);
      yield* items;
      onProgress?.(scanned);
      after = next;
    } while (after !== undefined);
  }

  async records(options: ScanOptions): Promise<Page<Entry>> {
    const result = await this.#read("/v1/scan", scanQuery(options), options);
    return readRecordPage(result.answer, result);
  }

  async names(options: ScanOptions): Promise<Page<Named>> {
    const result = await this.#read("/v1/scan", `${scanQuery(options)}&values=false`, options);
    return readNamePage(result.answer, result);
  }
}

function scanQuery({ bucket, after, limit = 1_000, r, part }: ScanOptions): string {
  const escaped = bucket === undefined ? undefined : pathSegment(bucket, "bucket");
  return queryOf({ limit, bucket: escaped, after, r, ...part });
}
