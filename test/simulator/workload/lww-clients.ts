import type { RequestOptions, WriteResult } from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { type Context, type Read, valueEffects } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { AttemptCounter, type NumberedAttempt } from "./attempt-counter.ts";
import { bucketAndKey, LWW_PREFIX } from "./bucket.ts";
import { type CallResult, callNode } from "./client-link.ts";
import { ObservedKey } from "./observed-key.ts";
import { allOf, inBursts, type Workload } from "./workload.ts";
import { encodeValue } from "./written-value.ts";

const OPERATIONS = [
  "put",
  "put",
  "delete",
  "delete",
  "read and put",
  "read and put",
  "read and delete",
] as const;
const KEYS = 15;
const MAX_ATTEMPTS = 3;
const MAX_DELAY_MS = 3_000;
const DEFAULTS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };

/** How many writes in a row can each use the context that the one before has returned. */
const MAX_CHAIN = 3;

type ReceivedContext = Context & { readonly bytes: Uint8Array };

/** The last-write-wins workload. Some keys are written in both bursts, so that writes meet what GC has left. */
export function lwwClients(cluster: Cluster): Workload {
  const keys = Array.from({ length: KEYS }, (_, i) => new LwwClients(cluster, `${LWW_PREFIX}-k${i}`));
  return allOf(
    keys.map((each, i) => {
      // Bit 0 selects the first burst, and bit 1 the second.
      let bursts = 1 + (i % 3);
      const burst = (burstMs: number): Promise<void> => {
        const isActive = bursts % 2 === 1;
        bursts >>= 1;
        return isActive ? each.run((random) => random.between(0, burstMs)) : cluster.sleep(burstMs);
      };
      return { run: () => inBursts(cluster, burst), check: () => each.check() };
    }),
  );
}

/**
 * The clients of one key in a last-write-wins bucket. They put and delete through random nodes, without a
 * context, or with that of a get, of a write or of its error. Later writes hide what earlier ones have done, so a run uses many keys with a few operations each.
 */
export class LwwClients {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #options: RequestOptions;
  readonly #observed: ObservedKey;
  #count = 0;

  constructor(cluster: Cluster, key: string) {
    const { nodes, replicas } = cluster.scenario;
    this.#cluster = cluster;
    this.#observed = new ObservedKey(cluster, key, "last_write_wins");
    this.#random = cluster.random.fork("lww", key);
    // Like the Redis listener, some clients require a majority of the owners for a quorum.
    const isStrict = !cluster.changesRing && this.#random.fork("strict").chance(0.4);
    const majority = Math.floor(Math.min(replicas, nodes.length) / 2) + 1;
    this.#options = isStrict ? { ...DEFAULTS, pr: majority, pw: majority } : DEFAULTS;
  }

  /** Runs 2 to 5 possibly overlapping operations, each after a delay chosen by `delayMs`. */
  async run(delayMs: (random: SeededRandom) => number): Promise<void> {
    const count = 2 + this.#random.fork("count", this.#count).below(4);
    await Promise.all(
      Array.from({ length: count }, async () => {
        const i = this.#count++;
        const random = this.#random.fork("operation", i);
        await this.#cluster.sleep(delayMs(random));
        await this.#operate(`${this.#observed.key}.${i}`, random);
      }),
    );
  }

  /** The cluster must have converged. */
  async check(): Promise<void> {
    await this.#observed.check();
  }

  async #operate(id: string, random: SeededRandom): Promise<void> {
    const operation = random.pick(OPERATIONS);
    const kind = operation.endsWith("put") ? "put" : "delete";
    let context: ReceivedContext | undefined;
    if (operation !== kind) {
      context = await this.#read(random.fork("read"));
      if (context === undefined) return;
      await this.#cluster.sleep(random.skewed(1, 2_000));
    }
    context = await this.#write({ id, kind, context }, random);
    for (let i = 1; i <= MAX_CHAIN && context !== undefined; i++) {
      const next = random.fork("chain", i);
      if (!next.chance(this.#cluster.scenario.chainsWrites ?? 0)) return;
      this.#cluster.marks.hit("context of a last-write-wins write sent");
      await this.#cluster.sleep(next.skewed(1, 1_000));
      context = await this.#write(
        { id: `${id}+${i}`, kind: next.chance(0.8) ? "put" : "delete", context },
        next,
      );
    }
  }

