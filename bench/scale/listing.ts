import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { generatorFor } from "../clients.ts";
import { BENCH_PORT_OFFSET, type Checkout, prepareCheckout, startCluster } from "../cluster.ts";
import { showProgress } from "../comparison.ts";
import { buildGenerator, STORED_KEYS } from "../generator.ts";
import { median } from "../median.ts";
import { comparePaired, cpuUsOf, pairedTable, QUIET_NODES } from "../paired.ts";
import { etcd } from "../peers/etcd.ts";
import { startPeer } from "../peers/peer.ts";
import type { preload } from "../preload.ts";
import { formatFigure, formatInteger, markdownTable } from "../report.ts";
import { type StartSystem, type SystemUnderTest, withSystems } from "../system.ts";

/** `make bench BENCH=listing`: measures what listings cost, and what their index adds to a put. */

interface Options {
  readonly keys: number;
  readonly commit?: string;
  readonly etcd?: true;
  readonly only: readonly ("listings" | "puts")[];
  readonly rounds: number;
  readonly output: "text" | "json";
}

/** A system whose keys are reached over HTTP. */
interface Store extends SystemUnderTest {
  put(bucket: string, keys: readonly string[]): Promise<void>;
  /** Stores the generator's keys, and may drop all others. Returns the new process IDs. */
  fill(keys: number): Promise<readonly number[]>;
  /** Yields the number of keys on each page. */
  list(bucket: string, prefix: string): AsyncGenerator<number>;
}

/** Medians of complete listings. The CPU time is that of all nodes. */
interface Measurement {
  readonly listing: string;
  readonly system: string;
  readonly keys: number;
  readonly ms: number;
  readonly cpuMs: number;
}

const VALUE_BYTES = 100;
const [SMALL_BUCKET, SMALL_KEYS] = ["flags", 20];
const [RARE_PREFIX, RARE_KEYS] = ["rare-", 100];
/** A listing is repeated until it reaches either limit. The first half of the runs is the warm-up. */
const [MAX_RUNS, REPEAT_MS] = [400, 4_000];
const PAGE_KEYS = 1_000;
/** The most operations that etcd accepts in a transaction. */
const ETCD_BATCH = 128;

const program = new Command("npm run bench:listing --")
  .description(
    "Measures listings and puts on three nodes with many keys. bench/README.md describes the method.",
  )
  .option("--keys <n>", "keys in the large bucket", (text) => parseCount(text, { min: 1, max: 1e8 }), 100_000)
  .option("--commit <revision>", "also measure this commit")
  .option("--etcd", "also measure etcd")
  .addOption(
    new Option("--only <part...>", "the parts to run")
      .choices(["listings", "puts"])
      .default(["listings", "puts"]),
  )
  .option(
    "--rounds <n>",
    "rounds of each kind of put",
    (text) => parseCount(text, { min: 2, max: 1_000 }),
    30,
  )
  .addOption(
    new Option("--output <format>", "format of the report").choices(["text", "json"]).default("text"),
  );

async function main(options: Options): Promise<void> {
  const { keys, only, rounds } = options;
  const revisions = options.commit === undefined ? [undefined] : [options.commit, undefined];
  const starts: StartSystem<Store>[] = [];
  for (const revision of revisions) starts.push(dynamoStore(await prepareCheckout(revision), starts.length));
  if (options.etcd) starts.push(etcdStore);
  await buildGenerator();
  Object.assign(process.env, QUIET_NODES);
  const report = await withSystems(starts, async (stores, interrupted) => {
    const listings: Measurement[] = [];
    const filled: Store[] = [];
    for (const empty of stores) {
      if (only.includes("listings"))
        listings.push(await measureSmallBucket(empty, "20 keys, empty store", interrupted));
      showProgress(`${empty.name}: storing ${keys} keys`);
      const store = { ...empty, pids: await empty.fill(keys), preloadedKeys: keys };
      filled.push(store);
      if (only.includes("listings")) listings.push(...(await measureFull(store, keys, interrupted)));
    }
    const workloads = ["overwrite", "put"] as const;
    const plan = {
      workloads,
      keys,
      valueBytes: VALUE_BYTES,
      rounds,
      warmupRequests: 10_000,
      measures: ["cpu"],
      seconds: 0,
    } as const;
    const contenders = filled.map((store) => generatorFor(store, store, interrupted));
    return {
      listings,
      puts: only.includes("puts") ? pairedTable(await comparePaired(contenders, plan)) : "",
    };
  });
  if (options.output === "json") return console.log(JSON.stringify(report));
  const rows = report.listings.map(({ listing, system, keys: listed, ms, cpuMs }) => [
    listing,
    system,
    formatFigure(ms),
    formatFigure(cpuMs),
    formatInteger((1_000 * listed) / ms),
  ]);
  const table =
    rows.length === 0 ? "" : markdownTable(["Listing", "System", "ms", "CPU ms", "Keys/s"], rows, 2);
  process.stdout.write(await format(`${table}\n\n${report.puts}`, { parser: "markdown" }));
}

async function measureSmallBucket(
  store: Store,
  listing: string,
  interrupted: AbortSignal,
): Promise<Measurement> {
  await store.put(SMALL_BUCKET, namesOf("flag-", 1, SMALL_KEYS));
  return measure(store, { listing, bucket: SMALL_BUCKET, prefix: "", keys: SMALL_KEYS }, interrupted);
}

