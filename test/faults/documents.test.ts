import { randomUUID } from "node:crypto";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient, DynamoError, type DocumentOperation } from "../../client/client.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { between } from "../support/real/packet-filter.ts";
import { SeededRandom } from "../support/seeded-random.ts";
import { countStoredRows } from "../support/real/stored-rows.ts";

const KEYS = Array.from({ length: 100 }, (_, i) => `cart-${i}`);
const INCREMENTS = 10_000;
const INCREMENTS_PER_ROUND = 1_500;
const WRITERS = 32;
const FAULT_MS = 2_500;
const CONVERGENCE_TIMEOUT_MS = 180_000;
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "3000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "5000",
};

describe("faults: documents on five nodes", function () {
  this.timeout(1_500_000);
  const cluster = new FaultCluster({ members: 5, unjoined: 0 });
  const random = SeededRandom.fromSeed(1);
  const below = (limit: number): number => random.below(limit);
  /** One for each node, so that requests keep reaching both sides of a network partition. */
  const clients = cluster.nodes.map(
    ({ client }) => new DynamoClient({ endpoints: [client], retries: 0, timeoutMs: 1_500 }),
  );
  let uncertainAttempts = 0;

  before(() => cluster.bootstrap(ENV));
  after(async () => {
    for (const client of clients) client.close();
    await cluster.remove();
  });

  /** Retries on random nodes until the update is acknowledged. */
  async function update(key: string, operation: DocumentOperation, quorums = {}): Promise<void> {
    const requestId = randomUUID();
    let firstSentMs: number | undefined;
    for (let attempt = 1; ; attempt++) {
      try {
        await clients[below(clients.length)]!.document("carts.doc", key, quorums).apply([operation], {
          requestId,
          attempt,
          firstSentMs,
        });
        return;
      } catch (error) {
        if (!(error instanceof DynamoError && error.retriable)) throw error;
        firstSentMs = error.firstSentMs;
        if (error.maybeApplied) uncertainAttempts += 1;
        await sleep(Math.min(500, 10 * attempt));
      }
    }
  }

  /** A network partition, a kill and a pause. */
  async function injectFaults(): Promise<void> {
    const first = below(5);
    const hosts = cluster.nodes.map((_, i) => cluster.nodes[(first + i) % 5]!.host);
    await cluster.network.cut(between(hosts.slice(0, 2), hosts.slice(2)), "drop");
    await sleep(FAULT_MS);
    const [killed, paused] = [cluster.nodes[below(5)]!, cluster.nodes[below(5)]!];
    await killed.terminate("SIGKILL");
    await cluster.network.heal();
    // Unlike start(), this has no deadline of its own, because the node competes with the writers for the CPU.
    killed.spawn();
    while (killed.isRunning && !(await killed.readiness()).ready) await sleep(250);
    paused.signal("SIGSTOP");
    await sleep(FAULT_MS);
    paused.signal("SIGCONT");
  }

  it("counts every acknowledged increment once, and no removed member returns", async () => {
    const expected = new Map(KEYS.map((key) => [key, { total: 0, members: [] as string[] }]));
    const counts = { increments: 0, removals: 0, faultRounds: 0 };
    let hasEnded = false;
    const isRunning = (): boolean => !hasEnded && (counts.increments < INCREMENTS || counts.faultRounds < 3);
    const write = async (): Promise<void> => {
      while (isRunning()) {
        const key = KEYS[below(KEYS.length)]!;
        // With random amounts, a lost increment does not make up for a repeated one.
        const by = 1 + below(1_000_000);
        await update(key, { op: "increment", path: "total", by });
        expected.get(key)!.total += by;
        if (++counts.increments % 10 !== 0) continue;
        // These quorums overlap, so the remove has seen the member.
        const member = randomUUID();
        await update(key, { op: "add", path: "members", members: [member] }, { pw: 2 });
        if (below(4) === 0) expected.get(key)!.members.push(member);
        else {
          await update(key, { op: "remove", path: "members", members: [member] }, { pr: 2 });
          counts.removals += 1;
        }
      }
    };
    const disturb = async (): Promise<void> => {
      for (; isRunning(); counts.faultRounds++) {
        await injectFaults();
        // On a slow machine, continuous faults would leave the writers no time.
        while (isRunning() && counts.increments < (counts.faultRounds + 1) * INCREMENTS_PER_ROUND)
          await sleep(100);
      }
    };
    await Promise.all([disturb(), ...Array.from({ length: WRITERS }, write)]).finally(
      () => (hasEnded = true),
    );
    console.log(`      ${JSON.stringify({ ...counts, uncertainAttempts })}`);
    expect(uncertainAttempts, "attempts that may have been applied before their retry").to.be.greaterThan(0);

    await waitForConvergence(cluster, CONVERGENCE_TIMEOUT_MS);
    const reader = new DynamoClient({
      endpoints: cluster.nodes.map(({ client }) => client),
      timeoutMs: 20_000,
    });
    clients.push(reader);
    for (const [key, { total, members }] of expected) {
      const document = (await reader.document("carts.doc", key, { r: 3 }).get()) as object;
      expect({ members: [], ...document }, key).to.deep.equal({ total, members: members.sort() });
    }
  });

  it("removes an emptied document from every disk", async () => {
    const remove = (key: string, name: string) => update(key, { op: "unset", path: name }, { pr: 2 });
    await Promise.all(KEYS.flatMap((key) => [remove(key, "total"), remove(key, "members")]));
    const files = cluster.nodes.flatMap(({ dataDir }) =>
      ["data.db", "hints.db"].map((name) => path.join(dataDir, name)),
    );
    const countRows = (): number => files.reduce((sum, file) => sum + countStoredRows(file), 0);
    const deadlineMs = performance.now() + CONVERGENCE_TIMEOUT_MS;
    while (countRows() > 0 && performance.now() < deadlineMs) await sleep(500);
    expect(countRows()).to.equal(0);
  });
});
