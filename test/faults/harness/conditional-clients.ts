import { execFileSync } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type { Redis } from "ioredis";
import { ATTEMPT_HEADER, FIRST_SENT_HEADER, REQUEST_ID_HEADER } from "../../../common/api/http.ts";
import type { FaultCluster } from "../../support/real/fault-cluster.ts";
import type { FaultNode } from "../../support/real/fault-node.ts";
import { openRedis } from "../../support/api/redis-client.ts";

/** Clients that send conditional requests to random members, and record one history for each key. */

/** The empty string stands for an absent key. ../porcupine/main.go defines what each kind does. */
type Request =
  | { readonly kind: "get" | "delete" | "increment" }
  | { readonly kind: "set"; readonly value: string }
  | { readonly kind: "swap"; readonly expected: string; readonly value: string; readonly leaseMs?: number };

export type Operation = Request & {
  /** Null if the outcome is unknown. */
  readonly result: string | null;
  readonly callMs: number;
  readonly returnMs: number;
};

export type Histories = Record<string, Operation[]>;

const PORCUPINE = fileURLToPath(new URL("../../../.local/porcupine", import.meta.url));

/** Returns Porcupine's verdict on each history. `make test-faults` builds the program. */
export function checkHistories(histories: Histories): Record<string, "Ok" | "Illegal" | "Unknown"> {
  return JSON.parse(execFileSync(PORCUPINE, { input: JSON.stringify(histories), encoding: "utf8" })) as never;
}

/**
 * A lock is released with DELIFEQ, and a plain lock with DEL. A scripted key gets the `SCRIPTS` instead of
 * most commands. A mixed key gets plain SETs beside INCR, SET NX and DEL. Registers use HTTP, and the others Redis.
 */
export const KEY_KINDS = [
  "lock",
  "plainlock",
  "scriptedlock",
  "counter",
  "scriptedcounter",
  "mixed",
  "register",
] as const;
type KeyKind = (typeof KEY_KINDS)[number];

/** Each takes the arguments of its command, but reads and writes in separate calls, which must be atomic. */
const SCRIPTS: Readonly<Record<string, string>> = {
  GET: `return redis.call("GET", KEYS[1])`,
  INCR: `local count = (redis.call("GET", KEYS[1]) or 0) + 1
    redis.call("SET", KEYS[1], count)
    return count`,
  SET: `if redis.call("EXISTS", KEYS[1]) == 1 then return 0 end
    redis.call("SET", KEYS[1], ARGV[1])
    return redis.call("PEXPIRE", KEYS[1], ARGV[4])`,
  DELIFEQ: `return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1])`,
};

const KEYS_PER_KIND = 3;
const CLIENTS_PER_KEY = 3;
const MAX_THINK_MS = 300;
const LEASE_MS = 2_000;
const CLIENT_TIMEOUT_MS = 5_000;
const MAX_ATTEMPTS = 8;
/** Each unknown outcome can double the checker's search, so after this many the clients move to a new key. */
const MAX_UNKNOWN = 6;

interface Options {
  readonly kinds?: readonly KeyKind[];
  readonly maxThinkMs?: number;
  /** Whether a GET is sent without MULTI, which is linearizable only while the ring stays the same. */
  readonly hasPlainGets?: boolean;
}

export class ConditionalClients {
  readonly histories: Histories = {};
  /** Replies that no fault explains. */
  readonly unexpected: string[] = [];
  /** The number of operations with a known outcome. */
  completed = 0;
  readonly #cluster: FaultCluster;
  readonly #options: Required<Options>;
  readonly #redis = new Map<FaultNode, Redis>();
  #running: Promise<void>[] = [];
  #isStopped = false;

  constructor(
    cluster: FaultCluster,
    { kinds = KEY_KINDS, maxThinkMs = MAX_THINK_MS, hasPlainGets = false }: Options = {},
  ) {
    this.#cluster = cluster;
    this.#options = { kinds, maxThinkMs, hasPlainGets };
  }

