import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import type { Log } from "../../../common/log.ts";
import { formatHostAndPort } from "../../config/values.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { PeerLimits } from "./connection.ts";

/**
 * Decides which addresses to dial and when.
 *
 * Seeds and addresses learned from peers are dialed whenever the peer behind them is not connected. Only a
 * hello reveals which peer that is. Seed host names are resolved periodically, because the addresses behind a
 * Kubernetes Service change.
 *
 * Invariant: at most one attempt per address is in flight. The backoff between attempts grows from
 * minBackoffMs to maxBackoffMs, with jitter so that restarted peers do not all dial at once.
 */
export type DialResult =
  | { readonly kind: "connected"; readonly peer: NodeId }
  /** Another connection to this peer, in either direction, was established first. */
  | { readonly kind: "already_connected"; readonly peer: NodeId }
  | { readonly kind: "self" }
  /**
   * The remote side rejected the connection for a lasting reason, such as a wrong secret or another cluster.
   */
  | { readonly kind: "rejected" }
  | { readonly kind: "failed" };

export interface DialerOptions {
  readonly limits: PeerLimits;
  readonly log: Log;
  dial(target: DialTarget, done: (result: DialResult) => void): void;
  isConnected(peer: NodeId): boolean;
  /** Whether the peer is a member of the active ring. */
  isMember(peer: NodeId): boolean;
}

export interface DialTarget {
  readonly address: PeerAddress;
  /** The peer that last responded at this address, or that is reported to listen there. */
  readonly peer: NodeId | undefined;
}

interface Target extends DialTarget {
  /**
   * Configured as a seed, or resolved from a seed host name. A seed that turns out to be this node is retried
   * less often but not removed.
   */
  seed: boolean;
  /** Learned from a peer's hello or from gossip. */
  learned: boolean;
  peer: NodeId | undefined;
  dialing: boolean;
  failures: number;
  /** When the peer was last connected, or when its address was last learned. */
  lastSeenMs: number;
  timer: NodeJS.Timeout | undefined;
}

/**
 * A seed that points to this node may point elsewhere later (a load-balanced name), so it is retried slowly.
 */
const SELF_RETRY_MS = 30_000;

export class PeerDialer {
  readonly #options: DialerOptions;
  readonly #targets = new Map<string, Target>();
  readonly #names: PeerAddress[] = [];
  /** The addresses that each host name last resolved to. */
  readonly #resolved = new Map<string, Set<string>>();
  #resolveTimer: NodeJS.Timeout | undefined;
  #closed = false;

  constructor(options: DialerOptions, seeds: readonly PeerAddress[]) {
    this.#options = options;
    for (const seed of seeds) {
      if (isIP(seed.host) === 0) this.#names.push(seed);
      else this.#add(seed, { seed: true, peer: undefined });
    }
    if (this.#names.length > 0) void this.#resolveNames();
  }

  /** Records that `peer` listens at `address`, which is then dialed whenever the peer is not connected. */
  learn(peer: NodeId, address: PeerAddress): void {
    this.#add(address, { seed: false, peer });
  }

  /** Removes an outdated address of the peer, unless it is also a seed. */
  forget(peer: NodeId, address: PeerAddress): void {
    const key = formatHostAndPort(address);
    const target = this.#targets.get(key);
    if (target === undefined || target.peer !== peer) return;
    target.learned = false;
    if (!target.seed) this.#remove(key, target);
  }

  /** Redials the addresses of `peer` promptly after its connection was lost. */
  wake(peer: NodeId): void {
    for (const target of this.#targets.values()) {
      if (target.peer !== peer || target.dialing) continue;
      target.failures = 0;
      target.lastSeenMs = performance.now();
      this.#schedule(target, this.#backoffMs(0));
    }
  }

  close(): void {
    this.#closed = true;
    clearTimeout(this.#resolveTimer);
    for (const target of this.#targets.values()) clearTimeout(target.timer);
    this.#targets.clear();
  }

  #add(address: PeerAddress, origin: { seed: boolean; peer: NodeId | undefined }): void {
    if (this.#closed) return;
    const key = formatHostAndPort(address);
    const existing = this.#targets.get(key);
    if (existing !== undefined) {
      existing.seed ||= origin.seed;
      existing.learned ||= !origin.seed;
      existing.peer ??= origin.peer;
      existing.lastSeenMs = performance.now();
      return;
    }
    if (this.#targets.size >= this.#options.limits.maxAddresses) {
      this.#options.log({
        level: "warn",
        event: "peer_address_ignored",
        message: `ignored address ${key}: the limit of ${this.#targets.size} peer addresses has been reached`,
        throttleBy: "",
        address: key,
      });
      return;
    }
    const target: Target = {
      address,
      ...origin,
      learned: !origin.seed,
      dialing: false,
      failures: 0,
      lastSeenMs: performance.now(),
      timer: undefined,
    };
    this.#targets.set(key, target);
    this.#schedule(target, 0);
  }

  #remove(key: string, target: Target): void {
    clearTimeout(target.timer);
    this.#targets.delete(key);
  }

