import { createHash } from "node:crypto";
import type { RoutingTable } from "../common/api/http.ts";
import { DynamoError } from "./errors.ts";

/**
 * Decides which node to ask next.
 *
 * - An endpoint that did not answer rests. The rest doubles with each failure in a row. After it, one request
 *   goes there as a probe before the others follow.
 * - Preferred endpoints come first (the owners of the key, see RoutingTableCache), then the others in turn.
 * - A resting endpoint is asked only if no other is left. So a client never gives up because of its own
 *   bookkeeping.
 */
export class EndpointPool {
  readonly #configured: readonly string[];
  readonly #rests = new Map<string, { failures: number; untilMs: number }>();
  #turn: number;

  /** @param firstTurn where the rotation starts: random, so that not all clients begin at the first node */
  constructor(endpoints: readonly string[], firstTurn: number) {
    if (!Array.isArray(endpoints) || endpoints.length === 0) {
      throw new DynamoError('endpoints must be a list, such as ["http://127.0.0.1:8081"]', {
        code: "invalid_argument",
      });
    }
    this.#configured = endpoints.map(parseEndpoint);
    this.#turn = firstTurn;
  }

  get configured(): readonly string[] {
    return this.#configured;
  }

  /** @param tried endpoints that this call has already asked, oldest first */
  pick(preferred: readonly string[], tried: readonly string[], nowMs: number): string {
    const candidates = [...preferred, ...this.#rotated().filter((endpoint) => !preferred.includes(endpoint))];
    const fresh = candidates.filter((endpoint) => !tried.includes(endpoint));
    const awake = fresh.find((endpoint) => this.#isAwake(endpoint, nowMs));
    const picked =
      awake ?? fresh[0] ?? tried.find((endpoint) => candidates.includes(endpoint)) ?? candidates[0]!;
    const rest = this.#rests.get(picked);
    if (rest !== undefined) rest.untilMs = Math.max(rest.untilMs, nowMs + PROBE_MS);
    return picked;
  }

  hasUntried(tried: readonly string[]): boolean {
    return this.#configured.some((endpoint) => !tried.includes(endpoint));
  }

  answered(endpoint: string): void {
    this.#rests.delete(endpoint);
  }

  silent(endpoint: string, nowMs: number): void {
    const failures = (this.#rests.get(endpoint)?.failures ?? 0) + 1;
    this.#rests.set(endpoint, {
      failures,
      untilMs: nowMs + Math.min(MAX_REST_MS, MIN_REST_MS * 2 ** (failures - 1)),
    });
    if (this.#rests.size > MAX_RESTS) this.#rests.delete(this.#rests.keys().next().value!);
  }

  #isAwake(endpoint: string, nowMs: number): boolean {
    const rest = this.#rests.get(endpoint);
    return rest === undefined || nowMs >= rest.untilMs;
  }

  #rotated(): string[] {
    const start = this.#turn++ % this.#configured.length;
    return [...this.#configured.slice(start), ...this.#configured.slice(0, start)];
  }
}

const MIN_REST_MS = 200;
const MAX_REST_MS = 10_000;
const PROBE_MS = 500;
/** Addresses of the routing table come and go. This bounds the memory for them. */
const MAX_RESTS = 1_024;

/**
 * `http://host:port`, perhaps with a path, and without a trailing slash. A bare `host:port` means http.
 * Throws DynamoError invalid_argument.
 */
export function parseEndpoint(text: string): string {
  const withScheme = /^[a-z]+:\/\//i.test(text) ? text : `http://${text}`;
  const url = URL.canParse(withScheme) ? new URL(withScheme) : undefined;
  const usable = url !== undefined && (url.protocol === "http:" || url.protocol === "https:");
  if (!usable || url.search !== "" || url.hash !== "" || url.username !== "") {
    throw new DynamoError(`not an endpoint: ${JSON.stringify(text)}; write it as http://host:port`, {
      code: "invalid_argument",
    });
  }
  return url.origin + url.pathname.replace(/\/+$/, "");
}

/**
 * Which endpoints own a key. If a request goes straight to an owner, it saves the hop from another node to
 * the owner (Dynamo §6.4).
 *
 * The table is only advice: every node serves every key. It is fetched in the background, so no call ever
 * waits for it. It is fetched again when it is old, or when an endpoint did not answer.
 */
export class RoutingTableCache {
  readonly #load: () => Promise<RoutingTable>;
  readonly #scheme: string;
  #table: RoutingTable | undefined;
  #loading = false;
  #loadAtMs = 0;

  /** @param scheme of the endpoints that the table's addresses become: "http:" or "https:" */
  constructor(load: () => Promise<RoutingTable>, scheme: string) {
    this.#load = load;
    this.#scheme = scheme;
  }

  /**
   * Owners that were reachable when the table was made, the first coordinator first. Empty without a table.
   */
  ownersOf(bucket: Uint8Array, key: Uint8Array, nowMs: number): readonly string[] {
    if (nowMs >= this.#loadAtMs && !this.#loading) void this.#refresh(nowMs);
    const table = this.#table;
    if (table === undefined) return [];
    const partition = partitionOf(positionOf(bucket, key), table.partitions);
    return (table.owners[partition] ?? [])
      .map((index) => table.members[index])
      .filter((member) => member !== undefined && member.reachable && member.address !== "")
      .map((member) => `${this.#scheme}//${member!.address}`);
  }

  /** The table may be out of date. The next call fetches it again, at most once a second. */
  doubt(nowMs: number): void {
    this.#loadAtMs = Math.min(this.#loadAtMs, nowMs + MIN_REFRESH_MS);
  }

  async #refresh(nowMs: number): Promise<void> {
    this.#loading = true;
    try {
      this.#table = await this.#load();
      this.#loadAtMs = nowMs + MAX_REFRESH_MS;
    } catch {
      // Without a newer table, the old one or any endpoint still serves. The call itself reports what is
      // wrong.
      this.#loadAtMs = nowMs + MIN_REFRESH_MS;
    } finally {
      this.#loading = false;
    }
  }
}

const MIN_REFRESH_MS = 1_000;
const MAX_REFRESH_MS = 30_000;

/**
 * Where a key lies on the ring: MD5 over the bucket's length (LEB128 varint), the bucket and the key (Dynamo
 * §4.2). The nodes compute the same (node/core/ring/ring.ts), and a test compares the two. A mistake here
 * would only cost a hop, because every node serves every key.
 */
export function positionOf(bucket: Uint8Array, key: Uint8Array): Uint8Array {
  return createHash("md5").update(varint(bucket.length)).update(bucket).update(key).digest();
}

/** The top bits of the position. `partitionCount` is a power of two up to 65,536. */
export function partitionOf(position: Uint8Array, partitionCount: number): number {
  return Math.floor((((position[0]! << 8) | position[1]!) * partitionCount) / 65_536);
}

function varint(value: number): Uint8Array {
  const bytes: number[] = [];
  let rest = value;
  while (rest >= 0x80) {
    bytes.push((rest % 0x80) | 0x80);
    rest = Math.floor(rest / 0x80);
  }
  bytes.push(rest);
  return Uint8Array.from(bytes);
}
