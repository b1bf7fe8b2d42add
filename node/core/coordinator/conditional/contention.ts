import { toLatin1 } from "../../codec/bytes.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { requestError } from "../quorum/plan.ts";

/**
 * The keys whose conditional requests this node leaves to their first owner.
 *
 * Most keys have one request at a time, so an owner proposes *out of turn* what it receives, which saves forwarding it. A
 * key is *contended* once such a round has lost against another, or two of its requests have overlapped on this node. Its
 * requests then share the rounds of the first owner, until this node has had none for a while.
 *
 * This only decides who tries. Paxos is safe whichever owner proposes.
 */
export class ContendedKeys {
  readonly #deps: Pick<Runtime, "clock">;
  /** By position, in two generations. The older one is evicted as a whole. */
  #keys = new Set<string>();
  #olderKeys = new Set<string>();
  #evictionMs = 0;

  constructor(deps: Pick<Runtime, "clock">) {
    this.#deps = deps;
  }

  add(position: Uint8Array): void {
    this.#evictIfDue();
    this.#keys.add(toLatin1(position));
  }

  /** Call this for each request. Returns whether its key is contended, and if so, keeps it that way. */
  touch(position: Uint8Array): boolean {
    this.#evictIfDue();
    const name = toLatin1(position);
    if (this.#olderKeys.has(name)) this.#keys.add(name);
    return this.#keys.has(name);
  }

  #evictIfDue(): void {
    const overdueMs = this.#deps.clock.monotonicMs() - this.#evictionMs;
    if (overdueMs < 0 && this.#keys.size < MAX_KEYS) return;
    [this.#olderKeys, this.#keys] = [overdueMs < IDLE_MS ? this.#keys : new Set(), new Set()];
    this.#evictionMs += overdueMs + IDLE_MS;
  }
}

/** A key stays contended for at least this long after its last request, unless there are more than `MAX_KEYS`. */
const IDLE_MS = 500;
const MAX_KEYS = 8_192;

/** An owner that was out of turn has not proposed the request, which now goes to the first owner. No client gets this. */
export const keyContended = requestError(
  "overloaded",
  "another request for this key is being decided: retry",
);
