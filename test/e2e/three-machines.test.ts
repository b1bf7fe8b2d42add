import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { readShellBlocks } from "../support/shell-blocks.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/** Runs the commands of the page as written, with three loopback addresses in place of the three machines. */
describe("the how-to for three machines without Kubernetes", function () {
  this.timeout(120_000);
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-machines-"));
  const machines = [1, 2, 3].map((n) => path.join(scratch, String(n)));
  const nodes: ChildProcess[] = [];
  const [secret, start, bootstrap, use] = readShellBlocks("docs/install.md#on-three-machines").map((block) =>
    block.replaceAll("10.0.0.", "127.0.3.").replaceAll("./dynamokv", path.join(ROOT, "dynamokv")),
  ) as [string, string, string, string];

  after(async () => {
    await Promise.all(
      nodes.map((node) => {
        const exit = new Promise((resolve) => node.once("exit", resolve));
        node.kill("SIGKILL");
        return exit;
      }),
    );
    rmSync(scratch, { recursive: true });
  });

  function run(block: string): string {
    // Nodes take longer to start on a busy machine.
    const env = { ...process.env, DYNAMOKV_TIMEOUT_MS: "60000" };
    const result = spawnSync("sh", ["-ec", block], { cwd: machines[0], env, encoding: "utf8" });
    expect(result.status, result.stderr).to.equal(0);
    return result.stdout;
  }

  it("bootstraps a three-node ring from a single address", () => {
    for (const machine of machines) mkdirSync(machine);
    run(secret);
    for (const machine of machines.slice(1))
      copyFileSync(path.join(machines[0]!, "cluster-secret"), path.join(machine, "cluster-secret"));
    machines.forEach((cwd, i) => {
      const script = start.replace("here=127.0.3.1", `here=127.0.3.${i + 1}`).replace(ROOT, `exec ${ROOT}`);
      nodes.push(spawn("sh", ["-ec", script], { cwd, stdio: "ignore" }));
    });
    expect(run(bootstrap)).to.equal("bootstrapped ring shop: 3 nodes, 3 replicas per key\n");
    expect(run(use)).to.match(/two apples$/);
  });
});
