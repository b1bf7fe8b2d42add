import { existsSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { type Manifest, readManifests } from "../../cli/backup/manifest.ts";
import { linesOfFile } from "../../cli/backup/read.ts";
import { DirectoryPlace } from "../../cli/backup/storage.ts";
import { entryOf } from "../../client/entry.ts";
import { parseJson } from "../../client/http.ts";
import { dynamokv, expectCode } from "../integration/local-cluster-harness.ts";
import { cli, type CliRun } from "../unit/cli/run-cli.ts";
import { acknowledged, checkShown, type Shown } from "./harness/checker.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import { shownBy, Workload } from "./harness/workload.ts";

const RUNS = Number(process.env["BACKUP_RUNS"] ?? "20");
/**
 * The number of overlapping backups while one node is down. That node then restarts and the next is killed
 * immediately, so hints are still pending.
 */
const RUNS_PER_VICTIM = 10;
/** A small backup has one file per segment. */
const FILES = 16;

/** The history checker treats each backup as a read of every key, invoked when the backup started. */
describe("faults: backups of five nodes under load", function () {
  this.timeout(300_000 + RUNS * 30_000);
  let cluster: FaultCluster;
  let load: Workload;
  let folder: string;
  let backup: string[];

  before(async () => {
    cluster = new FaultCluster({ members: 5, spares: 0 });
    await cluster.form();
    const urls = (port: "client" | "admin"): string[] => cluster.nodes.map((node) => `http://${node[port]}`);
    folder = path.join(cluster.directory, "backups");
    const at = ["--endpoint", urls("client").join(), "--admin", urls("admin").join()];
    backup = ["backup", "--to", folder, "--keep", "1", ...at];
    const pace = { clients: 3, maxThinkMs: 400, maxPadding: 200 };
    load = new Workload({ name: "b", endpoints: urls("client"), retries: 0, loaded: 150, ...pace });
    await load.load();
    load.start();
  });
  after(async () => {
    await load.stop();
    await cluster.remove();
  });

  /** Checks every existing backup against the history and returns the manifests. */
  async function checked(): Promise<Manifest[]> {
    const place = new DirectoryPlace(folder);
    const manifests = await readManifests(place, (each) => each, { onUnread: (name) => expect.fail(name) });
    for (const { files, begun, doubts } of manifests) {
      expect(doubts).to.deep.equal([]);
      const shown = new Map<string, Shown>();
      for (const file of files)
        for await (const { bytes } of linesOfFile(place, file, undefined)) {
          const entry = entryOf(parseJson(bytes))!;
          const key = String(entry.key);
          expect(shown.has(key), `${key} is there twice`).to.equal(false);
          shown.set(key, shownBy(key, entry));
        }
      const begunMs = Date.parse(begun) - Date.now() + performance.now();
      const violations = load.history.keys().flatMap((key) => {
        const writes = load.history.writesOf(key);
        const promised = acknowledged(writes).filter(({ endedMs }) => endedMs < begunMs);
        return checkShown(shown.get(key) ?? { key, ids: [], corrupt: 0 }, writes, promised);
      });
      expect(violations).to.deep.equal([]);
    }
    return manifests;
  }

  it("one that is killed anywhere leaves only whole backups, and the next one is whole", async () => {
    expectCode(await cli(backup), 0);
    const [data, manifests] = [path.join(folder, "data/faults"), path.join(folder, "manifests/faults")];
    let unfinished = 0;
    // Kill it at each data file, at the manifest, and while it deletes the older backup.
    for (let step = 1; step <= FILES + 2; step++) {
      const [older, told] = [readdirSync(data), readdirSync(manifests)];
      const killWhen = (): boolean => {
        if (step === FILES + 2) return told.some((name) => !existsSync(path.join(manifests, name)));
        if (step === FILES + 1) return readdirSync(manifests).some((name) => !told.includes(name));
        const own = readdirSync(data).find((name) => !older.includes(name));
        return own !== undefined && readdirSync(path.join(data, own)).length >= step;
      };
      const { code, err } = await dynamokv(backup, { killWhen });
      expect(code, err).to.be.oneOf([null, 0]);
      const [latest] = await checked();
      if (older.includes(latest!.id)) unfinished += 1;
    }
    expect(unfinished).to.be.greaterThan(FILES / 2);
    expectCode(await cli(backup), 0);
    expect(await checked()).to.have.length(1);
  });

  it(`with a node down, each of ${RUNS} has every write that was acknowledged before it`, async () => {
    for (let turn = 0; turn < RUNS / RUNS_PER_VICTIM; turn++) {
      await cluster.startAll();
      await cluster.nodes[turn % cluster.nodes.length]!.end("SIGKILL");
      rmSync(folder, { recursive: true, force: true });
      const runs: Promise<CliRun>[] = [];
      while (runs.length < RUNS_PER_VICTIM) {
        await load.runFor(1);
        runs.push(cli([...backup, "--keep", String(RUNS_PER_VICTIM)]));
      }
      for (const run of await Promise.all(runs)) expectCode(run, 0);
      expect(await checked()).to.have.length(RUNS_PER_VICTIM);
    }
    process.stdout.write(`    ${load.history.acknowledged} writes of ${load.history.keys().length} keys\n`);
  });

  it("a restore waits while the owners of a deleted key are away, and does not bring it back", async () => {
    await cluster.startAll();
    const owners = await cluster.ownersOf("own", "gone");
    const { client, admin } = cluster.nodes.find((node) => !owners.includes(node))!;
    const at = ["--endpoint", `http://${client}`, "--admin", `http://${admin}`];
    expectCode(await cli(["put", "own", "gone", "old", ...at]), 0);
    const { id } = JSON.parse(expectCode(await cli([...backup, "-o", "json"]), 0).out) as Manifest;
    expectCode(await cli(["delete", "own", "gone", ...at]), 0);
    for (const owner of owners) await owner.end("SIGKILL");
    const restore = cli([
      "restore",
      "--from",
      folder,
      "--backup",
      id,
      "--bucket",
      "own",
      "-o",
      "json",
      ...at,
    ]);
    await Promise.race([restore, load.runFor(20)]);
    await cluster.startAll();
    expect(JSON.parse(expectCode(await restore, 0).out)).to.include({ stored: 0, deleted: 1 });
  });
});
