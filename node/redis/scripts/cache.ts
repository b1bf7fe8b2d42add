import { hash } from "node:crypto";
import pLimit, { type LimitFunction } from "p-limit";
import type { NodeId } from "../../core/node-id.ts";
import type { AdminQueryRelay } from "../../core/ports/transport.ts";

interface ScriptCacheDeps {
  /** The other members that are up. */
  readonly peers: () => readonly NodeId[];
  readonly query: AdminQueryRelay["query"];
  readonly timeoutScale: number;
}

interface UserScripts {
  /** By SHA-1, with the least recently used first. */
  readonly sources: Map<string, Uint8Array>;
  bytes: number;
  /** Limits the user's concurrent queries to peers. */
  readonly limit: LimitFunction;
}

const MAX_BYTES = 4 * 1024 * 1024;
const ENTRY_OVERHEAD_BYTES = 512;
const MAX_CONCURRENT_QUERIES = 4;
/** All of them may respond with the source. */
const PEERS_AT_ONCE = 8;
const QUERY_TIMEOUT_MS = 500;
const FLUSH = "flush";

/**
 * The sources that EVALSHA refers to. Each user has their own, so that nobody can flush or crowd out another's.
 * A connection pool may load a script on one node and call it on another, so a node that lacks one asks its peers.
 */
export class ScriptCache {
  readonly #deps: ScriptCacheDeps;
  readonly #users = new Map<string, UserScripts>();
  #bytes = 0;

  constructor(deps: ScriptCacheDeps) {
    this.#deps = deps;
  }

  /** Returns the SHA-1 in lowercase hex. If the cache is full, the user who has the most loses a script. */
  add(user: string, source: Uint8Array): string {
    const sha1 = hash("sha1", source);
    if (this.#get(user, sha1) !== undefined) return sha1;
    const scripts = this.#scriptsOf(user);
    // A view would keep the connection's whole chunk in memory.
    scripts.sources.set(sha1, new Uint8Array(source));
    scripts.bytes += source.length + ENTRY_OVERHEAD_BYTES;
    this.#bytes += source.length + ENTRY_OVERHEAD_BYTES;
    while (this.#bytes > MAX_BYTES)
      this.#evict([...this.#users.values()].reduce((a, b) => (b.bytes > a.bytes ? b : a)));
    return sha1;
  }

  /** Resolves to undefined if no node that responds in time has the script. */
  async find(user: string, sha1: string): Promise<Uint8Array | undefined> {
    if (!/^[\da-f]{40}$/.test(sha1)) return undefined;
    const deadlineMs = performance.now() + 2 * QUERY_TIMEOUT_MS * this.#deps.timeoutScale;
    return this.#get(user, sha1) ?? this.#scriptsOf(user).limit(() => this.#fetch(user, sha1, deadlineMs));
  }

  /** Removes the user's scripts from all nodes that respond. */
  async flush(user: string): Promise<void> {
    await this.#scriptsOf(user).limit(() =>
      Promise.all(this.#deps.peers().map((peer) => this.#ask(peer, user, FLUSH))),
    );
    this.#clear(user);
  }

  /** Responds to the cache of a peer. Returns undefined for any other query. */
  handleQuery(query: string): { source?: string } | undefined {
    const [, subject, user] = /^script (\w+) (.*)$/s.exec(query) ?? [];
    if (subject === undefined || user === undefined) return undefined;
    if (subject === FLUSH) this.#clear(user);
    const source = this.#get(user, subject);
    return source === undefined ? {} : { source: Buffer.from(source).toString("base64") };
  }

  async #fetch(user: string, sha1: string, deadlineMs: number): Promise<Uint8Array | undefined> {
    const peers = [...this.#deps.peers()];
    while (this.#get(user, sha1) === undefined && peers.length > 0 && performance.now() < deadlineMs) {
      const responses = peers.splice(0, PEERS_AT_ONCE).map((peer) => this.#ask(peer, user, sha1));
      const all = Promise.all(responses).then((sources) => sources.find((each) => each !== undefined));
      // A paused peer must not delay a script that another has sent.
      const source = await Promise.race(responses.map(async (response) => (await response) ?? all));
      if (source !== undefined) this.add(user, source);
    }
    return this.#get(user, sha1);
  }

  async #ask(peer: NodeId, user: string, subject: string): Promise<Uint8Array | undefined> {
    const { query, timeoutScale } = this.#deps;
    const response: { source?: unknown } | undefined = await query(
      peer,
      `script ${subject} ${user}`,
      QUERY_TIMEOUT_MS * timeoutScale,
    );
    return typeof response?.source === "string" ? Buffer.from(response.source, "base64") : undefined;
  }

  #get(user: string, sha1: string): Uint8Array | undefined {
    const { sources } = this.#scriptsOf(user);
    const source = sources.get(sha1);
    if (sources.delete(sha1)) sources.set(sha1, source!);
    return source;
  }

  #clear(user: string): void {
    const scripts = this.#scriptsOf(user);
    while (scripts.sources.size > 0) this.#evict(scripts);
  }

  #evict(scripts: UserScripts): void {
    const [sha1, source] = scripts.sources.entries().next().value!;
    scripts.sources.delete(sha1);
    scripts.bytes -= source.length + ENTRY_OVERHEAD_BYTES;
    this.#bytes -= source.length + ENTRY_OVERHEAD_BYTES;
  }

  #scriptsOf(user: string): UserScripts {
    if (!this.#users.has(user))
      this.#users.set(user, { sources: new Map(), bytes: 0, limit: pLimit(MAX_CONCURRENT_QUERIES) });
    return this.#users.get(user)!;
  }
}
