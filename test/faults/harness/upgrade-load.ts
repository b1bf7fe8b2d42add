import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient, DynamoError, type Entry } from "../../../client/client.ts";
import { type Call, checkElements, type Element } from "../../support/load/elements.ts";
import { waitForConvergence } from "../../support/real/convergence.ts";
import { FaultCluster } from "../../support/real/fault-cluster.ts";
import { type FaultNode, NODE_MAIN } from "../../support/real/fault-node.ts";
import { EarlierVersion } from "./earlier-version.ts";
import { RedisLoad } from "./upgrade-redis-load.ts";

export const WRITERS = 4;
/** Each writer completes this many rounds before nodes stop, while they are down, and after they have started. */
const ROUNDS_PER_PHASE = 3;
const ROUND_PAUSE_MS = 100;
const TIMEOUT_MS = 30_000;
/** For calls that may fail, so that a round ends soon while the cluster is down. */
const SHORT_TIMEOUT_MS = 1_000;
const CONVERGENCE_TIMEOUT_MS = 120_000;

/** The only writer of its keys, documents and items, so it knows what they must contain. */
class Writer {
  rounds = 0;
  readonly #key: string;
  readonly #mayFail: boolean;
  /** Its context may have been issued by the other version. */
  #lastPut: Entry | undefined; /** Each is named after its round. */
  readonly #puts: (Element & { removes: Call[] })[] = [];
  readonly #members: Element[] = [];
  readonly #items: Element[] = [];
  /** The rounds whose overwrite was acknowledged. */
  readonly #overwrites: string[] = [];

  constructor(key: string, mayFail: boolean) {
    this.#key = key;
    this.#mayFail = mayFail;
  }

