import type { Entry } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { defineRemedies } from "./foreign-names.ts";
import {
  type ApplyOptions,
  type DocumentOptions,
  type PutDocumentOptions,
  type PutOptions,
  type ReadOptions,
  type Untyped,
  type WatchOptions,
  withDefaults,
  type WriteOptions,
} from "./options.ts";
import { encodeJson } from "./value.ts";
import type { Watch } from "./watch.ts";

/** One name, or up to eight that lead from the root of the document to a field. `[]` is the whole document. */
export type Path = string | readonly string[];

export type DocumentOperation =
  | { readonly op: "set"; readonly path: Path; readonly value: unknown }
  | { readonly op: "unset"; readonly path: Path }
  | { readonly op: "increment" | "take"; readonly path: Path; readonly by?: number | undefined }
  | { readonly op: "add" | "remove"; readonly path: Path; readonly members: readonly string[] };

/** A document as one read has shown it. */
export interface DocumentSnapshot<T> {
  /** Undefined if there is no document. */
  readonly value: T | undefined;
  /** Changes exactly when the value does. */
  readonly etag: string;
}

/** The requests for one key. */
interface DocumentRequests {
  readonly get: (options: ReadOptions) => Promise<Entry>;
  readonly watch: <T>(parse: (entry: Entry) => T, options: WatchOptions) => Watch<T>;
  readonly put: (json: Uint8Array, options: PutOptions) => Promise<unknown>;
  readonly delete: (options: WriteOptions) => Promise<unknown>;
  readonly post: (
    body: { readonly operations: readonly object[] },
    options: ApplyOptions,
  ) => Promise<{ readonly entry: Entry; readonly requestId: string }>;
}

/**
 * A handle to a document: a JSON value whose counters, sets and maps merge automatically
 * (docs/data-model.md#documents). `T` is its shape, which the client does not check.
 * A retried write is applied once, or rejects with DynamoError outcome_unknown.
 *
 * An update resolves with the entire document, or with undefined if nothing is left. It rejects with
 * DynamoError wrong_type if the path holds another type, and with wrong_bucket_kind if the bucket's name
 * does not end in ".doc".
 */
export class DocumentHandle<T = Untyped> {
  readonly #requests: DocumentRequests;
  readonly #options: DocumentOptions;

  static {
    defineRemedies(this.prototype, {
      "increment, whose amount may be negative, or take": ["incr", "decr", "decrement"],
      "set, or apply for several fields": ["update", "merge", "patch"],
    });
  }

  constructor(requests: DocumentRequests, options: DocumentOptions) {
    this.#requests = requests;
    this.#options = options;
  }

  /** Resolves with undefined if there is no document. */
  async get(options?: ReadOptions): Promise<T | undefined> {
    return (await this.read(options)).value;
  }

  /** Like `get`, but also returns the ETag of the read. */
  async read(options?: ReadOptions): Promise<DocumentSnapshot<T>> {
    return toSnapshot(await this.#requests.get(withDefaults("document.get", this.#options, options)));
  }

  /** Yields what `read` returns, and again after each change. It retries and ends like `DynamoClient.watch`. */
  watch(options?: WatchOptions): Watch<DocumentSnapshot<T>> {
    return this.#requests.watch(toSnapshot<T>, withDefaults("watch", this.#options, options));
  }

  /** Replaces the whole document and its lifetime. Concurrent updates of the old document are lost with it. */
  async put(value: T, options?: PutDocumentOptions): Promise<void> {
    if (this.#options.ifExists === true)
      throw new DynamoError(
        "a put cannot honor ifExists, and would recreate a deleted document: use set([], value), or a handle without it",
        { code: "invalid_argument" },
      );
    const { bytes, contentType } = encodeJson(value);
    await this.#requests.put(bytes, { ...withDefaults("document.put", this.#options, options), contentType });
  }

  /** Deletes the whole document. Concurrent updates of it are lost too; `take` and `unset` keep them. */
  async delete(options?: ReadOptions & WriteOptions): Promise<void> {
    await this.#requests.delete(withDefaults("document.delete", this.#options, options));
  }

  /** Replaces everything at the path with a JSON value. */
  set(path: Path, value: unknown, options?: ApplyOptions): Promise<T> {
    return this.apply([{ op: "set", path, value }], options) as Promise<T>;
  }

  /** Removes everything at the path. A missing field is not an error. */
  unset(path: Path, options?: ApplyOptions): Promise<T | undefined> {
    return this.apply([{ op: "unset", path }], options);
  }

  /** Adds an integer, which may be negative, to a counter. A missing counter starts at 0. */
  increment(path: Path, by = 1, options?: ApplyOptions): Promise<T> {
    return this.apply([{ op: "increment", path, by }], options) as Promise<T>;
  }

  /** Subtracts a positive integer from a counter, and unsets it if that leaves 0 or less. */
  take(path: Path, by = 1, options?: ApplyOptions): Promise<T | undefined> {
    return this.apply([{ op: "take", path, by }], options);
  }

  /** Adds strings to a set. An empty list changes nothing, so it does not create the document either. */
  add(path: Path, members: readonly [string, ...string[]], options?: ApplyOptions): Promise<T>;
  add(path: Path, members: readonly string[], options?: ApplyOptions): Promise<T | undefined>;
  add(path: Path, members: readonly string[], options?: ApplyOptions): Promise<T | undefined> {
    return this.apply([{ op: "add", path, members }], options);
  }

  /** Removes strings from a set. A missing member is not an error, and an empty list changes nothing. */
  remove(path: Path, members: readonly string[], options?: ApplyOptions): Promise<T | undefined> {
    return this.apply([{ op: "remove", path, members }], options);
  }

  /** Applies 1 to 100 operations together or not at all. No path may be a prefix of another. */
  async apply(operations: readonly DocumentOperation[], options?: ApplyOptions): Promise<T | undefined> {
    const { entry, requestId } = await this.#post(operations, options);
    try {
      return entry.json() as T | undefined;
    } catch (cause) {
      if (!(cause instanceof DynamoError)) throw cause;
      const message = `the update was applied, but its result cannot be returned: ${cause.message}`;
      throw new DynamoError(message, { code: cause.code, maybeApplied: true, requestId, cause });
    }
  }

  /** Like `apply`, but resolves with the document's JSON text, in which no number is rounded. */
  async applyAsText(
    operations: readonly DocumentOperation[],
    options?: ApplyOptions,
  ): Promise<string | undefined> {
    return (await this.#post(operations, options)).entry.text();
  }

  #post(
    operations: readonly DocumentOperation[],
    options?: ApplyOptions,
  ): ReturnType<DocumentRequests["post"]> {
    const body = {
      operations: operations.map((each) => ({
        ...each,
        path: typeof each.path === "string" ? [each.path] : each.path,
        // Omit null, so that the node rejects the operation. It would read null as Go's encoding of an empty list.
        members: ("members" in each ? each.members : undefined) ?? undefined,
      })),
    };
    return this.#requests.post(body, withDefaults("document.apply", this.#options, options));
  }
}

function toSnapshot<T>(entry: Entry): DocumentSnapshot<T> {
  return { value: entry.json() as T | undefined, etag: entry.etag };
}
