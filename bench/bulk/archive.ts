import { spawn } from "node:child_process";
import { hash, randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Argument, Command } from "commander";
import { readCatalogs, type SegmentName } from "../../cli/backup/archive/catalog.ts";
import { writeSegment } from "../../cli/backup/archive/segment.ts";
import { compressLines, FILE_BYTES } from "../../cli/backup/backup.ts";
import { createEncrypter, ensurePrivateKey } from "../../cli/backup/crypto.ts";
import { type BackupFile, createBackupId, writeManifest } from "../../cli/backup/manifest.ts";
import { BackupSigner } from "../../cli/backup/signature.ts";
import { DirectoryStorage } from "../../cli/backup/storage.ts";
import { parseCount } from "../../cli/global-options.ts";
import { BENCH_PORT_OFFSET, type Cluster, prepareCheckout, startCluster } from "../cluster.ts";
import { buildGenerator, countOutcomes, runLoad, runProgram, STORED_KEYS } from "../generator.ts";
import { preload } from "../preload.ts";
import { cpuSecondsOf, withSystems } from "../system.ts";

/** Measures what the archiver costs, and a restore to a point in time. bench/README.md describes the method. */

interface Scene {
  readonly cluster: Cluster;
  readonly directory: string;
  /** The arguments of Node.js that run the CLI against the cluster. */
  readonly cli: readonly string[];
  readonly keys: number;
  readonly interrupted: AbortSignal;
}

const { bucket } = STORED_KEYS;
const VALUE_BYTES = 200;
const SEGMENTS_PER_DAY = 1_440;
const MINUTE_MS = 60_000;

async function measureArchiver({ cluster, directory, cli, keys, interrupted }: Scene): Promise<void> {
  await buildGenerator();
  const pids = await cluster.restart((dataDirs) => preload(dataDirs, { keys, valueBytes: VALUE_BYTES }));
  await cluster.cli("bucket", "set", bucket, "--changes", "1h");
  const location = join(directory, "backups");
  const publicKey = await ensurePrivateKey(join(directory, "backup.key"));
  const archive = ["backup", "archive", "--to", location, "--encrypt-to", publicKey];
  await runProgram(process.execPath, [...cli, ...archive, "--once"], interrupted);
  const done = Promise.withResolvers<void>();
  const flags = { ...STORED_KEYS, "value-bytes": VALUE_BYTES, keys, rates: "500", connections: 64 };
  const load = runLoad(cluster, { mode: "overwrite", ...flags }, interrupted, done.promise);
  // Each window begins half a minute after its reader, and so has one whole round of the archiver.
  const readers = {
    archiver: archive,
    "changes --follow": ["changes", bucket, "--now", "--follow"],
    none: [],
  };
  for (const [reader, args] of Object.entries(readers)) {
    const child =
      args.length === 0 ? undefined : spawn(process.execPath, [...cli, ...args], { stdio: "ignore" });
    const cpu = (): number[] =>
      [pids, child === undefined ? [] : [child.pid!]].map((each) => cpuSecondsOf({ pids: each }));
    try {
      await sleep(MINUTE_MS / 2, undefined, { signal: interrupted });
      const before = cpu();
      await sleep(MINUTE_MS, undefined, { signal: interrupted });
      const [nodeSeconds, readerSeconds] = cpu().map((seconds, i) => (seconds - before[i]!).toFixed(1));
      const [catalog] = await readCatalogs(new DirectoryStorage(location));
      console.log({ reader, nodeSeconds, readerSeconds, ...catalog!.timeline(Date.now()).ranges.at(-1) });
    } finally {
      if (child?.kill()) await once(child, "close");
    }
  }
  done.resolve();
  console.log(countOutcomes(await load));
}

async function measureRestores({ cluster, directory, cli, keys, interrupted }: Scene): Promise<void> {
  const [location, keyFile] = [join(directory, "backups"), join(directory, "backup.key")];
  const signer = new BackupSigner(randomBytes(32));
  await writeCopies(new DirectoryStorage(location), keys, signer, await ensurePrivateKey(keyFile));
  const restore = ["restore", "--from", location, "--key", keyFile, "--signed-by", signer.publicKey];
  const sources = { backup: [], point: ["--at", new Date().toISOString(), "--source-cluster", "source"] };
  const reportMemory = "process.on('exit', () => console.log(process.resourceUsage().maxRSS))";
  for (const [source, args] of Object.entries(sources)) {
    await cluster.cli("local", "wipe", "--dir", join(directory, "nodes"));
    await cluster.cli(
      "local",
      "up",
      "--dir",
      join(directory, "nodes"),
      "--port-offset",
      `${BENCH_PORT_OFFSET}`,
    );
    const startMs = performance.now();
    const command = [`--import=data:text/javascript,${reportMemory}`, ...cli, ...restore, ...args];
    const output = await runProgram(process.execPath, [...command, "--bucket", bucket], interrupted);
    const [summary, peakKib] = output.split("\n");
    const seconds = Math.round((performance.now() - startMs) / 1_000);
    console.log({ source, summary, seconds, peakMib: Math.round(Number(peakKib) / 1_024) });
  }
}

