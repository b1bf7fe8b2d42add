import type { NodeId } from "../../../node/core/node-id.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { departedOf, isEvicted, type Ring } from "../../../node/core/ring/ring.ts";
import { rowKeyFor } from "../checkers/durable-records.ts";
import type { Cluster } from "../cluster.ts";
import type { Disaster } from "../scenario.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import type { FaultExecutor } from "./fault-executor.ts";
import { OnCall } from "./on-call.ts";

const POLL_MS = 50;
/** A disaster waits this long for its moment, and asks for a ring change at this interval meanwhile. */
const [MAX_WAIT_MS, REQUEST_INTERVAL_MS] = [8_000, 500];
/** A node that returns is cut off for this long, and accepts writes. Then it has this long to learn the ring. */
const [ISOLATED_MS, LEARN_MS] = [1_000, 15_000];
/** Only a node that has returned gets writes of these keys. There are enough for it to own some, and to hint others. */
const PLANTED_KEYS = ["planted0", "planted1", "planted2", "planted3"];
const OPTIONS = { r: 1, w: 1, pr: 0, pw: 0, timeoutMs: 2_000 };

/**
 * Destroys nodes for good (`Scenario.disasters`), and leaves the way back to the person on call (on-call.ts). Some of
 * the nodes return with their disks after they were forgotten, and must neither serve nor bring anything back.
 */
export class Disasters {
  readonly #cluster: Cluster;
  readonly #executor: FaultExecutor;
  readonly #random: SeededRandom;
  readonly #onCall: OnCall;
  readonly #returnsLate: SimulatedHost[] = [];
  readonly #returned: SimulatedHost[] = [];

  constructor(cluster: Cluster, executor: FaultExecutor) {
    this.#cluster = cluster;
    this.#executor = executor;
    this.#random = cluster.random.fork("disasters");
    this.#onCall = new OnCall(cluster, () => executor.isStopped);
  }

  /** Resolves when the last disaster has struck. */
  async run(): Promise<void> {
    for (const [i, disaster] of (this.#cluster.scenario.disasters ?? []).entries()) {
      const random = this.#random.fork(i);
      await this.#cluster.sleep(disaster.afterMs);
      await this.#awaitMoment(disaster, random.fork("moment"));
      const victims = this.#chooseVictims(disaster, random.fork("victims"));
      if (victims.length === 0) continue;
      this.#strike(victims);
      void this.#afterForgotten(victims, disaster, random.fork("return"));
    }
  }

  /** Waits until the person on call has nothing left to do. All other faults must have stopped. */
  async awaitRecovery(): Promise<void> {
    if (this.#cluster.hasHadDisaster) await this.#onCall.finish();
  }

  /** The checks of a converged cluster. The last nodes return only now, when tombstones may have been collected. */
  async check(): Promise<void> {
    const cluster = this.#cluster;
    await Promise.all(this.#returnsLate.map((host) => this.#return(host)));
    if (this.#returned.length > 0) await cluster.sleep(LEARN_MS);
    for (const { id, node } of this.#returned) {
      const request = { ...bucketAndKey(PLANTED_KEYS[0]!), requestId: "", options: OPTIONS };
      const result = await execute(node!, { op: "get", ...request });
      cluster.marks.hit("forgotten node returned");
      // A node whose ring store is lost can find its data stale instead, and then gives that as its reason.
      const code = node!.recovery.staleData.isStale ? "storage_failed" : "no_ring";
      if (result.kind !== "failed" || result.code !== code)
        cluster.reportViolation("forgotten_node_served", `${id.slice(-2)} still accepts requests`);
    }
    for (const { id, disk } of cluster.hosts)
      if (PLANTED_KEYS.some((key) => [disk.data, disk.hints].some(({ rows }) => rows.has(rowKeyFor(key)))))
        cluster.reportViolation("forgotten_node_served", `${id.slice(-2)} has a row from a forgotten node`);
    cluster.lostNodes.checkSurvivors();
  }

  /** Brings about the situation in which the disaster is to strike. If that takes too long, it strikes anyway. */
  async #awaitMoment({ during }: Disaster, random: SeededRandom): Promise<void> {
    const cluster = this.#cluster;
    const [node] = cluster.scenario.dataLossNodes;
    if (during === "refill" && node !== undefined) {
      const loss = { node, databases: ["data"], ageMs: 0, downMs: 20, includesAcks: false } as const;
      this.#executor.inject({ kind: "lost_database", ...loss });
      return cluster.sleep(random.skewed(10, 500));
    }
    if (during === "anything" || during === "refill") return;
    for (let waitedMs = 0; waitedMs < MAX_WAIT_MS; waitedMs += POLL_MS) {
      const ring = cluster.lostNodes.latestRing(cluster.hosts)!;
      if (during === "departure" ? departedOf(ring).length > 0 : ring.change?.phase === during)
        return cluster.sleep(random.skewed(0.1, during === "transfer" ? 1_000 : 100));
      if (ring.change === null && waitedMs % REQUEST_INTERVAL_MS === 0)
        this.#executor.inject({
          kind: "ring_change",
          node: random.pick(ring.members).id,
          choice: random.u32(),
        });
      await cluster.sleep(POLL_MS);
    }
  }

  /**
   * Spares one member that has a ring, and stays a member even in the next epoch, which may already be decided. Of the
   * others that the ring lists, it takes one to all. Nodes that it does not list are left to replace them.
   */
  #chooseVictims({ share }: Disaster, random: SeededRandom): SimulatedHost[] {
    const { hosts, lostNodes, rings } = this.#cluster;
    const ring = lostNodes.latestRing(hosts)!;
    const stays = ({ members, change }: Ring, id: NodeId): boolean =>
      members.some((each) => each.id === id && (each.state !== "leaving" || change?.phase === "transfer"));
    const [spared] = random.shuffled(hosts).filter((host) => {
      const own = rings.isWithoutRing(host.id) ? undefined : lostNodes.latestRing([host]);
      return own !== undefined && stays(own, host.id) && stays(ring, host.id);
    });
    const others = hosts.filter((host) => host !== spared && !isEvicted(ring, host.id));
    return spared === undefined ? [] : random.shuffled(others).slice(0, Math.ceil(share * others.length));
  }