  async writeRound(client: DynamoClient): Promise<void> {
    const [key, name] = [this.#key, String(this.rounds + 1).padStart(6, "0")];
    const target = this.#lastPut ?? { bucket: "plain", key, context: "none" };
    const put = await this.#call(async () => (this.#lastPut = await client.put(target, name)));
    this.#puts.findLast(({ add }) => add.status === "ok")?.removes.push(put);
    this.#puts.push({ name, add: put, removes: [] });
    // No later write touches this key, so none can make up for its loss.
    await this.#call(async () => {
      await client.put(await client.put("overwritten", `${key}-${name}`, "old"), name);
      this.#overwrites.push(name);
    });
    const update = await this.#call(() =>
      client.document("carts.doc", key).apply([
        { op: "increment", path: "rounds", by: 1 },
        { op: "add", path: "members", members: [name] },
      ]),
    );
    this.#members.push({ name, add: update, removes: [] });
    const items = client.items("items", key);
    let item: Entry;
    const add = await this.#call(async () => (item = await items.putBlind(name, name)));
    const isDeleted = add.status === "ok" && this.rounds % 2 === 1;
    this.#items.push({ name, add, removes: isDeleted ? [await this.#call(() => client.delete(item))] : [] });
    await this.#call(() => Promise.all([client.get("plain", key), items.range({ limit: 1 }).next()]));
    this.rounds += 1;
  }

  async verify(client: DynamoClient): Promise<void> {
    const key = this.#key;
    const read = async (bucket: string, name: string): Promise<string[]> =>
      (await client.get(bucket, name, { r: 3 })).siblings.map(({ bytes }) => Buffer.from(bytes).toString());
    const check = (names: string[], elements: Element[]): void =>
      void expect(
        checkElements({ key, names, startedMs: Infinity, endedMs: Infinity }, elements),
      ).to.deep.equal([]);

    const values = await read("plain", key);
    check(values, this.#puts);
    // If a failed put has replaced the last acknowledged one, it must be there itself.
    expect(Math.max(...values.map(Number)), key).to.be.at.least(Number(this.#lastPut!.text()));
    for (const round of this.#overwrites)
      expect(await read("overwritten", `${key}-${round}`), `${key}-${round}`).to.deep.equal([round]);

    const document = await client.document("carts.doc", key, { r: 3 }).get();
    const { rounds, members } = document as { rounds: number; members: string[] };
    check(members, this.#members);
    expect(members, key).to.have.length(rounds);

    const items = await Array.fromAsync(client.items("items", key).range({ r: 3 }), (item) => item.text()!);
    check(items, this.#items);
  }

  /** A call that has failed may have been applied or not. */
  async #call(send: () => Promise<unknown>): Promise<Call> {
    const startedMs = performance.now();
    try {
      await send();
      return { startedMs, endedMs: performance.now(), status: "ok" };
    } catch (error) {
      if (!(this.#mayFail && error instanceof DynamoError)) throw error;
      return { startedMs, endedMs: performance.now(), status: "info" };
    }
  }
}

/** A cluster that starts with an earlier commit, and is upgraded to this checkout while clients write. */
export class UpgradedCluster {
  /** Four nodes, so that requests are forwarded and hints are stored between the two versions. */
  readonly cluster = new FaultCluster({ members: 4, unjoined: 0, partitions: 16 });
  readonly earlier: EarlierVersion;
  /** Fails over to another node, as an application's client does. */
  readonly client: DynamoClient;
  /** One for each node. */
  readonly readers = this.cluster.nodes.map(
    (node) => new DynamoClient({ endpoints: [node.client], routing: false, timeoutMs: TIMEOUT_MS }),
  );
  /** Like `client`, but of the earlier commit. */
  readonly earlierClient: DynamoClient | undefined;
  readonly #writers: readonly Writer[];
  readonly #redis: RedisLoad | undefined;

  /** Unless `mayFail` is set, a failed call fails the upgrade, and the load also uses Redis and the earlier client. */
  constructor(commit: string, { mayFail }: { mayFail: boolean }) {
    this.earlier = new EarlierVersion(commit);
    const endpoints = this.cluster.nodes.map((node) => node.client);
    this.client = new DynamoClient({ endpoints, timeoutMs: mayFail ? SHORT_TIMEOUT_MS : TIMEOUT_MS });
    this.#writers = Array.from({ length: WRITERS }, (_, i) => new Writer(`writer-${i}`, mayFail));
    if (mayFail) return;
    this.earlierClient = this.earlier.openClient({ endpoints, timeoutMs: TIMEOUT_MS });
    this.#redis = new RedisLoad(this.cluster.nodes);
  }

  async start(): Promise<void> {
    for (const node of this.cluster.nodes) node.program = this.earlier.nodeMain;
    await this.cluster.bootstrap({
      // Both repairs run between the versions, where they could take each other's records for corrupt.
      DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000",
      DYNAMOKV_SCRUB_INTERVAL_MS: "5000",
      // A busy machine can exceed the default.
      DYNAMOKV_REDIS_TIMEOUT_MS: "10000",
    });
    // Makes the nodes exchange their usage.
    await this.cluster.command(["bucket", "set", "plain", "--quota-bytes", "1GiB"]);
    await this.#redis?.avoid([]);
    // These get the long timeout, so that each writer has acknowledged writes of the earlier version.
    for (let round = 0; round < ROUNDS_PER_PHASE; round++)
      for (const writer of this.#writers) await this.#writeRound(writer, this.readers[0]!);
  }

  /** Unless calls may fail, half of the writers use the earlier client, and the others also send Redis commands. */
  async #writeRound(writer: Writer, client: DynamoClient): Promise<void> {
    const index = this.#writers.indexOf(writer);
    if (index % 2 === 1) return writer.writeRound(this.earlierClient ?? client);
    await this.#redis?.writeRound(`${index}-${writer.rounds}`);
    await writer.writeRound(client);
  }

  /** Stops all of these nodes, and then starts them with `program`. */
  async upgradeUnderLoad(nodes: readonly FaultNode[], program = NODE_MAIN): Promise<void> {
    const load = { isRunning: true };
    const write = async (writer: Writer): Promise<void> => {
      for (; load.isRunning; await sleep(ROUND_PAUSE_MS)) await this.#writeRound(writer, this.client);
    };
    const awaitRounds = async (count = ROUNDS_PER_PHASE): Promise<void> => {
      const goals = this.#writers.map(({ rounds }) => rounds + count);
      while (load.isRunning && this.#writers.some(({ rounds }, i) => rounds < goals[i]!)) await sleep(50);
    };
    const restart = async (): Promise<void> => {
      await this.#redis?.avoid(nodes);
      await awaitRounds();
      await Promise.all(nodes.map((node) => node.terminate("SIGTERM")));
      await awaitRounds(nodes.length === this.cluster.nodes.length ? 1 : ROUNDS_PER_PHASE);
      for (const node of nodes) node.program = program;
      await Promise.all(nodes.map((node) => node.start()));
      await this.#redis?.avoid([]);
      await awaitRounds();
    };
    const tasks = [restart(), ...this.#writers.map(write)].map((task) =>
      task.finally(() => (load.isRunning = false)),
    );
    // After a failure, no task may outlive the test and start a node.
    await Promise.allSettled(tasks);
    await Promise.all(tasks);
  }

  /** Waits until the replicas agree, and checks through each node that every acknowledged write is there. */
  async verify(): Promise<void> {
    await waitForConvergence(this.cluster, CONVERGENCE_TIMEOUT_MS);
    for (const reader of this.readers)
      await Promise.all(this.#writers.map((writer) => writer.verify(reader)));
    await this.#redis?.verify();
  }

  async remove(): Promise<void> {
    for (const each of [this.client, this.earlierClient, this.#redis, ...this.readers]) each?.close();
    await this.cluster.remove();
  }
}
