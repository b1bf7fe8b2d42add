import { expect } from "chai";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import type { TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient, textsOf, type Write } from "../../../../../support/virtual/key-client.ts";
import { kindOf } from "../../../../../../node/core/version/kind.ts";
import { recordLimits } from "../../../../../../node/core/version/limits.ts";

const WRITE_INTERVAL_MS = 4;
const ATTEMPT_TIMEOUT_MS = 300;

/**
 * Clients that read and write one key 250 times a second, through all nodes, with plain writes and with contexts. They
 * lose every tenth response, and retry each write until it is acknowledged. They judge only by their responses.
 */
class HotKey {
  readonly client: KeyClient;
  /** The values that a read returned although their replacement had been acknowledged before it began. */
  readonly resurrected = new Set<string>();
  retries = 0;
  /** A node that has just started uses fallback nodes until it has reached the owners, so reads can be merely stale. */
  mayBeStale = false;
  /** For each value that must be gone, when its replacement was acknowledged. */
  readonly #replacedAtMs = new Map<string, number>();
  /** The acknowledged values that are not in `#replacedAtMs`. */
  readonly #acknowledged = new Set<string>();
  readonly #sessions: Promise<void>[] = [];
  #stopTimer = (): void => undefined;

  constructor(client: KeyClient) {
    this.client = client;
    this.#tick();
  }

