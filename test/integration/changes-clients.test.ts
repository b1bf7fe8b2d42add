import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { type ChangePage, DynamoClient, type DynamoError, type Watch } from "../../client/client.ts";
import { until } from "../support/until.ts";
import { setChangeRetention } from "../support/real/change-retention.ts";
import { CLI_MAIN, type CommandRun, expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

describe("reading a change feed from a real cluster", () => {
  const harness = useSharedCluster();
  const endpoints = harness.nodes(4).map((node) => `http://${node.client}`);
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);
  const setFeed = (retention: string) => setChangeRetention(harness, 4, [bucket, retention]);
  let client: DynamoClient;
  let bucket: string;
  let tests = 0;

  beforeEach(async () => {
    client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
    bucket = `followed-${++tests}`;
    await put("old");
    await setFeed("1h");
  });
  afterEach(() => client.close());

  /** With all owners written, no replica logs the key again later. */
  async function put(key: string, value = key): Promise<void> {
    await client.put(bucket, key, value, { w: 3 });
  }

  describe("DynamoClient.changes", () => {
    /** Reads up to the next page with `caughtUp`, and leaves the feed open. */
    async function catchUp<R>(feed: Watch<ChangePage<R>>): Promise<{ records: R[]; next: string }> {
      const records: R[] = [];
      for (;;) {
        const page = (await feed.next()).value!;
        records.push(...page.records);
        if (page.caughtUp) return { records, next: page.next };
      }
    }
    const codeOf = (promise: Promise<unknown>): Promise<unknown> =>
      promise.catch(({ code }: DynamoError) => code);

    it("yields the existing keys, and resumes with the writes, items and deletes since then", async () => {
      const first = await catchUp(client.changes(bucket));
      expect(first.records.map(({ key, value }) => [key, value])).to.deep.equal([["old", "old"]]);
      await client.put(bucket, { key: "a/ü", sort: "1" }, [1]);
      await client.delete(bucket, "old");
      const { records } = await catchUp(client.changes(bucket, { after: first.next, limit: 1 }));
      const states = new Map(records.map(({ key, sort, value }) => [key, [sort, value]]));
      expect([...states]).to.have.deep.members([
        ["a/ü", ["1", [1]]],
        ["old", [undefined, undefined]],
      ]);
    });

    it("wakes two feeds that start now, one of them without values", async () => {
      const full = client.changes(bucket, { start: "now" });
      const names = client.changes(bucket, { start: "now", values: false });
      await Promise.all([full.next(), names.next()]);
      async function firstRecord<R>(feed: Watch<ChangePage<R>>): Promise<R | undefined> {
        for await (const { records } of feed) if (records.length > 0) return records[0];
        return undefined;
      }
      const [entry, name] = await Promise.all([firstRecord(full), firstRecord(names), put("new")]);
      expect(entry).to.include({ key: "new", value: "new" });
      expect(name).to.deep.equal({ bucket, key: "new", exists: true });
    });

    it("ends a waiting feed on its signal, on return and on close", async () => {
      const controller = new AbortController();
      const stops = [
        () => controller.abort(),
        (feed: Watch<ChangePage>) => void feed.return(),
        () => client.close(),
      ];
      for (const [i, stop] of stops.entries()) {
        const feed = client.changes(bucket, { start: "now", ...(i === 0 && { signal: controller.signal }) });
        await catchUp(feed);
        const waiting = feed.next();
        await client.time();
        stop(feed);
        expect((await waiting).done, String(stop)).to.equal(true);
      }
    });

    it("throws if the cursor is invalid or has expired, or the feed is off at its start", async () => {
      const retried: string[] = [];
      const feed = client.changes(bucket, { onError: ({ code }) => void retried.push(code) });
      const { next } = await catchUp(feed);
      for (const options of [
        { after: "" },
        { after: `${next}&limit=1` },
        { after: next, start: "now" } as const,
      ])
        expect(await codeOf(client.changes(bucket, options).next())).to.equal("invalid_query");
      await setFeed("none");
      expect(await codeOf(client.changes(bucket).next())).to.equal("changes_not_enabled");
      const running = codeOf(feed.next());
      await until(() => retried.includes("changes_not_enabled"));
      await setFeed("1h");
      expect(await running).to.equal("cursor_expired");
    });
  });

  describe("dynamokv changes", () => {
    const cursorFile = (): string => path.join(harness.directory, `${bucket}.cursor`);
    const resume = (...args: string[]): Promise<CommandRun> =>
      run("changes", bucket, "--cursor-file", cursorFile(), ...args);
    function valuesIn(result: CommandRun): Record<string, string[]> {
      const lines = expectCode(result, 0).out.split("\n").slice(0, -1);
      const records = lines.map((line) => JSON.parse(line) as { key: string; siblings: { text: string }[] });
      return Object.fromEntries(records.map(({ key, siblings }) => [key, siblings.map(({ text }) => text)]));
    }

    it("prints the existing keys, and with the same cursor file only later changes", async () => {
      expect(valuesIn(await resume())).to.deep.equal({ old: ["old"] });
      expect(valuesIn(await resume())).to.deep.equal({});
      await put("a b");
      await client.delete(bucket, "old");
      expect(valuesIn(await resume("--now"))).to.deep.equal({ "a%20b": ["a b"], old: [] });
    });

    it("keeps printing with --follow", async () => {
      expect(valuesIn(await resume("--now"))).to.deep.equal({});
      await put("first");
      let second: Promise<void> | undefined;
      const killWhen = (out: string): boolean => {
        if (out.includes('"first"')) second ??= put("second");
        return out.includes('"second"');
      };
      const args = ["changes", bucket, "--follow", "--cursor-file", cursorFile()];
      const { code, out, err } = await harness.command(4, args, { killWhen });
      await second;
      expect([code, err]).to.deep.equal([null, ""]);
      expect(out).not.to.include('"old"');
    });

    for (const [fault, script, message] of [
      ["the reader closes the pipe", '"$@" | head -c 1', /^$/],
      ["the file cannot grow", 'ulimit -f 8; "$@" >"$0.out"', /cannot write to standard output: EFBIG/],
    ] as const)
      it(`keeps the cursor if ${fault} within a page`, async () => {
        expectCode(await resume("--now"), 0);
        await put("large", "x".repeat(500_000));
        const command = [
          CLI_MAIN,
          "changes",
          bucket,
          "--cursor-file",
          cursorFile(),
          "--endpoint",
          endpoints[0]!,
        ];
        const { stderr } = spawnSync("sh", ["-c", script, cursorFile(), process.execPath, ...command]);
        expect(String(stderr)).to.match(message);
        expect(valuesIn(await resume())).to.have.keys("large");
      });

    it("exits with 10 for an expired cursor, and with 2 for an empty file, and changes neither", async () => {
      expectCode(await resume(), 0);
      const cursor = readFileSync(cursorFile(), "utf8");
      await setFeed("none");
      await setFeed("1h");
      expect(expectCode(await resume(), 10).err).to.include("cursor_expired");
      expect(readFileSync(cursorFile(), "utf8")).to.equal(cursor);
      writeFileSync(cursorFile(), "");
      expectCode(await resume(), 2);
      expect(readFileSync(cursorFile(), "utf8")).to.equal("");
    });
  });
});
