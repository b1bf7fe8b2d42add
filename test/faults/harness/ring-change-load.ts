import { randomBytes } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { AdminRing } from "../../../common/api/admin.ts";
import type { RingChangeRequest, RingChangeType } from "../../../common/api/ring.ts";
import type { FaultCluster } from "./fault-cluster.ts";
import type { FaultNode } from "./fault-node.ts";
import { type ChangeCounts, SeenChanges } from "./seen-changes.ts";

/**
 * Requests random ring changes until it is stopped: nodes join, leave, rejoin and are replaced. Some changes
 * are canceled, and sometimes two are requested concurrently. Each request goes to a random node, even one
 * that is dead, partitioned or not a member. A request without a response may still take effect, so the
 * observed rings determine what actually happened.
 */
export interface RingChangeResult extends ChangeCounts {
  /** The number of requests to start a change. */
  readonly asked: number;
  /** The number of failed requests to start or cancel a change, by error code or "no response". */
  readonly refused: Readonly<Record<string, number>>;
}

const LOOK_MS = 300;
const MAX_LOOK_MS = 500;
const MAX_ANSWER_MS = 20_000;
const MAX_PENDING = 2;
/** The maximum pause between two changes. */
const MAX_REST_MS = 800;
const CANCELLED = 0.25;
/** The maximum delay between the start of a change and its cancellation. */
const MAX_CANCEL_MS = 1_500;
const TWO_AT_ONCE = 0.25;
/** This load sends only well-formed requests, so this status indicates a bug. */
const WRONG_STATUS = 400;

