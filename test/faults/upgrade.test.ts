import { hash } from "node:crypto";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { DynamoClient } from "../../client/client.ts";
import { openRedis } from "../support/api/redis-client.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { until } from "../support/until.ts";
import { UpgradedCluster, WRITERS } from "./harness/upgrade-load.ts";

/** Ring changes and tombstone collection do not run here; test/architecture/formats.test.ts checks their messages. */
describe("faults: a rolling upgrade from commit 2d22a09a", function () {
  this.timeout(900_000);
  this.bail(true);
  let upgrade: UpgradedCluster;
  before(() => (upgrade = new UpgradedCluster("2d22a09a", { mayFail: false })).start());
  after(() => upgrade.remove());

  let uses = 0;
  /** Scans, watches and Redis commands have peer messages of their own. */
  async function useOtherFeatures(node: FaultNode, reader: DynamoClient): Promise<void> {
    const keys = [];
    for await (const key of reader.keys("plain")) keys.push(key);
    expect(keys).to.have.length(WRITERS);
    // A node of 2d22a09a lacks this route, and a new one must do without such peers.
    const buckets = await fetch(`http://${node.client}/v1/buckets`, { headers: { connection: "close" } });
    if (buckets.status !== 404)
      expect(((await buckets.json()) as { buckets?: string[] }).buckets).to.include("plain");

    const redis = openRedis(`redis://${node.redis}`);
    await once(redis, "ready");
    expect(await redis.incr("counter").finally(() => redis.disconnect())).to.equal(++uses);

    const value = String(uses);
    const watch = reader.watch("watched", "key");
    const current = (await watch.next()).value!;
    const [change] = await Promise.all([watch.next(), upgrade.client.put(current, value)]);
    await watch.return();
    expect(change.value?.text()).to.equal(value);
  }

  /** Quorums and retries can hide that one node does not understand another. */
  function expectNoRejectedMessages(): void {
    const lines = upgrade.cluster.nodes.flatMap(({ logFile }) => readFileSync(logFile, "utf8").split("\n"));
    expect(lines.filter((line) => line.includes('"peer_message_rejected"')).join("\n")).to.equal("");
  }

  it("upgrades one node at a time, with no failed call and no lost write", async () => {
    const { nodes } = upgrade.cluster;
    for (const node of nodes) {
      await upgrade.upgradeUnderLoad([node]).finally(expectNoRejectedMessages);
      await upgrade.verify();
      for (const [i, reader] of upgrade.readers.entries()) await useOtherFeatures(nodes[i]!, reader);
      expectNoRejectedMessages();
    }
  });

  it("leaves a data directory that the earlier version refuses without changing it", async () => {
    const node = upgrade.cluster.nodes[0]!;
    const checksums = (): string[] =>
      readdirSync(node.dataDir).map(
        (name) => `${name} ${hash("sha256", readFileSync(path.join(node.dataDir, name)))}`,
      );
    await node.terminate("SIGTERM");
    const before = checksums();
    node.program = upgrade.earlierMain;
    node.spawn();
    await until(() => !node.isRunning);
    expect(readFileSync(node.logFile, "utf8")).to.match(
      /data\.db has format version \d+.* run that release or a later one/,
    );
    expect(checksums()).to.deep.equal(before);
  });
});
