import { execFileSync } from "node:child_process";
import { createWriteStream, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { DynamoClient, type Entry } from "../../client/client.ts";
import { entryToJson } from "../../client/entry.ts";
import { eventually } from "../support/until.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

const KEYS = 300;

/** The commands for inspecting a cluster's data and moving it to another cluster. */
describe("cluster: list, bucket stats, export, import and bench on real nodes", () => {
  const clusters = { from: new LocalClusterHarness(), to: useSharedCluster() };
  const nodes = { from: 1, to: 4 };
  const file = path.join(clusters.from.directory, "store.jsonl");
  const clients = { from: clientOf("from"), to: clientOf("to") };

  function clientOf(which: "from" | "to"): DynamoClient {
    const endpoints = clusters[which].nodes(nodes[which]).map(({ client }) => client);
    return new DynamoClient({ endpoints, timeoutMs: 20_000 });
  }

  function run(which: "from" | "to", args: readonly string[]): Promise<CommandRun> {
    return clusters[which].cli(nodes[which], args);
  }

  function runAndKill(which: "from" | "to", args: readonly string[], killWhen: () => boolean) {
    return clusters[which].command(nodes[which], [...args, "--timeout-ms", "20000"], { killWhen });
  }

  before(async () => {
    expectCode(await clusters.from.up("--nodes", "1"), 0);
    const puts = Array.from({ length: KEYS }, async (_, i) => {
      const expiry = i % 7 === 0 ? { ttlSeconds: 3_600 } : {};
      await clients.from.putBlind(i % 2 === 0 ? "even" : "odd", `k/${i}`, { i }, expiry);
      if (i % 5 === 0)
        await clients.from.putBlind(i % 2 === 0 ? "even" : "odd", `k/${i}`, `also ${i}`, expiry);
    });
    await Promise.all(puts);
    await clients.from.putBlind("even", Buffer.from([0xff, 0x0a]), Buffer.from([0, 1]));
    await clients.from.delete("odd", "k/1");
  });
  after(async () => {
    for (const client of Object.values(clients)) client.close();
    await clusters.from.remove();
  });

  async function scanAll(client: DynamoClient): Promise<Map<string, Entry>> {
    const contents = new Map<string, Entry>();
    for (const bucket of ["even", "odd"]) {
      let after: string | undefined;
      do {
        const page = await client.scan({ bucket, after });
        for (const entry of page.items) contents.set(nameOf(entry), entry);
        after = page.next;
      } while (after !== undefined);
    }
    return contents;
  }

  it("a killed export resumes and contains every key exactly once", async () => {
    const kill = () => runAndKill("from", ["export", file], () => existsSync(`${file}.part`));
    let killed = await kill();
    // If this process stalls, the export may finish before the signal arrives.
    for (let tries = 1; tries < 5 && existsSync(file); tries++) {
      rmSync(file);
      killed = await kill();
    }
    expect([killed.code, existsSync(file)]).to.deep.equal([null, false]);
    expectCode(await run("from", ["export", file]), 0);
    const names = readFileSync(file, "utf8")
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line) as { bucket: string; key: string })
      .map(({ bucket, key }) => `${bucket}/${key}`);
    expect([names.length, new Set(names).size]).to.deep.equal([KEYS, KEYS]);
  });

  it("a killed import can be rerun, and restores all values, content types and expiry times without duplicates", async () => {
    let hasStarted = false;
    const polling = (async () => {
      // Scan keys only, because a scan with values would be throttled until the import had finished.
      while (!hasStarted)
        hasStarted = (await clients.to.scanKeys({ bucket: "even", limit: 1 })).items.length > 0;
    })();
    // The import reads from a pipe that stays open, so it cannot finish before it is killed.
    const pipe = path.join(clusters.from.directory, "pipe.jsonl");
    execFileSync("mkfifo", [pipe]);
    const writer = createWriteStream(pipe, { flags: "r+" });
    writer.write(
      readFileSync(file, "utf8")
        .split("\n")
        .slice(0, KEYS / 2)
        .join("\n"),
    );
    const killed = await runAndKill("to", ["import", pipe], () => hasStarted);
    writer.destroy();
    await polling;
    expect(killed.code).to.equal(null);
    expectCode(await run("to", ["import", file]), 0);
    const [imported, original] = [await scanAll(clients.to), await scanAll(clients.from)];
    expect(imported.size).to.equal(KEYS);
    for (const [name, entry] of original) {
      expect(valuesOf(imported.get(name)!), name).to.deep.equal(valuesOf(entry));
      // Siblings are unordered, and each has its own expiry time.
      const [importedExpiry, originalExpiry] = [imported.get(name)!, entry].map(({ siblings }) =>
        siblings.map((sibling) => `${sibling.bytes.join()} ${sibling.expires?.getTime()}`),
      );
      expect(importedExpiry, name).to.have.members(originalExpiry!);
    }
  });

  it("list and bucket stats report each stored key once", async () => {
    const { out } = expectCode(await run("to", ["list", "odd", "--prefix", "k/29"]), 0);
    expect(out).to.equal("k/29\nk/291\nk/293\nk/295\nk/297\nk/299\n");
    expect(expectCode(await run("from", ["bucket", "stats", "--exact"]), 0).out).to.match(
      /^BUCKET.*\neven +values +151 +0\nodd +values +149 +0\n$/,
    );
    // The shared cluster also has the buckets of other test files.
    expect(expectCode(await run("to", ["bucket", "stats", "--exact"]), 0).out)
      .to.match(/^even +values +151 +0$/m)
      .and.match(/^odd +values +149 +0$/m);
  });

  it("an import completes a partially imported key but does not reopen a resolved conflict", async () => {
    const toSibling = (value: string) => ({
      value: Buffer.from(value).toString("base64"),
      contentType: "text/plain",
      modified: "2026-01-01T00:00:00.000Z",
    });
    const importValues = async (...values: string[]): Promise<string> => {
      const partialFile = path.join(clusters.from.directory, "some.jsonl");
      writeFileSync(
        partialFile,
        JSON.stringify({ bucket: "half", key: "k", siblings: values.map(toSibling) }),
      );
      return expectCode(await run("to", ["import", partialFile]), 0).out;
    };
    // This is the state after an import that was killed between the two values.
    await importValues("one");
    expect(await importValues("one", "two")).to.equal("imported 1 keys\n");
    expect((await clients.to.get("half", "k")).siblings).to.have.length(2);
    await clients.to.put("half", "k", "one", { contentType: "text/plain" });
    expect(await importValues("one", "two")).to.include("1 skipped: different values");
    await clients.to.delete("half", "k");
  });

  it("a repeated import does not resurrect merged or deleted values", async () => {
    await clients.to.put("even", "k/0", "merged");
    await clients.to.delete("odd", "k/5");
    const { out } = expectCode(await run("to", ["import", file, "-o", "json"]), 0);
    expect(JSON.parse(out)).to.include({ stored: 0, same: KEYS - 2, changed: 1, deleted: 1 });
    expect((await clients.to.get("even", "k/0")).text()).to.equal("merged");
    expect((await clients.to.get("odd", "k/5")).exists).to.equal(false);
  });

  it("the key count of status and the console leaves out deleted keys of every kind", async () => {
    for (const bucket of ["gone", "gone.lww", "gone.doc"]) {
      await clients.from.put(bucket, "k", 1);
      await clients.from.delete(bucket, "k");
    }
    await eventually("the node reports only the live keys", async () => {
      const { out } = await run("from", ["status"]);
      expect(out).to.match(new RegExp(`^node-1 +Up +Serving +\\S+ +${KEYS} `, "m"));
    });
  });

  it("bench generates load without errors", async () => {
    const { out } = expectCode(await run("from", ["bench", "--seconds", "1", "-o", "json"]), 0);
    const { gets, puts } = JSON.parse(out) as Record<"gets" | "puts", { perSecond: number }>;
    expect(Math.min(gets.perSecond, puts.perSecond)).to.be.greaterThan(0);
  });
});

function nameOf(entry: Entry): string {
  const { bucket, key } = entryToJson(entry);
  return `${bucket}/${key}`;
}

function valuesOf({ siblings }: Entry): readonly string[] {
  return siblings
    .map(({ bytes, contentType }) => `${contentType} ${Buffer.from(bytes).toString("base64")}`)
    .sort();
}
