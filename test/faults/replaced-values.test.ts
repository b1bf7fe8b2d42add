import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import type { FaultNode } from "./harness/fault-node.ts";

/**
 * Most writes go through nodes that pass them on to an owner, because there are five nodes. No two clients
 * share a key. A client puts a value, reads it, and deletes or replaces what it has read. Meanwhile each node
 * in turn stops answering.
 *
 * A silent owner may still carry out a write after the next owner has also done so. Replaced values must not
 * come back.
 */
const BUCKET = "carts";
const CLIENTS = 24;
const SILENT_MS = 2_000;
const SLOW_CLIENT_PAUSE_MS = 1_000;

describe("cluster: deleted and replaced values: N=3 W=2 R=2 on five nodes", function () {
  this.timeout(240_000);
  const cluster = new FaultCluster({ members: 5, spares: 0 });
  let client: DynamoClient;
  /** Mocha does not stop a test that has timed out. Its loops would keep the process alive. */
  const suite = new AbortController();
  let isNodeStarting = false;

  before(async () => {
    await cluster.form();
    client = new DynamoClient({ endpoints: cluster.nodes.map((node) => `http://${node.client}`) });
  });
  after(() => suite.abort());
  after(() => client.close());
  after(() => cluster.remove());

  /** Puts, reads and replaces values until `signal`. Returns the keys for which every call was answered. */
  async function replaceValues(
    name: string,
    signal: AbortSignal,
  ): Promise<{ key: string; left: string[] }[]> {
    const done: { key: string; left: string[] }[] = [];
    for (let n = 0; !signal.aborted && !suite.signal.aborted; n++) {
      if (isNodeStarting) await pause(SLOW_CLIENT_PAUSE_MS * Math.random());
      const key = `${name}-${n}`;
      try {
        await client.putBlind(BUCKET, key, "old");
        const entry = await client.get(BUCKET, key);
        // A read may miss a value that is still waiting as a hint. A value that was not read is not replaced.
        if (entry.siblings.length === 0) continue;
        const isDeleted = n % 2 === 0;
        await (isDeleted ? client.delete(entry) : client.put(entry, "new"));
        done.push({ key, left: isDeleted ? [] : ["new"] });
      } catch (error) {
        // If a call got no answer, the test expects nothing of its key.
        if (!(error instanceof DynamoError)) throw error;
      }
    }
    return done;
  }

  async function stayReplacedWhile(name: string, silence: (node: FaultNode) => Promise<void>): Promise<void> {
    const stop = new AbortController();
    const clients = Array.from({ length: CLIENTS }, (_, i) => replaceValues(`${name}-${i}`, stop.signal));
    try {
      for (const node of cluster.nodes) await silence(node);
      await pause(SILENT_MS / 2);
    } finally {
      stop.abort();
    }
    const done = (await Promise.all(clients)).flat();
    expect(done.length, "the clients were hardly served").to.be.above(CLIENTS);
    // Late values have reached all owners when all hints are delivered.
    while (!suite.signal.aborted && Object.keys(await cluster.hintsPending()).length > 0) await pause(200);
    const wrong: string[] = [];
    for (let at = 0; at < done.length; at += 100) {
      await Promise.all(
        done.slice(at, at + 100).map(async ({ key, left }) => {
          const { siblings } = await client.get(BUCKET, key, { r: 3 });
          const shown = siblings.map((sibling) => sibling.text());
          if (shown.join() !== left.join()) wrong.push(`${key}: ${shown.join(", ")}`);
        }),
      );
    }
    expect(wrong).to.deep.equal([]);
  }

  /**
   * Clients are slow while the node starts. On busy cores, its start would take half a minute. They are at
   * full speed again before the next node ends.
   */
  async function restart(node: FaultNode, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    await node.end(signal);
    await pause(SILENT_MS / 2);
    isNodeStarting = true;
    await node.start().finally(() => (isNodeStarting = false));
    await pause(SLOW_CLIENT_PAUSE_MS);
  }

  it("stay so while nodes are restarted one after the other", () =>
    stayReplacedWhile("restart", (node) => restart(node, "SIGTERM")));

  it("stay so while nodes are killed", () => stayReplacedWhile("kill", (node) => restart(node, "SIGKILL")));

  it("stay so while nodes stand still", () =>
    stayReplacedWhile("stop", async (node) => {
      node.signal("SIGSTOP");
      await pause(SILENT_MS);
      node.signal("SIGCONT");
    }));

  it("stay so while what a node says reaches nobody", () =>
    stayReplacedWhile("mute", async (node) => {
      const others = cluster.nodes.filter((other) => other !== node).map(({ host }) => host);
      await cluster.network.cut([{ from: [node.host], to: others }], "drop");
      await pause(SILENT_MS);
      await cluster.network.heal();
    }));
});
