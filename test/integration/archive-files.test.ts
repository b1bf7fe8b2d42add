import { randomBytes } from "node:crypto";
import { cpSync, globSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { FORMATS } from "../support/formats/fixture.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

describe("cluster: the files of an archive", () => {
  const harness = new LocalClusterHarness();
  const client = new DynamoClient({
    endpoints: [`http://${harness.nodes(1)[0]!.client}`],
    timeoutMs: 30_000,
  });
  const file = (name: string) => path.join(harness.directory, name);
  const run = async (code: number, ...args: string[]) => expectCode(await harness.cli(1, args), code);
  const json = async (code: number, ...args: string[]) =>
    JSON.parse((await run(code, ...args, "-o", "json")).out);

  let count = 0;
  let bucket: string;
  let location: string;
  const archive = async (...flags: string[]): Promise<string> =>
    (await json(0, "backup", "archive", "--to", location, "--bucket", bucket, "--once", ...flags)).buckets[0]
      .newestPoint;
  const restoreArgs = (at: string) => ["restore", "--from", location, "--bucket", bucket, "--at", at];
  const segments = (root = location) => globSync(`${root}/archive/**/*.after-*`).sort();
  const countSeries = () => new Set(segments().map((each) => path.dirname(each))).size;
  const contents = async (name: string) =>
    Object.fromEntries((await client.scan({ bucket: name })).items.map(({ key, value }) => [key, value]));
  async function restored(at: string, ...flags: string[]) {
    const into = `copy-${++count}`;
    await run(0, ...restoreArgs(at), "--into", into, ...flags);
    return contents(into);
  }
  async function expectRefusal(at: string, message: string, ...flags: string[]) {
    expect((await run(2, ...restoreArgs(at), "--into", "refused", ...flags)).err).to.include(message);
    expect(await contents("refused")).to.deep.equal({});
  }
  /** Adds a point after each of three writes. */
  async function threePoints(...flags: string[]) {
    const points = [];
    for (const key of ["a", "b", "c"]) {
      await client.put(bucket, key, key);
      points.push(await archive(...flags));
    }
    return points as [string, string, string];
  }
  async function expireCursor() {
    for (const changes of ["none", "1h"]) await run(0, "bucket", "set", bucket, "--changes", changes);
  }

  before(async () => expectCode(await harness.upWith({}, "--nodes", "1"), 0));
  beforeEach(async () => {
    [bucket, location] = [`orders-${++count}`, file(`backups-${count}`)];
    await run(0, "bucket", "set", bucket, "--changes", "1h");
  });
  after(async () => {
    client.close();
    await harness.remove();
  });

  it("undoes a mistake with the options of any restore, and leaves earlier deletes alone", async () => {
    await threePoints();
    await client.delete(bucket, "c");
    const point = await archive();
    const at = new Date().toISOString();
    await client.delete(bucket, "a");
    await client.put(bucket, "b", "wrong");
    await archive();
    expect((await json(0, ...restoreArgs(at), "--missing", "--dry-run")).point).to.equal(point);
    expect(await contents(bucket)).to.deep.equal({ b: "wrong" });
    await run(0, ...restoreArgs(at), "--missing");
    expect(await contents(bucket)).to.deep.equal({ a: "a", b: "wrong" });
    await run(0, ...restoreArgs(at), "--replace", "--only", "b");
    expect(await contents(bucket)).to.deep.equal({ a: "a", b: "b" });
    expect(await restored(at, "--prefix", "a")).to.deep.equal({ a: "a" });
    await expectRefusal(at, 'has no key "c"', "--only", "c");
  });

  it("never uses a point that ended after the time, and refuses a time outside the archive", async () => {
    const [first, second, third] = await threePoints();
    const shift = (time: string, ms: number) => new Date(Date.parse(time) + ms).toISOString();
    expect(await restored(second)).to.deep.equal({ a: "a", b: "b" });
    expect(await restored(shift(second, -1))).to.deep.equal({ a: "a" });
    await expectRefusal(shift(first, -1), `The next one is from ${first}`);
    await expectRefusal(shift(third, 180_000), `pass --at ${third}`);
    await expectRefusal("2030-01-31T10:00:00", "Expected a time with Z or an offset");
    await expectRefusal(third, "pass --source-cluster", "--source-cluster", "another");
  });

  it("refuses the points that need a missing segment, lists the gap, and continues from before it", async () => {
    const [first, second, third] = await threePoints();
    rmSync(segments()[1]!);
    for (const at of [second, third]) await expectRefusal(at, "is missing");
    const fourth = await archive();
    expect(await restored(fourth)).to.deep.equal({ a: "a", b: "b", c: "c" });
    const [{ ranges, gaps }] = (await json(0, "backup", "points", "--from", location)).archives;
    expect(ranges).to.deep.equal([first, fourth].map((time) => ({ from: time, to: time, points: 1 })));
    expect(gaps).to.have.length(1);
    expect(gaps[0]).to.include({ from: first, to: fourth });
  });

  it("refuses a segment that is altered, cut short, renamed, or from another archive", async () => {
    const [first, , last] = await threePoints();
    const [base, middle, top] = segments() as [string, string, string];
    const original = readFileSync(middle, "latin1");
    const [own, foreign, unsigned] = [location, file("foreign"), file("unsigned")];
    await run(0, "secret", "new", file("other-secret"));
    location = foreign;
    await archive("--signing-key", file("other-secret"));
    location = unsigned;
    await archive("--without-secret");
    location = own;
    for (const [bytes, message] of [
      [original.slice(0, -1), "SHA-256 does not match"],
      ["", "is corrupt"],
      [original.replace('"unreadable":0', '"unreadable":1'), "bad signature"],
      [readFileSync(base, "latin1"), "does not belong here"],
      [readFileSync(segments(foreign)[0]!, "latin1"), "unknown key"],
      [readFileSync(segments(unsigned)[0]!, "latin1"), "is not signed"],
    ] as const) {
      writeFileSync(middle, bytes, "latin1");
      await expectRefusal(last, message);
    }
    // This would skip the middle segment.
    renameSync(top, top.replace(/after-[^.]+/, `after-${path.basename(base).split(".")[0]}`));
    await expectRefusal(last, "does not belong here");
    expect(await restored(first)).to.deep.equal({ a: "a" });
  });

  it("begins a new series when an earlier segment is damaged", async () => {
    await threePoints();
    writeFileSync(segments()[0]!, "x", { flag: "a" });
    expect(await restored(await archive())).to.deep.equal({ a: "a", b: "b", c: "c" });
    expect(countSeries()).to.equal(2);
  });

  it("says that the other bucket is not empty", async () => {
    const [first] = await threePoints();
    await client.put("occupied", "z", "z");
    expect((await run(0, ...restoreArgs(first), "--into", "occupied")).err).to.include("already has keys");
  });

  it("does not let a .lww value that it has replaced look old", async () => {
    bucket = `${bucket}.lww`;
    await run(0, "bucket", "set", bucket, "--changes", "1h");
    async function putOld(value: string, modified: Date) {
      const url = `http://${harness.nodes(1)[0]!.client}/v1/kv/${bucket}/k`;
      const headers = { "x-dynamo-context": (await fetch(url)).headers.get("x-dynamo-context")! };
      const response = await fetch(`${url}?modified_ms=${modified.getTime()}`, {
        method: "PUT",
        headers,
        body: value,
      });
      expect(response.status).to.equal(204);
    }
    await putOld("good", new Date("2020-01-01"));
    const point = await archive();
    await putOld("bad", new Date("2020-01-02"));
    await run(0, ...restoreArgs(point), "--replace");
    const entry = await client.get(bucket, "k");
    expect(entry.text()).to.equal("good");
    expect(Date.now() - entry.siblings[0]!.modified!.getTime()).to.be.within(59_000, 120_000);
  });

  it("needs the private key, and begins a new series for another one", async () => {
    const [right, wrong] = [file("right.key"), file("wrong.key")];
    const encryptTo = async (key: string) => [
      "--encrypt-to",
      (await json(0, "backup", "key", key)).publicKey,
    ];
    const [, , at] = await threePoints(...(await encryptTo(right)));
    const later = await archive(...(await encryptTo(wrong)));
    await expectRefusal(at, "is encrypted");
    await expectRefusal(at, "wrong key", "--key", wrong);
    expect(await restored(at, "--key", right)).to.deep.equal({ a: "a", b: "b", c: "c" });
    expect(await restored(later, "--key", wrong)).to.deep.equal({ a: "a", b: "b", c: "c" });
  });

  it("begins a new series when the changes outweigh the base", async () => {
    await threePoints();
    for (let i = 0; i < 16; i++) await client.put(bucket, `large-${i}`, randomBytes(500_000));
    const at = await archive();
    expect(countSeries()).to.equal(2);
    expect(await json(0, ...restoreArgs(at), "--into", "large")).to.include({ stored: 19 });
    await archive();
    expect(countSeries()).to.equal(2);
  });

  it("continues a first pass that was killed", async () => {
    for (let i = 0; i < 60; i++) await client.put(bucket, `large-${i}`, randomBytes(500_000));
    const args = ["backup", "archive", "--to", location, "--bucket", bucket, "--once"];
    await harness.command(1, args, { killWhen: () => segments().some((each) => each.endsWith(".part")) });
    const [first] = segments();
    await expectRefusal(new Date().toISOString(), "It has no earlier one");
    const at = await archive("--max-time", "1h");
    expect([segments()[0], countSeries()]).to.deep.equal([first, 1]);
    expect(await json(0, ...restoreArgs(at), "--dry-run")).to.include({ same: 60 });
  });

  it("deletes a series only when an intact later one covers the period", async () => {
    const [first] = await threePoints();
    await expireCursor();
    const covering = await archive();
    const base = segments().at(-1)!;
    await archive("--keep", "1h");
    expect(await restored(first)).to.deep.equal({ a: "a" });
    await sleep(1_100);
    cpSync(base, file("base"));
    writeFileSync(base, "damaged");
    await run(8, "backup", "archive", "--to", location, "--bucket", bucket, "--once", "--keep", "1s");
    expect(await restored(first)).to.deep.equal({ a: "a" });
    cpSync(file("base"), base);
    await archive("--keep", "1s");
    await expectRefusal(first, "It has no earlier one");
    expect(await restored(covering)).to.deep.equal({ a: "a", b: "b", c: "c" });
  });

  it("archives a bucket with any name, and refuses one without a feed", async () => {
    bucket = `../${"é/".repeat(80)}..`;
    expect((await run(2, "backup", "archive", "--to", location, "--bucket", bucket)).err).to.include(
      "no change feed",
    );
    await run(0, "bucket", "set", bucket, "--changes", "1h");
    const [, , at] = await threePoints();
    expect(await restored(at)).to.deep.equal({ a: "a", b: "b", c: "c" });
    expect((await json(0, "backup", "points", "--from", location)).archives[0].bucket).to.equal(bucket);
  });

  it("restores the recorded archive of format 1", async () => {
    const fixture = path.join(FORMATS, "archive-1");
    const { clusterId, signedBy, points } = JSON.parse(
      readFileSync(path.join(fixture, "contents.json"), "utf8"),
    );
    expect(points).to.have.length(9);
    for (const point of points) {
      const into = `recorded-${++count}-${point.bucket}`;
      const keys = [
        "--signed-by",
        signedBy,
        ...(point.isEncrypted ? ["--key", path.join(fixture, "backup-key")] : []),
      ];
      [location, bucket] = [fixture, point.bucket];
      await run(0, ...restoreArgs(point.at), "--source-cluster", clusterId, "--into", into, ...keys);
      const records = (await client.scan({ bucket: into })).items.map(({ key, sort, siblings }) => ({
        name: [key, sort ?? []].flat().join("/"),
        values: siblings.map((each) => `${each.text()} ${each.expires?.toISOString() ?? "forever"}`).sort(),
      }));
      expect(records).to.have.deep.members(point.records);
    }
  });
});
