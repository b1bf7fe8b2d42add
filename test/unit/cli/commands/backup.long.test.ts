import { generateKeyPairSync, randomBytes } from "node:crypto";
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { gunzipSync } from "node:zlib";
import { expect } from "chai";
import { type Checkpoint, discardUnfinished, writeCheckpoint } from "../../../../cli/backup/checkpoint.ts";
import { type Manifest, writeManifest } from "../../../../cli/backup/manifest.ts";
import { BackupSigner } from "../../../../cli/backup/signature.ts";
import { DirectoryStorage } from "../../../../cli/backup/storage.ts";
import { readSecretKeys } from "../../../../cli/secrets.ts";
import type { AdminRing } from "../../../../common/api/admin.ts";
import { errorResponse } from "../../../support/clients/scripted-server.ts";
import { cli, type CliRun } from "../../../support/clients/run-cli.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

type Instance = Awaited<ReturnType<TestStores["start"]>>;

describe("dynamokv backup and restore", () => {
  const originalCwd = process.cwd();
  let stores: TestStores;
  let location = "";

  beforeEach(() => {
    stores = new TestStores();
    location = path.join(stores.directory, "backups");
    // Key files are created in the current directory, and nothing else may appear there.
    process.chdir(stores.directory);
  });
  afterEach(async () => {
    process.chdir(originalCwd);
    await stores.close();
  });

  async function storeWithKeys(options?: { members: number }): Promise<Instance> {
    const instance = await stores.start(options);
    for (let i = 0; i < 20; i++)
      await instance.client.putBlind(i % 4 === 0 ? "carts" : "a b", `k${i}`, { i });
    await instance.client.putBlind("carts", "k0", Buffer.from([0, 255]));
    return instance;
  }

  /** The full paths of the files of all backups. */
  function files(subdirectory: "data" | "manifests" | "unfinished"): string[] {
    const found = readdirSync(path.join(location, subdirectory), { recursive: true, withFileTypes: true });
    return found
      .filter((file) => file.isFile() && file.name !== "manifest.sig")
      .map((file) => path.join(file.parentPath, file.name));
  }

  /** Stores a modified copy of the latest manifest, signed with `secret`. With a new ID, it has no keys. */
  async function rewriteLatest(
    changes: Partial<Manifest>,
    secret: Uint8Array | "unsigned" = readSecretKeys(stores.secretFile)[0],
  ): Promise<Manifest> {
    const { signedBy: _, ...latest } = JSON.parse(
      readFileSync(files("manifests").sort().at(-1)!, "utf8"),
    ) as Manifest;
    const fields = { ...latest, ...(changes.id === undefined ? {} : { keys: 0, files: [] }), ...changes };
    return writeManifest(
      new DirectoryStorage(location),
      fields,
      secret === "unsigned" ? undefined : new BackupSigner(secret),
    );
  }

  /** A backup ID that is dated this many seconds from now. */
  function idIn(seconds: number): string {
    return `${new Date(Date.now() + 1_000 * seconds).toISOString().replaceAll(/[-:.]/g, "")}-abcdef`;
  }

  it("lists and verifies a backup, and restores the same values to another cluster", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    expect((await from.run("backup", "--to", location)).out).to.match(
      /^backup \d{8}T\d{9}Z-\w{6}: 20 keys, .*B\nsigned by \S+\n$/,
    );
    expect((await from.run("backup", "list", "--from", location)).out).to.match(/ 20 .* yes +trusted\n$/);
    expect((await from.run("backup", "verify", "--from", location)).out).to.match(/ is valid: 20 keys\n$/);
    expect(await to.run("restore", "--from", location)).to.include({ code: 0, out: "restored 20 keys\n" });
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
    expect((await to.run("restore", "--from", location)).out).to.equal(
      "restored 0 keys\n20 already present\n",
    );
    expect(readdirSync(stores.directory), "no checkpoint file is left behind").to.have.members([
      "backups",
      "secret",
    ]);
  });

  it("restore skips newer values and can be limited to one bucket", async () => {
    const { store, client, run } = await storeWithKeys();
    await run("backup", "--to", location);
    await client.put("carts", "k4", "newer");
    await store.lose("carts/k8", "a b/k1");
    const { out } = await run("restore", "--from", location, "--bucket", "carts");
    expect(out).to.match(/^restored 1 keys\n3 already present\n1 skipped: different values/);
    expect(store.liveValues()).to.include.keys("carts/k8").and.not.to.include.keys("a b/k1");
    expect(store.liveValues()["carts/k4"]).to.deep.equal(["newer"]);
    const both = await run("restore", "--from", location, "--bucket=carts", "--bucket=a b");
    expect(both.out).to.match(/^restored 1 keys\n18 already present/);
  });

  it("neither passes over an incomplete backup nor reports success for one", async () => {
    const { run } = await storeWithKeys();
    for (let i = 0; i < 2; i++) await run("backup", "--to", location);
    const { id } = await rewriteLatest({ complete: false });
    for (const command of [["restore"], ["backup", "verify"]]) {
      const refused = await run(...command, "--from", location);
      expect(refused).to.include({ code: 2, out: "" });
      expect(refused.err).to.match(new RegExp(`--backup\\n  ${id}: .*incomplete`));
      const { code, err } = await run(...command, "--from", location, "--backup", id);
      expect([code, err.includes(`${id} is incomplete`)], err).to.deep.equal([7, true]);
    }
  });

  it("restore fails if the backup lacks one of the given buckets", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    const none = await to.run("restore", "--from", location, "--bucket", "cart");
    expect(none).to.include({ code: 2, out: "" });
    expect(none.err).to.include("has no keys in bucket cart;").and.not.to.include("Run the same command");
    const some = await to.run("restore", "--from", location, "--bucket", "cart", "--bucket", "carts");
    expect([some.code, Object.keys(to.store.liveValues()).length]).to.deep.equal([2, 5]);
    expect(some.err).to.include("has no keys in bucket cart;");
  });

  it("restore does not trust fallback nodes that do not know a deleted key", async () => {
    const { store, client, run } = await storeWithKeys();
    await run("backup", "--to", location);
    await client.delete(await client.get("carts", "k4"));
    const { service } = store.node;
    const { get } = service;
    const unknown = { siblings: [], context: new Uint8Array(0), ownersResponded: 1, ownersTotal: 3 };
    service.get = async (request) =>
      Buffer.from(request.key).toString() === "k4" && request.options.pr !== 2
        ? { kind: "read", ...unknown }
        : get(request);
    expect((await run("restore", "--from", location)).out).to.include("1 skipped: deleted");
  });

  it("verify fails if the latest manifest is corrupt, even though an older backup is valid", async () => {
    const { run } = await storeWithKeys();
    for (let i = 0; i < 2; i++) await run("backup", "--to", location);
    const [older, latest] = files("manifests").sort() as [string, string];
    writeFileSync(latest, readFileSync(latest).subarray(0, 500));
    const { code, err } = await run("backup", "verify", "--from", location);
    expect(code).to.equal(2);
    expect(err).to.include(`${path.basename(latest, ".json")}: the manifest is corrupt`);
    const explicit = await run(
      "backup",
      "verify",
      "--from",
      location,
      "--backup",
      path.basename(older, ".json"),
    );
    expect(explicit.code).to.equal(0);
  });

  it("restore --before picks the latest backup completed by that time", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    await rewriteLatest({ completedAt: "2026-01-01T03:00:00.500Z" });
    await from.store.lose("carts/k4");
    await from.run("backup", "--to", location);
    const restore = (before: string) =>
      to.run("restore", "--from", location, "--dry-run", "--before", before);
    expect((await restore("2026-01-01T03:00:00Z")).out).to.include("restored 20 keys");
    expect((await restore("2999-01-01T00:00:00Z")).out).to.include("restored 19 keys");
    expect((await restore("2026-01-01T02:59:59Z")).err).to.include("was completed by 2026-01-01T02:59:59");
    expect((await restore("yesterday")).err).to.include("2030-01-31T10:00:00Z");
  });

  it("rejects client ports and admin ports of different clusters", async () => {
    const [one, other] = [await storeWithKeys(), await stores.start()];
    await one.run("backup", "--to", location);
    for (const command of [
      ["backup", "--to", location, "--keep", "1"],
      ["restore", "--from", location],
    ]) {
      const to = [
        "--endpoint",
        other.store.server.endpoint,
        "--admin",
        one.store.server.endpoint,
        "--secret-file",
        stores.secretFile,
      ];
      const { code, err } = await cli([...command, ...to]);
      expect([code, err.includes("both must point to the same cluster")], err).to.deep.equal([2, true]);
    }
    expect([files("manifests").length, other.store.liveValues()]).to.deep.equal([1, {}]);
  });

  it("skips a backup whose manifest refers to files outside its directory", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", location);
    const [manifest] = files("manifests");
    const text = readFileSync(manifest!, "utf8");
    writeFileSync(manifest!, text.replace("/000001.jsonl.gz", "/../../../../000001.jsonl.gz"));
    expect((await run("backup", "list", "--from", location, "--unverified")).out).to.match(/ unreadable\n$/);
  });

  it("warns about buckets whose settings differ from the backup's", async () => {
    const { store, run } = await storeWithKeys();
    await store.setBuckets([{ name: "sessions", ttlSeconds: 60 }, { name: "same" }]);
    await run("backup", "--to", location);
    await store.setBuckets([{ name: "same" }, { name: "sessions", ttlSeconds: 5 }]);
    const { err } = await run("restore", "--from", location);
    expect(err).to.include("Bucket sessions has different settings").and.not.to.include("same");
  });

  it("leaves out the maximum age that a backup has for a Redis database", async () => {
    const { store, run } = await storeWithKeys();
    await store.setBuckets([{ name: "redis.0", ttlSeconds: 60, maxAgeSeconds: 600 }]);
    await run("backup", "--to", location);
    await store.setBuckets([{ name: "redis.0", ttlSeconds: 60 }]);
    const { err } = await run("restore", "--from", location);
    expect(err).to.include("maximum age of redis.0 is left out").and.not.to.include("different settings");
  });

  it("rerunning a failed restore checks every key again, even if the restored keys were lost", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    to.store.intercept = ({ method, body }) =>
      method === "POST" && body.includes('"AP8="') ? { status: 404, body: "not a node" } : undefined;
    expect(await to.run("restore", "--from", location)).to.include({ code: 1 });
    to.store.intercept = () => undefined;
    await to.store.lose();
    expect((await to.run("restore", "--from", location)).out).to.equal("restored 20 keys\n");
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
    expect(readdirSync(stores.directory), "no checkpoint file is left behind").to.have.members([
      "backups",
      "secret",
    ]);
  });

  it("--dry-run counts keys without writing them", async () => {
    const { store, client, run } = await storeWithKeys();
    await run("backup", "--to", location);
    await client.put("carts", "k4", "newer");
    await store.lose("carts/k8");
    const before = store.liveValues();
    const { code, out } = await run("restore", "--from", location, "--dry-run");
    expect([code, out]).to.satisfy(
      ([c, o]: [number, string]) =>
        c === 0 && /^create +carts\/k8$[^]*^Dry run.*\nrestored 1 keys\n18 already present/m.test(o),
    );
    const replaced = await run("restore", "--from", location, "--dry-run", "--replace", "-o", "json");
    expect(JSON.parse(replaced.out)).to.include({ stored: 2, same: 18 });
    expect(store.liveValues()).to.deep.equal(before);
  });

  it("an encrypted backup can be read with any recipient's key, and with no other", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    const [one, two, other] = ["one.key", "two.key", "other.key"] as const;
    const publicKeys: string[] = [];
    for (const file of [one, two, other]) publicKeys.push((await from.run("backup", "key", file)).out.trim());
    expect((await from.run("backup", "key", one)).out.trim(), "an existing key is kept").to.equal(
      publicKeys[0],
    );
    await from.client.putBlind("carts", "secret", "a confidential value");
    const created = await from.run(
      "backup",
      "--to",
      location,
      "--encrypt-to",
      publicKeys[0]!,
      publicKeys[1]!,
    );
    expect(created.code, created.err).to.equal(0);
    for (const file of files("data"))
      expect(readFileSync(file, "latin1")).to.match(/^age-encryption\.org\/v1\n/);
    // `age-keygen` writes such comments.
    writeFileSync(two, `# public key: ${publicKeys[1]}\n${readFileSync(two, "utf8")}`);

    const noKey = await to.run("restore", "--from", location);
    expect([noKey.code, noKey.err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes(publicKeys[0]!) && e.includes("--key"),
    );
    for (const command of [["restore"], ["backup", "verify"]]) {
      const { code, err } = await to.run(...command, "--from", location, "--key", other);
      expect([code, err]).to.satisfy(
        ([c, e]: [number, string]) => c === 2 && e.includes("wrong key") && e.includes(publicKeys[2]!),
      );
    }
    expect(to.store.liveValues()).to.deep.equal({});
    expect((await to.run("backup", "verify", "--from", location)).err).to.include(
      "only checksums were verified",
    );
    expect((await to.run("backup", "verify", "--from", location, "--key", two)).out).to.include("21 keys");
    expect((await to.run("restore", "--from", location, "--key", two)).code).to.equal(0);
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
  });

  it("restores nothing and reports an error if an encrypted backup's manifest was modified", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    const publicKey = (await from.run("backup", "key", "one.key")).out.trim();
    await from.run("backup", "--to", location, "--encrypt-to", publicKey);
    const [manifest] = files("manifests");
    const { encryptedTo, ...rest } = JSON.parse(readFileSync(manifest!, "utf8")) as { encryptedTo: object };
    const restoreWith = (changed: object): ReturnType<typeof to.run> => {
      writeFileSync(manifest!, JSON.stringify({ ...rest, ...changed }));
      return to.run("restore", "--from", location, "--key", "one.key", "--unverified");
    };
    expect((await restoreWith({})).err).to.include("is not encrypted");
    expect((await restoreWith({ encryptedTo: [null] })).err).to.include("the manifest is corrupt");
    expect(to.store.liveValues()).to.deep.equal({});
    expect((await restoreWith({ encryptedTo })).code).to.equal(0);
  });

  it("rejects an invalid key before reading anything", async () => {
    const { run } = await storeWithKeys();
    const { code, err } = await run("backup", "--to", location, "--encrypt-to", "age1abc");
    expect([code, err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes("dynamokv backup key FILE"),
    );
    writeFileSync("no.key", `AGE-SECRET-KEY-1${"Q".repeat(58)}`);
    const result = await run("backup", "key", "no.key");
    expect([result.code, result.err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes("no.key is not a private key"),
    );
    expect(result.err, "a mistyped key is still a secret").not.to.match(/QQQ/i);
  });

  it("verify reports a corrupt file, and restore skips it", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    const [first, second] = files("data");
    writeFileSync(first!, readFileSync(first!).fill(7, 20, 21));
    rmSync(second!);
    const verified = await from.run("backup", "verify", "--from", location);
    expect(verified.code).to.equal(1);
    expect(verified.out)
      .to.match(/ {2}data.*SHA-256/)
      .and.match(/ {2}data.* is missing/);
    const restored = await to.run("restore", "--from", location);
    expect(restored.code).to.equal(1);
    const lost = [...restored.err.matchAll(/Its (\d+) keys were not restored/g)].map(([, keys]) =>
      Number(keys),
    );
    expect(Object.keys(to.store.liveValues())).to.have.length(20 - lost[0]! - lost[1]!);
  });

  it("omits the records of restores, but not what users store in their bucket", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    await from.run("restore", "--from", location, "--once", "drill");
    await from.store.lose(...Object.keys(from.store.liveValues()).filter((name) => !name.includes("once.")));
    await interrupt(from, "/v1/batch", "restore", "--from", location);
    const keysIn = ({ store }: Instance): string[] =>
      Object.keys(store.liveValues()).flatMap((name) => /^dynamokv\.restores\/(.*)/.exec(name)?.[1] ?? []);
    expect(keysIn(from), "the record of --once and a checkpoint").to.have.length(2);
    const own = ["notes", "once.upon", "0123456789abcdef"];
    for (const key of own) await from.client.put("dynamokv.restores", key, { backup: "nightly" });
    await from.run("backup", "--to", "later");
    await to.run("restore", "--from", "later");
    expect(keysIn(to)).to.have.members(own);
  });

  it("reads a private key that was saved on Windows, or names its encoding", async () => {
    const { run } = await stores.start();
    const { out } = await run("backup", "key", "one.key");
    const text = `\uFEFF# public key: ${out}${readFileSync("one.key", "utf8")}`.replaceAll("\n", "\r\n");
    writeFileSync("one.key", text);
    expect((await run("backup", "key", "one.key")).out).to.equal(out);
    writeFileSync("one.key", text, "utf16le");
    expect((await run("backup", "key", "one.key")).err).to.include("UTF-16");
  });

  it("backs up a cluster that has lost members", async () => {
    const { run } = await storeWithKeys({ members: 1 });
    const { code, out } = await run("backup", "--to", location, "-o", "json");
    expect(code).to.equal(0);
    expect(JSON.parse(out)).to.include({ keys: 20, complete: true });
  });

  /** Runs a command against a store that fails after some of the requests that start with `prefix`. */
  async function interrupt({ store, run }: Instance, prefix: string, ...args: string[]): Promise<CliRun> {
    let requests = 0;
    store.intercept = ({ target }) =>
      target.startsWith(prefix) && ++requests > 10
        ? errorResponse(404, { code: "invalid_response" })
        : undefined;
    const result = await run(...args);
    store.intercept = () => undefined;
    expect(result.code, result.err).to.equal(1);
    expect(result.err).to.include("--resume");
    return result;
  }

  const interruptBackup = (instance: Instance, ...flags: string[]) =>
    interrupt(instance, "/v1/scan", "backup", "--to", location, ...flags);

  it("a failed backup leaves no manifest and deletes no older backup, and the next one starts over", async () => {
    const instance = await storeWithKeys();
    await instance.run("backup", "--to", location);
    await interruptBackup(instance, "--keep", "1");
    expect(files("manifests")).to.have.length(1);
    await instance.client.putBlind("carts", "late", "x");
    const { out, err } = await instance.run("backup", "--to", location);
    expect([out.includes(" 21 keys"), err.includes("--resume would continue")], err).to.deep.equal([
      true,
      true,
    ]);
    expect((await instance.run("backup", "--to", location, "--resume")).err).to.include(
      "Starting a new backup",
    );
  });

  it("backup --resume reads only the remaining segments, and needs no private key", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    const encrypt = ["--encrypt-to", (await from.run("backup", "key", "one.key")).out.trim()];
    await interruptBackup(from, ...encrypt);
    const [id] = readdirSync(path.dirname(files("unfinished")[0]!));
    const { requests } = from.store.server;
    requests.length = 0;
    expect((await from.run("backup", "--to", location, "--resume", ...encrypt)).out).to.include(
      `${id}: 20 keys`,
    );
    const segments = new Set(requests.map(({ target }) => /segment=(\d+)/.exec(target)?.[1]).filter(Boolean));
    expect(segments.size).to.be.within(1, 12);
    expect(files("unfinished")).to.deep.equal([]);
    expect((await to.run("restore", "--from", location, "--key", "one.key")).out).to.equal(
      "restored 20 keys\n",
    );
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
  });

  it("a backup resumes no checkpoint that is forged, lacks a file, or has another job or encryption", async () => {
    const instance = await storeWithKeys();
    const key = (await instance.run("backup", "key", "one.key")).out.trim();
    const forge = (file: string): void =>
      writeFileSync(file, readFileSync(file, "utf8").replace('"keys":', '"keys": '));
    const cases: [string, string[], () => void][] = [
      ["the same job", ["--job", "a"], () => undefined],
      ["another job", ["--job", "b"], () => undefined],
      ["encrypted", ["--resume", "--encrypt-to", key], () => undefined],
      ["forged", ["--resume"], () => forge(files("unfinished")[0]!)],
      ["lacks a file", ["--resume"], () => rmSync(files("data")[0]!)],
    ];
    for (const [name, flags, change] of cases) {
      rmSync(location, { recursive: true, force: true });
      await interruptBackup(instance, "--job", "a");
      change();
      const { out, err } = await instance.run("backup", "--to", location, ...flags);
      expect([out.includes(": 20 keys"), err.includes("Resuming")], name).to.deep.equal([
        true,
        name === "the same job",
      ]);
    }
  });

  it("a backup resumes a checkpoint of an earlier version, unless that encrypted without age", async () => {
    const instance = await storeWithKeys();
    const to = generateKeyPairSync("x25519")
      .publicKey.export({ type: "spki", format: "der" })
      .toString("base64");
    for (const encryption of [undefined, { recipients: [{ to, from: to, key: "" }] }]) {
      rmSync(location, { recursive: true, force: true });
      await interruptBackup(instance);
      const { unreadable: _, ...checkpoint } = JSON.parse(
        readFileSync(files("unfinished")[0]!, "utf8").split("\n")[1]!,
      ) as Checkpoint;
      const signer = new BackupSigner(readSecretKeys(stores.secretFile)[0]);
      await writeCheckpoint(new DirectoryStorage(location), { ...checkpoint, encryption }, signer);
      const { code, err } = await instance.run("backup", "--to", location, "--resume");
      expect([code, err.includes("Resuming")], err).to.deep.equal([0, encryption === undefined]);
      expect((await instance.run("backup", "verify", "--from", location)).out).to.include("valid: 20 keys");
    }
  });

  it("--keep deletes an unfinished backup that nobody has resumed for half a day", async () => {
    const instance = await storeWithKeys();
    await interruptBackup(instance);
    const abandoned = files("data");
    await instance.run("backup", "--to", location, "--keep", "1");
    expect(files("data")).to.include.members(abandoned);
    const body = JSON.stringify({ time: new Date(Date.now() + 13 * 3_600_000) });
    instance.store.intercept = ({ target }) =>
      target.startsWith("/v1/time") ? { status: 200, body } : undefined;
    await instance.run("backup", "--to", location, "--keep", "1");
    expect([...files("unfinished"), ...abandoned.filter((file) => existsSync(file))]).to.deep.equal([]);
  });

  it("restore --resume skips the files that are done, and reports the totals of all runs", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    const restore = ["restore", "--from", location, "--bucket", "carts", "--bucket", "a b"];
    await interrupt(to, "/v1/batch", ...restore, "--job", "a");
    const done = Object.keys(to.store.liveValues()).filter((name) => !name.startsWith("dynamokv."));
    const partial = await to.run("backup", "--to", path.join(stores.directory, "partial"));
    expect(partial.out, "a backup omits the checkpoint").to.include(`: ${done.length} keys`);
    const { requests } = to.store.server;
    requests.length = 0;
    const { out, err } = await to.run(...restore, "--job", "a", "-o", "json");
    expect(err).to.match(/Resuming after \d+ of \d+ files/);
    const { stored, same } = JSON.parse(out) as { stored: number; same: number };
    const gets = requests.flatMap(({ body }) => body.toString().match(/"op":"get"[^}]*/g) ?? []);
    expect([stored + same, new Set(gets).size < 20]).to.deep.equal([20, true]);
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
  });

  it("a restore resumes only if asked to, and only with the same options and cluster", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    for (const flags of [[], ["--job", "b"], ["--resume", "--replace"], ["--resume"]]) {
      await to.store.lose();
      await interrupt(to, "/v1/batch", "restore", "--from", location, "--job", "a");
      // In the last case, the checkpoint is lost as well.
      await to.store.lose(...(flags.join() === "--resume" ? [] : Object.keys(from.store.liveValues())));
      expect((await to.run("restore", "--from", location, ...flags)).out).to.equal("restored 20 keys\n");
      expect(to.store.liveValues()).to.deep.include(from.store.liveValues());
    }
  });

  it("restore --resume continues its backup, although the partly restored cluster has been backed up", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    await interrupt(to, "/v1/batch", "restore", "--from", location);
    await to.run("backup", "--to", location);
    const { code, err } = await to.run("restore", "--from", location, "--resume");
    expect([code, to.store.liveValues()], err).to.deep.equal([0, from.store.liveValues()]);
  });

  it("restore --resume does not continue a run that a later one has replaced", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    await interrupt(to, "/v1/batch", "restore", "--from", location);
    await to.store.lose(...Object.keys(from.store.liveValues()));
    to.store.intercept = ({ target }) => (target.startsWith("/v1/batch") ? { status: 404 } : undefined);
    expect((await to.run("restore", "--from", location)).code).to.equal(1);
    to.store.intercept = () => undefined;
    await to.run("restore", "--from", location, "--resume");
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
  });

  it("restore --resume tries a file again that was corrupt", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    const manifest = JSON.parse(readFileSync(files("manifests")[0]!, "utf8")) as Manifest;
    const { name } = manifest.files.reduce((a, b) => (a.sha256 < b.sha256 ? a : b));
    const [first, bytes] = [path.join(location, name), readFileSync(path.join(location, name))];
    rmSync(first);
    expect((await interrupt(to, "/v1/batch", "restore", "--from", location)).err).to.include("is missing");
    writeFileSync(first, bytes);
    const { code, err } = await to.run("restore", "--from", location, "--resume");
    expect([code, to.store.liveValues()], err).to.deep.equal([0, from.store.liveValues()]);
  });

  it("a manifest with a future date does not keep a backup from resuming", async () => {
    const instance = await storeWithKeys();
    await instance.run("backup", "--to", location);
    await rewriteLatest({ id: idIn(3_600) });
    await interruptBackup(instance);
    expect((await instance.run("backup", "--to", location, "--resume")).err).to.include("Resuming");
  });

  it("a backup fails if its files were deleted while it ran", async () => {
    const { store, run } = await storeWithKeys();
    let isDeleted = false;
    store.intercept = () => {
      const written = existsSync(path.join(location, "data")) ? files("data") : [];
      const file = written.find((each) => each.endsWith(".gz"));
      if (file === undefined || isDeleted) return undefined;
      rmSync(file);
      isDeleted = true;
      return undefined;
    };
    const { code, err } = await run("backup", "--to", location);
    expect([code, err.includes("was deleted during the backup")], err).to.deep.equal([1, true]);
  });

  it("a run that gives up does not delete the backup if another has finished it", async () => {
    const { run } = await storeWithKeys();
    const { out } = await run("backup", "--to", location, "-o", "json");
    await discardUnfinished(new DirectoryStorage(location), JSON.parse(out) as Manifest);
    expect((await run("backup", "verify", "--from", location)).code).to.equal(0);
  });

  it("a backup resumes after a ring change, but not in a cluster that was recreated with the same ID", async () => {
    const instance = await storeWithKeys();
    const ring = (await (await fetch(`${instance.store.server.endpoint}/admin/v1/ring`)).json()) as AdminRing;
    for (const replaced of [2, 3]) {
      await interruptBackup(instance);
      const members = ring.members.map((each, i) => (i < replaced ? { ...each, id: `new-${i}` } : each));
      const body = JSON.stringify({ ...ring, members });
      instance.store.intercept = ({ target }) =>
        target.startsWith("/admin/v1/ring") ? { status: 200, body } : undefined;
      const { code, err } = await instance.run("backup", "--to", location, "--resume");
      expect([code, err.includes("Resuming")], err).to.deep.equal([0, replaced < 3]);
    }
  });

  it("signs with the local cluster's secret for other endpoints only if that file is named", async () => {
    const { endpoint } = (await storeWithKeys()).store.server;
    cpSync(stores.secretFile, ".local/cluster-secret");
    const backup = ["backup", "--to", location, "--endpoint", endpoint, "--admin", endpoint];
    expect((await cli(backup)).code).to.equal(2);
    expect((await cli([...backup, "--secret-file", path.resolve(".local/cluster-secret")])).code).to.equal(0);
  });

  it("a backup of N members is complete if the owners served it, even if none of them reported its status", async () => {
    const { store, run } = await storeWithKeys();
    const nodes = ["a", "b", "c"].map((name) => ({ name, id: name, responded: false, report: null }));
    const body = JSON.stringify({ ring: { writeQuorum: 2 }, nodes });
    store.intercept = ({ target }) => (target === "/admin/v1/cluster" ? { status: 200, body } : undefined);
    expect((await run("backup", "--to", location)).code).to.equal(0);
  });

  it("foreign files, unreadable manifests and a larger neighbor do not keep a good backup from being used", async () => {
    const [small, large] = [await stores.start(), await storeWithKeys()];
    await small.client.putBlind("carts", "only", "x");
    for (const { run } of [small, large, small, large]) await run("backup", "--to", location);
    const { clusterId } = await small.client.ring();
    const storage = new DirectoryStorage(location);
    for (const name of [
      "service.json",
      `${clusterId}/notes.json`,
      `${clusterId}/${idIn(5)} copy.json`,
      `other/${idIn(5)}.json`,
    ])
      await storage.write(`manifests/${name}`, Buffer.from("{}"));
    // Reading a link to itself fails.
    const older = path.join(location, "manifests", clusterId, `${idIn(-3_600)}.json`);
    symlinkSync(older, older);
    const { code, out, err } = await small.run("restore", "--from", location);
    expect([code, out], err).to.deep.equal([0, "restored 0 keys\n1 already present\n"]);
    expect(err).to.include("ELOOP");
    expect((await small.run("backup", "--to", location, "--keep", "1")).code).to.equal(0);
  });

  it("--keep deletes older backups and their files, but not those of other clusters", async () => {
    const [one, other] = [await storeWithKeys(), await storeWithKeys()];
    await other.run("backup", "--to", location);
    for (let i = 0; i < 3; i++) await one.run("backup", "--to", location, "--keep", "2");
    expect(files("manifests")).to.have.length(3);
    const retained = new Set(files("manifests").map((file) => path.basename(file, ".json")));
    expect(new Set(files("data").map((file) => path.basename(path.dirname(file))))).to.deep.equal(retained);
    expect((await one.run("restore", "--from", location)).code, "it picks its own cluster's backup").to.equal(
      0,
    );
    const { code, err } = await (await stores.start()).run("restore", "--from", location);
    expect([code, err]).to.satisfy(
      ([c, e]: [number, string]) => c === 2 && e.includes("backups of 2 clusters"),
    );
  });

  it("a corrupt manifest does not affect other backups, and its files are not pruned", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", location);
    const [corrupt] = files("manifests");
    const retained = files("data");
    writeFileSync(corrupt!, readFileSync(corrupt!).subarray(0, 500));
    expect((await run("backup", "--to", location, "--keep", "1")).code).to.equal(0);
    expect(files("data")).to.include.members(retained);
    for (const command of [["backup", "verify"], ["restore"]]) {
      const { code, err } = await run(...command, "--from", location);
      expect([code, err]).to.satisfy(
        ([c, e]: [number, string]) =>
          c === 0 && e.includes(`${path.basename(corrupt!, ".json")}: the manifest is corrupt`),
      );
    }
  });

  it("ignores a manifest with a foreign ID or a modified file list", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", location);
    const [name] = files("manifests");
    const manifest = JSON.parse(readFileSync(name!, "utf8")) as { id: string; files: { name: string }[] };
    const [first, ...others] = manifest.files;
    const forged = [
      { ...manifest, id: "../../forged" },
      { ...manifest, files: others },
      { ...manifest, files: [{ ...first, keys: "\u001b[2J" }], keys: "0\u001b[2J" },
      { ...manifest, bytes: { toString: 1 } },
      { ...manifest, files: [{ ...first, name: "../secret" }, ...others] },
    ];
    for (const each of forged) {
      writeFileSync(name!, JSON.stringify(each));
      expect((await run("backup", "list", "--from", location, "--unverified")).out).to.match(
        / unreadable\n$/,
      );
    }
  });

  it("backup files have the export format", async () => {
    const { run, store } = await storeWithKeys();
    await run("backup", "--to", location);
    const file = path.join(stores.directory, "all.jsonl");
    writeFileSync(file, Buffer.concat(files("data").map((name) => gunzipSync(readFileSync(name)))));
    const before = store.liveValues();
    await store.lose();
    await run("import", file);
    expect(store.liveValues()).to.deep.equal(before);
  });

  it("rejects forged, modified and future-dated backups, which retention neither counts nor deletes", async () => {
    const [from, to] = [await storeWithKeys(), await stores.start()];
    await from.run("backup", "--to", location);
    const [genuine] = files("manifests");
    const planted = {
      unsigned: await rewriteLatest({ id: idIn(60) }, "unsigned"),
      "unknown key": await rewriteLatest({ id: idIn(61) }, randomBytes(32)),
      "bad signature": await rewriteLatest({ id: idIn(62) }),
      "future date": await rewriteLatest({ id: idIn(86_400) }),
    };
    const modified = files("manifests").find((name) => name.includes(planted["bad signature"].id))!;
    writeFileSync(modified, `${readFileSync(modified, "utf8")} `);

    const restored = await to.run("restore", "--from", location);
    expect(restored).to.include({ code: 2, out: "" });
    expect(restored.err).to.include(path.basename(genuine!, ".json"));
    for (const [problem, { id }] of Object.entries(planted)) {
      expect(restored.err).to.match(new RegExp(`${id}: .*${problem}`));
      const { code } = await to.run("restore", "--from", location, "--backup", id);
      expect(code, problem).to.equal(problem === "future date" ? 0 : 2);
    }
    expect((await to.run("backup", "verify", "--from", location)).code).to.equal(2);
    const pruned = await from.run("backup", "--to", location, "--keep", "2");
    expect(pruned.err).to.include("4 of this cluster's backups cannot be trusted");
    expect(files("manifests")).to.have.length(6).and.to.include(genuine);
  });

  it("trusts a backup that was signed before the secret was rotated", async () => {
    const { run } = await storeWithKeys();
    await run("backup", "--to", location);
    const newKey = `2 ${randomBytes(32).toString("base64")}\n`;
    writeFileSync(
      stores.secretFile,
      `${readFileSync(stores.secretFile, "utf8").trim()} retired 2026-01-01\n${newKey}`,
    );
    expect((await run("backup", "verify", "--from", location)).code).to.equal(0);
    writeFileSync(stores.secretFile, newKey);
    expect((await run("backup", "verify", "--from", location)).code).to.equal(2);
  });

  it("a backup without the cluster secret must be requested, and is restored only with --unverified", async () => {
    const { run } = await storeWithKeys();
    rmSync(stores.secretFile);
    expect((await run("backup", "--to", location)).code).to.equal(2);
    for (let i = 0; i < 2; i++) await run("backup", "--to", location, "--without-secret", "--keep", "1");
    expect(files("manifests")).to.have.length(1);
    expect((await run("restore", "--from", location)).code).to.equal(2);
    const { code, err } = await run("restore", "--from", location, "--unverified");
    expect([code, err.includes("does not include users")], err).to.deep.equal([0, true]);
  });

  it("a backup that was made after most of the data was lost neither is chosen nor displaces the last good one", async () => {
    const { store, client, run } = await storeWithKeys();
    const { id } = JSON.parse((await run("backup", "--to", location, "-o", "json")).out) as Manifest;
    await store.lose();
    await client.putBlind("health", "check", "ok");
    expect((await run("backup", "--to", location, "--keep", "1")).err).to.include(`kept: ${id}`);
    const { code, err } = await run("restore", "--from", location);
    expect([code, err.includes(id), err.includes("--backup")], err).to.deep.equal([2, true, true]);
    expect((await run("restore", "--from", location, "--backup", id)).out).to.equal("restored 20 keys\n");
  });

  it("backup, restore, export and import retry their first connection", async () => {
    const { store, run } = await storeWithKeys();
    for (const command of [
      ["backup", "--to", location],
      ["restore", "--from", location],
      ["export", "f"],
      ["import", "f"],
    ]) {
      // More failures than the client's own retries absorb.
      let failures = command[0]!.endsWith("port") ? 6 : 2;
      store.intercept = () => (failures-- > 0 ? errorResponse(503, { code: "overloaded" }) : undefined);
      const { code, err } = await run(...command);
      expect([code, err.includes("Waiting up to")], err).to.deep.equal([0, true]);
    }
  });

  it("rejects an unsupported location", async () => {
    const { run } = await stores.start();
    const { code, err } = await run("backup", "list", "--from", "gs://bucket");
    expect([code, err]).to.satisfy(([c, e]: [number, string]) => c === 2 && e.includes("s3://BUCKET/PREFIX"));
    expect((await run("backup", "list", "--from", location)).out).to.equal("no backups found\n");
  });
});
