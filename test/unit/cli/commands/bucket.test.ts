import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import type { BucketList, BucketSettings } from "../../../../common/api/admin.ts";
import {
  errorAnswer,
  type ScriptedAnswer,
  ScriptedServer,
  type SeenRequest,
} from "../../client/scripted-server.ts";
import { cli, type CliRun } from "../run-cli.ts";

const json = (body: unknown): ScriptedAnswer => ({
  status: 200,
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify(body),
});

/** A fake member that stores a list of bucket settings. */
class BucketsDouble {
  epoch = 4;
  buckets: readonly BucketSettings[] = [{ name: "carts", ttlSeconds: 5_400 }];
  /** If set, another client stores this list just before the next update. */
  overtakenBy: readonly BucketSettings[] | undefined;

  answer({ method, target, body }: SeenRequest): ScriptedAnswer {
    if (target === "/admin/v1/ring") return json({ generation: 0, epoch: this.epoch, buckets: this.buckets });
    if (method !== "PUT" || target !== "/admin/v1/buckets") return errorAnswer(404, { code: "not_found" });
    if (this.overtakenBy !== undefined) this.#set(this.overtakenBy);
    this.overtakenBy = undefined;
    const list = JSON.parse(body.toString()) as BucketList;
    if (list.epoch !== this.epoch) return errorAnswer(409, { code: "stale_epoch" });
    this.#set(list.buckets);
    return json({ generation: 0, epoch: this.epoch, hash: "ab" });
  }

  #set(buckets: readonly BucketSettings[]): void {
    this.buckets = buckets;
    this.epoch++;
  }
}

describe("dynamokv bucket", () => {
  let double = new BucketsDouble();
  let server: ScriptedServer;
  let scratch = "";

  before(async () => {
    server = await ScriptedServer.start((request) => double.answer(request));
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bucket-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${Buffer.alloc(32, 7).toString("base64")}\n`);
  });
  after(async () => {
    await server.stop();
    rmSync(scratch, { recursive: true });
  });
  beforeEach(() => (double = new BucketsDouble()));

  const bucket = (...args: string[]): Promise<CliRun> =>
    cli(["bucket", ...args, "--admin", server.endpoint, "--secret-file", path.join(scratch, "secret")]);

  it("shows the list, with durations that set would take", async () => {
    expect((await bucket()).out).to.match(/^BUCKET .*\ncarts +90m +90m +siblings\n$/);
    double.buckets = [];
    expect((await bucket("list")).out).to.equal("no bucket has settings\n");
  });

  it("set changes what it names, and nothing else", async () => {
    const run = await bucket("set", "sessions", "--ttl", "30m", "--max-age", "12h", "--conflicts", "latest");
    expect([run.code, run.err]).to.deep.equal([0, ""]);
    expect(run.out).to.match(/\nsessions +30m +12h +latest\n$/);
    await bucket("set", "sessions", "--ttl", "1h");
    expect(double.buckets).to.deep.equal([
      { name: "carts", ttlSeconds: 5_400 },
      { name: "sessions", ttlSeconds: 3_600, maxAgeSeconds: 43_200, conflicts: "latest" },
    ]);
    await bucket("set", "sessions", "--ttl", "never");
    expect(double.buckets[1]).to.deep.equal({ name: "sessions", conflicts: "latest" });
    await bucket("set", "sessions", "--conflicts", "siblings");
    expect(double.buckets[1]).to.deep.equal({ name: "sessions" });
    expect((await bucket("set", "sessions")).code, "nothing named").to.equal(2);
  });

  it("begins again with the list of somebody who was quicker", async () => {
    double.overtakenBy = [{ name: "flags" }];
    expect((await bucket("set", "sessions", "--ttl", "60s")).code).to.equal(0);
    expect(double.buckets).to.deep.equal([{ name: "flags" }, { name: "sessions", ttlSeconds: 60 }]);
  });

  it("reset removes the settings of one bucket", async () => {
    expect((await bucket("reset", "carts", "--output", "json")).out).to.equal('{"buckets":[]}\n');
    expect(double.buckets).to.deep.equal([]);
  });
});
