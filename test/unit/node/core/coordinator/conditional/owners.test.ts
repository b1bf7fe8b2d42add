import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import type { TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { ABSENT, type Client, connect, INCR, PRESENT, REDIS, SIBLINGS } from "./key-client.ts";

const THREE_NODES = makeRing({ members: makeMembers(3), partitions: 8 });

async function increment(client: Client, via: TestNode) {
  return Number(decodeUtf8((await client.apply(INCR, via)).after!.value));
}

function observeCalls(client: Client) {
  const calls: string[] = [];
  client.cluster.observe(({ endpoint, isResponse }) => {
    if (!isResponse && /^(conditional|forward)/.test(endpoint)) calls.push(endpoint);
  });
  return calls;
}

describe("the owners of a conditional request", () => {
  it("propose what they receive, and leave a key to its first owner while it is busy", async () => {
    const client = await connect(REDIS, {}, THREE_NODES);
    const [, second] = client.owners;
    const calls = observeCalls(client);
    const forwardsOf = async (count: number) => {
      calls.length = 0;
      await client.cluster.run(Promise.all(Array.from({ length: count }, () => increment(client, second))));
      return calls.filter((endpoint) => endpoint === "forward").length;
    };
    expect(await forwardsOf(1)).to.equal(0);
    expect(await forwardsOf(3)).to.be.at.least(2);
    for (let i = 0; i < 5; i++) {
      await client.cluster.advance(400);
      expect(await forwardsOf(1)).to.equal(1);
    }
    await client.cluster.advance(1_500);
    expect(await forwardsOf(1)).to.equal(0);
  });

  it("share the messages of different keys", async () => {
    const client = await connect(SIBLINGS, {}, THREE_NODES);
    const putAll = () =>
      client.cluster.run(
        Promise.all(
          ["a", "b", "c", "d", "e"].map((key) =>
            client.startPut(key, { key: encodeUtf8(key), precondition: ABSENT }),
          ),
        ),
      );
    const calls = observeCalls(client);
    expect((await putAll()).map(({ kind }) => kind)).to.deep.equal(Array(5).fill("written"));
    expect(calls.filter((endpoint) => endpoint.includes("prepare")).length).to.be.within(1, 2);
  });

  it("send their record only to a proposer that has another", async () => {
    const client = await connect(SIBLINGS, {}, THREE_NODES);
    const [first, second] = client.owners;
    const [a, b] = ["a".repeat(5_000), "b".repeat(5_000)];
    let largestVote = 0;
    client.cluster.observe(({ endpoint, isResponse, bytes }) => {
      if (isResponse && endpoint === "conditional.prepare.batch")
        largestVote = Math.max(largestVote, bytes.length);
    });
    await client.put(a, { precondition: ABSENT }, first);
    await client.cluster.settle();
    expect((await client.get(true, second)).text).to.equal(a);
    expect(largestVote).to.be.within(1, 200);

    const stop = client.cluster.drop(
      ({ to, endpoint }) => to === second && /^(conditional|replicate)/.test(endpoint),
    );
    expect(await client.put(b, { precondition: PRESENT }, first)).to.equal("ok");
    stop();
    // The first owner's ballot may outbid this one, and the request must stay on the owner that is behind.
    client.cluster.drop(({ from, endpoint }) => from === second && endpoint === "forward");
    await client.cluster.advance(2_000);
    expect((await client.get(true, second)).text).to.equal(b);
    expect(largestVote).to.be.above(5_000);
  });

  for (const fate of ["committed", "defeated"])
    it(`count once what another has ${fate}, even after the log has dropped it`, async () => {
      const client = await connect(REDIS, { maxLoggedRequests: 1 }, THREE_NODES);
      const [first, second, third] = client.owners;
      const release = client.hold(
        ({ from, endpoint, isResponse }) =>
          from === second && endpoint === "conditional.accept.batch" && !isResponse,
      );
      const outOfTurn = increment(client, second);
      await client.cluster.until(() => client.recordOn(second)?.consensus?.proposal !== undefined, 100);
      const unasked = fate === "committed" ? third : second;
      const stop = client.cluster.drop(
        ({ from, to, isResponse }) => from === first && to === unasked && !isResponse,
      );
      const counts = [];
      while (counts.length < 3) counts.push(await client.cluster.run(increment(client, first)));
      stop();
      release();
      counts.push(await client.cluster.run(outOfTurn));
      expect(counts).to.deep.equal(fate === "committed" ? [2, 3, 4, 1] : [1, 2, 3, 4]);
      expect((await client.get(true)).text).to.equal("4");
    });

  it("fail no request when a key becomes busy on all of them at once", async () => {
    const client = await connect(REDIS, { maxLoggedRequests: 4 }, THREE_NODES);
    const [first, second, third] = client.owners;
    const count = async (via: TestNode) => {
      const counts = [];
      while (counts.length < 10) counts.push(await increment(client, via));
      return counts;
    };
    const callers = [second, third, ...Array<TestNode>(20).fill(first)];
    const counts = (await client.cluster.run(Promise.all(callers.map((via) => count(via))))).flat();
    expect(counts.sort((a, b) => a - b)).to.deep.equal(Array.from({ length: 220 }, (_, i) => i + 1));
  });
});
