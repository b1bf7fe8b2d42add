import { once } from "node:events";
import { readFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { DynamoClient } from "../../client/client.ts";
import type { HealthIssue } from "../../common/api/cluster.ts";
import { openRedis } from "../support/api/redis-client.ts";
import { cli } from "../support/clients/run-cli.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { PREVIOUS_COMMIT } from "./harness/earlier-version.ts";
import { UpgradedCluster, WRITERS } from "./harness/upgrade-load.ts";

/** Ring changes and tombstone collection do not run here; test/architecture/formats.test.ts checks their messages. */
describe("faults: a rolling upgrade from the previous version", function () {
  this.timeout(900_000);
  this.bail(true);
  let upgrade: UpgradedCluster;
  before(() => (upgrade = new UpgradedCluster(PREVIOUS_COMMIT, { mayFail: false })).start());
  after(() => upgrade.remove());

  let uses = 0;
  /** Listings and watches have peer messages of their own. */
  async function useOtherFeatures(reader: DynamoClient, writer: DynamoClient): Promise<void> {
    const keys = [];
    for await (const key of reader.keys("plain")) keys.push(key);
    expect(keys).to.have.length(WRITERS);

    const value = String(++uses);
    const watch = reader.watch("watched", "key");
    const current = (await watch.next()).value!;
    const [change] = await Promise.all([watch.next(), writer.put(current, value)]);
    await watch.return();
    expect(change.value?.text()).to.equal(value);
  }

  /** The previous version lacks these commands, and is the first owner of some of the keys. */
  async function useNewCommands({ redis: address, name }: FaultNode): Promise<void> {
    const redis = openRedis(`redis://${address}`);
    try {
      await once(redis, "ready");
      for (let i = 0; i < 12; i++) {
        const key = `float-${name}-${i}`;
        expect(await redis.incrbyfloat(key, 0.5)).to.equal("0.5");
        await redis.watch(key);
        expect(await redis.multi().getdel(key).exec()).to.deep.equal([[null, "0.5"]]);
      }
    } finally {
      redis.disconnect();
    }
  }

  /** Quorums and retries can hide that one node does not understand another. */
  function expectNoRejectedMessages(): void {
    const lines = upgrade.cluster.nodes.flatMap(({ logFile }) => readFileSync(logFile, "utf8").split("\n"));
    expect(lines.filter((line) => line.includes('"peer_message_rejected"')).join("\n")).to.equal("");
  }

  async function reportsVersionSkew(): Promise<boolean> {
    const { out } = await cli(["doctor", "--output", "json", ...upgrade.cluster.connectionFlags]);
    return (JSON.parse(out) as { issues: HealthIssue[] }).issues.some(({ code }) => code === "version_skew");
  }

  it("upgrades one node at a time, with no failed call and no lost write, and reports version_skew meanwhile", async () => {
    const { nodes } = upgrade.cluster;
    for (const node of nodes) {
      await upgrade.upgradeUnderLoad([node]).finally(expectNoRejectedMessages);
      await upgrade.verify();
      for (const reader of upgrade.readers) await useOtherFeatures(reader, upgrade.client);
      await useOtherFeatures(upgrade.earlierClient!, upgrade.earlierClient!);
      // Of four nodes, two must be upgraded before every key has an owner that knows these commands.
      if (node !== nodes[0]) await useNewCommands(node);
      for (const { client } of nodes) {
        const response = await fetch(`http://${client}/v1/buckets`, { headers: { connection: "close" } });
        expect(await response.json())
          .to.have.property("buckets")
          .that.includes("plain");
      }
      expectNoRejectedMessages();
      expect(await reportsVersionSkew(), `after ${node.name}`).to.equal(node !== nodes.at(-1));
    }
  });

  it("serves the previous version's CLI", async () => {
    const { connectionFlags, directory } = upgrade.cluster;
    const run = (...args: string[]): Promise<string> =>
      upgrade.earlier.command([...args, ...connectionFlags]);
    const [exported, backups] = [path.join(directory, "export.jsonl"), path.join(directory, "backups")];
    const read = async (): Promise<string | undefined> => (await upgrade.client.get("cli", "key")).text();

    await run("put", "cli", "key", "hello");
    const [value, status] = await Promise.all([
      run("get", "cli", "key"),
      run("status"),
      run("doctor"),
      run("export", exported, "--bucket", "cli"),
      run("backup", "create", "--to", backups),
    ]);
    expect(value.trim()).to.equal("hello");
    expect(status).to.include("All keys are available");
    for (const bringBack of [
      ["import", exported],
      ["restore", "--from", backups, "--bucket", "cli"],
    ]) {
      await run("delete", "cli", "key");
      expect(await read()).to.equal(undefined);
      await run(...bringBack, "--missing");
      expect(await read(), bringBack[0]).to.equal("hello");
    }
  });
});
