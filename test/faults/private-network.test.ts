import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { expect } from "chai";

const LAUNCHER = fileURLToPath(new URL("../support/private-network.ts", import.meta.url));

/** Runs the command as if it were not already in a private network namespace. */
function runOutside(command: readonly string[]): { status: number | null; out: string } {
  const env = { ...process.env };
  delete env["FAULTS_HOST_NETWORK"];
  const { status, stdout, stderr } = spawnSync(process.execPath, command, { env, encoding: "utf8" });
  return { status, out: stdout + stderr };
}

describe("cluster: the private network namespace", () => {
  it("has its own loopback, firewall rules and mounts, which are invisible outside", () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-private-"));
    try {
      const script = `nft add table ip inside && nft list tables && mount -t tmpfs none ${directory} &&
        touch ${directory}/file && ls ${directory} && ip -o addr show lo up`;
      const { status, out } = runOutside([LAUNCHER, "sh", "-c", script]);
      expect([status, out]).to.deep.equal([0, out]);
      expect(out).to.match(/table ip inside\nfile\n.*127\.0\.0\.1/);
      expect(spawnSync("nft", ["list", "tables"], { encoding: "utf8" }).stdout).not.to.include("inside");
      expect(readdirSync(directory)).to.deep.equal([]);
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  });

  it("exits with the exit code of its command", () => {
    expect(runOutside([LAUNCHER, "sh", "-c", "exit 7"]).status).to.equal(7);
  });

  it("is required before the network is modified, and the error says how to get one", () => {
    const program = `import(${JSON.stringify(LAUNCHER)}).then((network) => network.assertPrivateNetwork())`;
    const { status, out } = runOutside(["-e", program]);
    expect(status).to.equal(1);
    expect(out).to.match(/there is none: run it with `make test-faults FILE=…`/);
  });
});
