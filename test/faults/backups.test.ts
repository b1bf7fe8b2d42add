import "./harness/default-timeouts.ts";
import { existsSync, readdirSync, rmSync, statSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { listBackupNames, type Manifest, readManifest } from "../../cli/backup/manifest.ts";
import { BackupSigner } from "../../cli/backup/signature.ts";
import { DirectoryStorage } from "../../cli/backup/storage.ts";
import { readSecretKeys } from "../../cli/secrets.ts";
import { dynamokv, expectCode } from "../support/real/local-cluster-harness.ts";
import { cli, type CliRun } from "../support/clients/run-cli.ts";
import { readBackup } from "../support/load/backup-load.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { StrictLoad } from "../support/load/strict-load.ts";

const RUNS = Number(process.env["BACKUP_RUNS"] ?? "20");
/**
 * The number of overlapping backups while one node is down. That node then restarts and the next is killed
 * immediately, so hints are still pending.
 */
const RUNS_PER_VICTIM = 10;
/** A small backup has one file per segment. */
const FILES = 20;

/** The history checker treats each backup as a read of every key, invoked when the backup started. */
describe("faults: backups of five nodes under load", function () {
  this.timeout(300_000 + RUNS * 30_000);
  let cluster: FaultCluster;
  let load: StrictLoad;
  let directory: string;
  let backup: string[];

  before(async () => {
    cluster = new FaultCluster({ members: 5, unjoined: 0 });
    await cluster.bootstrap();
    const urls = (port: "client" | "admin"): string[] => cluster.nodes.map((node) => `http://${node[port]}`);
    directory = path.join(cluster.directory, "backups");
    const connectionFlags = ["--endpoint", urls("client").join(), "--admin", urls("admin").join()];
    backup = ["backup", "--to", directory, "--secret-file", cluster.secretFile, ...connectionFlags];
    load = new StrictLoad({ name: "b", nodes: cluster.nodes, sessions: 3, maxThinkMs: 400, maxPadding: 200 });
    await load.preload(150);
    load.start();
  });
  after(async () => {
    await load.stop();
    await cluster.remove();
  });

  /** Checks every existing backup against the history and returns the manifests. */
  async function checkBackups(): Promise<Manifest[]> {
    const storage = new DirectoryStorage(directory);
    const signers = [new BackupSigner(readSecretKeys(cluster.secretFile)[0]).publicKey];
    const backups = await Promise.all(
      (await listBackupNames(storage)).map((name) =>
        readManifest(storage, name, { signers, nowMs: Date.now() }),
      ),
    );
    const manifests = backups.map(({ id, manifest, problem }) =>
      problem === undefined ? manifest! : expect.fail(`${id}: ${problem}`),
    );
    for (const manifest of manifests) {
      expect(manifest.warnings).to.deep.equal([]);
      expect(load.checkBackup(await readBackup(directory, manifest))).to.deep.equal([]);
    }
    return manifests;
  }

  it("a backup killed at any point leaves only complete backups, and the next one succeeds", async () => {
    const keepOne = [...backup, "--keep", "1"];
    expectCode(await cli(keepOne), 0);
    const [data, manifests] = [path.join(directory, "data/faults"), path.join(directory, "manifests/faults")];
    let unfinished = 0;
    // Kill it at each data file, at the manifest, and while it deletes the older backup.
    for (let step = 1; step <= FILES + 2; step++) {
      const [oldBackups, oldManifests] = [readdirSync(data), readdirSync(manifests)];
      const killWhen = (): boolean => {
        if (step === FILES + 2) return oldManifests.some((name) => !existsSync(path.join(manifests, name)));
        if (step === FILES + 1) return readdirSync(manifests).some((name) => !oldManifests.includes(name));
        const current = readdirSync(data).find((name) => !oldBackups.includes(name));
        return current !== undefined && readdirSync(path.join(data, current)).length >= step;
      };
      const { code, err } = await dynamokv(keepOne, { killWhen });
      expect(code, err).to.be.oneOf([null, 0]);
      const [latest] = await checkBackups();
      if (oldBackups.includes(latest!.id)) unfinished += 1;
    }
    expect(unfinished).to.be.greaterThan(FILES / 2);
    expectCode(await cli(keepOne), 0);
    expect(await checkBackups()).to.have.length(1);
  });

  it("a backup that is killed twice resumes, and contains every write acknowledged before its first run", async () => {
    rmSync(directory, { recursive: true, force: true });
    const unfinished = path.join(directory, "unfinished/faults");
    const savedMs = (): number[] =>
      existsSync(unfinished)
        ? readdirSync(unfinished)
            .filter((name) => !name.endsWith(".new"))
            .map((name) => statSync(path.join(unfinished, name)).mtimeMs)
        : [];
    // The delay makes the backup outlast the interval of its checkpoints.
    const slow = `import("node:fs/promises").then(async ({ default: fs }) => {
      const { rename } = fs;
      fs.rename = (...args) => new Promise((resolve) => setTimeout(resolve, 1200)).then(() => rename(...args));
      (await import("node:module")).syncBuiltinESMExports();
    })`;
    const env = {
      DYNAMOKV_JOB: "nightly",
      NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(`await ${slow}`)}`,
    };
    const killAfterCheckpoint = () => {
      const [before] = savedMs();
      return dynamokv(backup, { env, killWhen: () => savedMs()[0] !== before });
    };
    expect((await killAfterCheckpoint()).code).to.equal(null);
    const [id] = readdirSync(unfinished);
    expect((await killAfterCheckpoint()).err).to.include(`Resuming backup ${id}`);
    expectCode(await dynamokv([...backup, "--resume"]), 0);
    expect((await checkBackups()).map((manifest) => manifest.id)).to.deep.equal([id]);
  });

  it(`with a node down, each of ${RUNS} backups contains every write acknowledged before it started`, async () => {
    for (let round = 0; round < RUNS / RUNS_PER_VICTIM; round++) {
      await cluster.startAll();
      await cluster.nodes[round % cluster.nodes.length]!.terminate("SIGKILL");
      rmSync(directory, { recursive: true, force: true });
      const runs: Promise<CliRun>[] = [];
      while (runs.length < RUNS_PER_VICTIM) {
        await load.runFor(1);
        runs.push(cli([...backup, "--keep", String(RUNS_PER_VICTIM)]));
      }
      for (const run of await Promise.all(runs)) expectCode(run, 0);
      expect(await checkBackups()).to.have.length(RUNS_PER_VICTIM);
    }
    process.stdout.write(`    ${load.history.acknowledged} writes to ${load.history.keys().length} keys\n`);
  });

  it("a restore waits while the owners of a deleted key are down and does not resurrect it", async () => {
    await cluster.startAll();
    const owners = await cluster.ownersOf("own", "gone");
    const { client, admin } = cluster.nodes.find((node) => !owners.includes(node))!;
    const connectionFlags = ["--endpoint", `http://${client}`, "--admin", `http://${admin}`];
    expectCode(await cli(["put", "own", "gone", "old", ...connectionFlags]), 0);
    const { id } = JSON.parse(expectCode(await cli([...backup, "-o", "json"]), 0).out) as Manifest;
    expectCode(await cli(["delete", "own", "gone", ...connectionFlags]), 0);
    for (const owner of owners) await owner.terminate("SIGKILL");
    const restore = cli([
      "restore",
      "--from",
      directory,
      "--backup",
      id,
      "--secret-file",
      cluster.secretFile,
      "--bucket",
      "own",
      "-o",
      "json",
      ...connectionFlags,
    ]);
    await Promise.race([restore, load.runFor(20)]);
    await cluster.startAll();
    expect(JSON.parse(expectCode(await restore, 0).out)).to.include({ stored: 0, deleted: 1 });
  });
});