  /** Starts no more writes, and waits until all are acknowledged. */
  async stop(): Promise<void> {
    this.#stopTimer();
    await this.client.cluster.run(Promise.all(this.#sessions));
  }

  #tick(): void {
    this.#sessions.push(this.#readAndWrite(this.#sessions.length));
    const { loop } = this.client.cluster;
    let isStopped = false;
    loop.after(WRITE_INTERVAL_MS, () => void (isStopped || this.#tick()));
    this.#stopTimer = () => void (isStopped = true);
  }

  async #readAndWrite(n: number): Promise<void> {
    const { cluster } = this.client;
    const readMs = this.mayBeStale ? -Infinity : cluster.nowMs;
    const read = await this.#attempt((node) => execute(node.core, { op: "get", ...this.client.request() }));
    if (read?.kind !== "read") return;
    for (const value of textsOf(read))
      if ((this.#replacedAtMs.get(value) ?? Infinity) < readMs) this.resurrected.add(value);

    const hasContext = cluster.random.below(2) === 0;
    const replaces = hasContext ? textsOf(read) : [...this.#acknowledged];
    const write: Write = {
      text: cluster.random.below(4) === 0 ? undefined : `v${n}`,
      context: hasContext ? read.context : undefined,
      requestId: `w${n}`,
      firstSentMs: Math.floor(this.#pickNode().core.clusterClock.nowMs()),
      options: { ...noOptions, timeoutMs: ATTEMPT_TIMEOUT_MS },
    };
    for (let attempt = 1; ; attempt++, this.retries++) {
      const result = await this.#attempt((node) => this.client.send({ ...write, attempt }, node));
      if (result?.kind === "written" && cluster.random.below(10) > 0) break;
      await this.#sleep(ATTEMPT_TIMEOUT_MS);
    }
    for (const value of replaces) {
      this.#acknowledged.delete(value);
      if (!this.#replacedAtMs.has(value)) this.#replacedAtMs.set(value, cluster.nowMs);
    }
    // Only fallback nodes may have the value then. A plain write that reads the owners misses it, and outranks
    // it only if it had no context.
    const mayBeMissed = this.mayBeStale && hasContext && kindOf(this.client.name) === "values";
    if (write.text !== undefined && !mayBeMissed) this.#acknowledged.add(write.text);
  }

  /** Returns undefined if the node does not respond in time. */
  #attempt<T>(send: (node: TestNode) => Promise<T>): Promise<T | undefined> {
    return Promise.race([send(this.#pickNode()), this.#sleep(ATTEMPT_TIMEOUT_MS)]);
  }

  #pickNode(): TestNode {
    const { nodes, random } = this.client.cluster;
    const running = nodes.filter(({ isUp }) => isUp);
    return running[random.below(running.length)]!;
  }

  #sleep(ms: number): Promise<undefined> {
    return new Promise((resolve) => void this.client.cluster.loop.after(ms, () => resolve(undefined)));
  }
}

/** Crashes the node while it has writes on its disk that no other node has received. */
async function crashWhileWriting({ cluster }: KeyClient, node: TestNode): Promise<void> {
  const stop = cluster.drop(({ from }) => from === node);
  await cluster.advance(100);
  node.crash();
  await cluster.settle();
  stop();
}

/** A node that one of these leaves down returns only after the key has been deleted. */
const FAULTS: Record<string, (client: KeyClient, load: HotKey) => Promise<void>> = {
  async "a crash"(client) {
    await crashWhileWriting(client, client.owners[0]);
    await client.cluster.advance(2_000);
  },
  async "a failover"({ cluster, owners }) {
    owners[0].pause(1_000);
    await cluster.advance(1_500);
    const stop = cluster.drop(
      ({ from, endpoint, isResponse }) => from === owners[0] && (isResponse || endpoint === "replicate"),
    );
    await cluster.advance(500);
    stop();
  },
  async "a rolling restart"(client, load) {
    for (const node of client.cluster.nodes) {
      await crashWhileWriting(client, node);
      await client.cluster.advance(700);
      load.mayBeStale = client.fallbacks.length > 0;
      await node.restart();
      load.mayBeStale = false;
    }
  },
};

for (const bucket of ["carts", "sessions.lww"])
  describe(`a hot key in the bucket ${bucket}`, () => {
    for (const nodes of [3, 5])
      for (const [fault, inject] of Object.entries(FAULTS))
        it(`gets back no replaced or deleted value after ${fault} on ${nodes} nodes`, async () => {
          const client = await connect(bucket, nodes);
          const { cluster } = client;
          const load = new HotKey(client);
          await cluster.advance(300);
          await inject(client, load);
          await load.stop();
          expect(load.retries).to.be.above(50);
          expect([...load.resurrected], "during the load").to.deep.equal([]);

          expect(await client.write({}, client.owners[1])).to.equal("ok");
          for (const node of cluster.nodes) if (!node.isUp) await node.restart();
          expect(await client.values(), "the first read").to.deep.equal([]);
          await cluster.advance(30_000);
          expect(await client.values(), "after handoff").to.deep.equal([]);
        });

    it("keeps the attempt of a crashed node from returning, however many responses are lost meanwhile", async () => {
      const client = await connect(bucket);
      const { cluster, owners } = client;
      const first = { text: "a", requestId: "retried" };
      await cluster.partition(owners[2]);
      await client.write({ ...first, options: { ...noOptions, w: 1 } }, owners[2]);
      owners[2].crash();
      await client.write({ ...first, attempt: 2 });
      for (let n = 0; n <= recordLimits.attempts; n++) {
        const firstSentMs = Math.floor(owners[0].core.clusterClock.nowMs());
        const lost = { text: `v${n}`, requestId: `w${n}`, firstSentMs };
        for (const write of [lost, {}, { ...lost, attempt: 2 }]) await cluster.run(client.send(write));
      }
      await owners[2].restart();
      await cluster.heal();
      expect(await client.values()).to.deep.equal([]);
    });

    it("ignores first attempts that a stalled node receives after 500 retries", async () => {
      const client = await connect(bucket);
      const { cluster, owners } = client;
      const writes: Write[] = [];
      let context: Uint8Array | undefined;
      for (let n = 0; n < 500; n++) {
        const firstSentMs = Math.floor(owners[0].core.clusterClock.nowMs());
        writes.push({
          text: `v${n}`,
          requestId: `w${n}`,
          firstSentMs,
          context: n % 2 === 0 ? undefined : context,
        });
        ({ context } = await cluster.run(client.send({ ...writes[n], attempt: 2 })));
      }
      for (const write of writes.slice(0, 4)) await client.write(write, owners[1]);
      expect(await client.values()).to.deep.equal(["v499"]);
    });
  });
