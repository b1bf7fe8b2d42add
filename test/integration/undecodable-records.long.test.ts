import { readFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { DynamoError } from "../../client/errors.ts";
import type { ClusterHealth } from "../../common/api/cluster.ts";
import { md5Digester } from "../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../node/adapters/sqlite/database.ts";
import { TreeWriter } from "../../node/core/storage/merkle/tree.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { eventually } from "../support/until.ts";

/** The records with these values become undecodable on all three nodes, and on the first. */
const [EVERYWHERE, ONCE] = ["a value of a later version", "a value that one node wrote wrongly"];

describe("cluster: records that match their checksum, but cannot be decoded", () => {
  const harness = new LocalClusterHarness({ DYNAMOKV_SCRUB_INTERVAL_MS: "2000" });
  const nodes = harness.nodes(3);
  const client = new DynamoClient({
    endpoints: nodes.map((node) => `http://${node.client}`),
    timeoutMs: 10_000,
  });
  /** For each node, in hex. */
  let planted: string[][];

  const run = async (code: number, ...args: string[]) => expectCode(await harness.cli(3, args), code);
  const json = async (code: number, ...args: string[]) =>
    JSON.parse((await run(code, ...args, "--output", "json")).out);
  const issues = async (): Promise<ClusterHealth["issues"]> =>
    JSON.parse((await harness.cli(3, ["doctor", "--output", "json"])).out).issues;

  before(async () => {
    expectCode(await harness.up(), 0);
    for (const [key, text] of Object.entries({ everywhere: EVERYWHERE, once: ONCE, fine: "1" }))
      await client.put("carts", key, text, { w: 3 });
    expectCode(await harness.local("down"), 0);
    planted = nodes.map(({ dataDir }, i) =>
      extendRecords(dataDir, i === 0 ? [EVERYWHERE, ONCE] : [EVERYWHERE]),
    );
    expectCode(await harness.up(), 0);
  });

  after(async () => {
    client.close();
    await harness.remove();
  });

  it("serves the other copies, and reports what it cannot read without blaming the disk", async () => {
    await run(0, "put", "carts", "once", "new");
    expect((await run(0, "get", "carts", "once")).out).to.include("new");
    const { code, message } = await client.get("carts", "everywhere").then(
      () => expect.fail("the get succeeded"),
      (error: DynamoError) => error,
    );
    expect([code, message.includes("cannot be decoded")]).to.deep.equal(["quorum_unreachable", true]);
    expect((await json(7, "list", "carts")).keys).to.have.members(["once", "fine"]);
    const backup = await json(7, "backup", "create", "--to", path.join(harness.directory, "backups"));
    expect(backup).to.deep.include({ complete: false, keys: 2, gap: { unreadable: 1, partitions: 0 } });
    await run(1, "repair");
    await eventually(async () => {
      const found = (await issues()).filter((issue) => issue.code === "records_undecodable");
      expect(found).to.have.length(3);
      expect(found[0]!.action).to.include("`dynamokv quarantine-records --yes`");
    });
    const lines = nodes.map(({ logFile }) => readFileSync(logFile, "utf8").split("\n"));
    expect(lines.map((log) => log.some((line) => line.includes("row_undecodable")))).to.not.include(false);
    expect(lines.flat().filter((line) => line.includes("check the disk"))).to.deep.equal([]);
  });

  it("changes nothing without --yes, and with it saves every record and repairs the keys", async () => {
    await eventually(async () =>
      expect((await run(2, "quarantine-records")).err).to.include(`${nodes[0]!.name}: 2`),
    );
    const { records } = (await json(0, "quarantine-records", "--yes")) as {
      records: { node: string; key: string; file: string }[];
    };
    for (const [i, { name, dataDir }] of nodes.entries()) {
      const files = records.filter(({ node }) => node === name).map(({ file }) => path.join(dataDir, file));
      expect(files.map((file) => readFileSync(file, "hex"))).to.have.members(planted[i]!);
    }
    expect([...new Set(records.map(({ key }) => key))]).to.have.members(["carts/everywhere", "carts/once"]);
    await eventually(async () => {
      expect((await run(0, "get", "carts", "once", "--r", "3")).out).to.include("new");
      expect((await issues()).map(({ code }) => code))
        .to.include.members(["data_lost", "data_quarantined"])
        .and.not.include("records_undecodable");
    });
    expect((await run(0, "quarantine-records", "--yes")).out).to.equal(
      "no node has found an undecodable record\n",
    );
  });
});

/** Appends a byte to each record that has one of the texts, as a later format might, and returns the records in hex. */
function extendRecords(dataDir: string, texts: readonly string[]): string[] {
  const database = new SqliteDatabase({
    path: path.join(dataDir, "data.db"),
    role: "write",
    cacheBytes: 1 << 20,
  });
  const tree = new TreeWriter(database);
  database.begin();
  tree.begin();
  const rows = database
    .scan(undefined, 100)
    .filter(({ record }) => texts.some((text) => Buffer.from(record).includes(text)));
  const records = rows.map((row) => {
    const record = Buffer.from([...row.record, 0]);
    const digest = md5Digester.md5(record);
    database.write({ ...row, record, digest });
    tree.recordRowChange(row.position, row.digest, digest);
    return record.toString("hex");
  });
  tree.flush();
  database.commit();
  database.close();
  return records;
}
