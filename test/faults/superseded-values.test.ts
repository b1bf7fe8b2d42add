import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";

/**
 * With five nodes, many writes reach a node that forwards them to an owner. Each client puts a value under
 * its own key, reads it, and deletes or overwrites what it read, while each node in turn becomes
 * unresponsive. One more client keeps overwriting a single key.
 *
 * An unresponsive owner may still apply a write after the request has failed over to the next owner.
 * Superseded values must not be resurrected.
 */
const BUCKET = "carts";
const CLIENTS = 24;
const OUTAGE_MS = 2_000;
const SLOW_CLIENT_PAUSE_MS = 1_000;

describe("cluster: deleted and superseded values: N=3 W=2 R=2 on five nodes", function () {
  this.timeout(240_000);
  const cluster = new FaultCluster({ members: 5, unjoined: 0 });
  let client: DynamoClient;
  /** Mocha does not stop a test that has timed out, and its loops would keep the process alive. */
  const suite = new AbortController();
  let isNodeStarting = false;

  before(async () => {
    await cluster.bootstrap();
    client = new DynamoClient({ endpoints: cluster.nodes.map((node) => `http://${node.client}`) });
  });
  after(() => suite.abort());
  after(() => client.close());
  after(() => cluster.remove());

  /**
   * Puts, reads and supersedes values until `signal` aborts. Returns the keys for which every call succeeded.
   */
  async function replaceValues(
    name: string,
    signal: AbortSignal,
  ): Promise<{ key: string; expected: string[] }[]> {
    const completed: { key: string; expected: string[] }[] = [];
    for (let n = 0; !signal.aborted && !suite.signal.aborted; n++) {
      if (isNodeStarting) await pause(SLOW_CLIENT_PAUSE_MS * Math.random());
      const key = `${name}-${n}`;
      try {
        const isByName = n % 4 >= 2;
        await (isByName ? client.put(BUCKET, key, "old") : client.putBlind(BUCKET, key, "old"));
        const entry = await client.get(BUCKET, key);
        // A read may miss a value that so far exists only as a hint, and an unread value cannot be
        // superseded.
        if (entry.siblings.length === 0) continue;
        const isDeleted = n % 2 === 0;
        await (isDeleted ? client.delete(entry) : client.put(entry, "new"));
        completed.push({ key, expected: isDeleted ? [] : ["new"] });
      } catch (error) {
        // If a call failed, the test makes no assertion about its key.
        if (!(error instanceof DynamoError)) throw error;
      }
    }
    return completed;
  }

  /**
   * Overwrites one key as fast as it can, each time with the context of its previous put. Returns the values that may
   * remain: the latest that was acknowledged, and those of failed puts.
   */
  async function overwrite(key: string, signal: AbortSignal): Promise<{ latest: string; failed: string[] }> {
    let entry = await client.putBlind(BUCKET, key, "0");
    const failed: string[] = [];
    for (let n = 1; !signal.aborted && !suite.signal.aborted; n++) {
      try {
        entry = await client.put(entry, String(n));
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
        failed.push(String(n));
      }
    }
    return { latest: entry.text()!, failed };
  }

  async function expectNoResurrection(
    name: string,
    disrupt: (node: FaultNode) => Promise<void>,
  ): Promise<void> {
    const stop = new AbortController();
    const clients = Array.from({ length: CLIENTS }, (_, i) => replaceValues(`${name}-${i}`, stop.signal));
    const hot = overwrite(`${name}-hot`, stop.signal);
    try {
      for (const node of cluster.nodes) await disrupt(node);
      await pause(OUTAGE_MS / 2);
    } finally {
      stop.abort();
    }
    const completed = (await Promise.all(clients)).flat();
    const { latest, failed } = await hot;
    expect(completed.length, "too few operations succeeded").to.be.above(CLIENTS);
    // Once all hints are delivered, delayed writes have reached every owner.
    while (!suite.signal.aborted && Object.keys(await cluster.hintsPending()).length > 0) await pause(200);
    const mismatches: string[] = [];
    for (let offset = 0; offset < completed.length; offset += 100) {
      await Promise.all(
        completed.slice(offset, offset + 100).map(async ({ key, expected }) => {
          const { siblings } = await client.get(BUCKET, key, { r: 3 });
          const actual = siblings.map((sibling) => sibling.text());
          if (actual.join() !== expected.join()) mismatches.push(`${key}: ${actual.join(", ")}`);
        }),
      );
    }
    expect(mismatches).to.deep.equal([]);
    const { siblings } = await client.get(BUCKET, `${name}-hot`, { r: 3 });
    const values = siblings.map((sibling) => sibling.text()).filter((value) => !failed.includes(value));
    expect(values, "the hot key").to.deep.equal([latest]);
  }

  /**
   * Clients slow down while the node starts, because on busy cores the start would take half a minute. They
   * are back at full speed before the next node stops.
   */
  async function restart(node: FaultNode, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    await node.terminate(signal);
    await pause(OUTAGE_MS / 2);
    isNodeStarting = true;
    await node.start().finally(() => (isNodeStarting = false));
    await pause(SLOW_CLIENT_PAUSE_MS);
  }

  it("are not resurrected during a rolling restart", () =>
    expectNoResurrection("restart", (node) => restart(node, "SIGTERM")));

  it("are not resurrected while nodes are killed", () =>
    expectNoResurrection("kill", (node) => restart(node, "SIGKILL")));

  it("are not resurrected while nodes are paused", () =>
    expectNoResurrection("stop", async (node) => {
      node.signal("SIGSTOP");
      await pause(OUTAGE_MS);
      node.signal("SIGCONT");
    }));

  it("are not resurrected while a node's outgoing packets are dropped", () =>
    expectNoResurrection("mute", async (node) => {
      const others = cluster.nodes.filter((other) => other !== node).map(({ host }) => host);
      await cluster.network.cut([{ from: [node.host], to: others }], "drop");
      await pause(OUTAGE_MS);
      await cluster.network.heal();
    }));
});
