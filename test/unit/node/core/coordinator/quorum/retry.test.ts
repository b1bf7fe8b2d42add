import { expect } from "chai";
import type { Message, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient, NONE, type Write } from "../../../../../support/virtual/key-client.ts";

/**
 * The orders in which two attempts of one request can meet a later write, for every kind of write. Single sequences are
 * in test/scenarios/retries.txt, and retry.long.test.ts has them under load.
 */

const ALONE = { ...noOptions, w: 1 };

/** Has `node` store the write, and lose its connections before any other node does. */
async function strand(client: KeyClient, write: Write, node: TestNode): Promise<void> {
  const stop = client.cluster.drop(({ from, endpoint }) => from === node && endpoint === "replicate");
  expect(await client.write({ ...write, options: ALONE }, node)).to.equal("ok");
  await client.cluster.partition(node);
  stop();
}

/** Checks the first read after healing, before any repair, and what each owner has after the repair. */
async function expectEverywhere(client: KeyClient, values: readonly string[]): Promise<void> {
  expect(await client.values(), "the first read").to.deep.equal(values);
  await expectRepaired(client, values);
}

async function expectRepaired(client: KeyClient, values: readonly string[]): Promise<void> {
  await client.cluster.advance(30_000);
  await client.values();
  await client.cluster.settle();
  for (const owner of client.owners) expect((await client.get({ r: 1 }, owner)).values).to.deep.equal(values);
}

