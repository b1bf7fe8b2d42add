import { randomBytes } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { AdminRing } from "../../../common/api/admin.ts";
import type { RingChangeRequest, RingChangeType } from "../../../common/api/ring.ts";
import type { FaultCluster } from "../real/fault-cluster.ts";
import type { FaultNode } from "../real/fault-node.ts";
import { type ChangeCounts, RingChangeTracker } from "./ring-change-tracker.ts";

/**
 * Requests random ring changes until it is stopped: nodes join, leave, rejoin and are replaced. Some changes
 * are canceled, and sometimes two are requested concurrently. Each request goes to a random node, even one
 * that is dead, partitioned or not a member. A request without a response may still take effect, so the
 * observed rings determine what actually happened.
 */
export interface RingChangeResult extends ChangeCounts {
  /** The number of requests to start a change. */
  readonly requested: number;
  /** The number of failed requests to start or cancel a change, by error code or "no response". */
  readonly rejected: Readonly<Record<string, number>>;
}

const POLL_MS = 300;
const POLL_TIMEOUT_MS = 500;
const REQUEST_TIMEOUT_MS = 20_000;
const MAX_PENDING = 2;
/** The maximum pause between two changes. */
const MAX_PAUSE_MS = 800;
const CANCEL_PROBABILITY = 0.25;
/** The maximum delay between the start of a change and its cancellation. */
const MAX_CANCEL_MS = 1_500;
const CONCURRENT_PROBABILITY = 0.25;
/** This load sends only well-formed requests, so this status indicates a bug. */
const BAD_REQUEST = 400;

export class RingChangeLoad {
  readonly #cluster: FaultCluster;
  readonly #tracker = new RingChangeTracker();
  readonly #pending = new Set<Promise<void>>();
  readonly #rejected = new Map<string, number>();
  /** When to cancel each change, or Infinity for never. */
  readonly #cancelAtMs = new Map<string, number>();
  readonly #failures: string[] = [];
  #requested = 0;
  #nextRequestMs = 0;
  #isRequesting = true;
  #isPolling = true;
  #running: Promise<void> = Promise.resolve();

  constructor(cluster: FaultCluster) {
    this.#cluster = cluster;
  }

  /** Responses that indicate a bug. */
  get failures(): readonly string[] {
    return this.#failures;
  }

  start(): void {
    this.#running = this.#run();
    // `stop` rethrows this error. Without a handler, a rejection before `stop` would crash the process.
    this.#running.catch(() => undefined);
  }

