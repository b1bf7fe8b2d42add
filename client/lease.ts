/// <reference lib="esnext.disposable" preserve="true" />
import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { type Entry, nameOf } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { isObject, parseJson } from "./http.ts";
import type { CallOptions, DeleteOptions, LeaseOptions, Name, PutOptions } from "./options.ts";
import { pause } from "./retry.ts";
import { LEASE_TYPE } from "./value.ts";

/**
 * A lease is a value with a TTL that is written only with conditions. Its fencing token comes from a counter in the key's
 * item "lease-token", which outlives it. A token is at least the cluster time in milliseconds, so tokens keep rising after
 * the counter was deleted or restored. The Python client uses the same layout, so the two can compete for a lease.
 */

/** The requests for the key of one lease. */
export interface LeaseRequests {
  /** A consistent read. */
  readonly get: (options: CallOptions) => Promise<Entry>;
  readonly put: (value: Claim, options: PutOptions) => Promise<Entry>;
  readonly delete: (options: DeleteOptions) => Promise<Entry>;
  readonly drawToken: (options: CallOptions) => Promise<number>;
  /** Aborted when the client is closed. */
  readonly closed: AbortSignal;
}

type Claim = {
  readonly holder: string;
  /** Unique for each acquisition. */
  readonly id: string;
  readonly token?: number;
};

interface Grant {
  readonly entry: Entry;
  readonly claim: Required<Claim>;
  readonly ttlSeconds: number;
  /** The time since the write was started. Its TTL cannot have begun earlier. */
  readonly sinceSentMs: () => number;
}

const DEFAULT_TTL_SECONDS = 10;
/** The holder gives up after this share of the TTL. The rest allows for differences between the nodes' clocks. */
const TRUSTED_SHARE = 0.9;
const POLL_MS = 200;
const RETRY_MS = 50;
const MAX_RELEASE_ATTEMPTS = 3;

export async function acquireLease(
  name: { readonly bucket: Name; readonly key: Name },
  requests: LeaseRequests,
  options: LeaseOptions,
): Promise<Lease> {
  const { ttlSeconds = DEFAULT_TTL_SECONDS, holder = `${hostname()}:${process.pid}`, signal } = options;
  const { waitMs = 2_000 * ttlSeconds, onLost } = options;
  // A TTL of 0 would never expire.
  if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1 || typeof waitMs !== "number" || !(waitMs >= 0))
    throw new DynamoError("a lease needs an integer ttlSeconds of at least 1, and a waitMs of at least 0", {
      code: "invalid_argument",
    });
  const deadlineMs = performance.now() + waitMs;
  const call = signal === undefined ? {} : { signal };
  const write = { ...call, ...claimOptions(ttlSeconds) };
  for (let isFirst = true; ; isFirst = false) {
    const id = randomUUID();
    const reserved = await unlessFailed(requests.put({ holder, id }, { ...write, ifAbsent: true }));
    if (reserved !== undefined) {
      const claim = { holder, id, token: await requests.drawToken(call) };
      const sinceSentMs = startStopwatch();
      // This proves that the token was drawn during the lease, so every later holder gets a higher one.
      const entry = await unlessFailed(requests.put(claim, { ...write, ifMatch: reserved.etag }));
      // After a late response, the lease may have expired and have another holder.
      if (entry !== undefined && sinceSentMs() < trustedMs(ttlSeconds))
        return new Lease(requests, { entry, claim, ttlSeconds, sinceSentMs }, onLost);
      if (performance.now() >= deadlineMs)
        throw new DynamoError(
          `the lease ${nameOf(name)} ended while it was acquired; try a longer ttlSeconds`,
          {
            code: "lease_lost",
            retriable: true,
          },
        );
    } else if (isFirst && (await requests.get(call)).siblings.some(({ expires }) => expires === undefined))
      throw new DynamoError(
        `${nameOf(name)} has a value that is no lease; a lease needs a key of its own, as in the bucket "locks"`,
        { code: "invalid_argument" },
      );
    const remainingMs = deadlineMs - performance.now();
    if (remainingMs <= 0) break;
    await pause(Math.min(remainingMs, POLL_MS * (0.5 + Math.random())), signal);
  }
  const other = readClaim(await requests.get(call))?.["holder"];
  throw new DynamoError(
    `${nameOf(name)} is held by ${typeof other === "string" ? other : "someone else"}, and was not released ` +
      `within ${waitMs} ms; to wait longer, pass waitMs, which may be Infinity`,
    { code: "lease_held", retriable: true },
  );
}