for (const bucket of ["carts", "sessions.lww"])
  describe(`a retry in the bucket ${bucket}`, () => {
    for (const [operation, text, hasContext, laterText] of [
      ["a plain put that is overwritten", "a", false, "b"],
      ["a plain put that is deleted", "a", false, undefined],
      ["a put with a context that is overwritten", "a", true, "b"],
      ["a put with a context that is deleted", "a", true, undefined],
      ["a plain delete that a put follows", undefined, false, "b"],
      ["a delete with a context that a put follows", undefined, true, "b"],
    ] as const)
      describe(`of ${operation}`, () => {
        const expected = laterText === undefined ? [] : [laterText];

        async function start(nodes = 3) {
          const client = await connect(bucket, nodes);
          await client.write({ text: "old" });
          const context = hasContext ? (await client.get()).context : undefined;
          const firstSentMs = Math.floor(client.owners[0].core.clusterClock.nowMs());
          const first = { text, context, requestId: "retried", firstSentMs };
          const replace = async (via = client.owners[0]): Promise<void> => {
            const seen = hasContext ? (await client.get({}, via)).context : undefined;
            expect(await client.write({ text: laterText, context: seen }, via)).to.equal("ok");
          };
          return { client, cluster: client.cluster, first, retry: { ...first, attempt: 2 }, replace };
        }

        it("changes nothing, on any node", async () => {
          const { client, cluster, first, replace } = await start(5);
          await client.write(first);
          await replace();
          for (const [i, node] of cluster.nodes.entries())
            expect(await client.write({ ...first, attempt: 2 + i }, node)).to.equal("ok");
          await expectEverywhere(client, expected);
        });

        it("changes nothing on an owner that was down during both writes", async () => {
          const { client, cluster, first, retry, replace } = await start();
          const stale = client.owners[2];
          stale.crash();
          await client.write(first);
          await replace();
          const stop = cluster.drop(
            ({ to, endpoint, isResponse }) =>
              to === stale && !isResponse && /replicate|handoff/.test(endpoint),
          );
          await stale.restart();
          expect(await client.write(retry, stale)).to.equal("ok");
          stop();
          await cluster.advance(2_000);
          await expectEverywhere(client, expected);
        });

        it("changes nothing if it reads one owner that has missed each write", async () => {
          const { client, cluster, first, retry, replace } = await start();
          const [coordinator, missesLater, missesFirst] = client.owners;
          let deaf = missesFirst;
          const stop = cluster.drop(
            ({ to, endpoint, isResponse }) =>
              !isResponse &&
              (/handoff/.test(endpoint) || to === (endpoint === "replicate" ? deaf : missesFirst)),
          );
          await client.write(first, coordinator);
          deaf = missesLater;
          await replace();
          coordinator.crash();
          stop();
          expect(await client.write(retry, missesLater)).to.equal("ok");
          await coordinator.restart();
          await expectEverywhere(client, expected);
        });

        it("is undone if an owner that has missed both writes executes it alone", async () => {
          const { client, cluster, first, retry, replace } = await start();
          await cluster.partition(client.owners[2]);
          await client.write(first);
          await replace();
          await client.write({ ...retry, options: { ...ALONE, r: 1 } }, client.owners[2]);
          await cluster.heal();
          await expectRepaired(client, expected);
        });

        it("is undone if fallback nodes hold it while the first attempt is replaced", async () => {
          const { client, cluster, first, retry, replace } = await start(5);
          for (const node of client.fallbacks) await cluster.partition(node, client.owners);
          await client.write(first);
          await client.write(retry, client.fallbacks[0]);
          await replace();
          await cluster.heal();
          await expectRepaired(client, expected);
        });

        it("is undone if an owner holds it while fallback nodes see the first attempt replaced", async () => {
          const { client, cluster, first, retry, replace } = await start(5);
          const [owner, isolated, down] = client.owners;
          await cluster.partition(isolated);
          down.crash();
          await client.write(first);
          await client.write({ ...retry, options: { ...ALONE, r: 1 } }, isolated);
          await replace();
          await owner.restart();
          await down.restart();
          await cluster.heal();
          await expectRepaired(client, expected);
        });

        it("keeps the first attempt from returning with the owner that crashed after storing it", async () => {
          const { client, cluster, first, retry, replace } = await start();
          await strand(client, first, client.owners[2]);
          client.owners[2].crash();
          await client.write(retry);
          await replace();
          await client.owners[2].restart();
          await cluster.heal();
          await expectEverywhere(client, expected);
        });

        it("keeps an earlier retry from returning", async () => {
          const { client, cluster, retry, replace } = await start();
          await strand(client, retry, client.owners[2]);
          await client.write({ ...retry, attempt: 3 });
          await replace();
          await cluster.heal();
          await expectEverywhere(client, expected);
        });

        it("keeps a first attempt that arrives after it from taking effect, on any node", async () => {
          const { client, cluster, first, retry, replace } = await start(5);
          await client.write(retry);
          await replace();
          for (const node of cluster.nodes) await client.write(first, node);
          await expectEverywhere(client, expected);
        });

        it("undoes a late first attempt on an owner that has missed everything", async () => {
          const { client, cluster, first, retry, replace } = await start();
          await cluster.partition(client.owners[2]);
          await client.write(retry);
          await replace();
          await client.write({ ...first, options: { ...ALONE, r: 1 } }, client.owners[2]);
          await cluster.heal();
          await expectEverywhere(client, expected);
        });
      });

    for (const seen of [0, 1])
      it(`and its first attempt are one value, which the context of attempt ${seen + 1} replaces`, async () => {
        const client = await connect(bucket);
        const { cluster, owners } = client;
        await cluster.partition(owners[1]);
        const contexts = [];
        const firstSentMs = owners[0].core.clusterClock.nowMs();
        for (const i of [0, 1]) {
          const attempt = { text: "a", requestId: "retried", attempt: i + 1, firstSentMs, options: ALONE };
          contexts.push((await cluster.run(client.send(attempt, owners[i]))).context);
        }
        await cluster.heal();
        await expectEverywhere(client, ["a"]);
        await client.write({ text: "b", context: contexts[seen] });
        await expectEverywhere(client, ["b"]);
      });

    it("is not acknowledged until W nodes have its first attempt", async () => {
      const client = await connect(bucket);
      const first = { text: "a", requestId: "retried", context: NONE };
      await strand(client, first, client.owners[0]);
      expect(await client.write({ ...first, attempt: 2 })).to.equal("quorum_unreachable");
    });
  });