  /** Stops requesting changes. Resolves when a settled ring is observed, or after `timeoutMs`. */
  async waitUntilSettled(timeoutMs: number): Promise<void> {
    this.#isRequesting = false;
    const deadlineMs = performance.now() + timeoutMs;
    await Promise.all(this.#pending);
    while (this.#tracker.latest?.change !== null && performance.now() < deadlineMs) await pause(POLL_MS);
  }

  async stop(): Promise<RingChangeResult> {
    this.#isRequesting = false;
    await Promise.all(this.#pending);
    await this.#pollRings();
    this.#isPolling = false;
    await this.#running;
    return {
      requested: this.#requested,
      ...this.#tracker.counts(),
      rejected: Object.fromEntries(this.#rejected),
    };
  }

  async #run(): Promise<void> {
    while (this.#isPolling) {
      await this.#pollRings();
      if (this.#isRequesting) this.#step();
      await pause(POLL_MS);
    }
  }

  async #pollRings(): Promise<void> {
    const rings = await Promise.all(this.#cluster.nodes.map(fetchRing));
    for (const ring of rings) if (ring !== undefined) this.#tracker.observe(ring);
  }

  #step(): void {
    const ring = this.#tracker.latest;
    const nowMs = performance.now();
    if (ring === undefined || this.#pending.size >= MAX_PENDING) return;
    if (ring.change !== null) {
      this.#nextRequestMs = nowMs + Math.random() * MAX_PAUSE_MS;
      this.#cancelWhenDue(ring.change.changeId, nowMs);
    } else if (nowMs >= this.#nextRequestMs) {
      this.#requestChange(ring);
      if (Math.random() < CONCURRENT_PROBABILITY) this.#requestChange(ring);
      this.#nextRequestMs = nowMs + Math.random() * MAX_PAUSE_MS;
    }
  }

  #cancelWhenDue(changeId: string, nowMs: number): void {
    let atMs = this.#cancelAtMs.get(changeId);
    if (atMs === undefined) {
      atMs = Math.random() < CANCEL_PROBABILITY ? nowMs + Math.random() * MAX_CANCEL_MS : Infinity;
      this.#cancelAtMs.set(changeId, atMs);
    }
    if (nowMs < atMs) return;
    this.#cancelAtMs.set(changeId, Infinity);
    this.#send("changes/cancel", { changeId });
  }

  #requestChange(ring: AdminRing): void {
    const ids = this.#cluster.nodes.map((node) => this.#cluster.idOf(node));
    const change = pickRandomChange(ring, ids, Math.random);
    if (change === undefined) return;
    this.#requested += 1;
    const changeId = `${change.type}-${randomBytes(6).toString("hex")}`;
    this.#send("changes", { changeId, epoch: ring.epoch, ...change });
  }

  #send(endpoint: "changes" | "changes/cancel", body: RingChangeRequest | { changeId: string }): void {
    const { nodes, token } = this.#cluster;
    const node = nodes[Math.floor(Math.random() * nodes.length)]!;
    const request = post(node, { path: `ring/${endpoint}`, body, token }).then(({ status, code }) => {
      if (status === 200 && endpoint === "changes") this.#tracker.markStarted(body.changeId);
      if (status === 200) return;
      this.#rejected.set(code, (this.#rejected.get(code) ?? 0) + 1);
      if (status === BAD_REQUEST || status === 500)
        this.#failures.push(`node ${node.index} responded with ${status} ${code} to ${JSON.stringify(body)}`);
    });
    this.#pending.add(request);
    void request.finally(() => this.#pending.delete(request));
  }
}

/** Returns the node's ring, or undefined if it has none or does not respond in time. */
export async function fetchRing(node: FaultNode): Promise<AdminRing | undefined> {
  if (!node.isRunning) return undefined;
  try {
    const signal = AbortSignal.timeout(POLL_TIMEOUT_MS);
    const response = await fetch(`http://${node.admin}/admin/v1/ring`, { signal });
    return response.ok ? ((await response.json()) as AdminRing) : undefined;
  } catch {
    return undefined;
  }
}

async function post(
  node: FaultNode,
  { path, body, token }: { path: string; body: unknown; token: string },
): Promise<{ readonly status: number; readonly code: string }> {
  try {
    const response = await fetch(`http://${node.admin}/admin/v1/${path}`, {
      method: "POST",
      headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    });
    const { error } = (await response.json()) as { error?: { code: string } };
    return { status: response.status, code: error?.code ?? "" };
  } catch {
    return { status: 0, code: "no response" };
  }
}

/** A ring change that involves one or two nodes and leaves at least MIN_MEMBERS members. */
export interface RandomChange {
  readonly type: RingChangeType;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
}

/** N + 1, so that a write still finds enough nodes while one member is dead. */
export const MIN_MEMBERS = 4;
const TWO_NODES_PROBABILITY = 0.3;

/**
 * Picks a random ring change. Returns undefined if none is possible.
 * @param ids the IDs of all nodes
 * @param random returns a number in [0, 1)
 */
export function pickRandomChange(
  { members }: Pick<AdminRing, "members">,
  ids: readonly string[],
  random: () => number,
): RandomChange | undefined {
  const memberIds = shuffled(
    members.map(({ id }) => id),
    random,
  );
  const nonMemberIds = shuffled(
    ids.filter((id) => !memberIds.includes(id)),
    random,
  );
  const surplus = memberIds.length - MIN_MEMBERS;
  const count = random() < TWO_NODES_PROBABILITY ? 2 : 1;
  const possible: RandomChange[] = [];
  if (nonMemberIds.length > 0) {
    const joining = nonMemberIds.slice(0, count);
    possible.push({ type: "join", joining, leaving: [] });
    possible.push({ type: "replace", joining, leaving: memberIds.slice(0, joining.length) });
  }
  if (surplus > 0)
    possible.push({ type: "leave", joining: [], leaving: memberIds.slice(0, Math.min(count, surplus)) });
  return possible[Math.floor(random() * possible.length)];
}

function shuffled(items: readonly string[], random: () => number): string[] {
  return items
    .map((item) => ({ item, at: random() }))
    .toSorted((a, b) => a.at - b.at)
    .map(({ item }) => item);
}
