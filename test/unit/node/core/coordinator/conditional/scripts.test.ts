import { expect } from "chai";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import { toScript } from "../../../../../support/virtual/world/simulated-interpreter.ts";
import { connect } from "../../../../../support/virtual/key-client.ts";

describe("the scripts of two users on one key", () => {
  for (const [access, scriptsPerRequest] of [
    ["read", 1],
    ["write", 1],
    ["write", 8],
  ] as const)
    it(`all succeed for one while the other sends slow ones with ${access} access, ${scriptsPerRequest} at a time`, async () => {
      const client = await connect("redis.0");
      const send = (i: number, operations: ReturnType<typeof toScript>[]) =>
        execute(client.owners[i % 3]!.core, { op: "conditional", ...client.request(), operations });
      const slow = Array.from({ length: scriptsPerRequest }, () => ({
        ...toScript("get", [], 100),
        access,
        user: "eve",
      }));
      const results: string[] = [];
      const attack = async (_: unknown, i: number): Promise<void> => {
        while (results.length < 60) await send(i, slow);
      };
      const count = async (i: number): Promise<void> => {
        for (let n = 0; n < 20; n++) {
          const result = await send(i, [{ ...toScript("add", [1], 1), user: "ada" }]);
          results.push(result.kind === "failed" ? result.message : "ok");
        }
      };
      await client.cluster.run(Promise.all([...Array.from({ length: 12 }, attack), ...[0, 1, 2].map(count)]));
      expect([...new Set(results)]).to.deep.equal(["ok"]);
      expect(await client.values()).to.deep.equal(["60"]);
    });

  it("let the other's pass while one waits for its turn, and then run once", async () => {
    const client = await connect("redis.0");
    const finished: string[] = [];
    const send = async (user: string, spentMs: number): Promise<void> => {
      const operations = [{ ...toScript("add", [1], spentMs), user }];
      await execute(client.owners[0].core, { op: "conditional", ...client.request(), operations });
      finished.push(user);
    };
    await client.cluster.run(send("eve", 200));
    const waiting = send("eve", 1);
    await client.cluster.advance(50);
    await client.cluster.run(Promise.all([waiting, send("ada", 1)]));
    expect(finished).to.deep.equal(["eve", "ada", "eve"]);
    expect(await client.values()).to.deep.equal(["3"]);
  });
});
