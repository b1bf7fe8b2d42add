import { appendFileSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { until } from "../support/until.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { statusAt, untilStatus } from "../support/real/local-nodes.ts";

describe("cluster: users on three nodes that restart", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [, second, third] = nodes as [LocalNode, LocalNode, LocalNode];
  /** Runs a `user` command against the first node only. */
  const user = (...args: string[]): Promise<CommandRun> => harness.cli(1, ["user", ...args]);
  let password = "";

  before(async () => {
    expectCode(await harness.up(), 0);
    const { out } = expectCode(await user("add", "shop", "--write", "carts-*"), 0);
    password = /PASSWORD=(\S{43})\n$/.exec(out)![1]!;
    expectCode(await user("anonymous", "none"), 0);
    await untilStatus(nodes, 404, `shop:${password}`);
    await untilStatus(nodes, 401);
  });
  after(() => harness.remove());

  it("a node that was down while a user was removed rejects that user after it restarts", async () => {
    expectCode(await harness.local("stop", "node-3"), 0);
    const run = expectCode(await user("remove", "shop"), 0);
    expect(run.err).to.include("Not yet applied on node-3");
    expect(await statusAt(second, { as: `shop:${password}` })).to.equal(401);
    expectCode(await harness.up(), 0);
    await untilStatus(nodes, 401, `shop:${password}`);
    // The removal also survives a restart of all nodes.
    expectCode(await harness.local("down"), 0);
    expectCode(await harness.up(), 0);
    await untilStatus(nodes, 401);
  });

  const damages = { corrupt: (file: string) => appendFileSync(file, " "), missing: rmSync };
  for (const [name, damage] of Object.entries(damages))
    it(`a node whose ACL file is ${name} denies all clients, reports it, and recovers it from a peer`, async () => {
      expectCode(await harness.local("down"), 0);
      damage(path.join(third.dataDir, "access.json"));
      harness.startOne(third, nodes, {});
      const doctor = async (): Promise<string> => (await harness.cli(3, ["doctor"])).out;
      await until(async () => /node-3 denies all clients.*access\.json/s.test(await doctor()));
      expect(await statusAt(third)).to.equal(401);
      expect((await fetch(`http://${third.admin}/readyz`)).status).to.equal(503);
      expect(readFileSync(path.join(harness.directory, "node-3", "log"), "utf8")).to.include(
        '"event":"acl_invalid"',
      );
      expectCode(await harness.up(), 0);
      await until(async () => !(await doctor()).includes("denies all clients"));
      expectCode(await harness.cli(3, ["put", "carts-1", "b", "v"]), 0);
    });
});
