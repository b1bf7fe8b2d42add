import { expect } from "chai";
import type { TestNode } from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient } from "../../../../support/virtual/key-client.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";

describe("a majority's get of a Redis key whose latest write is on one owner", () => {
  const majority = { pr: 2 };
  let client: KeyClient;
  let a: TestNode, b: TestNode, c: TestNode;
  let resume: () => void;

  /** Only `a` stores the write, which is a delete without a text. Replication stays off until `resume`. */
  async function strand(text: string | undefined): Promise<void> {
    client = await connect("redis.0");
    [a, b, c] = client.owners;
    expect(await client.write({ text: "old" })).to.equal("ok");
    resume = client.cluster.drop(({ endpoint }) => endpoint === "replicate");
    client.cluster.drop(({ priority }) => priority === "bulk");
    expect(await client.write({ text })).to.equal("quorum_unreachable");
  }

  for (const [write, text] of [
    ["a value", "new"],
    ["a delete", undefined],
  ] as const)
    it(`returns ${write} that the other two owners then return too`, async () => {
      await strand(text);
      resume();
      const { values } = await client.get(majority, a);
      a.crash();
      expect(values).to.deep.equal(text === undefined ? [] : [text]);
      expect((await client.get(majority, b)).values).to.deep.equal(values);
    });

  it("fails if no other owner confirms the write", async () => {
    await strand("new");
    const get = execute(a.core, { op: "get", ...client.request(), options: { ...noOptions, ...majority } });
    expect(await client.cluster.run(get)).to.include({ code: "quorum_unreachable", maybeApplied: false });
  });

  it("succeeds if the other owners' disks are full", async () => {
    await strand("new");
    for (const { disk } of [b, c]) disk.fullUntilMs = Infinity;
    resume();
    expect((await client.get(majority, a)).values).to.deep.equal(["new"]);
  });

  it("writes nothing once the owners agree", async () => {
    await strand("new");
    resume();
    await client.get(majority, a);
    await client.cluster.settle();
    client.cluster.drop(({ endpoint }) => endpoint === "replicate");
    for (const node of client.owners)
      expect((await client.get(majority, node)).values).to.deep.equal(["new"]);
  });
});
