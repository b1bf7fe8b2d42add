import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { DynamoClient, type Entry } from "../../client/client.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { type FaultNode, NODE_MAIN } from "../support/real/fault-node.ts";
import { openRedis } from "../support/api/redis-client.ts";

/** Built by build-previous-release.sh. */
const PREVIOUS_MAIN = fileURLToPath(
  new URL("../../dist/previous-release/dist/node/main.js", import.meta.url),
);
const WRITERS = 4;
/** Each writer completes this many rounds before a node stops, while it is down, and after it has started. */
const ROUNDS_PER_PHASE = 3;
const ROUND_PAUSE_MS = 100;
const TIMEOUT_MS = 30_000;
const CONVERGENCE_TIMEOUT_MS = 120_000;

/** The only writer of a plain key, a document and a collection of items, so it knows what they must contain. */
class Writer {
  rounds = 0;
  readonly #key: string;
  /** Its context may have been issued by the other release. */
  #lastPut: Entry | undefined;
  readonly #sortKeys: string[] = [];

  constructor(key: string) {
    this.#key = key;
  }

  async writeRound(client: DynamoClient): Promise<void> {
    const [key, round] = [this.#key, String(this.rounds + 1).padStart(6, "0")];
    this.#lastPut = await client.put(this.#lastPut ?? { bucket: "plain", key, context: "none" }, round);
    await client.document("carts.doc", key).apply([
      { op: "increment", path: "rounds", by: 1 },
      { op: "add", path: "members", members: [round] },
    ]);
    const items = client.items("items", key);
    const item = await items.putBlind(round, round);
    if (this.rounds % 2 === 0) this.#sortKeys.push(round);
    else await client.delete(item);
    await client.get("plain", key);
    await items.range({ limit: 1 }).next();
    this.rounds += 1;
  }

  async verify(client: DynamoClient): Promise<void> {
    const key = this.#key;
    const members = Array.from({ length: this.rounds }, (_, i) => String(i + 1).padStart(6, "0"));
    expect((await client.get("plain", key, { r: 3 })).text(), key).to.equal(members.at(-1));
    const document = await client.document("carts.doc", key, { r: 3 }).get();
    expect(document, key).to.deep.equal({ rounds: this.rounds, members });
    const values = [];
    for await (const item of client.items("items", key).range({ r: 3 })) values.push(item.text());
    expect(values, key).to.deep.equal(this.#sortKeys);
  }
}

/**
 * Four nodes, so that requests are forwarded and hints are stored between the two releases. Ring changes and
 * tombstone collection do not run here; test/integration/compatibility.long.test.ts replays their messages.
 */
describe("faults: a rolling upgrade from the previous release", function () {
  this.timeout(900_000);
  this.bail(true);
  const cluster = new FaultCluster({ members: 4, unjoined: 0, partitions: 16 });
  /** Fails over to another node, as an application's client does. */
  const client = new DynamoClient({
    endpoints: cluster.nodes.map((node) => node.client),
    timeoutMs: TIMEOUT_MS,
  });
  const readers = cluster.nodes.map(
    (node) => new DynamoClient({ endpoints: [node.client], routing: false, timeoutMs: TIMEOUT_MS }),
  );
  const writers = Array.from({ length: WRITERS }, (_, i) => new Writer(`writer-${i}`));

  before(async () => {
    if (!existsSync(PREVIOUS_MAIN)) throw new Error("run test/faults/build-previous-release.sh first");
    for (const node of cluster.nodes) node.program = PREVIOUS_MAIN;
    await cluster.bootstrap({ DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "5000" });
    // Makes the nodes exchange their usage.
    await cluster.command(["bucket", "set", "plain", "--quota-bytes", "1GiB"]);
  });
  after(async () => {
    for (const each of [client, ...readers]) each.close();
    await cluster.remove();
  });

  async function restartUnderLoad(node: FaultNode, program: string): Promise<void> {
    const load = { isRunning: true };
    const write = async (writer: Writer): Promise<void> => {
      for (; load.isRunning; await sleep(ROUND_PAUSE_MS)) await writer.writeRound(client);
    };
    const awaitRounds = async (): Promise<void> => {
      const goals = writers.map(({ rounds }) => rounds + ROUNDS_PER_PHASE);
      while (load.isRunning && writers.some(({ rounds }, i) => rounds < goals[i]!)) await sleep(50);
    };
    const restart = async (): Promise<void> => {
      await awaitRounds();
      await node.terminate("SIGTERM");
      await awaitRounds();
      node.program = program;
      await node.start();
      await awaitRounds();
    };
    const tasks = [restart(), ...writers.map(write)].map((task) =>
      task.finally(() => (load.isRunning = false)),
    );
    // After a failure, no task may outlive the test and start a node.
    await Promise.allSettled(tasks);
    await Promise.all(tasks);
  }

  let uses = 0;
  /** Scans, watches and Redis commands have peer messages of their own. */
  async function useOtherFeatures(node: FaultNode, reader: DynamoClient): Promise<void> {
    const keys = [];
    for await (const key of reader.keys("plain")) keys.push(key);
    expect(keys).to.have.length(WRITERS);

    const redis = openRedis(`redis://${node.redis}`);
    await once(redis, "ready");
    // The previous release cannot raise its Redis timeout of 800 ms, which a busy machine can exceed.
    await redis
      .incr("counter")
      .catch((error: Error) => expect(error.message).to.match(/^(?:UNCERTAIN|LOADING) /))
      .finally(() => redis.disconnect());

    const value = String(++uses);
    const watch = reader.watch("watched", "key");
    const current = (await watch.next()).value!;
    const [change] = await Promise.all([watch.next(), client.put(current, value)]);
    await watch.return();
    expect(change.value?.text()).to.equal(value);
  }

  /** Quorums and retries can hide that one node does not understand another. */
  function expectNoRejectedMessages(): void {
    const lines = cluster.nodes.flatMap(({ logFile }) => readFileSync(logFile, "utf8").split("\n"));
    expect(lines.filter((line) => line.includes('"peer_message_rejected"')).join("\n")).to.equal("");
  }

  async function verifyOnEachNode(): Promise<void> {
    for (const [i, reader] of readers.entries()) {
      for (const writer of writers) await writer.verify(reader);
      await useOtherFeatures(cluster.nodes[i]!, reader);
    }
  }

  async function roll(nodes: readonly FaultNode[], program: string): Promise<void> {
    for (const node of nodes) {
      await restartUnderLoad(node, program).finally(expectNoRejectedMessages);
      await waitForConvergence(cluster, CONVERGENCE_TIMEOUT_MS);
      await verifyOnEachNode().finally(expectNoRejectedMessages);
    }
  }

  it("upgrades one node at a time, with no failed request and no lost write", () =>
    roll(cluster.nodes, NODE_MAIN));

  it("rolls back in the same way", () => roll(cluster.nodes.toReversed(), PREVIOUS_MAIN));
});
