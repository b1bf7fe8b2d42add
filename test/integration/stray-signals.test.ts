import { expect } from "chai";
import { createInterface } from "node:readline";
import { LoneNode } from "./lone-node.ts";

/** Scripts that rotate logs or reload daemons send signals that a node does not use. */
describe("cluster: a node that gets signals meant for others", () => {
  const node = new LoneNode();
  after(() => node.remove());

  it("serves on, opens no port for debuggers, and says which signal it ignored", async () => {
    const { stdout, stderr } = await node.spawn({ stdio: ["ignore", "pipe", "pipe"] });
    let errors = "";
    stderr!.on("data", (bytes: Buffer) => (errors += bytes.toString()));
    const ignored = new Set<unknown>();
    createInterface({ input: stdout! }).on("line", (line) => {
      const { event, signal } = JSON.parse(line) as Record<string, unknown>;
      if (event === "signal_ignored") ignored.add(signal);
    });
    await node.serves();
    for (const signal of ["SIGHUP", "SIGUSR1", "SIGUSR2", "SIGPIPE"] as const) node.child!.kill(signal);
    while (node.isRunning && ignored.size < 3) await new Promise((resolve) => setTimeout(resolve, 20));
    expect(await node.holds("signals")).to.equal(true);
    expect([...ignored]).to.have.members(["SIGHUP", "SIGUSR1", "SIGUSR2"]);
    expect(errors).to.equal("");
    expect(await node.end("SIGTERM")).to.equal(0);
  });
});
