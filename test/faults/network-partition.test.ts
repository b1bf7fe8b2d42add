import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { sendJson } from "../support/api/json-requests.ts";
import { until } from "../support/until.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";

/**
 * Five nodes behind a packet filter that drops packets. Connections stay open but no response arrives, which
 * is the worst case. Clients do not retry, so they see each node's own response.
 */
const BUCKET = "carts";
const MAX_CONVERGE_MS = 60_000;

function createClient(nodes: readonly FaultNode[]): DynamoClient {
  return new DynamoClient({ endpoints: nodes.map((node) => `http://${node.client}`), retries: 0 });
}

function hostsOf(nodes: readonly FaultNode[]): string[] {
  return nodes.map(({ host }) => host);
}

describe("cluster: network partition with dropped packets: N=3 W=2 R=2, two of a key's three owners unreachable", function () {
  this.timeout(180_000);
  // Small disks are in memory, so other tests that stall the real disk do not affect this one.
  const cluster = new FaultCluster({ members: 5, unjoined: 0 }, "small");
  const earlierKeys = Array.from({ length: 100 }, (_, i) => `earlier-${i}`);
  const keys = ["ada", ...Array.from({ length: 400 }, (_, i) => `key-${i}`)];
  let isolated: FaultNode[];
  let reachable: FaultNode[];
  let client: DynamoClient;

  before(async () => {
    await cluster.bootstrap();
    isolated = (await cluster.ownersOf(BUCKET, "ada")).slice(0, 2);
    reachable = cluster.nodes.filter((node) => !isolated.includes(node));
    client = createClient(reachable);
    for (const key of [...earlierKeys, "ada"]) await client.putBlind(BUCKET, key, `the cart ${key}`);
    await cluster.network.cut(between(hostsOf(isolated), hostsOf(reachable)), "drop");
  });
  after(() => cluster.remove());
  after(() => client.close());

  it("accepts every put without a retry, including the first ones", async () => {
    for (const key of keys) await client.putBlind(BUCKET, key, `the cart ${key} again`);
  });

  it("returns every key that was written before the partition", async () => {
    for (const key of earlierKeys) expect((await client.get(BUCKET, key)).exists, key).to.equal(true);
  });

  it("stores hints for both unreachable owners", async () => {
    const pending = await cluster.hintsPending(reachable);
    for (const node of isolated)
      expect(pending[cluster.idOf(node)], `node ${node.index}`).to.be.greaterThan(0);
  });

  it("delivers the hints after healing, without any read, and leaves nothing on the fallback nodes", async () => {
    await cluster.network.heal();
    await waitForConvergence(cluster, MAX_CONVERGE_MS);
    for (const key of keys) {
      const owners = await cluster.ownersOf(BUCKET, key);
      for (const node of cluster.nodes) {
        const replica = await cluster.replica(node, BUCKET, key);
        const expected = owners.includes(node) ? "own" : "none";
        const found =
          replica === undefined || replica === "corrupt" ? (replica ?? "none") : replica.hintFor.join(", ");
        expect(found || "own", `${key} at node ${node.index}`).to.equal(expected);
      }
    }
  });
});

describe("cluster: complete network partition 2|3: N=3 W=2 R=2", function () {
  this.timeout(180_000);
  const cluster = new FaultCluster({ members: 5, unjoined: 0 });
  const keys = Array.from({ length: 60 }, (_, i) => `key-${i}`);

  before(() => cluster.bootstrap());
  after(() => cluster.remove());

  it("both sides accept writes to the same keys, which become siblings after healing", async () => {
    const [two, three] = [cluster.nodes.slice(0, 2), cluster.nodes.slice(2)];
    await cluster.network.cut(between(hostsOf(two), hostsOf(three)), "drop");
    const sides = [
      { name: "two", client: createClient(two) },
      { name: "three", client: createClient(three) },
    ];
    try {
      for (const { name, client } of sides) {
        for (const key of keys) await client.putBlind(BUCKET, key, `${key} of ${name}`);
        for (const key of keys) {
          expect((await client.get(BUCKET, key)).text(), `${key} at ${name}`).to.equal(`${key} of ${name}`);
        }
      }
      await cluster.network.heal();
      await waitForConvergence(cluster, MAX_CONVERGE_MS);
      for (const { name, client } of sides) {
        for (const key of keys) {
          const { siblings } = await client.get(BUCKET, key);
          const texts = siblings.map((sibling) => sibling.text()).toSorted();
          expect(texts, `read at ${name}`).to.deep.equal([`${key} of three`, `${key} of two`]);
        }
      }
    } finally {
      for (const { client } of sides) client.close();
    }
  });

  it("a side without an owner reports nothing as missing, and a watch there outlasts the partition", async () => {
    const owners = await cluster.ownersOf(BUCKET, "eve");
    const others = cluster.nodes.filter((node) => !owners.includes(node));
    const [owning, cutOff] = [createClient(owners), createClient(others)];
    const errors: string[] = [];
    const watch = cutOff.watch(BUCKET, "eve", { onError: ({ code }) => errors.push(code) });
    try {
      await owning.put(BUCKET, "eve", "milk", { pw: 3 });
      await owning.items(BUCKET, "eve").put("note", "urgent", { pw: 3 });
      // If an owner was slow, the other nodes have hints, from which they could serve the key.
      await waitForConvergence(cluster, MAX_CONVERGE_MS);
      expect((await watch.next()).value?.text()).to.equal("milk");
      await cluster.network.cut(between(hostsOf(owners), hostsOf(others)), "drop");
      for (const node of others) await until(async () => (await cluster.status(node)).peers.down === 3);

      const next = watch.next();
      await Promise.race([next, until(() => errors.length > 0)]);
      expect(errors[0]).to.equal("quorum_unreachable");
      const get = { op: "get", bucket: BUCKET, key: "eve" };
      const body = { operations: [get, { ...get, sort: "note" }] };
      const batch = async (query: string) =>
        (await sendJson(others[0]!, "POST", `batch${query}`, { body })).json;
      expect(await batch("")).to.nested.include({ "error.code": "quorum_unreachable" });
      expect(await batch("?pr=0")).to.deep.nested.include({
        "results[0].siblings": [],
        "results[1].siblings": [],
      });

      await owning.put(BUCKET, "eve", "tea");
      await cluster.network.heal();
      expect((await next).value?.text()).to.equal("tea");
    } finally {
      for (const client of [owning, cutOff]) client.close();
    }
  });
});
