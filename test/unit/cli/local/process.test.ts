import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import net from "node:net";
import type { AddressInfo } from "node:net";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { localNode, type LocalNode } from "../../../../cli/local/layout.ts";
import { removeLockWithOwnPid, withDirectoryLock } from "../../../../cli/local/lock.ts";
import { isPortFree, portHolder } from "../../../../cli/local/ports.ts";
import { commandLine, runningPid, stopNode } from "../../../../cli/local/process.ts";

describe("local node process", () => {
  let scratch = "";
  let node: LocalNode;
  const children: ChildProcess[] = [];

  beforeEach(() => {
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-local-"));
    node = localNode(scratch, 1, 0);
    mkdirSync(node.directory);
  });

  afterEach(() => {
    for (const child of children.splice(0)) child.kill("SIGKILL");
    rmSync(scratch, { recursive: true });
  });

  /** Spawns an idle process with these arguments on its command line. */
  async function spawnIdle(...args: string[]): Promise<ChildProcess> {
    const script = `console.log("up"); setInterval(() => {}, 1000)`;
    const child = spawn(process.execPath, ["-e", script, "--", ...args], {
      stdio: ["ignore", "pipe", "ignore"],
    });
    children.push(child);
    await new Promise((resolve) => child.stdout.once("data", resolve));
    return child;
  }

  it("removes the stale PID file of a process that has exited", async () => {
    const child = await spawnIdle(node.dataDir);
    const exited = new Promise((resolve) => child.once("exit", resolve));
    child.kill("SIGKILL");
    await exited;
    writeFileSync(node.pidFile, `${child.pid}\n`);
    expect(await runningPid(node)).to.equal(undefined);
    expect(await stopNode(node)).to.equal("not_running");
    expect(existsSync(node.pidFile)).to.equal(false);
  });

  // Only /proc shows a process without its arguments during an exec.
  if (process.platform === "linux")
    it("recognizes a process in the midst of an exec", async () => {
      const script = 'exec sh -c "$0" "$0" "$1"';
      const child = spawn("sh", ["-c", script, script, node.dataDir], { stdio: "ignore" });
      children.push(child);
      writeFileSync(node.pidFile, `${child.pid}\n`);
      for (let i = 0; i < 2_000; i++) expect(await runningPid(node)).to.equal(child.pid);
    });

  it("never stops an unrelated process, even if the PID file names it", async () => {
    const unrelated = await spawnIdle("something else");
    writeFileSync(node.pidFile, `${unrelated.pid}\n`);
    expect(await stopNode(node)).to.equal("not_running");
    expect([unrelated.exitCode, unrelated.signalCode]).to.deep.equal([null, null]);
  });

  it("treats a PID file without a valid PID as stale", async () => {
    for (const text of ["", "0", "1", "-1", "x", "99999999999999"]) {
      writeFileSync(node.pidFile, text);
      expect(await runningPid(node), text).to.equal(undefined);
    }
  });

  it("identifies the node by its data directory and stops it with SIGTERM", async () => {
    const child = await spawnIdle(node.dataDir);
    writeFileSync(node.pidFile, `${child.pid}\n`);
    expect(await runningPid(node)).to.equal(child.pid);
    expect(await stopNode(node)).to.equal("stopped");
    expect(await runningPid(node)).to.equal(undefined);
    expect(existsSync(node.pidFile)).to.equal(false);
  });

  it("finds the node, and no other process, without a PID file", async () => {
    await spawnIdle(node.dataDir);
    expect(await runningPid(node)).to.equal(undefined);
    const child = await spawnIdle("--data-dir", node.dataDir);
    expect(await runningPid(node)).to.equal(child.pid);
    expect(await stopNode(node)).to.equal("stopped");
  });

  it("reports which process is using a port", async () => {
    const server = net.createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    expect(await isPortFree(address)).to.equal(false);
    if (process.platform === "linux")
      expect(portHolder(address)).to.match(new RegExp(`^process ${process.pid} `));
    await new Promise((resolve) => server.close(resolve));
    expect(await isPortFree(address)).to.equal(true);
    expect(portHolder(address)).to.equal("another process");
  });
});

describe("withDirectoryLock", () => {
  let scratch = "";
  beforeEach(() => (scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-lock-"))));
  afterEach(() => rmSync(scratch, { recursive: true }));

  it("runs one action at a time and releases the lock when an action fails", async () => {
    let inside = 0;
    const waits: string[] = [];
    const action = async (): Promise<void> => {
      expect(++inside).to.equal(1);
      await new Promise((resolve) => setTimeout(resolve, 20));
      inside--;
      throw new Error("failed");
    };
    const runs = [1, 2, 3].map(() => withDirectoryLock(scratch, (line) => waits.push(line), action));
    const results = await Promise.allSettled(runs);
    expect(results.map((result) => result.status)).to.deep.equal(["rejected", "rejected", "rejected"]);
    expect(results.map((result) => String((result as PromiseRejectedResult).reason))).to.deep.equal(
      Array(3).fill("Error: failed"),
    );
    expect(waits[0]).to.include(`process ${process.pid}`);
    expect(existsSync(path.join(scratch, "lock"))).to.equal(false);
  });

  it("removes a lock left by an earlier process with the same PID and command line", async () => {
    const file = path.join(scratch, "lock");
    writeFileSync(file, `${process.pid}\n${await commandLine(process.pid)}`);
    removeLockWithOwnPid(scratch);
    expect(existsSync(file)).to.equal(false);
    writeFileSync(file, `${process.pid + 1}\nnode`);
    removeLockWithOwnPid(scratch);
    expect(existsSync(file)).to.equal(true);
  });

  const abandoned: readonly { condition: string; text: () => string }[] = [
    {
      condition: "whose owner has exited",
      text: () => `${spawnSync(process.execPath, ["-e", ""]).pid}\nnode`,
    },
    {
      condition: "whose PID was reused after a reboot",
      text: () => `${process.pid}\nnode`,
    },
    { condition: "that a power loss left empty", text: () => "" },
  ];
  for (const { condition, text } of abandoned) {
    it(`takes over a lock ${condition}`, async () => {
      writeFileSync(path.join(scratch, "lock"), text());
      const inside = withDirectoryLock(
        scratch,
        (line) => expect.fail(line),
        () => Promise.resolve("in"),
      );
      expect(await inside).to.equal("in");
    });
  }
});
