import path from "node:path";
import { expect } from "chai";
import { FakeClock } from "../../fake-clock.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import { cli } from "../../../support/clients/run-cli.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

describe("dynamokv bucket stats and clear", () => {
  const clock = new FakeClock();
  let stores: TestStores;

  beforeEach(() => void (stores = new TestStores()));
  afterEach(() => stores.close());

  it("stats shows the space of expired documents that are still stored", async () => {
    const { client, run } = await stores.start();
    const text = "x".repeat(10_240);
    for (const key of ["live", "expired"]) await client.put("s.doc", key, { text }, { ttlSeconds: 600 });
    const expires = new Date((await client.time()).getTime() - 1_000);
    await client.put("s.doc", "expired", { text }, { expires, renewableUntil: expires });
    expect((await run("bucket", "stats", "s.doc")).out).to.match(
      /^Expired documents still take about 10(\.\d)? KiB/m,
    );
  });

  it("stats counts what a get would return, and ranks values, collections and siblings", async () => {
    const { client, run } = await stores.start();
    for (let i = 1; i <= 12; i++)
      await client.put("b", `k${i}`, "x".repeat(i), { ttlSeconds: i % 2 ? 600 : 0 });
    await client.delete("b", "k12");
    for (const value of ["0123456789", "abcdefghij"]) await client.putBlind("b", "a/b", value);
    for (const [key, sort] of ["m1", "m2", "n1"]) await client.put("b", { key: key!, sort: sort! }, "x");
    await client.put("other", "k", "x".repeat(100));
    const stats = JSON.parse((await run("bucket", "stats", "b", "-o", "json")).out) as Record<
      string,
      unknown
    >;
    expect(stats).to.deep.equal({
      bucket: "b",
      kind: "values",
      keys: 12,
      items: 3,
      bytes: 66 + 20 + 3,
      withoutTtl: 5 + 1 + 3,
      expiredBytes: 0,
      largestValues: [
        { key: "a%2Fb", bytes: 20 },
        ...[11, 10, 9, 8, 7, 6, 5, 4, 3].map((bytes) => ({ key: `k${bytes}`, bytes })),
      ],
      largestCollections: [
        { key: "m", items: 2 },
        { key: "n", items: 1 },
      ],
      mostSiblings: [{ key: "a%2Fb", siblings: 2 }],
    });
    expect((await run("bucket", "stats", "b")).out)
      .to.match(/^b +values +12 +3 +89 B +9$/m)
      .and.match(/^b\/"a\/b" +2$/m);
  });

  it("stats without a bucket counts the keys and items of each", async () => {
    const { client, run } = await stores.start();
    for (let i = 0; i < 20; i++) await client.putBlind(i % 4 === 0 ? "carts.lww" : "a b", `k${i}`, "v");
    await client.delete("carts.lww", "k0");
    await client.put("a b", { key: "k1", sort: "s" }, "v");
    expect((await run("bucket", "stats", "--exact")).out).to.match(/^a b +values +15 +1$/m);
    expect(JSON.parse((await run("bucket", "stats", "--exact", "-o", "json")).out)).to.deep.equal({
      buckets: [
        { bucket: "a%20b", kind: "values", keys: 15, items: 1 },
        { bucket: "carts.lww", kind: "last-write-wins", keys: 4, items: 0 },
      ],
    });
  });

  for (const bucket of ["b", "b.lww", "b.doc"])
    it(`clear deletes the selected keys and items of ${bucket}, and a restore undoes that`, async () => {
      const { store, client, run } = await stores.start();
      const location = path.join(stores.directory, "backups");
      for (const key of ["test-1", { key: "test-2", sort: "s" }, "real", Buffer.from([0xff])])
        await client.put(bucket, key, [1]);
      await client.put("other", "test-1", [1]);
      const before = store.liveValues();
      await run("backup", "--to", location);
      const clear = ["bucket", "clear", bucket];
      const { out } = await run(...clear, "--prefix", "test-", "--dry-run");
      expect(out.match(/^delete +(.*)$/gm)!.map((line) => line.split(/ +/)[1])).to.have.members([
        `${bucket}/test-1`,
        `${bucket}/test-2/s`,
      ]);
      expect(store.liveValues()).to.deep.equal(before);
      expect(await run(...clear, "--prefix", "test-", "--yes")).to.include({
        code: 0,
        out: "deleted 2 keys and items\n",
      });
      expect((await client.get(bucket, "real")).exists).to.equal(true);
      expect((await run(...clear, "--yes")).code).to.equal(0);
      expect(store.liveValues()).to.deep.equal({ "other/test-1": ["[1]"] });
      expect((await run(...clear, "--yes")).code, "a repetition").to.equal(0);
      expect((await run("restore", "--from", location, "--bucket", bucket, "--missing")).code).to.equal(0);
      expect(store.liveValues()).to.deep.equal(before);
    });

  it("clear deletes nothing without the bucket's name, or for a pattern or an empty prefix", async () => {
    const { store, client, run } = await stores.start();
    await client.put("b", "k", "v");
    const { endpoint } = store.server;
    const type = (stdin: string) =>
      cli(["bucket", "clear", "b", "--endpoint", endpoint, "--admin", endpoint], { stdin, atTerminal: true });
    for (const args of [
      ["b"],
      ["b*", "--yes"],
      ["b", "--yes", "--prefix", ""],
      ["b", "--yes", "--prefix", "k*"],
    ])
      expect((await run("bucket", "clear", ...args)).code, args.join(" ")).to.equal(2);
    expect((await type("y\n")).code).to.equal(2);
    expect(store.liveValues()).to.deep.equal({ "b/k": ["v"] });
    expect((await type("b\n")).code).to.equal(0);
    expect(store.liveValues()).to.deep.equal({});
  });

  it("clear repeats a delete that may have failed, and fails if one is refused", async () => {
    const { store, client, run } = await stores.start();
    for (const key of ["a", "b", "c"]) await client.put("b.doc", key, 1);
    const failures = [failed("quorum_unreachable", "injected", true), failed("overloaded", "injected")];
    store.node.service.failure = (method) => (method === "delete" ? failures.pop() : undefined);
    expect((await run("bucket", "clear", "b.doc", "--yes")).code).to.equal(0);
    expect([store.liveValues(), failures]).to.deep.equal([{}, []]);
    await client.put("b.doc", "a", 1);
    store.node.service.failure = (method) =>
      method === "delete" ? failed("record_too_large", "injected") : undefined;
    expect((await run("bucket", "clear", "b.doc", "--yes")).code).to.equal(1);
  });

  it("clear exits with 7 if W members are silent and may hold hints", async () => {
    const { store, client, run } = await stores.start({ members: 5 });
    await client.put("b", "k", "v");
    const nodes = ["a", "b"].map((id) => ({
      id,
      name: id,
      membership: "active",
      status: "down",
      report: null,
    }));
    store.intercept = ({ target }) => {
      if (!target.startsWith("/admin/v1/cluster")) return undefined;
      clock.skip(3_600_000);
      return { status: 200, body: JSON.stringify({ ring: { writeQuorum: 2 }, nodes }) };
    };
    const { code, err } = await run("bucket", "clear", "b", "--yes");
    expect([code, store.liveValues()], err).to.deep.equal([7, {}]);
    expect(err).to.include("a, b did not respond");
  });
});
