import type { ReadResult } from "../../../node/core/coordinator/types.ts";
import type { Snapshot, Watch } from "../../../node/core/coordinator/watches.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { VisibleSibling } from "../../../node/core/version/kind.ts";
import { captureReadGuarantee, checkGuarantee } from "../checkers/reads.ts";
import type { Cluster } from "../cluster.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { bucketAndKey, splitItem } from "./bucket.ts";
import { callNode } from "./client-link.ts";
import { inBursts, type Workload } from "./workload.ts";

const WATCHERS = 4;
/** How soon a watcher must have the current state of a converged cluster. */
const CATCH_UP_MS = 20_000;
/** Longer than that, so that a repeated request cannot hide a missed change. */
const WAIT_MS = 60_000;
const POLL_MS = 1_000;
const OPTIONS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };

/**
 * Watches keys, items, documents and ranges that the other workloads write. A watch must see whatever a get that was
 * sent at the same time would have to, and must arrive at the final state without another request.
 */
export class Watchers implements Workload {
  readonly #cluster: Cluster;
  readonly #watchers: Watcher[] = [];

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  run(): Promise<void> {
    const cluster = this.#cluster;
    for (let i = 0; i < WATCHERS; i++) {
      const random = cluster.random.fork("watcher", i);
      const watcher = new Watcher(
        cluster,
        random.pick(i < 2 ? cluster.scenario.keys : [...cluster.keys]),
        random,
      );
      this.#watchers.push(watcher);
      void watcher.keepWatching();
    }
    return inBursts(cluster, (burstMs) => cluster.sleep(burstMs));
  }

  async check(): Promise<void> {
    await Promise.all(this.#watchers.map((each) => each.checkCatchesUp()));
  }
}

class Watcher {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #key: string;
  /** Whether it watches the whole collection of the item. */
  readonly #isRange: boolean;
  /** The state that it has last received, and the node that it currently waits on. */
  #tag: string | undefined;
  #host: SimulatedHost | undefined;
  #watch: Watch<unknown> | undefined;
  #isStopped = false;

  constructor(cluster: Cluster, key: string, random: SeededRandom) {
    this.#cluster = cluster;
    this.#random = random;
    this.#key = key;
    this.#isRange = splitItem(key).sort !== undefined && random.chance(0.5);
  }

  async keepWatching(): Promise<void> {
    const cluster = this.#cluster;
    for (let n = 1; !this.#isStopped; n++) {
      const random = this.#random.fork(n);
      const { readQuorum: r } = cluster.scenario;
      const guarantee = captureReadGuarantee(cluster, this.#key, r);
      const invoke = (node: DynamoNode) => {
        const watch = node.watches.watch({
          id: `${this.#key} ${this.#isRange}`,
          target: bucketAndKey(this.#isRange ? splitItem(this.#key).key : this.#key),
          waitMs: this.#isStopped ? 0 : WAIT_MS,
          read: () => this.#read(node),
          isKnown: (tag) => tag === this.#tag,
        });
        this.#watch = watch;
        return watch.result;
      };
      this.#host = random.pick(cluster.hosts);
      const call = {
        label: `watch ${this.#key}`,
        timeoutMs: undefined,
        clientTimeoutMs: 2 * WAIT_MS,
        invoke,
      };
      const response = await callNode(cluster, this.#host, call, random);
      const outcome = response.kind === "response" ? response.result : undefined;
      cluster.trace.line(cluster.loop.nowMs, `${call.label}: ${outcome?.kind ?? response.kind}`);
      // This check goes by the context, which a document does not have.
      if (
        outcome?.kind === "changed" &&
        outcome.result?.kind === "read" &&
        outcome.result.context !== undefined
      )
        checkGuarantee(cluster, { key: this.#key, r, result: outcome.result, guarantee });
      this.#tag = outcome?.tag ?? this.#tag;
      await cluster.sleep(outcome?.tag === undefined ? random.between(100, 500) : random.skewed(1, 300));
    }
  }

  /** Compares with reads on the watcher's own node, repeatedly, because values can expire in the meantime. */
  async checkCatchesUp(): Promise<void> {
    const cluster = this.#cluster;
    let staleMs = 0;
    for (let poll = 0; staleMs <= CATCH_UP_MS && poll * POLL_MS < WAIT_MS; poll++) {
      const node = this.#host?.node;
      const { tag } = node === undefined ? { tag: undefined } : await this.#read(node);
      if (tag !== undefined && tag === this.#tag) {
        cluster.marks.hit("watcher caught up after faults");
        break;
      }
      if (tag !== undefined) staleMs += POLL_MS;
      await cluster.sleep(POLL_MS);
    }
    if (staleMs > CATCH_UP_MS)
      cluster.reportViolation("watch_missed_change", `a watcher of ${this.#key} lacks its final state`);
    this.#isStopped = true;
    if (this.#host?.node !== undefined) this.#watch?.interrupt();
  }

  async #read(node: DynamoNode): Promise<Snapshot<ReadResult | undefined>> {
    if (this.#isRange) {
      const range = {
        ...bucketAndKey(splitItem(this.#key).key),
        isReverse: false,
        limit: 10,
        options: OPTIONS,
      };
      const page = await execute(node, { op: "range", ...range, projection: "records" });
      return toSnapshot(
        undefined,
        page.kind === "failed" ? undefined : page.items.flatMap((item) => item.siblings),
      );
    }
    const result = await execute(node, {
      op: "get",
      ...bucketAndKey(this.#key),
      requestId: "",
      options: OPTIONS,
    });
    if (result.kind === "read") return toSnapshot(result, result.siblings);
    return toSnapshot(result, result.code === "key_not_found" ? [] : undefined);
  }
}

/** `siblings` is undefined if the read failed. */
function toSnapshot<Result>(
  result: Result,
  siblings: readonly VisibleSibling[] | undefined,
): Snapshot<Result> {
  const tag = siblings?.map(({ value }) => new TextDecoder().decode(value)).join("\n");
  return { result, tag, siblings: siblings ?? [] };
}
