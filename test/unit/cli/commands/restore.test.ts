import path from "node:path";
import { expect } from "chai";
import { TestStores } from "../../../support/clients/test-stores.ts";

describe("dynamokv restore after a mistake", () => {
  let stores: TestStores;

  beforeEach(() => void (stores = new TestStores()));
  afterEach(() => stores.close());

  /** Backs up keys that have the value ["old"]. */
  async function backUp(bucket: string, keys: readonly string[]) {
    const { store, client, run } = await stores.start();
    const location = path.join(stores.directory, "backups");
    for (const key of keys) await client.put(bucket, key, ["old"]);
    await client.put(bucket, { key: keys[0]!, sort: "s" }, ["old"]);
    await run("backup", "--to", location);
    return {
      store,
      client,
      restore: (...flags: string[]) => run("restore", "--from", location, "--bucket", bucket, ...flags),
      read: () => Promise.all(keys.map(async (key) => (await client.get(bucket, key)).text())),
    };
  }

  const [OLD, NEW] = ['["old"]', '["new"]'];

  for (const bucket of ["b", "b.lww", "b.doc"]) {
    it(`--missing brings back a deleted key of ${bucket} and leaves a changed one, as its dry run says`, async () => {
      const { client, restore, read } = await backUp(bucket, ["a", "b", "c"]);
      await client.delete(bucket, "a");
      await client.put(bucket, "b", ["new"]);
      const changes = async (flag: string): Promise<unknown> =>
        (JSON.parse((await restore(flag, "--dry-run", "-o", "json")).out) as { changes: unknown }).changes;
      const create = { action: "create", bucket, key: "a" };
      expect(await changes("--missing")).to.have.deep.members([
        create,
        { action: "skip-changed", bucket, key: "b" },
      ]);
      expect(await changes("--replace")).to.have.deep.members([
        create,
        { action: "overwrite", bucket, key: "b" },
      ]);
      for (const flags of [["--dry-run"], []]) expect((await restore(...flags)).out).to.include("--missing");
      expect(await read()).to.deep.equal([undefined, NEW, OLD]);
      expect((await restore("--missing")).out).to.match(/^restored 1 keys\n/);
      expect(await read()).to.deep.equal([OLD, NEW, OLD]);
    });

    it(`--missing keeps what a client writes to ${bucket} between its read and its put`, async () => {
      const { store, client, restore } = await backUp(bucket, ["a"]);
      await client.delete(bucket, "a");
      const { service } = store.node;
      const { put } = service;
      service.put = async (request) => {
        service.put = put;
        await client.put(bucket, "a", ["new"]);
        return put(request);
      };
      expect((await restore("--missing")).code).to.equal(0);
      expect(store.liveValues()[`${bucket}/a`]).to.deep.equal(bucket === "b" ? [NEW, OLD] : [NEW]);
    });
  }

  it("--only and --prefix select keys with their items", async () => {
    const keys = ["a b", "a bc", ".", ".é", "z"];
    const { client, restore, read } = await backUp("b", keys);
    for (const key of keys) await client.put("b", key, ["new"]);
    await client.delete("b", { key: "a b", sort: "s" });
    expect((await restore("--only", "a b", "--replace", "--dry-run")).out).to.match(/^overwrite +b\/"a b"$/m);
    expect((await restore("--only", "a b", "--replace")).out).to.equal("restored 2 keys\n");
    expect(await read()).to.deep.equal([OLD, NEW, NEW, NEW, NEW]);
    await restore("--prefix", ".", "--replace");
    expect(await read()).to.deep.equal([OLD, NEW, OLD, OLD, NEW]);
  });

  it("fails for a selection that is empty, ambiguous or not in the backup", async () => {
    const { client, restore, read } = await backUp("b", ["a"]);
    await client.put("b", "a", ["new"]);
    for (const [flags, problem] of [
      [["--only", "typo"], 'no key "typo"'],
      [["--only", ""], 'no key ""'],
      [["--prefix", "typo"], 'start with "typo"'],
      [["--prefix", ""], "empty"],
      [["--prefix", "a*"], "pattern"],
      [["--bucket", "c", "--only", "a"], "one --bucket"],
      [["--key", "a"], "--only"],
      [["--bucket", "b", "a"], "--only"],
      [["--missing"], "cannot be used with"],
    ] as const) {
      const { code, err } = await restore("--replace", ...flags);
      expect([code, err.includes(problem)], err).to.deep.equal([2, true]);
    }
    expect(await read()).to.deep.equal([NEW]);
  });
});
