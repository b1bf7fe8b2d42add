import { spawn } from "node:child_process";
import { hash, randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Argument, Command } from "commander";
import { endOf, isPoint, readCatalogs, type SegmentName } from "../../cli/backup/archive/catalog.ts";
import { writeSegment } from "../../cli/backup/archive/segment.ts";
import { compressLines, FILE_BYTES } from "../../cli/backup/backup.ts";
import { createEncrypter, ensurePrivateKey } from "../../cli/backup/crypto.ts";
import { type BackupFile, createBackupId, writeManifest } from "../../cli/backup/manifest.ts";
import { BackupSigner } from "../../cli/backup/signature.ts";
import { DirectoryStorage } from "../../cli/backup/storage.ts";
import { parseCount } from "../../cli/global-options.ts";
import { positionOf } from "../../client/router.ts";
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
const WARM_UP_MS = 20_000;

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
  const readers = [
    { args: archive, minutes: 2 },
    { args: ["changes", bucket, "--now", "--follow"], minutes: 1 },
  ];
  for (const { args, minutes } of readers) {
    const child = spawn(process.execPath, [...cli, ...args], { stdio: ["ignore", "ignore", "inherit"] });
    const cpu = (): number[] => [pids, [child.pid!]].map((each) => cpuSecondsOf({ pids: each }));
    try {
      await sleep(WARM_UP_MS, undefined, { signal: interrupted });
      const before = cpu();
      await sleep(minutes * MINUTE_MS, undefined, { signal: interrupted });
      const [nodes, reader] = cpu().map((seconds, i) => ((seconds - before[i]!) / minutes).toFixed(1));
      console.log(
        `${args.slice(0, 2).join(" ")}: ${nodes} s of CPU time a minute in the nodes, and ${reader} s in the reader`,
      );
      const [catalog] = await readCatalogs(new DirectoryStorage(location));
      const points = catalog!.intact.filter((each) => isPoint(each)).map(({ id }) => endOf(id));
      if (args === archive) console.log(`points until ${new Date().toISOString()}:`, points);
    } finally {
      if (child.kill()) await once(child, "close");
    }
  }
  done.resolve();
  console.log(countOutcomes(await load));
}

async function measureRestores({ directory, cli, keys, interrupted }: Scene): Promise<void> {
  const [location, keyFile] = [join(directory, "backups"), join(directory, "backup.key")];
  const signer = new BackupSigner(randomBytes(32));
  await writeCopies(new DirectoryStorage(location), keys, signer, await ensurePrivateKey(keyFile));
  const restore = ["restore", "--from", location, "--key", keyFile, "--signed-by", signer.publicKey];
  const sources = { backup: [], point: ["--at", new Date().toISOString(), "--source-cluster", "source"] };
  const reportMemory = "process.on('exit', () => console.log(process.resourceUsage().maxRSS))";
  for (const [source, args] of Object.entries(sources)) {
    for (const step of [["wipe"], ["up", "--port-offset", String(BENCH_PORT_OFFSET)]])
      await runProgram(process.execPath, [...cli, "local", ...step, "--dir", join(directory, "nodes")]);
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
  // A scan has this order, in which the nodes also store keys faster.
  const inRingOrder = Array.from({ length: keys }, (_, key) => ({
    key,
    position: positionOf(Buffer.from(bucket), Buffer.from(`key-${key}`)),
  }))
    .sort((a, b) => Buffer.compare(a.position, b.position))
    .map(({ key }) => key);
  const keysPerFile = Math.ceil(FILE_BYTES / line(keys).length);
  for (let first = 0; first < keys; first += keysPerFile) {
    const length = Math.min(keysPerFile, keys - first);
    const lines = Buffer.from(Array.from({ length }, (_, i) => line(inRingOrder[first + i]!)).join(""));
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
