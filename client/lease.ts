/// <reference lib="esnext.disposable" preserve="true" />
import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { hostname } from "node:os";
import { FENCING_TOKEN_HEADER } from "../common/api/http.ts";
import type { Entry } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { getHeader, isObject, parseJson } from "./http.ts";
import type { CallOptions, DeleteOptions, LeaseOptions, PutOptions } from "./options.ts";
import { type CallResult, pause } from "./retry.ts";
import { LEASE_TYPE } from "./value.ts";

/** The requests for the key of one lease. Its value, the claim, has the same form as in the Python client. */
export interface LeaseRequests {
  /** A consistent read. */
  readonly get: (options: CallOptions) => Promise<Entry>;
  readonly put: (
    claim: { body: Uint8Array; contentType: string },
    options: PutOptions,
  ) => Promise<CallResult>;
  readonly delete: (options: DeleteOptions) => Promise<Entry>;
  readonly poll: (etag: string, waitMs: number, options: CallOptions) => Promise<Entry | undefined>;
  /** Aborted when the client is closed. */
  readonly closed: AbortSignal;
}

const DEFAULT_TTL_SECONDS = 10;
/** The holder gives up after this share of the TTL. The rest allows for differences between the nodes' clocks. */
const TRUSTED_SHARE = 0.9;
const RETRY_MS = 50;
/** A longer timer would fire at once. */
const MAX_TIMER_MS = 2 ** 31 - 1;
const MAX_RELEASE_ATTEMPTS = 3;
/** With a long TTL, several short calls are more likely to get through than one long one. */
const MAX_EXTENSION_MS = 5_000;
/**
 * A waiter delays its claim of a free key by up to this many steps, and by one step less for each holder that it has
 * waited for. Those that have waited longest thus tend to win.
 */
const [YIELD_STEPS, YIELD_STEP_MS] = [4, 30];
const FREE = 'W/"none"';
/**
 * How long this process delays its claim of each lease that it has just released. Otherwise a loop that releases and
 * acquires a lease would starve all waiters.
 */
const justReleased = new Map<string, number>();

/** A lock that is extended in the background until it is released or lost. */
export class Lease {
  readonly #name: string;
  readonly #requests: LeaseRequests;
  readonly #ttlSeconds: number;
  readonly #loss = new AbortController();
  /** Aborted by the loss, the release, or the failure of the acquisition. */
  readonly #end = new AbortController();
  #claim = { holder: "", id: "" };
  #token = 0;
  #etag = "";
  #sinceClaimedMs = startStopwatch();
  /** The time since the last write was started. Its TTL cannot have begun earlier. */
  #sinceExtendedMs = this.#sinceClaimedMs;
  #lastError: unknown;