  async #read(random: SeededRandom): Promise<ReceivedContext | undefined> {
    let read: Read | undefined;
    const response = await this.#call(`get ${this.#observed.key}`, random, (node) =>
      this.#observed.get(node, this.#options, (each) => (read = each)),
    );
    if (response.kind !== "response" || response.result.kind !== "read") return undefined;
    return { bytes: response.result.context!, ids: [...read!.shown.keys()], read };
  }

  /** Resolves to the context that a shipped client would have in the end: that of its response, or of the last error with one. */
  async #write(
    { id, kind, context }: { id: string; kind: "put" | "delete"; context: ReceivedContext | undefined },
    random: SeededRandom,
  ): Promise<ReceivedContext | undefined> {
    const { hosts, loop, trace } = this.#cluster;
    const { key } = this.#observed;
    const ttlMs = kind === "put" && random.chance(0.25) ? 1_000 + random.below(10_000) : undefined;
    const effects = kind === "put" ? valueEffects(id) : [];
    const stamping = random.fork("stamp");
    const firstSentMs = stamping.chance(0.8) ? stamping.pick(hosts).node?.clusterClock.nowMs() : undefined;
    const write = this.#observed.add({ id, kind, removes: [], effects, ttlMs, context, firstSentMs });
    const none = random.fork("none").chance(0.3) ? new Uint8Array(0) : undefined;
    const common = {
      ...bucketAndKey(key),
      requestId: id,
      options: this.#options,
      context: context?.bytes ?? none,
      firstSentMs,
    };
    const body = {
      value: encodeValue({ id, key, observedIds: [] }, 0),
      contentType: "",
      timeToLive: { ttlMs },
    };
    const counter = new AttemptCounter(this.#cluster.scenario);
    const send = async (numbered: NumberedAttempt): Promise<WriteResult | undefined> => {
      const { ordinal, number: attempt, isRetry } = numbered;
      if (isRetry) this.#cluster.registry.onRetry(id);
      const response = await this.#call(`${kind} ${id}`, random.fork("attempt", ordinal), (node) =>
        this.#observed.attempt(write, { node, options: this.#options, number: attempt }, () =>
          kind === "delete"
            ? execute(node, { op: "delete", ...common, attempt })
            : execute(node, { op: "put", ...common, ...body, attempt }),
        ),
      );
      counter.onResult(numbered, response);
      const result = response.kind === "response" ? response.result : undefined;
      trace.line(loop.nowMs, `${kind} ${id}, attempt ${attempt}: ${result?.kind ?? response.kind}`);
      return result;
    };

    // Some first attempts are delayed in transit, for example by a proxy, and arrive after the client's
    // retry.
    const first = random.fork("delayed").chance(0.25) ? counter.next() : undefined;
    const delayed = first && this.#cluster.sleep(random.between(0, MAX_DELAY_MS)).then(() => send(first));
    let bytes: Uint8Array | undefined;
    while (counter.latest.ordinal < MAX_ATTEMPTS) {
      const attempt = counter.next();
      const result = await send(attempt);
      // The response may get lost on its way from the node, which has made its promise all the same.
      if (result?.kind === "written" && random.fork("lost", attempt.ordinal).chance(0.2))
        await this.#cluster.sleep(random.between(0, MAX_DELAY_MS));
      else {
        if (result !== undefined && result.context.length > 0) bytes = result.context;
        if (result?.kind === "written") break;
      }
      await this.#cluster.sleep(random.skewed(1, 300));
    }
    await delayed;
    return bytes && { bytes, ids: [id], writer: write };
  }

  #call<T>(
    label: string,
    random: SeededRandom,
    invoke: (node: DynamoNode) => Promise<T>,
  ): Promise<CallResult<T>> {
    const { hosts, scenario } = this.#cluster;
    const timeoutMs = scenario.requestTimeoutMs;
    const clientTimeoutMs = random.chance(0.2) ? random.between(1, timeoutMs) : 3 * timeoutMs + 5_000;
    return callNode(this.#cluster, random.pick(hosts), { label, timeoutMs, clientTimeoutMs, invoke }, random);
  }
}