/** A lock that is extended in the background until it is released or lost. */
export class Lease {
  /** Higher than that of every earlier holder. The protected resource should reject writes with a lower one. */
  readonly token: number;
  readonly #requests: LeaseRequests;
  readonly #grant: Grant;
  readonly #loss = new AbortController();
  /** Aborted by the loss or the release. */
  readonly #end = new AbortController();
  #etag: string;
  #sinceExtendedMs: () => number;
  #lastError: unknown;

  constructor(requests: LeaseRequests, grant: Grant, onLost: LeaseOptions["onLost"]) {
    this.token = grant.claim.token;
    this.#requests = requests;
    this.#grant = grant;
    this.#etag = grant.entry.etag;
    this.#sinceExtendedMs = grant.sinceSentMs;
    this.signal.addEventListener("abort", () => onLost?.(this.signal.reason as DynamoError));
    const onClose = (): void => this.#lose("the client was closed");
    requests.closed.addEventListener("abort", onClose, { signal: this.#end.signal });
    void this.#keepAlive();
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
    for (let attempt = 0; attempt < MAX_RELEASE_ATTEMPTS; attempt++) {
      if (await unlessFailed(this.#requests.delete({ ifMatch: this.#etag }))) break;
      if (await this.#isStillOurs({})) continue;
      this.#loss.abort(this.#lostError("it was deleted or taken over"));
      break;
    }
    return !this.lost;
  }

  /** For `await using`. Rejects with DynamoError lease_lost if the block did not hold the lease throughout. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!(await this.release())) throw this.signal.reason;
  }

  async #keepAlive(): Promise<void> {
    const { claim, ttlSeconds } = this.#grant;
    const { signal } = this.#end;
    for (;;) {
      await pause(Math.max(RETRY_MS, (1_000 * ttlSeconds) / 3 - this.#sinceExtendedMs()), signal);
      if (!this.held) return;
      const sinceSentMs = startStopwatch();
      const expiry = setTimeout(() => this.#lose("it could not be extended in time"), this.#remainingMs());
      const call = { signal, timeoutMs: Math.min(this.#remainingMs(), MAX_EXTENSION_MS) };
      try {
        const write = { ...call, ...claimOptions(ttlSeconds), ifMatch: this.#etag };
        const entry = await unlessFailed(this.#requests.put(claim, write));
        if (entry !== undefined)
          [this.#etag, this.#sinceExtendedMs, this.#lastError] = [entry.etag, sinceSentMs, undefined];
        else if (!(await this.#isStillOurs(call))) this.#lose("it was deleted or taken over");
      } catch (error) {
        if (!signal.aborted) this.#lastError = error;
      } finally {
        clearTimeout(expiry);
      }
    }
  }

  /** After a failed condition. An extension that has failed or was interrupted may have changed the ETag. */
  async #isStillOurs(options: CallOptions): Promise<boolean> {
    const entry = await this.#requests.get(options);
    if (readClaim(entry)?.["id"] !== this.#grant.claim.id) return false;
    this.#etag = entry.etag;
    return true;
  }

  #remainingMs(): number {
    return trustedMs(this.#grant.ttlSeconds) - this.#sinceExtendedMs();
  }

  #lose(reason: string): void {
    if (this.#end.signal.aborted) return;
    this.#end.abort();
    this.#loss.abort(this.#lostError(reason));
  }

  #lostError(reason: string): DynamoError {
    const cause = this.#lastError;
    const detail = cause instanceof Error ? ` (${cause.message})` : "";
    const message = `the lease ${nameOf(this.#grant.entry)} is lost, because ${reason}${detail}`;
    return new DynamoError(message, { code: "lease_lost", cause });
  }
}

/** With a long TTL, several short calls are more likely to get through than one long one. */
const MAX_EXTENSION_MS = 5_000;

function claimOptions(ttlSeconds: number): PutOptions {
  return { ttlSeconds, maxAgeSeconds: ttlSeconds, contentType: LEASE_TYPE };
}

function trustedMs(ttlSeconds: number): number {
  return TRUSTED_SHARE * 1_000 * ttlSeconds;
}

/** The monotonic clock stands still while the machine is suspended, and the wall clock can be set back. */
function startStopwatch(): () => number {
  const [monotonicMs, wallMs] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - monotonicMs, Date.now() - wallMs);
}

/** Resolves with undefined if the write's condition is false. */
function unlessFailed(write: Promise<Entry>): Promise<Entry | undefined> {
  return write.catch((error: unknown) => {
    if (error instanceof DynamoError && error.code === "precondition_failed") return undefined;
    throw error;
  });
}

function readClaim({ siblings }: Entry): Record<string, unknown> | undefined {
  const claim = siblings.length === 1 ? parseJson(siblings[0]!.bytes) : undefined;
  return isObject(claim) ? claim : undefined;
}