/**
 * Writes a backup and an archive of the same keys, because a real day would take a day. The segments overwrite as many
 * keys as the base has, which is the most that a series holds.
 */
async function writeCopies(
  storage: DirectoryStorage,
  keys: number,
  signer: BackupSigner,
  publicKey: string,
): Promise<void> {
  const [clusterId, encryptedTo] = ["source", [publicKey]];
  const startMs = Date.now() - (SEGMENTS_PER_DAY + 1) * MINUTE_MS;
  const modified = new Date(startMs).toISOString();
  const line = (key: number): string => {
    const value = randomBytes(VALUE_BYTES).toString("base64");
    const siblings = [{ value, contentType: "application/octet-stream", modified }];
    return `${JSON.stringify({ bucket, key: `key-${key}`, siblings })}\n`;
  };
  let last: SegmentName | undefined;
  let weight = 0;
  const append = async (lines: Buffer, timeMs: number, intervalSeconds?: number): Promise<void> => {
    const id = createBackupId(new Date(timeMs));
    last = { clusterId, bucket, series: last?.series ?? id, id, parent: last?.id, intervalSeconds };
    const state = { cursor: "", unreadable: 0, weight: (weight += lines.length) };
    await writeSegment(storage, { name: last, state, lines }, { signer, encryptedTo });
  };
  const id = createBackupId(new Date(startMs));
  const files: BackupFile[] = [];
  const keysPerFile = Math.ceil(FILE_BYTES / line(keys).length);
  for (let first = 0; first < keys; first += keysPerFile) {
    const length = Math.min(keysPerFile, keys - first);
    const lines = Buffer.from(Array.from({ length }, (_, i) => line(first + i)).join(""));
    await append(lines, startMs + files.length);
    const bytes = await createEncrypter(encryptedTo).encrypt(await compressLines(lines));
    const name = `data/${clusterId}/${id}/${files.length}.jsonl.gz.age`;
    await storage.write(name, bytes);
    const sizes = { keys: length, bytes: bytes.length, uncompressedBytes: lines.length };
    files.push({ name, ...sizes, sha256: hash("sha256", bytes) });
  }
  const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
  const fields = {
    id,
    clusterId,
    startedAt: modified,
    completedAt: modified,
    keys,
    bytes,
    encryptedTo,
    files,
  };
  await writeManifest(storage, { ...fields, complete: true, warnings: [], buckets: [] }, signer);
  for (let minute = 1; minute <= SEGMENTS_PER_DAY; minute++) {
    const changed = new Set(Array.from({ length: keys / SEGMENTS_PER_DAY }, () => randomInt(keys)));
    await append(
      Buffer.from([...changed].map((key) => line(key)).join("")),
      startMs + minute * MINUTE_MS,
      3_600,
    );
  }
}

const program = new Command("node bench/bulk/archive.ts")
  .description("Measures the archiver's CPU time, or a restore from its archive, on a three-node cluster.")
  .addArgument(new Argument("<what>").choices(["archiver", "restore"]))
  .option("--keys <n>", "keys to store", (text) => parseCount(text, { min: 1, max: 10_000_000 }), 100_000)
  .parse();
const checkout = await prepareCheckout(undefined);
let directory = "";
const start = (temporary: string): Promise<Cluster> => {
  directory = temporary;
  return startCluster(join(directory, "nodes"), {
    name: "DynamoKV",
    checkout,
    portOffset: BENCH_PORT_OFFSET,
  });
};
await withSystems([start], ([cluster], interrupted) => {
  const cli = [
    join(checkout.directory, "dist/cli/main.js"),
    `--endpoint=${cluster!.endpoints.map((address) => `http://${address}`).join(",")}`,
    `--admin=${cluster!.adminUrls.join(",")}`,
    `--secret-file=${join(directory, "nodes/cluster-secret")}`,
  ];
  const measure = program.args[0] === "archiver" ? measureArchiver : measureRestores;
  return measure({
    cluster: cluster!,
    directory,
    cli,
    keys: program.opts<{ keys: number }>().keys,
    interrupted,
  });
});
