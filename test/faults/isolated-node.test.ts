import "./harness/default-timeouts.ts";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import pLimit from "p-limit";
import { DynamoClient, type DynamoError, type Target } from "../../client/client.ts";
import { until, WAIT_TIMEOUT_MS } from "../support/until.ts";
import { startBalancer } from "./harness/applications/balancer.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { openClientAt } from "../support/clients/stream-spy.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";

/** Each client has a retry budget of its own, so together they could send more retries than a key remembers. */
const CLIENTS = 12;

describe("faults: many Node.js clients with default options, and a node that has lost its peers", function () {
  this.timeout(600_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const [victim, ...others] = cluster.nodes as [FaultNode, FaultNode, FaultNode];
  const endpoints = cluster.nodes.map((node) => node.url("http"));
  let clients: DynamoClient[];

  before(() => cluster.bootstrap({ DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000" }));
  beforeEach(() => void (clients = Array.from({ length: CLIENTS }, () => new DynamoClient({ endpoints }))));
  afterEach(async () => {
    for (const client of clients) client.close();
    await heal();
  });
  after(() => cluster.remove());

  /** The victim keeps storing writes until it notices. It has then failed them all, and holds their first attempts. */
  async function isolate(): Promise<void> {
    const hosts = others.map(({ host }) => host);
    await cluster.network.apply(between([victim.host], hosts), "drop");
    await until(async () => (await cluster.status(victim)).peers.down === 2);
  }

  async function heal(): Promise<void> {
    await cluster.network.heal();
    for (const node of cluster.nodes) await until(async () => (await cluster.status(node)).peers.down === 0);
    await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
  }

  /** Each client repeats its write from before the fault, until all have made `count` after its detection. */
  async function writeThroughFault(
    count: number,
    write: (client: DynamoClient, i: number) => Promise<unknown>,
  ) {
    let remaining = Infinity;
    const writers = clients.map(async (client, i) => {
      while (remaining-- > 0) await write(client, i);
    });
    const fault = sleep(1_000).then(isolate);
    await Promise.all([...writers, fault.finally(() => (remaining = count))]);
  }

  it("a busy cart that is deleted during the fault stays deleted", async () => {
    const saved = clients.map((): Target => ({ bucket: "carts", key: "busy", context: "none" }));
    const uncertain = new Set<string>();
    let puts = 0;
    await writeThroughFault(2_500, async (client, i) => {
      const value = `put ${puts++}`;
      await client.put(saved[i]!, value).then(
        (entry) => (saved[i] = entry),
        (error: DynamoError) => error.maybeApplied && uncertain.add(value),
      );
    });
    clients.push(new DynamoClient({ endpoints: endpoints.slice(1) }));
    await clients.at(-1)!.delete("carts", "busy");
    await heal();
    const values = (await clients[0]!.get("carts", "busy")).siblings.map((sibling) => sibling.text());
    expect(values.filter((value) => !uncertain.has(value))).to.deep.equal([]);
  });

  it("a busy counter counts each increment once", async () => {
    let [acknowledged, uncertain] = [0, 0];
    // The victim has stored these, whatever the clients choose. Each is then retried on another node.
    const direct = new DynamoClient({ endpoints: endpoints.slice(0, 1), retries: 0 });
    await writeThroughFault(500, async (client, i) => {
      const increment = (through: DynamoClient, options = {}) =>
        through.document("counts.doc", "busy").increment("n", 1, options);
      const repeat = ({ maybeApplied, requestId, firstSentMs }: DynamoError) =>
        increment(client, maybeApplied ? { requestId, firstSentMs, attempt: 2 } : {});
      await (i < 3 ? increment(direct).catch(repeat) : increment(client)).then(
        () => (acknowledged += 1),
        (error: DynamoError) => (uncertain += Number(error.maybeApplied)),
      );
    });
    direct.close();
    await heal();
    const counter = await clients[0]!.document<{ n: number }>("counts.doc", "busy").get();
    expect(counter?.n).to.be.within(acknowledged, acknowledged + uncertain);
  });

  for (const name of ["three endpoints", "one address"])
    it(`no get or put of a client with ${name} fails`, async () => {
      const balancer = await startBalancer(cluster.nodes);
      const client =
        name === "one address"
          ? new DynamoClient({ endpoints: [balancer.url] })
          : await openClientAt(endpoints[0]!, { endpoints });
      clients.push(client);
      const failures: string[] = [];
      const call = (i: number) =>
        (i % 2 === 0
          ? client.put("plain", `key-${i % 100}`, "value")
          : client.get("plain", `key-${i % 100}`)
        ).catch(({ code }: DynamoError) => failures.push(code));
      const callMany = (length: number) => pLimit(8).map([...Array(length).keys()], call);
      // Either client now has its stream to the victim.
      await callMany(100);
      await isolate();
      await callMany(2_000);
      balancer.close();
      expect(failures.length, [...new Set(failures)].join()).to.equal(0);
    });
});
