import { expect } from "chai";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import type { Message, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { connect } from "../../../../../support/virtual/key-client.ts";

describe("a consistent get that finds a value expired", () => {
  it("cannot remove it after later ones have returned its renewal", async () => {
    const client = await connect("values", 3, ["membership", "rebalance", "antiEntropy", "openRounds"]);
    const { cluster } = client;
    const [first, second, third] = client.owners;
    const countValues = async (via: TestNode): Promise<number | string> => {
      const result = await cluster.run(
        execute(via.core, { op: "get", ...client.request(), isConsistent: true }),
      );
      return result.kind === "failed" ? result.code : result.siblings.length;
    };
    await cluster.advance(20_000);
    const timeToLive = { ttlMs: 3_000, maxAgeMs: 86_400_000 };
    const written = await cluster.run(
      client.send({ text: "v", precondition: { kind: "absent" }, timeToLive }),
    );
    if (written.kind === "failed") throw new Error(written.message);
    await cluster.advance(written.expiresAtMs! - first.core.clusterClock.nowMs() - 20);

    // The renewal is only on the second owner when the first one proposes the expiry, which only it stores.
    const delayed: Message[] = [];
    const resume = cluster.drop((message) => {
      const { from, to, endpoint } = message;
      if (from === second && endpoint === "replicate") return delayed.push(message) > 0;
      const isLost = endpoint === "conditional.accept.batch" || endpoint === "forward";
      return from === first && (isLost || (to === second && endpoint === "conditional.prepare.batch"));
    });
    const renewal = execute(second.core, { op: "renew", ...client.request(), ttlMs: 3_600_000 });
    await cluster.advance(30);
    const request = client.request();
    void execute(first.core, {
      op: "get",
      ...request,
      options: { ...request.options, timeoutMs: 100 },
      isConsistent: true,
    });
    const isProposed = () => client.stored().some(({ consensus }) => consensus?.proposal !== undefined);
    expect(await cluster.until(isProposed, 100)).to.equal(true);
    await cluster.partition(first);
    resume();
    for (const message of delayed) if (message.to === third) message.deliver();
    expect((await cluster.run(renewal)).kind).to.equal("renewed");

    await cluster.advance(20_000);
    expect(await countValues(second)).to.equal(1);
    await cluster.heal();
    await cluster.advance(15_000);
    expect(await countValues(first)).to.equal(1);
  });
});
