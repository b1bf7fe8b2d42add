import { randomBytes } from "node:crypto";
import { expect } from "chai";
import { SmallStores } from "../unit/cli/small-stores.ts";
import { S3Server } from "./s3-server.ts";

describe("cluster: backups in a real S3 server", function () {
  this.timeout(120_000);
  const s3 = new S3Server();
  const stores = new SmallStores();
  const startedIn = process.cwd();
  const place = `s3://${s3.bucket}/a/prefix/`;
  let from: Awaited<ReturnType<SmallStores["start"]>>;

  before(async () => {
    await s3.start();
    Object.assign(process.env, s3.variables());
    process.chdir(stores.folder);
    from = await stores.start();
    for (let i = 0; i < 20; i++) await from.client.putBlind("carts", `k${i}`, randomBytes(10_000));
  });
  after(async () => {
    process.chdir(startedIn);
    await stores.end();
    await s3.stop();
  });

  it("a backup and a restore come through refusals, cuts and slowness", async () => {
    s3.isFaulty = true;
    const taken = await from.run("backup", "--to", place, "--keep", "1");
    expect(taken, taken.err).to.include({ code: 0 });
    const faultsOfBackup = s3.faults;
    const to = await stores.start();
    const restored = await to.run("restore", "--from", place);
    expect(restored, restored.err).to.include({ code: 0, out: "restored 20 keys\n" });
    expect(to.store.shown()).to.deep.equal(from.store.shown());
    expect(faultsOfBackup).to.be.greaterThan(20);
    expect(s3.faults - faultsOfBackup).to.be.greaterThan(20);
    s3.isFaulty = false;
  });

  it("--keep removes older backups there too", async () => {
    for (let i = 0; i < 2; i++)
      expect((await from.run("backup", "--to", place, "--keep", "1")).code).to.equal(0);
    const { out } = await from.run("backup", "list", "--from", place, "-o", "json");
    expect((JSON.parse(out) as { backups: unknown[] }).backups).to.have.length(1);
    expect((await from.run("backup", "verify", "--from", place)).code).to.equal(0);
  });

  it("where nothing may be removed, a backup is made all the same", async () => {
    s3.isWriteOnce = true;
    const { code, out, err } = await from.run("backup", "--to", place, "--keep", "1", "-o", "json");
    s3.isWriteOnce = false;
    const { complete, olderStay } = JSON.parse(out) as { complete: boolean; olderStay: string };
    expect({ code, complete }).to.deep.equal({ code: 0, complete: true });
    expect(olderStay).to.include("cannot remove s3://backups/a/prefix/manifests");
    expect(err).to.include(olderStay);
  });

  it("a wrong secret and a missing bucket are named", async () => {
    const missing = await from.run("backup", "--to", "s3://nowhere");
    expect([missing.code, missing.err]).to.satisfy(
      ([code, err]: [number, string]) =>
        code === 1 && /cannot write s3:\/\/nowhere\/data.*NoSuchBucket/.test(err),
    );
    Object.assign(process.env, s3.variables("another-secret"));
    const { code, err } = await from.run("backup", "list", "--from", place);
    Object.assign(process.env, s3.variables());
    expect([code, err]).to.satisfy(
      ([c, e]: [number, string]) => c === 1 && /cannot list s3:\/\/backups.*SignatureDoesNotMatch/.test(e),
    );
  });
});
