import { readdirSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { Api, Body } from "../support/formats/api.ts";
import { FORMATS, loadDataDirectory, readContents } from "../support/formats/fixture.ts";
import { expectSameReads, findFailedSequels, type Observation, observe } from "../support/formats/observe.ts";
import { RecordedCluster } from "../support/real/recorded-cluster.ts";
import { until } from "../support/until.ts";

/** Today's nodes must answer as the version did that recorded the fixture. See test/support/formats/fixture.ts. */
for (const name of readdirSync(FORMATS).filter((each) => each.startsWith("schema-")))
  describe(`stored formats: ${name}`, () => {
    const fixture = path.join(FORMATS, name);
    const secretFile = path.join(fixture, "cluster-secret");
    const { stoppedMs: nowMs, reads, sequels } = readContents(fixture);
    const pathOf = ({ request }: Observation): string => ("path" in request ? request.path : "");
    let cluster: RecordedCluster;
    let api: Api;

    before(async () => {
      cluster = new RecordedCluster({
        nodes: 3,
        secretFile,
        nowMs,
        settings: { "scrub-interval-ms": "100" },
      });
      for (const [i, { dataDir }] of cluster.nodes.entries()) loadDataDirectory(fixture, i, dataDir);
      await cluster.start();
      api = await cluster.settle();
    });
    after(() => cluster.remove());

    it("answers every read as before, also with the ETags, cursors and passwords that clients hold", () =>
      expectSameReads(api, reads));

    // These run while the cluster above waits for its first scrub.
    const file = (each: string): string => path.join(fixture, each);
    const restores = {
      backup: ["restore", "--users", "--from", file("backup")],
      "encrypted backup": [
        "restore",
        "--users",
        "--from",
        file("encrypted-backup"),
        "--key",
        file("backup-key"),
      ],
      export: ["import", file("export.jsonl")],
    };
    for (const [source, command] of Object.entries(restores))
      it(`restores the ${source} into an empty cluster`, async () => {
        const empty = new RecordedCluster({ nodes: 1, secretFile, nowMs });
        try {
          await empty.start();
          await empty.bootstrap(1);
          const restored = await empty.settle();
          await empty.run(...command);
          const scan = reads.find((read) => pathOf(read) === "/v1/scan")!;
          expect(valuesOf(await observe(restored, scan.request))).to.deep.equal(valuesOf(scan));
          const settings = reads.filter((read) => /^\/admin\/v1\/(?:buckets|access)$/.test(pathOf(read)));
          if (source !== "export") await expectSameReads(restored, settings);
        } finally {
          await empty.remove();
        }
      });

    it("answers the same after a scrub and a repair", async () => {
      for (const index of cluster.nodes.keys()) {
        const node = await cluster.api(index);
        const rows = await node.metric("dynamokv_storage_data_rows");
        expect(rows).to.be.above(0);
        await until(async () => (await node.metric("dynamokv_anti_entropy_scrub_rows_total")) >= 2 * rows);
      }
      await cluster.run("repair");
      await expectSameReads(await cluster.api(2), reads);
      const files = cluster.nodes.flatMap(({ dataDir }) => readdirSync(dataDir));
      expect(files.filter((each) => each.startsWith("quarantine-"))).to.deep.equal([]);
    });

    it("continues the histories: held contexts, ETags and fencing tokens, retries and counters", async () => {
      expect(await findFailedSequels(api, sequels)).to.deep.equal([]);
    });
  });

/** A restore writes new versions, so their ETags, modification times and order differ. */
function valuesOf({ result }: Observation): Record<string, string[]> {
  const records = (result as Body[]).filter(({ bucket }) => !bucket!.startsWith("dynamokv."));
  const fields = ["value", "contentType", "expires", "renewableUntil"];
  return Object.fromEntries(
    records.map(({ bucket, key, sort = "", siblings }) => [
      `${bucket}/${key}/${sort}`,
      siblings!.map((sibling) => JSON.stringify(sibling, fields)).sort(),
    ]),
  );
}
