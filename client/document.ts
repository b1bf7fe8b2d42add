import type { Entry } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { type ApplyOptions, type DocumentOptions, type ReadOptions, withDefaults } from "./options.ts";

/** One name, or up to eight that lead from the root of the document to a field. `[]` is the whole document. */
export type Path = string | readonly string[];

export type DocumentOperation =
  | { readonly op: "set"; readonly path: Path; readonly value: unknown }
  | { readonly op: "increment"; readonly path: Path; readonly by?: number | undefined }
  | { readonly op: "add"; readonly path: Path; readonly members: readonly string[] }
  | { readonly op: "remove"; readonly path: Path; readonly members?: readonly string[] | undefined };

/** The requests for one key. */
interface DocumentRequests {
  readonly get: (options: ReadOptions) => Promise<Entry>;
  readonly post: (body: { readonly operations: readonly object[] }, options: ApplyOptions) => Promise<Entry>;
}

/**
 * A handle to a document: a JSON value whose counters, sets and maps merge automatically
 * (docs/concepts/documents.md). A retried update is applied once.
 *
 * Each method resolves with the entire document, or with undefined if there is none. It rejects with
 * DynamoError wrong_type if the path holds another type, and with siblings_unresolved if the key also has a
 * value that is not JSON.
 */
export class DocumentHandle {
  readonly #requests: DocumentRequests;
  readonly #options: DocumentOptions;

  constructor(requests: DocumentRequests, options: DocumentOptions) {
    this.#requests = requests;
    this.#options = options;
  }

  async get(options?: ReadOptions): Promise<unknown> {
    return (await this.#requests.get(withDefaults("get", this.#options, options))).json();
  }

  /** Replaces everything at the path with a JSON value. */
  set(path: Path, value: unknown, options?: ApplyOptions): Promise<unknown> {
    return this.apply([{ op: "set", path, value }], options);
  }

  /** Adds an integer, which may be negative, to a counter. A missing counter starts at 0. */
  increment(path: Path, by = 1, options?: ApplyOptions): Promise<unknown> {
    return this.apply([{ op: "increment", path, by }], options);
  }

  /** Adds one or more strings to a set. */
  add(path: Path, members: readonly string[], options?: ApplyOptions): Promise<unknown> {
    return this.apply([{ op: "add", path, members }], options);
  }

  /** Removes these members from a set, or everything at the path. A missing element is not an error. */
  remove(path: Path, members?: readonly string[], options?: ApplyOptions): Promise<unknown> {
    return this.apply([{ op: "remove", path, members }], options);
  }

  /** Applies 1 to 100 operations together or not at all. No path may be a prefix of another. */
  async apply(operations: readonly DocumentOperation[], options?: ApplyOptions): Promise<unknown> {
    const body = {
      operations: operations.map((each) =>
        typeof each.path === "string" ? { ...each, path: [each.path] } : each,
      ),
    };
    const entry = await this.#requests.post(body, withDefaults("apply", this.#options, options));
    try {
      return entry.json();
    } catch (cause) {
      if (!(cause instanceof DynamoError)) throw cause;
      const message = `the update was applied, but its result cannot be returned: ${cause.message}`;
      throw new DynamoError(message, { code: cause.code, maybeApplied: true, cause });
    }
  }
}
