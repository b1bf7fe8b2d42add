import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import type { BucketList, BucketSettings } from "../../../../common/api/admin.ts";
import {
  errorResponse,
  type ScriptedResponse,
  ScriptedServer,
  type RecordedRequest,
} from "../../../support/clients/scripted-server.ts";
import { cli, type CliRun } from "../../../support/clients/run-cli.ts";

const json = (body: unknown): ScriptedResponse => ({
  status: 200,
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify(body),
});

/** A fake member that stores a list of bucket settings. */
class FakeBucketsApi {
  epoch = 4;
  buckets: readonly BucketSettings[] = [{ name: "carts", ttlSeconds: 5_400 }];
  /** If set, another client stores this list just before the next update. */
  concurrentUpdate: readonly BucketSettings[] | undefined;

  handle({ method, target, body }: RecordedRequest): ScriptedResponse {
    if (target === "/admin/v1/ring") return json({ generation: 0, epoch: this.epoch, buckets: this.buckets });
    if (method !== "PUT" || target !== "/admin/v1/buckets") return errorResponse(404, { code: "not_found" });
    if (this.concurrentUpdate !== undefined) this.#set(this.concurrentUpdate);
    this.concurrentUpdate = undefined;
    const list = JSON.parse(body.toString()) as BucketList;
    if (list.epoch !== this.epoch) return errorResponse(409, { code: "stale_epoch" });
    this.#set(list.buckets);
    return json({ generation: 0, epoch: this.epoch, hash: "ab" });
  }

  #set(buckets: readonly BucketSettings[]): void {
    this.buckets = buckets;
    this.epoch++;
  }
}

describe("dynamokv bucket", () => {
  let fake = new FakeBucketsApi();
  let server: ScriptedServer;
  let scratch = "";

  before(async () => {
    server = await ScriptedServer.start((request) => fake.handle(request));
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bucket-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${Buffer.alloc(32, 7).toString("base64")}\n`);
  });
  after(async () => {
    await server.stop();
    rmSync(scratch, { recursive: true });
  });
  beforeEach(() => (fake = new FakeBucketsApi()));

  const bucket = (...args: string[]): Promise<CliRun> =>
    cli(["bucket", ...args, "--admin", server.endpoint, "--secret-file", path.join(scratch, "secret")]);

  it("lists the settings with durations that set accepts", async () => {
    expect((await bucket()).out).to.match(/^BUCKET .*\ncarts +values +90m +- +none +none\n$/);
    fake.buckets = [{ name: "carts.doc", ttlSeconds: 5_400 }];
    expect((await bucket()).out, "no maximum age").to.match(/\ncarts.doc +documents +90m +- +none +none\n$/);
    fake.buckets = [];
    expect((await bucket("list")).out).to.match(/^no bucket has settings/);
  });

  it("escapes a name that would break the table", async () => {
    fake.buckets = [{ name: "a\nb\tc", ttlSeconds: 5_400 }];
    expect((await bucket()).out).to.match(/^BUCKET .*\n"a\\nb\\tc" +values .*\n$/);
  });

  it("set changes only the given settings", async () => {
    const run = await bucket("set", "sessions.lww", "--ttl", "30m", "--max-age", "12h");
    expect(run.code).to.equal(0);
    expect(run.err).to.match(
      /^Existing keys keep their expiry.* clear sessions.lww --older-than 30m --dry-run\n$/,
    );
    expect(run.out).to.match(/\nsessions.lww +last-write-wins +30m +12h +none +none\n$/);
    await bucket("set", "sessions.lww", "--ttl", "1h");
    expect(fake.buckets).to.deep.equal([
      { name: "carts", ttlSeconds: 5_400 },
      { name: "sessions.lww", ttlSeconds: 3_600, maxAgeSeconds: 43_200 },
    ]);
    await bucket("set", "sessions.lww", "--ttl", "never");
    expect(fake.buckets[1]).to.deep.equal({ name: "sessions.lww" });
    expect((await bucket("set", "sessions")).code, "no setting given").to.equal(2);
  });

  it("sets and removes each quota separately", async () => {
    await bucket("set", "carts", "--quota-bytes", "10GiB");
    expect((await bucket("set", "carts", "--quota-keys", "500")).out).to.match(/ 10 GiB, 500 keys\n$/);
    expect(fake.buckets[0]).to.include({ quotaBytes: 10 * 1_024 ** 3, quotaKeys: 500 });
    await bucket("set", "carts", "--quota-bytes", "none");
    expect(fake.buckets).to.deep.equal([{ name: "carts", ttlSeconds: 5_400, quotaKeys: 500 }]);
    for (const size of ["0", "10GB", "1.5GiB", "9000TiB"])
      expect((await bucket("set", "carts", "--quota-bytes", size)).code, size).to.equal(2);
  });

  it("keeps the change feed until it is set to none", async () => {
    await bucket("set", "carts", "--changes", "30d");
    expect((await bucket("set", "carts", "--ttl", "never")).out).to.match(/ never +- +30d +none\n$/);
    expect(fake.buckets).to.deep.equal([{ name: "carts", changesSeconds: 2_592_000 }]);
    for (const retention of ["0", "59s", "721h", "3600", "never"]) {
      const { code, err } = await bucket("set", "carts", "--changes", retention);
      expect(code, retention).to.equal(2);
      expect(err).to.include("from 1m to 30d");
    }
    await bucket("set", "carts", "--changes", "none");
    expect(fake.buckets).to.deep.equal([{ name: "carts" }]);
  });

  it("retries with the new list after a concurrent update", async () => {
    fake.concurrentUpdate = [{ name: "flags" }];
    expect((await bucket("set", "sessions", "--ttl", "60s")).code).to.equal(0);
    expect(fake.buckets).to.deep.equal([{ name: "flags" }, { name: "sessions", ttlSeconds: 60 }]);
  });

  it("rejects a change that would have no effect on any value", async () => {
    for (const args of [
      ["reset", "crats"],
      ["set", "carts-*", "--ttl", "1h"],
      ["set", "sessions", "--max-age", "1h"],
    ])
      expect((await bucket(...args)).code, args.join(" ")).to.equal(2);
    expect(fake.epoch).to.equal(4);
  });

  it("reset removes the settings of one bucket", async () => {
    expect((await bucket("reset", "carts", "--output", "json")).out).to.equal('{"buckets":[]}\n');
    expect(fake.buckets).to.deep.equal([]);
  });
});