  static async acquire(name: string, requests: LeaseRequests, options: LeaseOptions): Promise<Lease> {
    const { ttlSeconds = DEFAULT_TTL_SECONDS, holder = `${hostname()}:${process.pid}` } = options;
    const { waitMs = 2_000 * ttlSeconds, onLost, signal } = options;
    // A TTL of 0 would never expire.
    if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1 || typeof waitMs !== "number" || !(waitMs >= 0))
      throw failure(
        "invalid_argument",
        "a lease needs an integer ttlSeconds of at least 1, and a waitMs of at least 0",
      );
    const lease = new Lease(name, requests, ttlSeconds);
    const abort = (): void => lease.#end.abort();
    if (signal?.aborted) abort();
    if (signal !== undefined) setMaxListeners(0, signal);
    signal?.addEventListener("abort", abort);
    const acquired = lease.#acquire(holder, waitMs);
    acquired.catch(abort);
    await acquired.finally(() => signal?.removeEventListener("abort", abort));
    lease.signal.addEventListener("abort", () => onLost?.(lease.signal.reason as DynamoError));
    void lease.#keepAlive();
    return lease;
  }

  private constructor(name: string, requests: LeaseRequests, ttlSeconds: number) {
    [this.#name, this.#requests, this.#ttlSeconds] = [name, requests, ttlSeconds];
    const onClose = (): void => this.#lose("the client was closed");
    requests.closed.addEventListener("abort", onClose, { signal: this.#end.signal });
  }

  /** Higher than that of every earlier holder. The protected resource should reject writes with a lower one. */
  get token(): number {
    return this.#token;
  }

  /** Aborted when the lease is lost, with DynamoError lease_lost as the reason. A release does not abort it. */
  get signal(): AbortSignal {
    return this.#loss.signal;
  }

  /** False once the lease is lost or released. It consults the clock, so it is right even directly after a stall. */
  get held(): boolean {
    if (this.#remainingMs() <= 0) this.#lose("it could not be extended in time");
    return !this.#end.signal.aborted;
  }

  get lost(): boolean {
    return !this.held && this.signal.aborted;
  }

  /** Frees the lease for others. Resolves with false if it had been lost. If it rejects, the lease expires by itself. */
  async release(): Promise<boolean> {
    if (!this.held) return !this.lost;
    this.#end.abort();
    if (!(await this.#delete())) this.#loss.abort(this.#lostError("it was deleted or taken over"));
    const yieldMs = Math.min(this.#sinceClaimedMs(), YIELD_STEPS * YIELD_STEP_MS);
    justReleased.set(this.#name, yieldMs);
    setTimeout(() => justReleased.delete(this.#name), yieldMs).unref();
    return !this.lost;
  }

  /** For `await using`. Rejects with DynamoError lease_lost if the block did not hold the lease throughout. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!(await this.release())) throw this.signal.reason;
  }

  async #acquire(holder: string, waitMs: number): Promise<void> {
    const deadlineMs = performance.now() + waitMs;
    const call = { signal: this.#end.signal };
    let [etag, steps, yieldMs] = [FREE, YIELD_STEPS, justReleased.get(this.#name) ?? 0];
    let other: Record<string, unknown> | undefined;
    do {
      const pollMs = Math.min(deadlineMs - performance.now(), etag === FREE ? yieldMs : Infinity);
      let entry = pollMs > 0 ? await this.#watch(etag, Math.ceil(pollMs), call) : undefined;
      if (entry === undefined && etag === FREE) {
        if (await this.#tryClaim(holder, deadlineMs)) return;
        entry = await this.#requests.poll(FREE, 1, call);
      }
      if (entry?.siblings.some(({ expires }) => expires === undefined))
        throw failure(
          "invalid_argument",
          `${this.#name} has a value that is no lease; a lease needs a key of its own, as in the bucket "locks"`,
        );
      if (entry !== undefined) etag = entry.exists ? entry.etag : FREE;
      const claim = entry && readClaim(entry);
      if (claim && claim["id"] !== other?.["id"]) [other, steps] = [claim, Math.max(1, steps - 1)];
      yieldMs = YIELD_STEP_MS * (steps - Math.random());
    } while (performance.now() < deadlineMs);
    throw failure(
      "lease_held",
      `${this.#name} is held by ${typeof other?.["holder"] === "string" ? other["holder"] : "someone else"}, and was ` +
        `not released within ${waitMs} ms; to wait longer, pass waitMs, which may be Infinity`,
    );
  }

  /**
   * After a retriable error, reads once more before it fails, because a long poll that breaks late has no time left for
   * its own retries.
   */
  #watch(etag: string, waitMs: number, call: CallOptions): Promise<Entry | undefined> {
    return this.#requests.poll(etag, waitMs, call).catch(async (error: DynamoError) => {
      if (!error.retriable) throw error;
      await pause(error.retryAfterMs ?? RETRY_MS, call.signal);
      return this.#requests.poll(etag, 1, call);
    });
  }

  async #tryClaim(holder: string, deadlineMs: number): Promise<boolean> {
    [this.#claim, this.#sinceClaimedMs] = [{ holder, id: randomUUID() }, startStopwatch()];
    const put = { ifAbsent: true, requestId: this.#claim.id };
    const token = await this.#write({ ...put, signal: this.#end.signal }).catch(
      async (error: DynamoError) => {
        if (error.maybeApplied) await this.#withdraw(put);
        throw error;
      },
    );
    if (token === undefined) return false;
    this.#token = token;
    // After a late response, the lease may have expired and have another holder.
    if (token > 0 && this.#remainingMs() > 0 && !this.#end.signal.aborted) return true;
    await this.#delete();
    if (!(token > 0))
      throw failure("invalid_response", `no ${FENCING_TOKEN_HEADER}; does a proxy remove it?`);
    if (performance.now() < deadlineMs) return false;
    throw failure(
      "lease_lost",
      `the lease ${this.#name} ended while it was acquired; try a longer ttlSeconds`,
    );
  }

  /**
   * Removes a claim whose put has an unknown outcome. That put may still be in flight, so a retry first settles it. If
   * this fails too, the claim expires by itself.
   */
  async #withdraw(put: PutOptions): Promise<void> {
    await this.#write({ ...put, attempt: 2 }, 1).catch(() => {});
    await this.#isStillOurs({})
      .then((isOurs) => isOurs && this.#delete())
      .catch(() => {});
  }

  async #keepAlive(): Promise<void> {
    const { signal } = this.#end;
    for (;;) {
      const dueInMs = (1_000 * this.#ttlSeconds) / 3 - this.#sinceExtendedMs();
      await pause(Math.min(Math.max(RETRY_MS, dueInMs), MAX_TIMER_MS), signal);
      if (!this.held) return;
      const remainingMs = Math.min(this.#remainingMs(), MAX_TIMER_MS);
      const expiry = setTimeout(() => this.#lose("it could not be extended in time"), remainingMs);
      const call = { signal, timeoutMs: Math.min(remainingMs, MAX_EXTENSION_MS) };
      try {
        if ((await this.#write({ ...call, ifMatch: this.#etag })) !== undefined) continue;
        if (!(await this.#isStillOurs(call))) this.#lose("it was deleted or taken over");
      } catch (error) {
        if (!signal.aborted) this.#lastError = error;
      } finally {
        clearTimeout(expiry);
      }
    }
  }

  /** Resolves with the put's fencing token, or with undefined if its condition is false. */
  async #write(options: PutOptions, ttlSeconds = this.#ttlSeconds): Promise<number | undefined> {
    const sinceSentMs = startStopwatch();
    const claim = { body: Buffer.from(JSON.stringify(this.#claim)), contentType: LEASE_TYPE };
    const put = this.#requests.put(claim, { ...options, ttlSeconds, maxAgeSeconds: ttlSeconds });
    const response = (await unlessFailed(put))?.response;
    if (response === undefined) return undefined;
    [this.#etag, this.#sinceExtendedMs, this.#lastError] = [
      getHeader(response, "etag"),
      sinceSentMs,
      undefined,
    ];
    return Number(getHeader(response, FENCING_TOKEN_HEADER));
  }

  /** Resolves with false if the claim was gone. */
  async #delete(): Promise<boolean> {
    for (let attempt = 0; attempt < MAX_RELEASE_ATTEMPTS; attempt++) {
      if (await unlessFailed(this.#requests.delete({ ifMatch: this.#etag }))) break;
      if (!(await this.#isStillOurs({}))) return false;
    }
    return true;
  }

  /**
   * Checks whether the key still has this claim, and if so adopts its ETag. A failed condition does not prove that the
   * lease is lost, because an extension that failed or was interrupted may have changed the ETag.
   */
  async #isStillOurs(options: CallOptions): Promise<boolean> {
    const entry = await this.#requests.get(options);
    if (readClaim(entry)?.["id"] !== this.#claim.id) return false;
    this.#etag = entry.etag;
    return true;
  }

  #remainingMs(): number {
    return TRUSTED_SHARE * 1_000 * this.#ttlSeconds - this.#sinceExtendedMs();
  }

  #lose(reason: string): void {
    if (this.#end.signal.aborted) return;
    this.#end.abort();
    this.#loss.abort(this.#lostError(reason));
  }

  #lostError(reason: string): DynamoError {
    const cause = this.#lastError;
    const detail = cause instanceof Error ? ` (${cause.message})` : "";
    const message = `the lease ${this.#name} is lost, because ${reason}${detail}`;
    return new DynamoError(message, { code: "lease_lost", cause });
  }
}

function failure(code: DynamoError["code"], message: string): DynamoError {
  return new DynamoError(message, { code, retriable: code.startsWith("lease_") });
}

/** Uses both clocks: the monotonic one stops while the machine is suspended, and the wall clock can be set back. */
function startStopwatch(): () => number {
  const [monotonicMs, wallMs] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - monotonicMs, Date.now() - wallMs);
}

/** Resolves with undefined if the write's condition is false. */
function unlessFailed<T>(write: Promise<T>): Promise<T | undefined> {
  return write.catch((error: unknown) => {
    if (error instanceof DynamoError && error.code === "precondition_failed") return undefined;
    throw error;
  });
}

function readClaim({ siblings }: Entry): Record<string, unknown> | undefined {
  const claim = siblings.length === 1 ? parseJson(siblings[0]!.bytes) : undefined;
  return isObject(claim) ? claim : undefined;
}
