import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { gunzipSync } from "node:zlib";
import { expect } from "chai";
import { errorAnswer } from "../../client/scripted-server.ts";
import { cli } from "../run-cli.ts";
import { SmallStores } from "../small-stores.ts";

describe("dynamokv backup and restore", () => {
  const startedIn = process.cwd();
  let stores: SmallStores;
  let place = "";

  beforeEach(() => {
    stores = new SmallStores();
    place = path.join(stores.folder, "backups");
    // Key files are created in the current directory, and nothing else may appear there.
    process.chdir(stores.folder);
  });
  afterEach(async () => {
    process.chdir(startedIn);
    await stores.end();
  });

  async function storeWithKeys(): ReturnType<SmallStores["start"]> {
    const opened = await stores.start();
    for (let i = 0; i < 20; i++) await opened.client.putBlind(i % 4 === 0 ? "carts" : "a b", `k${i}`, { i });
    await opened.client.putBlind("carts", "k0", Buffer.from([0, 255]));
    return opened;
  }

  /** The full paths of the files of all backups. */
  function files(folder: "data" | "manifests"): string[] {
    const found = readdirSync(path.join(place, folder), { recursive: true, withFileTypes: true });
    return found.filter((file) => file.isFile()).map((file) => path.join(file.parentPath, file.name));
  }

  it("a backup is listed, is whole, and gives another cluster the same values", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    expect((await from.run("backup", "--to", place)).out).to.match(
      /^backup \d{8}T\d{9}Z-\w{6}: 20 keys, .*B\n$/,
    );
    expect((await from.run("backup", "list", "--from", place)).out).to.match(/ 20 .* yes\n$/);
    expect((await from.run("backup", "verify", "--from", place)).out).to.match(/ is whole: 20 keys\n$/);
    expect(await to.run("restore", "--from", place)).to.include({ code: 0, out: "restored 20 keys\n" });
    expect(to.store.shown()).to.deep.equal(from.store.shown());
    expect((await to.run("restore", "--from", place)).out).to.equal(
      "restored 0 keys\n20 were there already\n",
    );
    expect(readdirSync(stores.folder), "no progress is left").to.deep.equal(["backups"]);
  });

  it("a restore leaves what is newer, and can take one bucket alone", async () => {
    const { store, client, run } = await storeWithKeys();
    await run("backup", "--to", place);
    await client.update("carts", "k4", () => "newer");
    store.rows.delete("carts/k8");
    store.rows.delete("a%20b/k1");
    const { out } = await run("restore", "--from", place, "--bucket", "carts");
    expect(out).to.match(/^restored 1 keys\n3 were there already\n1 have other values/);
    expect(store.shown()).to.include.keys("carts/k8").and.not.to.include.keys("a%20b/k1");
    expect(store.shown()["carts/k4"]).to.deep.equal(["newer"]);
    const both = await run("restore", "--from", place, "--bucket=carts", "--bucket=a b");
    expect(both.out).to.match(/^restored 1 keys\n18 were/);
  });

  it("says if it passes over newer backups that are not complete", async () => {
    const { run } = await storeWithKeys();
    for (let i = 0; i < 2; i++) await run("backup", "--to", place);
    const latest = files("manifests").sort().at(-1)!;
    writeFileSync(latest, readFileSync(latest, "utf8").replace('"complete": true', '"complete": false'));
    const id = path.basename(latest, ".json");
    for (const command of [["restore"], ["backup", "verify"]]) {
      expect((await run(...command, "--from", place)).err).to.include("Newer backups are not complete: 1.");
      const { err } = await run(...command, "--from", place, "--backup", id);
      expect(err).to.include(`${id} is not complete`).and.not.to.include("Newer");
    }
  });

  it("a restore fails if the backup has none of the named buckets, and names each that it lacks", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", place);
    const none = await to.run("restore", "--from", place, "--bucket", "cart");
    expect(none).to.include({ code: 2, out: "" });
    expect(none.err).to.include("has no key in the bucket cart:").and.not.to.include("The same command");
    const some = await to.run("restore", "--from", place, "--bucket", "cart", "carts");
    expect(some).to.include({ code: 0, out: "restored 5 keys\n" });
    expect(some.err).to.include("has no key in the bucket cart:");
  });

  it("a restore does not believe stand-ins that know nothing of a deleted key", async () => {
    const { store, client, run } = await storeWithKeys();
    await run("backup", "--to", place);
    await client.delete(await client.get("carts", "k4"));
    store.refuse = ({ method, target }) =>
      method === "GET" && target.startsWith("/v1/kv/carts/k4?") && !target.includes("pr=2")
        ? errorAnswer(404, { code: "key_not_found" }, { "X-Dynamo-Owners": "1/3" })
        : undefined;
    expect((await run("restore", "--from", place)).out).to.include("1 were deleted here");
  });

  it("verify fails if the manifest of the latest backup is damaged, though an older one is whole", async () => {
    const { run } = await storeWithKeys();
    for (let i = 0; i < 2; i++) await run("backup", "--to", place);
    const [older, latest] = files("manifests").sort() as [string, string];
    writeFileSync(latest, readFileSync(latest).subarray(0, 500));
    const { code, err } = await run("backup", "verify", "--from", place);
    expect(code).to.equal(1);
    expect(err).to.include(`${path.basename(latest, ".json")} is newer`);
    const named = await run("backup", "verify", "--from", place, "--backup", path.basename(older, ".json"));
    expect(named.code).to.equal(0);
  });

  it("a restore can take the latest backup of an earlier time", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", place);
    const [first] = files("manifests");
    const { ended } = JSON.parse(readFileSync(first!, "utf8")) as { ended: string };
    writeFileSync(first!, readFileSync(first!, "utf8").replace(ended, "2026-01-01T03:00:00.500Z"));
    from.store.rows.clear();
    await from.run("backup", "--to", place);
    const restore = (before: string) => to.run("restore", "--from", place, "--dry-run", "--before", before);
    expect((await restore("2026-01-01T03:00:00Z")).out).to.include("restored 20 keys");
    expect((await restore("2999-01-01T00:00:00Z")).out).to.include("restored 0 keys");
    expect((await restore("2026-01-01T02:59:59Z")).err).to.include("had ended by 2026-01-01T02:59:59Z");
    expect((await restore("yesterday")).err).to.include("2030-01-31T10:00:00Z");
  });

  it("refuses the client ports of one cluster beside the admin ports of another", async () => {
    const [one, other] = [await storeWithKeys(), await stores.start()];
    await one.run("backup", "--to", place);
    for (const command of [
      ["backup", "--to", place, "--keep", "1"],
      ["restore", "--from", place],
    ]) {
      const to = ["--endpoint", other.store.server.endpoint, "--admin", one.store.server.endpoint];
      const { code, err } = await cli([...command, ...to]);
      expect([code, err.includes("name both of one cluster")], err).to.deep.equal([2, true]);
    }
    expect([files("manifests").length, other.store.shown()]).to.deep.equal([1, {}]);
  });

  it("leaves out a backup whose manifest names files elsewhere", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", place);
    const [manifest] = files("manifests");
    const text = readFileSync(manifest!, "utf8");
    writeFileSync(manifest!, text.replace("/000001.jsonl.gz", "/../../../../000001.jsonl.gz"));
    const { out, err } = await run("backup", "list", "--from", place);
    expect([out.includes("yes"), err.includes("is left out")]).to.deep.equal([false, true]);
  });

  it("says which buckets have other settings here", async () => {
    const { store, run } = await storeWithKeys();
    store.buckets = [{ name: "sessions", ttlSeconds: 60 }, { name: "same" }];
    await run("backup", "--to", place);
    store.buckets = [{ name: "same" }];
    const { err } = await run("restore", "--from", place);
    expect(err).to.include("The bucket sessions has other settings").and.not.to.include("same");
  });

  it("a restore that failed is repeated whole, also after what it had written was lost", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", place);
    // The key with two values comes late, so other keys have been restored by then.
    to.store.refuse = ({ method, body }) =>
      method === "PUT" && body.length === 2 ? { status: 404, body: "not a node" } : undefined;
    expect(await to.run("restore", "--from", place)).to.include({ code: 1 });
    to.store.refuse = () => undefined;
    to.store.rows.clear();
    expect((await to.run("restore", "--from", place)).out).to.equal("restored 20 keys\n");
    expect(to.store.shown()).to.deep.equal(from.store.shown());
    expect(readdirSync(stores.folder), "nothing is kept").to.deep.equal(["backups"]);
  });

  it("--dry-run counts, and writes nothing", async () => {
    const { store, client, run } = await storeWithKeys();
    await run("backup", "--to", place);
    await client.update("carts", "k4", () => "newer");
    store.rows.delete("carts/k8");
    const before = store.shown();
    const { code, out } = await run("restore", "--from", place, "--dry-run");
    expect([code, out]).to.satisfy(
      ([c, o]: [number, string]) => c === 0 && /^Nothing was written.*\nrestored 1 keys\n18 were/.test(o),
    );
    const replaced = await run("restore", "--from", place, "--dry-run", "--replace", "-o", "json");
    expect(JSON.parse(replaced.out)).to.include({ stored: 2, same: 18 });
    expect(store.shown()).to.deep.equal(before);
  });

  it("an encrypted backup is read with the key of any owner, and with no other", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    const [one, two, other] = ["one.key", "two.key", "other.key"] as const;
    const words: string[] = [];
    for (const file of [one, two, other]) words.push((await from.run("backup", "key", file)).out.trim());
    expect((await from.run("backup", "key", one)).out.trim(), "it stays").to.equal(words[0]);
    await from.client.putBlind("carts", "secret", "a word that nobody may read");
    const taken = await from.run("backup", "--to", place, "--encrypt-to", words[0]!, words[1]!);
    expect(taken.code, taken.err).to.equal(0);
    for (const file of files("data")) expect(() => gunzipSync(readFileSync(file))).to.throw();

    const noKey = await to.run("restore", "--from", place);
    expect([noKey.code, noKey.err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes(words[0]!) && e.includes("--key"),
    );
    for (const command of [["restore"], ["backup", "verify"]]) {
      const { code, err } = await to.run(...command, "--from", place, "--key", other);
      expect([code, err]).to.satisfy(
        ([c, e]: [number, string]) => c === 2 && e.includes("wrong key") && e.includes(words[2]!),
      );
    }
    expect(to.store.shown()).to.deep.equal({});
    expect((await to.run("backup", "verify", "--from", place)).err).to.include("compares the files alone");
    expect((await to.run("backup", "verify", "--from", place, "--key", two)).out).to.include("21 keys");
    expect((await to.run("restore", "--from", place, "--key", two)).code).to.equal(0);
    expect(to.store.shown()).to.deep.equal(from.store.shown());
  });

  it("an encrypted backup whose manifest was changed is refused in words, and gives nothing", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    const word = (await from.run("backup", "key", "one.key")).out.trim();
    await from.run("backup", "--to", place, "--encrypt-to", word);
    const [manifest] = files("manifests");
    const { encryption, ...rest } = JSON.parse(readFileSync(manifest!, "utf8")) as { encryption: object };
    const restoreWith = (changed: object): ReturnType<typeof to.run> => {
      writeFileSync(manifest!, JSON.stringify({ ...rest, ...changed }));
      return to.run("restore", "--from", place, "--key", "one.key");
    };
    expect((await restoreWith({})).err).to.include("is not packed by gzip. Its ");
    expect((await restoreWith({ encryption: { recipients: [null] } })).err).to.include("is left out");
    expect(to.store.shown()).to.deep.equal({});
    expect((await restoreWith({ encryption })).code).to.equal(0);
  });

  it("refuses what is no key, before it reads anything", async () => {
    const { run } = await storeWithKeys();
    const { code, err } = await run("backup", "--to", place, "--encrypt-to", "age1abc");
    expect([code, err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes("dynamokv backup key FILE"),
    );
    writeFileSync("no.key", "nothing");
    const shown = await run("backup", "key", "no.key");
    expect([shown.code, shown.err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes("no.key is no private key"),
    );
  });

  it("verify finds a damaged file, and restore passes over it", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", place);
    const [first, second] = files("data");
    writeFileSync(first!, readFileSync(first!).fill(7, 20, 21));
    rmSync(second!);
    const verified = await from.run("backup", "verify", "--from", place);
    expect(verified.code).to.equal(1);
    expect(verified.out)
      .to.match(/ {2}data.*SHA-256/)
      .and.match(/ {2}data.* is missing/);
    const restored = await to.run("restore", "--from", place);
    expect(restored.code).to.equal(1);
    const lost = [...restored.err.matchAll(/Its (\d+) keys are not restored/g)].map(([, keys]) =>
      Number(keys),
    );
    expect(Object.keys(to.store.shown())).to.have.length(20 - lost[0]! - lost[1]!);
  });

  it("a cluster that has lost members is backed up too", async () => {
    const { store, run } = await storeWithKeys();
    store.members = 1;
    const { code, out } = await run("backup", "--to", place, "-o", "json");
    expect(code).to.equal(0);
    expect(JSON.parse(out)).to.include({ keys: 20, complete: true });
  });

  it("a backup that fails leaves no manifest and no file, and costs no older one", async () => {
    const { store, run } = await storeWithKeys();
    await run("backup", "--to", place);
    const before = files("data");
    let pages = 0;
    store.refuse = ({ target }) =>
      target.startsWith("/v1/scan") && ++pages > 10 ? errorAnswer(400, { code: "invalid_query" }) : undefined;
    expect((await run("backup", "--to", place, "--keep", "1")).code).to.equal(1);
    expect(files("manifests")).to.have.length(1);
    expect(files("data")).to.have.members(before);
  });

  it("--keep removes older backups with their files, and no other cluster's", async () => {
    const [one, other] = [await storeWithKeys(), await storeWithKeys()];
    await other.run("backup", "--to", place);
    for (let i = 0; i < 3; i++) await one.run("backup", "--to", place, "--keep", "2");
    expect(files("manifests")).to.have.length(3);
    const kept = new Set(files("manifests").map((file) => path.basename(file, ".json")));
    expect(new Set(files("data").map((file) => path.basename(path.dirname(file))))).to.deep.equal(kept);
    expect((await one.run("restore", "--from", place)).code, "it takes its own").to.equal(0);
    const { code, err } = await (await stores.start()).run("restore", "--from", place);
    expect([code, err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes("backups of 2 clusters"),
    );
  });

  it("a damaged manifest costs neither the other backups nor its own files", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", place);
    const [damaged] = files("manifests");
    const kept = files("data");
    writeFileSync(damaged!, readFileSync(damaged!).subarray(0, 500));
    expect((await run("backup", "--to", place, "--keep", "1")).code).to.equal(0);
    expect(files("data")).to.include.members(kept);
    for (const command of [["backup", "list"], ["backup", "verify"], ["restore"]]) {
      const { code, err } = await run(...command, "--from", place);
      expect([code, err]).to.satisfy(
        ([c, e]: [number, string]) => c === 0 && e.includes(`${path.basename(damaged!)} is left out`),
      );
    }
  });

  it("a manifest that names files or backups of others does not count", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", place);
    const [name] = files("manifests");
    const manifest = JSON.parse(readFileSync(name!, "utf8")) as { id: string; files: { name: string }[] };
    const [first, ...others] = manifest.files;
    const planted = [
      { ...manifest, id: "../../planted" },
      { ...manifest, files: others },
      { ...manifest, files: [{ ...first, name: "../secret" }, ...others] },
    ];
    for (const each of planted) {
      writeFileSync(name!, JSON.stringify(each));
      expect((await run("backup", "list", "--from", place)).out).to.equal("no backup is there\n");
    }
  });

  it("the files are lines of an export", async () => {
    const { run, store } = await storeWithKeys();
    await run("backup", "--to", place);
    const file = path.join(stores.folder, "all.jsonl");
    writeFileSync(file, Buffer.concat(files("data").map((name) => gunzipSync(readFileSync(name)))));
    const before = store.shown();
    store.rows.clear();
    await run("import", file);
    expect(store.shown()).to.deep.equal(before);
  });

  it("refuses what is no place", async () => {
    const { run } = await stores.start();
    const { code, err } = await run("backup", "list", "--from", "gs://bucket");
    expect([code, err]).to.satisfy(([c, e]: [number, string]) => c === 2 && e.includes("s3://BUCKET/PREFIX"));
    expect((await run("backup", "list", "--from", place)).out).to.equal("no backup is there\n");
  });
});
