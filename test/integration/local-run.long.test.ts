import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { tryListen } from "../../cli/local/ports.ts";
import { CLI_MAIN, dynamokv, expectCode } from "../support/real/local-cluster-harness.ts";
import { hasExited } from "../support/real/local-nodes.ts";

describe("dynamokv local run", () => {
  let TMPDIR: string;
  beforeEach(() => (TMPDIR = mkdtempSync(path.join(os.tmpdir(), "dynamokv-runs-"))));
  afterEach(() => rmSync(TMPDIR, { recursive: true }));

  it("gives concurrent commands their own nodes on free ports, and returns their exit codes", async () => {
    const occupied = await tryListen("127.0.0.1:6591");
    const script = `./dynamokv put runs first x --if-absent >&2 && echo "$REDIS_URL$SERVICE_BINDING_ROOT" && exit $0`;
    const env = { TMPDIR, SERVICE_BINDING_ROOT: "/bindings", DYNAMOKV_USER: "shop", DYNAMOKV_PASSWORD: "x" };
    await Promise.all(
      [0, 42].map(async (code) => {
        const run = await dynamokv(["local", "run", "--", "sh", "-c", script, String(code)], { env });
        expect(expectCode(run, code).out).to.match(/^redis:\/\/127\.0\.0\.1:\d+\/0\n$/);
      }),
    );
    occupied?.close();
    expect(readdirSync(TMPDIR)).to.deep.equal([]);
  });

  it("accepts the quorums of three replicas on its single node, but no larger ones", async () => {
    const program = `for (const [method, query] of [["PUT", "pr=2&pw=2"], ["PUT", "w=3"], ["GET", "r=3"], ["GET", "r=4"]])
      console.log(String((await fetch(process.env.DYNAMOKV_ENDPOINTS + "/v1/kv/b/k?" + query, { method })).status))`;
    const run = await dynamokv([
      "local",
      "run",
      "--",
      process.execPath,
      "--input-type=module",
      "-e",
      program,
    ]);
    expect(expectCode(run, 0).out).to.equal("204\n204\n200\n400\n");
  });

  it("lets the command stop one of three nodes", async () => {
    const script = "./dynamokv local stop node-2 && ./dynamokv put runs first x";
    expectCode(await dynamokv(["local", "run", "--nodes", "3", "--", "sh", "-c", script]), 0);
  });

  it("reports a command that does not exist", async () => {
    const run = await dynamokv(["local", "run", "--", "npm test", "--version"], { env: { TMPDIR } });
    expect(expectCode(run, 1).err).to.include('cannot run "npm test"');
    expect(readdirSync(TMPDIR)).to.deep.equal([]);
  });

  for (const [signal, code] of [
    ["SIGINT", 130],
    ["SIGKILL", null],
  ] as const)
    it(`leaves no node and no files after ${signal}`, async () => {
      const script = 'cat "$DYNAMOKV_LOCAL_DIR/node-1/pid" && exec cat';
      const args = [CLI_MAIN, "local", "run", "--", "sh", "-c", script];
      const run = spawn(process.execPath, args, { env: { ...process.env, TMPDIR } });
      const pid = Number(String(await once(run.stdout, "data")));
      expect(hasExited(pid)).to.equal(false);
      run.kill(signal);
      // The process that deletes the cluster keeps stderr open.
      expect((await once(run, "close"))[0]).to.equal(code);
      expect(hasExited(pid)).to.equal(true);
      expect(readdirSync(TMPDIR)).to.deep.equal([]);
    });
});