  #schedule(target: Target, delayMs: number): void {
    clearTimeout(target.timer);
    target.timer = setTimeout(() => this.#attempt(target), delayMs);
  }

  #attempt(target: Target): void {
    target.timer = undefined;
    const key = formatHostAndPort(target.address);
    if (this.#closed || target.dialing || this.#targets.get(key) !== target) return;
    // wake() schedules the next attempt when the connection to that peer is lost.
    if (target.peer !== undefined && this.#options.isConnected(target.peer)) return;
    target.dialing = true;
    this.#options.dial(target, (result) => {
      target.dialing = false;
      if (!this.#closed && this.#targets.get(key) === target) this.#onDialResult(key, target, result);
    });
  }

  #onDialResult(key: string, target: Target, result: DialResult): void {
    const { maxBackoffMs } = this.#options.limits;
    switch (result.kind) {
      case "connected":
        target.peer = result.peer;
        target.failures = 0;
        return;
      case "already_connected":
        target.peer = result.peer;
        return this.#schedule(target, this.#backoffMs(3));
      case "self":
        if (target.seed) return this.#schedule(target, SELF_RETRY_MS);
        return this.#remove(key, target);
      case "rejected":
        if (this.#isAbandoned(target)) return this.#remove(key, target);
        return this.#schedule(target, maxBackoffMs * (0.75 + Math.random() / 2));
      case "failed":
        if (this.#isAbandoned(target)) return this.#remove(key, target);
        return this.#schedule(target, this.#backoffMs(target.failures++));
    }
  }

  /**
   * Whether the address belongs to a node that left without ever joining. If it returns, it dials its own
   * seeds.
   */
  #isAbandoned({ seed, peer, lastSeenMs }: Target): boolean {
    if (seed || (peer !== undefined && this.#options.isMember(peer))) return false;
    return performance.now() - lastSeenMs > this.#options.limits.evictAfterMs;
  }

  /** Exponential backoff (100 ms, 200 ms, … 5 s by default), with jitter between 50% and 100%. */
  #backoffMs(failures: number): number {
    const { minBackoffMs, maxBackoffMs } = this.#options.limits;
    const ceilingMs = Math.min(maxBackoffMs, minBackoffMs * 2 ** Math.min(failures, 16));
    return ceilingMs * (0.5 + Math.random() / 2);
  }

  async #resolveNames(): Promise<void> {
    await Promise.all(this.#names.map((name) => this.#resolve(name)));
    if (this.#closed) return;
    this.#resolveTimer = setTimeout(() => void this.#resolveNames(), this.#options.limits.resolveIntervalMs);
  }

  async #resolve(name: PeerAddress): Promise<void> {
    let hosts: string[];
    try {
      hosts = (await lookup(name.host, { all: true })).map((each) => each.address);
    } catch (error) {
      const seed = formatHostAndPort(name);
      this.#options.log({
        level: "warn",
        event: "peer_seed_resolution_failed",
        message: `cannot resolve seed ${seed}: ${(error as Error).message}; will retry`,
        throttleBy: name.host,
        seed,
      });
      return;
    }
    const text = formatHostAndPort(name);
    const previous = this.#resolved.get(text) ?? new Set();
    const current = new Set(hosts.map((host) => formatHostAndPort({ host, port: name.port })));
    this.#resolved.set(text, current);
    for (const host of hosts) this.#add({ host, port: name.port }, { seed: true, peer: undefined });
    for (const previousKey of previous) {
      if (current.has(previousKey) || [...this.#resolved.values()].some((each) => each.has(previousKey)))
        continue;
      const target = this.#targets.get(previousKey);
      if (target === undefined) continue;
      target.seed = false;
      if (!target.learned) this.#remove(previousKey, target);
    }
  }
}

/** A peer's listen address, written as host:port with an IPv6 host in brackets. */
export interface PeerAddress {
  readonly host: string;
  readonly port: number;
}

/** Returns undefined unless the text is host:port with a port from 1 to 65535. */
export function parsePeerAddress(text: string): PeerAddress | undefined {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]/]{1,253})):(\d{1,5})$/.exec(text);
  if (match === null) return undefined;
  const port = Number(match[3]);
  if (port < 1 || port > 65_535) return undefined;
  if (match[1] !== undefined && isIP(match[1]) !== 6) return undefined;
  return { host: match[1] ?? match[2]!, port };
}