export class RingChangeLoad {
  readonly #cluster: FaultCluster;
  readonly #seen = new SeenChanges();
  readonly #pending = new Set<Promise<void>>();
  readonly #refused = new Map<string, number>();
  /** When to cancel each change, or Infinity for never. */
  readonly #cancelAtMs = new Map<string, number>();
  readonly #failures: string[] = [];
  #asked = 0;
  #askAtMs = 0;
  #isAsking = true;
  #isLooking = true;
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
  async settled(boundMs: number): Promise<void> {
    this.#isAsking = false;
    const deadlineMs = performance.now() + boundMs;
    await Promise.all(this.#pending);
    while (this.#seen.latest?.change !== null && performance.now() < deadlineMs) await pause(LOOK_MS);
  }

  async stop(): Promise<RingChangeResult> {
    this.#isAsking = false;
    await Promise.all(this.#pending);
    await this.#look();
    this.#isLooking = false;
    await this.#running;
    return { asked: this.#asked, ...this.#seen.counts(), refused: Object.fromEntries(this.#refused) };
  }

  async #run(): Promise<void> {
    while (this.#isLooking) {
      await this.#look();
      if (this.#isAsking) this.#act();
      await pause(LOOK_MS);
    }
  }

  async #look(): Promise<void> {
    const rings = await Promise.all(this.#cluster.nodes.map(ringOf));
    for (const ring of rings) if (ring !== undefined) this.#seen.saw(ring);
  }

  #act(): void {
    const ring = this.#seen.latest;
    const nowMs = performance.now();
    if (ring === undefined || this.#pending.size >= MAX_PENDING) return;
    if (ring.change !== null) {
      this.#askAtMs = nowMs + Math.random() * MAX_REST_MS;
      this.#cancelWhenDue(ring.change.changeId, nowMs);
    } else if (nowMs >= this.#askAtMs) {
      this.#ask(ring);
      if (Math.random() < TWO_AT_ONCE) this.#ask(ring);
      this.#askAtMs = nowMs + Math.random() * MAX_REST_MS;
    }
  }

  #cancelWhenDue(changeId: string, nowMs: number): void {
    let atMs = this.#cancelAtMs.get(changeId);
    if (atMs === undefined) {
      atMs = Math.random() < CANCELLED ? nowMs + Math.random() * MAX_CANCEL_MS : Infinity;
      this.#cancelAtMs.set(changeId, atMs);
    }
    if (nowMs < atMs) return;
    this.#cancelAtMs.set(changeId, Infinity);
    this.#send("changes/cancel", { changeId });
  }

  #ask(ring: AdminRing): void {
    const ids = this.#cluster.nodes.map((node) => this.#cluster.idOf(node));
    const drawn = drawChange(ring, ids, Math.random);
    if (drawn === undefined) return;
    this.#asked += 1;
    const changeId = `${drawn.type}-${randomBytes(6).toString("hex")}`;
    this.#send("changes", { changeId, epoch: ring.epoch, ...drawn });
  }

  #send(what: "changes", body: RingChangeRequest): void;
  #send(what: "changes/cancel", body: { changeId: string }): void;
  #send(what: string, body: { changeId: string }): void {
    const { nodes, token } = this.#cluster;
    const node = nodes[Math.floor(Math.random() * nodes.length)]!;
    const sent = posted(node, { path: `ring/${what}`, body, token }).then(({ status, code }) => {
      if (status === 200 && what === "changes") this.#seen.begun(body.changeId);
      if (status === 200) return;
      this.#refused.set(code, (this.#refused.get(code) ?? 0) + 1);
      if (status === WRONG_STATUS || status === 500)
        this.#failures.push(`node ${node.index} answered ${status} ${code} to ${JSON.stringify(body)}`);
    });
    this.#pending.add(sent);
    void sent.finally(() => this.#pending.delete(sent));
  }
}

/** Returns the node's ring, or undefined if it has none or does not respond in time. */
export async function ringOf(node: FaultNode): Promise<AdminRing | undefined> {
  if (!node.isRunning) return undefined;
  try {
    const signal = AbortSignal.timeout(MAX_LOOK_MS);
    const answer = await fetch(`http://${node.admin}/admin/v1/ring`, { signal });
    return answer.ok ? ((await answer.json()) as AdminRing) : undefined;
  } catch {
    return undefined;
  }
}

async function posted(
  node: FaultNode,
  { path, body, token }: { path: string; body: unknown; token: string },
): Promise<{ readonly status: number; readonly code: string }> {
  try {
    const answer = await fetch(`http://${node.admin}/admin/v1/${path}`, {
      method: "POST",
      headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(MAX_ANSWER_MS),
    });
    const { error } = (await answer.json()) as { error?: { code: string } };
    return { status: answer.status, code: error?.code ?? "" };
  } catch {
    return { status: 0, code: "no answer" };
  }
}

/** A ring change that involves one or two nodes and leaves at least MIN_MEMBERS members. */
export interface DrawnChange {
  readonly type: RingChangeType;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
}

/** N + 1, so that a write still finds enough nodes while one member is dead. */
export const MIN_MEMBERS = 4;
const TWO_AT_A_TIME = 0.3;

/**
 * Picks a random ring change. Returns undefined if none is possible.
 * @param ids the IDs of all nodes
 * @param random returns a number in [0, 1)
 */
export function drawChange(
  { members }: Pick<AdminRing, "members">,
  ids: readonly string[],
  luck: () => number,
): DrawnChange | undefined {
  const inside = shuffled(
    members.map(({ id }) => id),
    luck,
  );
  const outside = shuffled(
    ids.filter((id) => !inside.includes(id)),
    luck,
  );
  const surplus = inside.length - MIN_MEMBERS;
  const count = luck() < TWO_AT_A_TIME ? 2 : 1;
  const possible: DrawnChange[] = [];
  if (outside.length > 0) {
    const joining = outside.slice(0, count);
    possible.push({ type: "join", joining, leaving: [] });
    possible.push({ type: "replace", joining, leaving: inside.slice(0, joining.length) });
  }
  if (surplus > 0)
    possible.push({ type: "leave", joining: [], leaving: inside.slice(0, Math.min(count, surplus)) });
  return possible[Math.floor(luck() * possible.length)];
}

function shuffled(items: readonly string[], luck: () => number): string[] {
  return items
    .map((item) => ({ item, at: luck() }))
    .toSorted((a, b) => a.at - b.at)
    .map(({ item }) => item);
}