  start(): void {
    for (const node of this.#cluster.nodes)
      this.#redis.set(node, openRedis(`redis://${node.redis}`, { commandTimeout: CLIENT_TIMEOUT_MS }));
    this.#running = this.#options.kinds.flatMap((kind) =>
      Array.from({ length: KEYS_PER_KIND * CLIENTS_PER_KEY }, (_, i) => this.#run(kind, i % KEYS_PER_KIND)),
    );
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#running);
  }

  /** Reads a key, and then deletes it or leaves a lease to expire. Returns whether that succeeded. */
  async readAndRemove(key: string): Promise<boolean> {
    if (key.startsWith("register")) {
      const read = await this.#readRegister(key);
      return read !== undefined && (read.value === "" || (await this.#swapRegister(key, read, "")));
    }
    if ((await this.#command(key, { kind: "get" }, ["GET", key])) === undefined) return false;
    if (!key.includes("lock"))
      return (await this.#command(key, { kind: "delete" }, ["DEL", key])) !== undefined;
    return (await this.#acquire(key, randomUUID())) === "true";
  }

  close(): void {
    for (const client of this.#redis.values()) client.disconnect();
  }

  async #run(kind: KeyKind, slot: number): Promise<void> {
    for (let generation = 0; !this.#isStopped; await think(this.#options.maxThinkMs)) {
      const key = `${kind}-${slot}-${generation}`;
      const unknown = (this.histories[key] ??= []).filter(({ result }) => result === null);
      if (unknown.length >= MAX_UNKNOWN) generation += 1;
      else if (kind === "register") await this.#useRegister(key);
      else if (kind === "mixed") await this.#useMixed(key);
      else if (randomInt(5) === 0) await this.#command(key, { kind: "get" }, ["GET", key]);
      else if (kind.endsWith("counter")) await this.#command(key, { kind: "increment" }, ["INCR", key]);
      else await this.#useLock(key, kind);
    }
  }

  async #useMixed(key: string): Promise<void> {
    const value = String(1_000 * randomInt(1e9));
    const commands: [Request, ...string[]][] = [
      [{ kind: "get" }, "GET", key],
      [{ kind: "get" }, "GET", key],
      [{ kind: "set", value }, "SET", key, value],
      [{ kind: "swap", expected: "", value }, "SET", key, value, "NX"],
      [{ kind: "increment" }, "INCR", key],
      [{ kind: "delete" }, "DEL", key],
    ];
    const [request, ...command] = commands[randomInt(commands.length)]!;
    await this.#command(key, request, command);
  }

  async #useLock(key: string, kind: KeyKind): Promise<void> {
    const token = randomUUID();
    if ((await this.#acquire(key, token)) !== "true") return;
    await think();
    // Some holders vanish, so that their leases expire.
    if (randomInt(20) === 0) return;
    if (kind === "plainlock") await this.#command(key, { kind: "delete" }, ["DEL", key]);
    else await this.#command(key, { kind: "swap", expected: token, value: "" }, ["DELIFEQ", key, token]);
  }

  #acquire(key: string, token: string): Promise<string | undefined> {
    const request = { kind: "swap", expected: "", value: token, leaseMs: LEASE_MS } as const;
    return this.#command(key, request, ["SET", key, token, "NX", "PX", String(LEASE_MS)]);
  }

  /** Returns the result, or undefined if the command failed. */
  async #command(key: string, request: Request, command: readonly string[]): Promise<string | undefined> {
    const script = key.startsWith("scripted") && randomInt(5) > 0 ? SCRIPTS[command[0]!] : undefined;
    const [name, ...args] = script === undefined ? command : ["EVAL", script, "1", ...command.slice(1)];
    const client = this.#redis.get(this.#anyMember())!;
    if (client.status !== "ready") return undefined;
    const callMs = performance.now();
    try {
      // Only inside a transaction is a GET a conditional request.
      const [error, reply] =
        name === "GET" && !this.#options.hasPlainGets
          ? (await client.multi().get(key).exec())![0]!
          : [null, await client.call(name!, args)];
      if (error !== null) throw error;
      const isValue = request.kind === "get" || request.kind === "increment";
      const result = isValue ? String((reply as string | number | null) ?? "") : String(Boolean(reply));
      this.#record(key, request, callMs, result);
      return result;
    } catch (error) {
      const { name: errorName, message } = error as Error;
      if (errorName === "ReplyError" && !/^(?:LOADING|UNCERTAIN) /.test(message))
        this.unexpected.push(`${name} ${key}: ${message}`);
      // An INCR or EVAL that may have been applied must get UNCERTAIN, so the checker is not told of others.
      const hadNoEffect =
        request.kind === "get" || ((name === "INCR" || name === "EVAL") && message.startsWith("LOADING"));
      if (!hadNoEffect) this.#record(key, request, callMs, null);
      return undefined;
    }
  }

  async #useRegister(key: string): Promise<void> {
    const read = await this.#readRegister(key);
    if (read === undefined) return;
    await pause(randomInt(50));
    await this.#swapRegister(key, read, read.value !== "" && randomInt(8) === 0 ? "" : randomUUID());
  }

  async #readRegister(key: string): Promise<{ value: string; etag: string } | undefined> {
    const callMs = performance.now();
    const response = await this.#fetch(`${key}?consistent=true`, {}, [200, 404]);
    if (response === undefined) return undefined;
    const value = response.status === 200 ? response.body : "";
    this.#record(key, { kind: "get" }, callMs, value);
    return { value, etag: response.etag };
  }

  /** Repeats the request on other nodes until it has an answer, so all its attempts are one operation. */
  async #swapRegister(key: string, read: { value: string; etag: string }, value: string): Promise<boolean> {
    const callMs = performance.now();
    const headers = {
      ...(read.value === "" ? { "If-None-Match": "*" } : { "If-Match": read.etag }),
      [REQUEST_ID_HEADER]: randomUUID(),
      [FIRST_SENT_HEADER]: String(Date.now()),
    };
    const write = value === "" ? { method: "DELETE" } : { method: "PUT", body: value };
    let status: number | undefined;
    for (let attempt = 1; status === undefined && attempt <= MAX_ATTEMPTS; attempt++) {
      if (attempt > 1) await think();
      const init = { ...write, headers: { ...headers, [ATTEMPT_HEADER]: String(attempt) } };
      status = (await this.#fetch(key, init, [204, 409, 412]))?.status;
    }
    const result = status === 204 || status === 412 ? String(status === 204) : null;
    this.#record(key, { kind: "swap", expected: read.value, value }, callMs, result);
    return status === 204;
  }

  /** Returns undefined unless the response has one of the `statuses`. Gives up on a node while it may still act. */
  async #fetch(
    path: string,
    init: RequestInit,
    statuses: readonly number[],
  ): Promise<{ status: number; etag: string; body: string } | undefined> {
    try {
      const signal = AbortSignal.timeout(randomInt(500, CLIENT_TIMEOUT_MS));
      const response = await fetch(`http://${this.#anyMember().client}/v1/kv/registers/${path}`, {
        ...init,
        signal,
      });
      const { status } = response;
      const body = await response.text();
      if (statuses.includes(status)) return { status, etag: response.headers.get("ETag") ?? "", body };
      if (status !== 503) this.unexpected.push(`${init.method ?? "GET"} ${path}: ${status} ${body}`);
    } catch {
      // The node is dead or paused.
    }
    return undefined;
  }

  #anyMember(): FaultNode {
    const { members } = this.#cluster;
    return members[randomInt(members.length)]!;
  }

  #record(key: string, request: Request, callMs: number, result: string | null): void {
    this.histories[key]!.push({ ...request, result, callMs, returnMs: performance.now() });
    if (result !== null) this.completed += 1;
  }
}

function think(maxMs = MAX_THINK_MS): Promise<void> {
  return pause(randomInt(maxMs));
}
