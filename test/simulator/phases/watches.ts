import type { WriteResult } from "../../../node/core/coordinator/types.ts";
import type { Snapshot, Watch } from "../../../node/core/coordinator/watches.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import type { VisibleSibling } from "../../../node/core/version/kind.ts";
import { decodeValidRecord } from "../checkers/valid-record.ts";
import type { Cluster } from "../cluster.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { callNode } from "../workload/client-link.ts";
import { decodeValue, encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { toRowKey } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { convergenceLimitMs } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/** How soon every watcher must have a change on a healthy cluster, and after notifications were lost. */
const [HEALTHY_LIMIT_MS, HEALED_LIMIT_MS] = [1_000, 20_000];
/** Longer than both limits, so that a repeated request cannot hide a missed change. */
const WAIT_MS = 60_000;
/** A read may take this much longer, as on a busy node, which widens the races between reads and writes. */
const MAX_READ_DELAY_MS = 100;
const POLL_MS = 10;
const PUTS = 6;
const TIMEOUT_MS = 2_000;
const OPTIONS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: TIMEOUT_MS };
const KEY = "watched";
const RANGE = {
  ...bucketAndKey(KEY),
  isReverse: false,
  limit: 10,
  projection: "records",
  options: OPTIONS,
} as const;
const MISSING = "";

/**
 * The watch phase. One client writes a key or an item, lets it expire and deletes it, while others watch it, or
 * the item's collection, through every member.
 * All must learn of each change in time, and none may get a state older than the one that was
 * acknowledged when it sent its request. The last write happens while one member is cut off.
 */
export async function checkWatches(cluster: Cluster): Promise<void> {
  const { loop } = cluster;
  const isHealthy = (): boolean => cluster.isStableFor(HEALTHY_LIMIT_MS);
  await removeLimits(cluster);
  await reconnect(cluster);
  if (!isHealthy()) await loop.runUntil(loop.nowMs + HEALED_LIMIT_MS, isHealthy);
  if (!isHealthy()) return;
  const phase = new WatchPhase(cluster);
  await phase.run();
  phase.stop();
}