  #strike(victims: readonly SimulatedHost[]): void {
    const cluster = this.#cluster;
    const { combinations, lostNodes, marks } = cluster;
    const ring = lostNodes.latestRing(cluster.hosts)!;
    combinations.record("disaster");
    marks.hit(`disaster, ring ${ring.change?.phase ?? "settled"}`);
    if (victims.some(({ id }) => departedOf(ring).includes(id))) marks.hit("departed node destroyed");
    cluster.destroy(victims);
    if (cluster.hosts.some(({ node }) => node?.recovery.isRecovering)) marks.hit("disaster during a refill");
    this.#onCall.start();
  }

  /** A node returns only once all survivors know that it is forgotten, because until then they rightly accept its data. */
  async #afterForgotten(victims: readonly SimulatedHost[], { returns }: Disaster, random: SeededRandom) {
    const cluster = this.#cluster;
    const destroyed = cluster.allHosts.filter(({ id }) => cluster.isDestroyed(id));
    const hasForgotten = (host: SimulatedHost): boolean => {
      const ring = cluster.lostNodes.latestRing([host]);
      if (ring === undefined) return isEvicted(cluster.lostNodes.latestRing(cluster.hosts)!, host.id);
      return host.disk.ring !== undefined && destroyed.every(({ id }) => isEvicted(ring, id));
    };
    while (!cluster.hosts.every(hasForgotten)) await cluster.sleep(POLL_MS);
    cluster.lostNodes.onFenced();
    const returning = victims.slice(0, 1 + random.below(victims.length));
    if (returns === "late") this.#returnsLate.push(...returning);
    if (returns === "at once") await Promise.all(returning.map((host) => this.#return(host)));
  }

  async #return(host: SimulatedHost): Promise<void> {
    const cluster = this.#cluster;
    const { hosts, loop, network, trace } = cluster;
    trace.line(loop.nowMs, `forgotten node ${host.id.slice(-2)} returns`);
    for (const { id } of hosts) network.disconnect(host.id, id);
    host.start();
    this.#returned.push(host);
    await cluster.sleep(ISOLATED_MS / 2);
    plantKeys(host.node!);
    await cluster.sleep(ISOLATED_MS / 2);
    for (const { id } of hosts) network.unblock(host.id, id);
    // Some of these are in progress when it connects, or learns the ring.
    for (let waitedMs = 0; waitedMs < ISOLATED_MS; waitedMs += 2 * POLL_MS) {
      plantKeys(host.node!);
      await cluster.sleep(2 * POLL_MS);
    }
  }
}

function plantKeys(node: DynamoNode): void {
  const body = { value: new Uint8Array(1), contentType: "text/plain", context: new Uint8Array(0) };
  for (const key of PLANTED_KEYS)
    void execute(node, {
      op: "put",
      ...bucketAndKey(key),
      ...body,
      requestId: "",
      attempt: 1,
      options: OPTIONS,
    });
}
