import { expect } from "chai";
import { createInterface } from "node:readline";
import { SingleNode } from "../support/real/single-node.ts";
import { until } from "../support/until.ts";

/** Scripts that rotate logs or reload daemons send signals that a node does not use. */
describe("cluster: a node that receives unrelated signals", () => {
  const node = new SingleNode();
  after(() => node.remove());

  it("keeps serving, opens no debugger port, and logs each ignored signal", async () => {
    const { stdout, stderr } = await node.spawn({ stdio: ["ignore", "pipe", "pipe"] });
    let errors = "";
    stderr!.on("data", (bytes: Buffer) => (errors += bytes.toString()));
    const ignored = new Set<unknown>();
    createInterface({ input: stdout! }).on("line", (line) => {
      const { event, signal } = JSON.parse(line) as Record<string, unknown>;
      if (event === "signal_ignored") ignored.add(signal);
    });
    await node.waitUntilServing();
    for (const signal of ["SIGHUP", "SIGUSR1", "SIGUSR2", "SIGPIPE"] as const) node.child!.kill(signal);
    await until(() => !node.isRunning || ignored.size === 3);
    expect(await node.roundTrips("signals")).to.equal(true);
    expect([...ignored]).to.have.members(["SIGHUP", "SIGUSR1", "SIGUSR2"]);
    expect(errors).to.equal("");
    expect(await node.terminate("SIGTERM")).to.equal(0);
  });
});