class WatchPhase {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #members: readonly SimulatedHost[];
  /** The key or item that is written. */
  readonly #name: string;
  /** Its states in order, each as the ID of its value. */
  readonly #states = [MISSING];
  /** The index of the oldest state that a new request may return. */
  #minState = 0;
  /** What the watcher on each member has last received. */
  readonly #received = new Map<SimulatedHost, string>();
  readonly #waiting = new Set<Watch<undefined>>();
  #context: Uint8Array = new Uint8Array(0);
  #isStopped = false;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#random = cluster.random.fork("watches");
    this.#name = this.#random.fork("name").pick([KEY, `${KEY}/item`]);
    this.#members = cluster.members;
  }

  async run(): Promise<void> {
    for (const host of this.#members) void this.#keepWatching(host, this.#random.fork("watcher", host.id));
    for (let i = 0; i < PUTS; i++) if (!(await this.#checkWrite(`put.${i}`))) return;
    if (!(await this.#checkExpiry())) return;
    if (!(await this.#checkWrite("after expiry")) || !(await this.#checkWrite(MISSING))) return;
    if (this.#members.length > 2) await this.#checkLostNotifications();
  }

  stop(): void {
    this.#isStopped = true;
    for (const watch of this.#waiting) watch.interrupt();
  }

  /** Like the other checks, it returns whether the phase can continue. */
  async #checkWrite(state: string, ttlMs?: number): Promise<boolean> {
    const { loop, scenario } = this.#cluster;
    await loop.runUntil(loop.nowMs + this.#random.between(0, MAX_READ_DELAY_MS));
    if (!(await this.#write(state, this.#random.pick(this.#members), ttlMs))) return false;
    if (scenario.readQuorum + scenario.writeQuorum > scenario.replicas)
      this.#minState = this.#states.length - 1;
    // The writer has seen the new state, and may join a read that began before its write.
    void this.#watch(this.#random.pick(this.#members), state, POLL_MS, this.#random.fork("writer", state));
    return this.#expectEverywhere(state, HEALTHY_LIMIT_MS);
  }

  async #checkExpiry(): Promise<boolean> {
    const { loop, marks } = this.#cluster;
    const clocks = this.#members.map(({ node }) => node!.clusterClock);
    const timesMs = clocks.map((clock) => clock.nowMs());
    // Members can disagree about cluster time after their clocks have jumped.
    const isTimeAgreed = Math.max(...timesMs) - Math.min(...timesMs) < MAX_READ_DELAY_MS;
    if (!isTimeAgreed || clocks.some((clock) => clock.ttlMarginMs() > 0)) return true;
    const ttlMs = 2 * HEALTHY_LIMIT_MS;
    if (!(await this.#checkWrite("expiring", ttlMs))) return false;
    this.#states.push(MISSING);
    await loop.runUntil(loop.nowMs + ttlMs);
    marks.hit("watched value expired");
    return this.#expectEverywhere(MISSING, HEALTHY_LIMIT_MS);
  }

  async #checkLostNotifications(): Promise<void> {
    const { loop, network, scenario, marks } = this.#cluster;
    const [isolated, ...others] = this.#random.shuffled(this.#members);
    await loop.runUntil(loop.nowMs + HEALTHY_LIMIT_MS);
    this.#minState = 0;
    for (const { id } of others) network.disconnect(isolated!.id, id);
    const isWritten = await this.#write("during the partition", others[0]!);
    await loop.runUntil(loop.nowMs + this.#random.between(0, HEALTHY_LIMIT_MS));
    network.heal();
    await reconnect(this.#cluster);
    if (!isWritten) return;
    // Until then, an ordinary read may miss the write too.
    if (!(await this.#until(() => this.#isOnAllOwners(), convergenceLimitMs(scenario)))) return;
    marks.hit("watched key written during a partition");
    await this.#expectEverywhere("during the partition", HEALED_LIMIT_MS);
  }

  #isOnAllOwners(): boolean {
    const rowKey = toRowKey(positionOf(bucketAndKey(this.#name), simulatedHash));
    return this.#cluster.preferenceList(this.#name).owners.every((id) => {
      const row = this.#cluster.host(id).disk.data.rows.get(rowKey);
      return toState((row && decodeValidRecord(row))?.siblings ?? []) === this.#states.at(-1);
    });
  }

  /** Replaces the previous state, and returns whether that was acknowledged. */
  async #write(state: string, host: SimulatedHost, ttlMs?: number): Promise<boolean> {
    const requestId = `watch.${this.#states.push(state)}`;
    const request = {
      ...bucketAndKey(this.#name),
      requestId,
      attempt: 1,
      context: this.#context,
      options: OPTIONS,
    };
    const value = encodeValue({ id: state, key: this.#name, observedIds: [] }, 0);
    const invoke = (node: DynamoNode): Promise<WriteResult> =>
      state === MISSING
        ? execute(node, { op: "delete", ...request })
        : execute(node, { op: "put", ...request, value, contentType: "", timeToLive: { ttlMs } });
    const call = { label: requestId, timeoutMs: TIMEOUT_MS, clientTimeoutMs: 2 * TIMEOUT_MS, invoke };
    let isDone = false;
    const pending = callNode(this.#cluster, host, call, this.#random.fork(requestId)).finally(
      () => (isDone = true),
    );
    await this.#cluster.loop.runUntil(this.#cluster.loop.nowMs + 3 * TIMEOUT_MS, () => isDone);
    const response = await pending;
    if (response.kind !== "response" || response.result.kind !== "written") return false;
    this.#context = response.result.context;
    return true;
  }

  async #expectEverywhere(state: string, limitMs: number): Promise<boolean> {
    const findLate = (): SimulatedHost | undefined =>
      this.#members.find((host) => this.#received.get(host) !== state);
    if (await this.#until(() => findLate() === undefined, limitMs)) return true;
    const detail = `the watcher on ${findLate()!.id.slice(-2)} lacks the state "${state}" after ${limitMs} ms`;
    this.#cluster.reportViolation("watch_missed_change", detail);
    return false;
  }

  async #until(condition: () => boolean, limitMs: number): Promise<boolean> {
    const { loop } = this.#cluster;
    const deadlineMs = loop.nowMs + limitMs;
    while (!condition() && loop.nowMs < deadlineMs) await loop.runUntil(loop.nowMs + POLL_MS);
    return condition();
  }

  async #keepWatching(host: SimulatedHost, random: SeededRandom): Promise<void> {
    // The first request waits too, because only it races with a write while no earlier subscription exists.
    this.#received.set(host, MISSING);
    while (!this.#isStopped) {
      const state = await this.#watch(host, this.#received.get(host)!, WAIT_MS, random);
      if (state !== undefined) this.#received.set(host, state);
      await this.#cluster.sleep(state === undefined ? MAX_READ_DELAY_MS : random.skewed(0.1, 20));
    }
  }

  /** Sends one watch request. Returns the state that the client has afterwards, or undefined after an error. */
  async #watch(
    { id, node }: SimulatedHost,
    known: string,
    waitMs: number,
    random: SeededRandom,
  ): Promise<string | undefined> {
    const minState = this.#minState;
    const isRange = this.#name !== KEY && random.chance(0.5);
    const target = isRange ? RANGE : bucketAndKey(this.#name);
    const read = async (): Promise<Snapshot<undefined>> => {
      const result = await (isRange
        ? execute(node!, { op: "range", ...RANGE })
        : execute(node!, { op: "get", ...target, requestId: "", options: OPTIONS }));
      if (random.chance(0.5)) await this.#cluster.sleep(random.between(0, MAX_READ_DELAY_MS));
      if (result.kind === "failed") return { result: undefined, tag: undefined, siblings: [] };
      const siblings =
        result.kind === "read" ? result.siblings : result.items.flatMap((item) => item.siblings);
      return { result: undefined, tag: toState(siblings), siblings };
    };
    const watch = node!.watches.watch({
      id: KEY,
      target,
      waitMs,
      read,
      isKnown: (tag) => tag === known,
    });
    this.#waiting.add(watch);
    const { tag } = await watch.result;
    this.#waiting.delete(watch);
    if (tag !== undefined && minState > 0 && this.#states.lastIndexOf(tag) < minState) {
      const detail = `a watch on ${id.slice(-2)} returned "${tag}" after "${this.#states[minState]}" was acknowledged`;
      this.#cluster.reportViolation("watch_went_back", detail);
    }
    return tag;
  }
}

function toState(siblings: readonly Pick<VisibleSibling, "value">[]): string {
  return siblings.flatMap(({ value }) => decodeValue(value)?.id ?? []).join();
}
