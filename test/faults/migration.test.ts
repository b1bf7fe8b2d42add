import "./harness/default-timeouts.ts";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { Readiness } from "../../common/api/admin.ts";
import { md5Digester } from "../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../node/adapters/sqlite/database.ts";
import { checkRow } from "../../node/core/storage/rows.ts";
import { EARLY_BUCKET, earlyRow, writeEarlyDatabase } from "../support/real/early-database.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { fillDisk, freeDisk } from "../support/real/node-disks.ts";
import { eventually, until } from "../support/until.ts";

const KEYS = 150_000;

describe("a node that migrates its data", function () {
  this.timeout(240_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0, tls: true }, "small");
  const node = cluster.nodes[0]!;
  const database = path.join(node.dataDir, "data.db");
  const probes = `${node.host}:9081`;
  const rows = Array.from({ length: KEYS }, (_, i) => earlyRow(`key-${i}`, Buffer.from(`value-${i}`)));

  before(async () => {
    node.env = { DYNAMOKV_PROBE_LISTEN: probes };
    await cluster.bootstrap();
    // The other nodes stay down, so that they can repair nothing.
    await Promise.all(cluster.nodes.map((each) => each.terminate("SIGTERM")));
    writeEarlyDatabase(database, 5, rows);
  });
  after(() => cluster.remove());

  /** Starts the node, and resolves when it is live and reports more progress than this. */
  async function migrateBeyond(percent: number) {
    node.spawn();
    await eventually(async () => {
      const { reason } = (await (await fetch(`http://${probes}/readyz`)).json()) as Readiness;
      expect(Number(/^migrating data.db to schema \d+: (\d+)%$/.exec(reason ?? "")?.[1])).to.be.above(
        percent,
      );
    });
    expect((await fetch(`http://${probes}/livez`)).status).to.equal(200);
  }

  /** Without the ballast and the WAL, the node has only the space that is left here. */
  async function startOnFullDisk(freeBytes: number, message: string) {
    new Sqlite(database).exec("PRAGMA wal_checkpoint(TRUNCATE)").close();
    writeFileSync(path.join(node.dataDir, "ballast"), Buffer.alloc(freeBytes, 1));
    fillDisk(node);
    rmSync(path.join(node.dataDir, "ballast"));
    node.spawn();
    await until("the node has exited", () => !node.isRunning);
    expect(readFileSync(node.logFile, "utf8").trimEnd().split("\n").at(-1)).to.include(message);
    freeDisk(node);
  }

  it("loses nothing to a full disk or a kill, and continues", async () => {
    await startOnFullDisk(0, "is full");
    await migrateBeyond(0);
    await node.terminate("SIGKILL");
    await startOnFullDisk(1_200_000, "volume");
    await migrateBeyond(40);
    await node.terminate("SIGKILL");

    node.spawn();
    const client = new DynamoClient({ endpoints: [node.url("http")] });
    for (const i of [0, KEYS / 2, KEYS - 1])
      expect((await eventually(() => client.get(EARLY_BUCKET, `key-${i}`, { r: 1 }))).value).to.equal(
        `value-${i}`,
      );
    client.close();
    await node.terminate("SIGTERM");
    const stored = new SqliteDatabase({ path: database, role: "read", cacheBytes: 2 ** 24 });
    const states = new Set(rows.map(({ position }) => checkRow(stored.read(position), md5Digester).state));
    stored.close();
    expect([...states]).to.deep.equal(["valid"]);
  });
});
