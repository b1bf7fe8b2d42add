import { randomBytes } from "node:crypto";
import { expect } from "chai";
import { TestStores } from "../support/clients/test-stores.ts";
import { S3Server } from "./s3-server.ts";

describe("cluster: backups to a real S3 server", function () {
  this.timeout(120_000);
  const s3 = new S3Server();
  const stores = new TestStores();
  const originalCwd = process.cwd();
  const location = `s3://${s3.bucket}/a/prefix/`;
  let source: Awaited<ReturnType<TestStores["start"]>>;

  before(async () => {
    await s3.start();
    Object.assign(process.env, s3.variables());
    process.chdir(stores.directory);
    source = await stores.start();
    for (let i = 0; i < 20; i++) await source.client.putBlind("carts", `k${i}`, randomBytes(10_000));
  });
  after(async () => {
    process.chdir(originalCwd);
    await stores.close();
    await s3.stop();
  });

  it("backup and restore succeed despite 503 responses, dropped connections and slow transfers", async () => {
    s3.isFaulty = true;
    const backupRun = await source.run("backup", "--to", location, "--keep", "1");
    expect(backupRun, backupRun.err).to.include({ code: 0 });
    const backupFaults = s3.faults;
    const target = await stores.start();
    const restoreRun = await target.run("restore", "--from", location);
    expect(restoreRun, restoreRun.err).to.include({ code: 0, out: "restored 20 keys\n" });
    expect(target.store.liveValues()).to.deep.equal(source.store.liveValues());
    expect(backupFaults).to.be.greaterThan(20);
    expect(s3.faults - backupFaults).to.be.greaterThan(20);
    s3.isFaulty = false;
  });

  it("backup and restore outlast an outage that exhausts the retries of the S3 library", async () => {
    for (const command of [
      ["backup", "--to"],
      ["restore", "--from"],
    ]) {
      s3.outageRequests = 20;
      const run = await source.run(...command, location);
      expect(run, run.err).to.include({ code: 0 });
    }
  });

  it("an archived backup is listed as unreadable and does not affect the others", async () => {
    const create = async (...flags: string[]): Promise<string> => {
      const { code, out, err } = await source.run("backup", "--to", location, "-o", "json", ...flags);
      expect(code, err).to.equal(0);
      return (JSON.parse(out) as { id: string }).id;
    };
    const older = await create();
    s3.archived = older;
    const newer = await create("--keep", "1");
    for (const command of [["restore"], ["restore", "--backup", newer], ["backup", "verify"]]) {
      const run = await source.run(...command, "--from", location);
      expect(run, run.err).to.include({ code: 0 });
    }
    const list = await source.run("backup", "list", "--from", location);
    const named = await source.run("restore", "--from", location, "--backup", older);
    s3.archived = undefined;
    expect(list.out).to.match(new RegExp(`^${newer} .* trusted\\n${older} .* unreadable$`, "m"));
    expect([list.code, named.code]).to.deep.equal([0, 1]);
    for (const { err } of [list, named]) expect(err).to.include("it is archived");
  });

  it("--keep deletes older backups from S3", async () => {
    for (let i = 0; i < 2; i++)
      expect((await source.run("backup", "--to", location, "--keep", "1")).code).to.equal(0);
    const { out } = await source.run("backup", "list", "--from", location, "-o", "json");
    expect((JSON.parse(out) as { backups: unknown[] }).backups).to.have.length(1);
    expect((await source.run("backup", "verify", "--from", location)).code).to.equal(0);
  });

  it("a backup is stored but exits with code 8 if the bucket denies deletes", async () => {
    s3.isWriteOnce = true;
    const { code, out, err } = await source.run("backup", "--to", location, "--keep", "1", "-o", "json");
    s3.isWriteOnce = false;
    const { complete, pruneError } = JSON.parse(out) as { complete: boolean; pruneError: string };
    expect({ code, complete }).to.deep.equal({ code: 8, complete: true });
    expect(pruneError).to.include("cannot remove s3://backups/a/prefix/manifests");
    expect(err).to.include(pruneError);
  });

  it("reports a missing bucket and a wrong secret key", async () => {
    const missing = await source.run("backup", "--to", "s3://nowhere");
    expect([missing.code, missing.err]).to.satisfy(
      ([code, err]: [number, string]) =>
        code === 1 && /cannot write s3:\/\/nowhere\/data.*NoSuchBucket/.test(err),
    );
    Object.assign(process.env, s3.variables("another-secret"));
    const { code, err } = await source.run("backup", "list", "--from", location);
    Object.assign(process.env, s3.variables());
    expect([code, err]).to.satisfy(
      ([c, e]: [number, string]) => c === 1 && /cannot list s3:\/\/backups.*SignatureDoesNotMatch/.test(e),
    );
  });
});
