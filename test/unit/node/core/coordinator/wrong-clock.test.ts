import { expect } from "chai";
import { connect, type Write } from "../../../../support/virtual/key-client.ts";

describe("a node that restarts, and hears only a clock that is far behind", () => {
  const cases: [bucket: string, name: string, fields: Write][] = [
    ["latest.lww", "put", {}],
    ["latest.lww", "conditional put", { precondition: { kind: "absent" } }],
    ["carts.doc", "put", {}],
  ];

  for (const [bucket, name, fields] of cases)
    it(`acknowledges no ${name} in ${bucket} that a swept record would hide`, async () => {
      const client = await connect(bucket, 3, ["membership", "antiEntropy"]);
      const { cluster, owners } = client;
      const [a, b, c] = owners;
      await client.write({ text: '{"n":1}', timeToLive: { ttlMs: 10_000 } });
      c.crash();
      await cluster.advance(240_000);
      b.hardwareClock.wallOffsetMs -= 3_600_000;
      await a.restart();
      await cluster.advance(5_000);
      const write = { text: '{"n":2}', ...fields };
      const result = await client.write(write);

      await c.restart();
      await cluster.advance(5_000);
      if (result !== "ok") expect(await client.write(write)).to.equal("ok");
      expect(await client.values()).to.deep.equal(['{"n":2}']);
    });
});