describe("the attempts of a document's put", () => {
  it("keep an update that lands between them, if both have read before either was stored", async () => {
    const client = await connect("sessions.doc");
    const { cluster, owners } = client;
    const put = { text: '{"user":7}', requestId: "hedged", firstSentMs: owners[0].core.clusterClock.nowMs() };
    const releases = owners.map((node) => node.stallWriter());
    cluster.drop(
      ({ from, endpoint, isResponse }) => from === owners[2] && endpoint === "replicate" && !isResponse,
    );
    const first = client.send(put);
    await cluster.advance(4);
    void client.send({ ...put, attempt: 2 }, owners[2]);
    await cluster.advance(1);
    for (const release of releases) release();
    await cluster.run(first);
    expect(await client.update({ op: "increment", path: ["visits"], by: 1n })).to.equal("ok");
    expect(await client.values()).to.deep.equal(['{"user":7,"visits":1}']);
  });

  it("keep an update of its field, even if they meet after the log has dropped the first", async () => {
    const client = await connect("sessions.doc", 3, [], { maxLoggedRequests: 1 });
    const { cluster, owners } = client;
    await cluster.partition(owners[2]);
    const put = {
      text: '{"step":1}',
      requestId: "retried",
      firstSentMs: owners[0].core.clusterClock.nowMs(),
    };
    await client.write(put);
    await client.update({ op: "set", path: ["step"], value: "2" });
    const options = { ...client.request().options, r: 1, w: 1 };
    expect(await client.write({ ...put, attempt: 2, options }, owners[2])).to.equal("ok");
    await cluster.heal();
    expect(await client.values()).to.deep.equal(['{"step":2}']);
  });
});

describe("a retry whose read misses the first attempt that its coordinator has", () => {
  it("returns no context for a value that only its own read has seen", async () => {
    const client = await connect("carts", 5);
    const [a, b] = client.owners;
    const stop = client.cluster.drop(
      ({ from, to, endpoint }) => (from === a || to === a) && endpoint !== "forward",
    );
    const put = { text: "a", requestId: "retried", options: ALONE };
    await client.cluster.run(client.send({ ...put, options: { ...ALONE, r: 1 } }, a));
    await client.cluster.run(client.send({ text: "unseen", context: NONE }, b));
    const { context } = await client.cluster.run(client.send({ ...put, attempt: 2 }, client.fallbacks[0]));
    stop();
    expect(await client.values()).to.deep.equal(["a", "unseen"]);
    await client.write({ text: "next", context });
    expect(await client.values()).to.deep.equal(["next", "unseen"]);
  });

  it("returns no context that undoes a delete which only its own read has seen", async () => {
    const client = await connect("sessions.lww", 5);
    const { cluster, fallbacks } = client;
    const nowMs = (): number => Math.floor(client.owners[0].core.clusterClock.nowMs());
    /** Lets a node read the key for a write, and returns a function that delivers the write to its coordinator. */
    const prepare = async (write: Write, via: TestNode) => {
      let held: Message | undefined;
      const stop = cluster.drop((message) => {
        if (message.from === via && message.endpoint === "forward") held ??= message;
        return message === held;
      });
      const result = client.send(write, via);
      expect(await cluster.until(() => held !== undefined, 50)).to.equal(true);
      stop();
      return () => {
        held!.deliver();
        return cluster.run(result);
      };
    };
    const login = { text: "in", requestId: "retried", firstSentMs: nowMs() };
    const first = await prepare(login, fallbacks[0]!);
    await cluster.advance(3);
    await cluster.run(client.send({ firstSentMs: nowMs() }));
    const retry = await prepare({ ...login, attempt: 2 }, fallbacks[1]!);
    await first();
    const { context } = await retry();
    await cluster.settle();
    expect(await client.values()).to.deep.equal([]);
    await client.write({ text: "saved", context, firstSentMs: nowMs() });
    expect(await client.values()).to.deep.equal([]);
  });
});
