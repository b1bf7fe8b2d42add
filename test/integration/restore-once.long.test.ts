import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

describe("cluster: a restore that a scheduler may start again", () => {
  const cluster = new LocalClusterHarness();
  const location = mkdtempSync(path.join(os.tmpdir(), "dynamokv-backups-"));
  const run = async (code: number, ...args: string[]) => expectCode(await cluster.cli(1, args), code);
  const restore = (code: number, ...flags: string[]) =>
    run(code, "restore", "--from", location, "--replace", ...flags);
  const put = (value: string) => run(0, "put", "carts", "ada", value);
  const replace = (value: string) => run(0, "delete", "carts", "ada").then(() => put(value));
  const get = async (): Promise<string> => (await run(0, "get", "carts", "ada")).out.trim();

  before(async () => {
    expectCode(await cluster.upWith({}, "--nodes", "1"), 0);
    await put("monday");
    await run(0, "backup", "--to", location);
  });

  after(async () => {
    await cluster.remove();
    rmSync(location, { recursive: true });
  });

  it("writes nothing the second time", async () => {
    await replace("tuesday");
    await restore(0, "--once", "finished", "--job", "1");
    expect(await get()).to.equal("monday");
    await replace("friday");
    expect((await restore(0, "--once", "finished", "--job", "2")).out).to.include("already finished");
    expect(await get()).to.equal("friday");
  });

  it("is continued after a failure only by the same job", async () => {
    await restore(2, "--once", "failed", "--job", "1", "--bucket", "carts", "--bucket", "misspelled");
    await replace("friday");
    expect((await restore(2, "--once", "failed", "--job", "2")).err).to.include("did not finish");
    expect(await get()).to.equal("friday");
    await restore(0, "--once", "failed", "--job", "1");
    expect(await get()).to.equal("monday");
  });

  it("refuses another cluster", async () => {
    expect((await restore(2, "--cluster-id", "rebuilt")).err).to.include("nothing was restored");
  });
});
