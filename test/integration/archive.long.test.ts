import { globSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { Entry } from "../../client/entry.ts";
import { EMPTY_CONTEXT_TOKEN } from "../../common/api/http.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { until } from "../support/until.ts";

const BUCKETS = ["orders", "orders.lww", "orders.doc"];
const KEYS = 12;
const WRITES_PER_ROUND = 8;

/** The values of a key or item, sorted, and when they expire. Undefined if it has none. */
type State = { values: number[]; expires: number | undefined } | undefined;

interface Write {
  readonly name: string;
  readonly state: State;
  readonly startMs: number;
  readonly endMs: number;
}

describe("cluster: restores to many points of a history with faults", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const location = path.join(harness.directory, "backups");
  const keyFile = path.join(harness.directory, "backup.key");
  const client = new DynamoClient({
    endpoints: nodes.map((node) => `http://${node.client}`),
    timeoutMs: 30_000,
  });
  const run = async (code: number, ...args: string[]) => expectCode(await harness.cli(3, args), code);
  const json = async (code: number, ...args: string[]) =>
    JSON.parse((await run(code, ...args, "-o", "json")).out);

  /** The model: every write, in order, by bucket. */
  const history = new Map(BUCKETS.map((bucket): [string, Write[]] => [bucket, []]));
  /** Times at which the writer had been idle since before the feed was last read, so only one state is right. */
  const quietTimes: number[] = [];
  const archivers = new Set<() => Promise<CommandRun>>();
  let archiveFlags: string[];
  let counter = 0;
  let seed = 20_300_131;
  const random = (bound: number) => (seed = (seed * 48_271) % 2_147_483_647) % bound;

  async function writeOne(bucket: string): Promise<void> {
    const [key, sort] = [`k${random(KEYS)}`, random(3) === 0 ? `i${random(2)}` : undefined];
    const [name, target] = sort === undefined ? [key, key] : [`${key}/${sort}`, { key, sort }];
    const before = history.get(bucket)!.findLast((write) => write.name === name)?.state;
    const [kind, n, startMs] = [random(10), ++counter, Date.now()];
    let state: State;
    if (kind < 3) await client.delete(bucket, target);
    else if (kind === 3 && bucket === "orders" && before !== undefined && before.expires === undefined) {
      await client.put({ bucket, key, sort, context: EMPTY_CONTEXT_TOKEN }, { n });
      state = { values: [...before.values, n], expires: undefined };
    } else {
      // The short TTL has ended when the restores begin.
      const expires = { 4: startMs + 1_000, 5: startMs + 3_600_000 }[kind];
      if (before?.expires !== undefined) await client.delete(bucket, target);
      await client.put(bucket, target, { n }, expires === undefined ? {} : { expires: new Date(expires) });
      state = { values: [n], expires };
    }
    history.get(bucket)!.push({ name, state, startMs, endMs: Date.now() });
  }

  async function writeRound(): Promise<void> {
    for (let i = 0; i < WRITES_PER_ROUND; i++) for (const bucket of BUCKETS) await writeOne(bucket);
  }

  async function writeFor(ms: number): Promise<void> {
    for (const endMs = Date.now() + ms; Date.now() < endMs; await sleep(100)) await writeRound();
  }

  /** Returns the function that kills it. */
  function startArchiver(): () => Promise<CommandRun> {
    let isKilled = false;
    const running = harness.command(3, archiveFlags, { killWhen: () => isKilled });
    const kill = async () => {
      isKilled = true;
      archivers.delete(kill);
      const result = await running;
      expect(result.code, result.err).to.equal(null);
      return result;
    };
    archivers.add(kill);
    return kill;
  }

  const listArchives = async () => (await json(0, "backup", "points", "--from", location)).archives;
  const timeOf = (id: string) =>
    Date.parse(id.replace(/(....)(..)(..)T(..)(..)(..)(...)Z.*/, "$1-$2-$3T$4:$5:$6.$7Z")) || 0;
  /** The feed was read for a point after `sinceMs`, when the segment before it ended. */
  const pointsOf = (bucket: string) =>
    globSync(`archive/*/${bucket}/*/*.point-1s`, { cwd: location })
      .map((file) => path.basename(file).split(".after-"))
      .map(([id, parent]) => ({ endMs: timeOf(id!), sinceMs: timeOf(parent!) }))
      .sort((a, b) => a.endMs - b.endMs);
  const seriesOf = (bucket: string) => globSync(`archive/*/${bucket}/*`, { cwd: location });

  async function awaitQuietPoint(): Promise<void> {
    const idleMs = Date.now();
    await until(() => BUCKETS.every((bucket) => pointsOf(bucket).some(({ sinceMs }) => sinceMs > idleMs)));
    quietTimes.push(Date.now());
  }

  async function restoreAt(bucket: string, timeMs: number) {
    const into = `at-${++counter}-${bucket}`;
    const at = new Date(timeMs).toISOString();
    const flags = ["--from", location, "--key", keyFile, "--bucket", bucket, "--at", at, "--into", into];
    const pointMs = Date.parse((await json(0, "restore", ...flags)).point);
    expect(pointMs).to.equal(pointsOf(bucket).findLast(({ endMs }) => endMs <= timeMs)!.endMs);
    const restored = new Map<string, State>();
    let after: string | undefined;
    do {
      const page = await client.scan({ bucket: into, after });
      for (const { key, sort, siblings } of page.items as Entry<{ n: number }>[]) {
        const values = siblings.map(({ value }) => value.n).sort((a, b) => a - b);
        restored.set([key, sort ?? []].flat().join("/"), {
          values,
          expires: siblings[0]!.expires?.getTime(),
        });
      }
      after = page.next;
    } while (after !== undefined);
    return restored;
  }

  const unlessExpired = (state: State) => ((state?.expires ?? Infinity) > Date.now() ? state : undefined);

  before(async () => {
    expectCode(await harness.up(), 0);
    const publicKey = (await json(0, "backup", "key", keyFile)).publicKey;
    archiveFlags = ["backup", "archive", "--to", location, "--interval", "1s", "--encrypt-to", publicKey];
    for (const bucket of BUCKETS) {
      await client.put(bucket, "constant", { n: 0 });
      history
        .get(bucket)!
        .push({ name: "constant", state: { values: [0], expires: undefined }, startMs: 0, endMs: 0 });
    }
    await writeRound();
    await run(0, "bucket", "set", BUCKETS[0]!, "--changes", "1h");
  });

  after(async () => {
    for (const kill of archivers) await kill();
    client.close();
    await harness.remove();
  });

  it("archives the buckets that have a feed, including those that get one later", async () => {
    startArchiver();
    await until(() => pointsOf(BUCKETS[0]!).length > 0);
    for (const bucket of BUCKETS.slice(1)) await run(0, "bucket", "set", bucket, "--changes", "1h");
    await writeFor(2_000);
    await awaitQuietPoint();
  });

  it("continues each series after a kill", async () => {
    for (let kills = 0; kills < 3; kills++) {
      const writing = writeFor(1_500);
      await sleep(random(1_000));
      for (const kill of archivers) await kill();
      await writing;
      startArchiver();
      await awaitQuietPoint();
    }
    expect(BUCKETS.map((bucket) => seriesOf(bucket).length)).to.deep.equal([1, 1, 1]);
  });

  it("runs twice at once", async () => {
    const killSecond = startArchiver();
    await writeFor(4_000);
    await killSecond();
    await awaitQuietPoint();
  });

  it("adds no point while a node is down, and reports the gap", async () => {
    await terminateNodes([nodes[2]!], "SIGKILL");
    const killedMs = Date.now();
    await writeFor(9_000);
    const { buckets } = await json(7, ...archiveFlags, "--once");
    expect(buckets[0].problem).to.include("a node is down");
    const downMs = Date.now();
    expectCode(await harness.up(), 0);
    await writeRound();
    await awaitQuietPoint();
    for (const { bucket, gaps } of await listArchives()) {
      const gap = gaps.find(({ to }: { to: string }) => Date.parse(to) > downMs);
      expect(Date.parse(gap.from)).to.be.below(killedMs + 1_000);
      const at = new Date(downMs).toISOString();
      const { err } = await run(2, "restore", "--from", location, "--bucket", bucket, "--at", at);
      expect(err).to.include(`pass --at ${gap.from}`);
    }
  });

  it("follows a ring change", async () => {
    const growing = harness.up("--nodes", "4");
    const ended = growing.then(() => true);
    while (!(await Promise.race([ended, writeFor(300)])));
    expectCode(await growing, 0);
    await writeRound();
    await awaitQuietPoint();
    expect((await client.ring()).members).to.have.length(4);
  });

  it("begins a new series when the cursor has expired", async () => {
    const before = BUCKETS.map((bucket) => seriesOf(bucket).length);
    for (const kill of archivers) await kill();
    for (const bucket of BUCKETS) await run(0, "bucket", "set", bucket, "--changes", "none");
    await writeFor(2_000);
    for (const bucket of BUCKETS) await run(0, "bucket", "set", bucket, "--changes", "1h");
    startArchiver();
    await writeFor(2_000);
    await awaitQuietPoint();
    for (const [i, bucket] of BUCKETS.entries()) expect(seriesOf(bucket).length).to.be.above(before[i]!);
    for (const kill of archivers) await kill();
  });

  for (const bucket of BUCKETS) {
    it(`restores exactly the model of ${bucket} at each time when it was quiet`, async () => {
      expect(quietTimes).to.have.length(8);
      for (const timeMs of quietTimes) {
        const writes = history.get(bucket)!.filter(({ endMs }) => endMs < timeMs);
        const states = new Map(writes.map(({ name, state }) => [name, unlessExpired(state)]));
        const expected = new Map([...states].filter(([, state]) => state !== undefined));
        expect(await restoreAt(bucket, timeMs)).to.deep.equal(expected);
      }
    });

    it(`restores to every point of ${bucket} a state that each key had, and no later write`, async () => {
      for (const [i, { endMs: timeMs, sinceMs }] of pointsOf(bucket).entries()) {
        const restored = await restoreAt(bucket, timeMs);
        for (const [name, writes] of Map.groupBy(history.get(bucket)!, (write) => write.name)) {
          const settled = writes.findLastIndex(({ endMs }) => endMs < sinceMs);
          const possible = writes.slice(Math.max(0, settled)).filter(({ startMs }) => startMs <= timeMs);
          const states = possible.map(({ state }) => unlessExpired(state));
          // A write to a key with a TTL deletes it first.
          const wasMissing = settled < 0 || possible.slice(0, -1).some(({ state }) => state?.expires);
          expect(wasMissing ? [undefined, ...states] : states, `${name} at point ${i}`).to.deep.include(
            restored.get(name),
          );
        }
      }
    });
  }
});