async function measureFull(store: Store, keys: number, interrupted: AbortSignal): Promise<Measurement[]> {
  const { bucket } = STORED_KEYS;
  await store.put(bucket, namesOf(RARE_PREFIX, 1, RARE_KEYS));
  return [
    await measureSmallBucket(store, "20 keys beside the others", interrupted),
    await measure(
      store,
      { listing: "100 keys by prefix", bucket, prefix: RARE_PREFIX, keys: RARE_KEYS },
      interrupted,
    ),
    await measure(store, { listing: "All keys", bucket, prefix: "", keys: keys + RARE_KEYS }, interrupted),
  ];
}

/** Rejects unless every run returns exactly `keys` keys. */
async function measure(
  store: Store,
  {
    listing,
    bucket,
    prefix,
    keys,
  }: Pick<Measurement, "listing" | "keys"> & Record<"bucket" | "prefix", string>,
  interrupted: AbortSignal,
): Promise<Measurement> {
  showProgress(`${store.name}: ${listing}`);
  const cpuMs = (): number => (({ own, helpers }) => (own + helpers) / 1_000)(cpuUsOf(store));
  const runs: { ms: number; cpuMs: number }[] = [];
  for (
    const untilMs = performance.now() + REPEAT_MS;
    runs.length < MAX_RUNS && performance.now() < untilMs;
  ) {
    const [cpuBefore, startMs] = [cpuMs(), performance.now()];
    let listed = 0;
    for await (const count of store.list(bucket, prefix)) {
      interrupted.throwIfAborted();
      listed += count;
    }
    runs.push({ ms: performance.now() - startMs, cpuMs: cpuMs() - cpuBefore });
    if (listed !== keys) throw new Error(`${store.name} has listed ${listed} keys instead of ${keys}`);
  }
  const warm = runs.slice(Math.floor(runs.length / 2));
  const medianOf = (field: "ms" | "cpuMs"): number => median(warm.map((run) => run[field]));
  return { listing, system: store.name, keys, ms: medianOf("ms"), cpuMs: medianOf("cpuMs") };
}

function dynamoStore(checkout: Checkout, index: number): StartSystem<Store> {
  return async (directory, interrupted) => {
    const options = { name: checkout.version, checkout, portOffset: BENCH_PORT_OFFSET + 10 * index };
    const cluster = await startCluster(join(directory, `cluster-${index}`), options);
    const base = `http://${cluster.endpoints[0]}/v1/kv`;
    // Each version writes the files in its own schema.
    const own = (await import(join(checkout.directory, "bench/preload.ts"))) as { preload: typeof preload };
    return {
      ...cluster,
      put: async (bucket, keys) => {
        for (const key of keys)
          await call(`${base}/${bucket}/${key}?w=3`, { method: "PUT", body: randomBytes(VALUE_BYTES) });
      },
      fill: (keys) =>
        cluster.restart((dataDirs) => own.preload(dataDirs, { keys, valueBytes: VALUE_BYTES }, interrupted)),
      async *list(bucket, prefix) {
        for (let after: string | undefined = ""; after !== undefined;) {
          const page = JSON.parse(
            await call(`${base}/${bucket}?limit=${PAGE_KEYS}&prefix=${prefix}&after=${after}`),
          ) as { keys: unknown[]; next?: string };
          yield page.keys.length;
          after = page.next;
        }
      },
    };
  };
}

/** Uses etcd's JSON gateway. A bucket is the start of a key, except the large one, whose keys the generator overwrites. */
async function etcdStore(directory: string, interrupted: AbortSignal): Promise<Store> {
  const system = await startPeer(etcd(["127.0.0.1", "127.0.0.2", "127.0.0.3"]), directory, interrupted);
  const post = (method: string, body: object): Promise<string> =>
    call(`http://${system.endpoints[0]}/v3/kv/${method}`, { method: "POST", body: JSON.stringify(body) });
  const startOf = (bucket: string): string => (bucket === STORED_KEYS.bucket ? "" : `~${bucket}/`);
  const put: Store["put"] = async (bucket, keys) => {
    const value = randomBytes(VALUE_BYTES).toString("base64");
    await post("txn", {
      success: keys.map((key) => ({ requestPut: { key: btoa(startOf(bucket) + key), value } })),
    });
  };
  return {
    ...system,
    put,
    fill: async (keys) => {
      let next = 1;
      const writers = Array.from({ length: 8 }, async () => {
        while (next <= keys) {
          interrupted.throwIfAborted();
          const names = namesOf(`${STORED_KEYS.prefix}-`, next, Math.min(ETCD_BATCH, keys - next + 1));
          next += names.length;
          await put(STORED_KEYS.bucket, names);
        }
      });
      await Promise.all(writers);
      return system.pids;
    },
    async *list(bucket, prefix) {
      const start = startOf(bucket) + prefix;
      for (let from: string | undefined = `${start}\0`; from !== undefined;) {
        const request = { key: btoa(from), range_end: btoa(`${start}~`), limit: PAGE_KEYS, keys_only: true };
        const page = JSON.parse(await post("range", request)) as { kvs: { key: string }[]; more?: boolean };
        const keys = page.kvs.map(({ key }) => atob(key));
        // The generator has written this key to see whether etcd is up.
        yield keys.filter((key) => key !== "ready").length;
        from = page.more ? `${keys.at(-1)}\0` : undefined;
      }
    },
  };
}

function namesOf(prefix: string, first: number, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}${first + i}`);
}

async function call(url: string, request: RequestInit = {}): Promise<string> {
  const response = await fetch(url, { ...request, signal: AbortSignal.timeout(60_000) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${url} has answered ${response.status}: ${text}`);
  return text;
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
