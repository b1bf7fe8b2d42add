import { expect } from "chai";
import { encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import type { ClusterOptions, Message, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { type Change, connect, KeyClient, NONE } from "../../../../../support/virtual/key-client.ts";
import { increment, remove, set, take } from "../document-writes.ts";

const [VALUES, LAST_WRITE_WINS, DOCUMENTS] = ["values", "values.lww", "values.doc"];

/** A test on five healthy nodes, so that some requests are forwarded. */
function withKey(bucket: string, test: (key: KeyClient) => Promise<void>, tasks?: ClusterOptions["tasks"]) {
  return async (): Promise<void> => {
    const key = await connect(bucket, 5, tasks);
    await key.cluster.run(test(key));
  };
}

async function repeat(times: number, action: (i: number) => Promise<unknown>): Promise<void> {
  for (let i = 0; i < times; i++) await action(i);
}

const anyNode = ({ cluster }: KeyClient): TestNode => cluster.random.pick(cluster.nodes);
const now = ({ owners }: KeyClient): number => owners[0].core.clusterClock.nowMs();

/** Sends a write that must succeed, and returns its context. */
async function write(key: KeyClient, change: Change, node = anyNode(key)): Promise<Uint8Array | undefined> {
  const result = await key.change({ firstSentMs: now(key), ...change }, node);
  if (result.kind === "failed") throw new Error(result.message);
  return "context" in result ? result.context : undefined;
}

async function read(key: KeyClient, quorum = {}): Promise<unknown[]> {
  return (await key.read(quorum, anyNode(key))).values.map((text): unknown => JSON.parse(text));
}

const count = (): Change => ({ operations: [increment(["n"])] });

describe("the size of a record", () => {
  it(
    "has at most one actor for each node after plain puts that were forwarded and retried",
    withKey(VALUES, async (key) => {
      await repeat(100, (i) => write(key, { text: String(i), attempt: 1 + (i % 2) }));
      expect(key.clockEntries()).to.be.within(1, 5);
    }),
  );

  it(
    "has at most one actor for each owner after bursts of updates",
    withKey(DOCUMENTS, async (key) => {
      await repeat(10, () => Promise.all(Array.from({ length: 20 }, () => write(key, count()))));
      expect(await read(key)).to.deep.equal([{ n: 200 }]);
      expect(key.clockEntries()).to.be.within(1, 3);
    }),
  );

  it(
    "has one set of cells after many large puts of a document that were retried",
    withKey(DOCUMENTS, async (key) => {
      const put = Object.fromEntries(Array.from({ length: 300 }, (_, i) => [i, i]));
      await repeat(10, () => write(key, { text: JSON.stringify(put), attempt: 2 }));
      expect(Math.max(...key.stored().map(({ document }) => document!.cells.length))).to.equal(300);
    }),
  );

  it(
    "does not reach the sibling limit through tombstones",
    withKey(VALUES, async (key) => {
      await repeat(101, async (i) =>
        write(key, { context: await write(key, { text: String(i), context: NONE }) }),
      );
      await write(key, { text: "101", context: NONE });
      expect(await read(key)).to.deep.equal([101]);
    }),
  );

  it(
    "drops to nothing once the key reads as missing",
    withKey(
      LAST_WRITE_WINS,
      async (session) => {
        const context = await write(session, { text: "7" });
        await write(session, {});
        await write(session, { text: "7", context });
        const histories: Change[][] = [
          [count(), {}],
          [count(), { operations: [remove(["n"])] }],
          [{ ...count(), timeToLive: { ttlMs: 1_000 } }],
          [count(), { text: '{"n":1}', timeToLive: { ttlMs: 1_000 } }],
        ];
        const keys = [session];
        for (const [i, requests] of histories.entries()) {
          keys.push(new KeyClient(session.cluster, DOCUMENTS, String(i)));
          for (const request of requests) await write(keys.at(-1)!, request);
        }
        const isStored = (): boolean[] => keys.map((key) => key.stored().length > 0);
        expect(isStored()).not.to.include(false);
        await session.sleep(900_000);
        expect(isStored()).to.deep.equal(keys.map(() => false));
      },
      ["tombstoneGc"],
    ),
  );
});

describe("a request that is executed late", () => {
  it(
    "does not bring back a put that has failed over from a stalled owner",
    withKey(VALUES, async (key) => {
      const { cluster } = key;
      await write(key, { text: "-1" });
      await key.sleep(50);
      const forwarder = cluster.nodes.find(({ disk }) => disk.data.rows.size === 0)!;
      const held: Message[] = [];
      let stalled: TestNode | undefined;
      const undo = cluster.drop((message) => {
        if (message.endpoint === "forward") stalled ??= message.to;
        return message.from === stalled && held.push(message) > 0;
      });
      await repeat(30, (i) => write(key, { text: String(i) }, forwarder));
      undo();
      expect(held.map(({ endpoint }) => endpoint)).to.include("replicate");
      for (const { deliver } of held) deliver();
      await key.sleep(5_000);
      expect(await read(key, { r: 3 })).to.deep.equal([29]);
    }),
  );

  it(
    "is refused if it retries an update that the document has forgotten",
    withKey(DOCUMENTS, async (key) => {
      const mine = { ...count(), requestId: "mine", firstSentMs: now(key) };
      await write(key, mine);
      await repeat(200, () => write(key, count()));
      expect(await key.change({ ...mine, attempt: 2 })).to.include({ code: "outcome_unknown" });
      expect(await read(key)).to.deep.equal([{ n: 201 }]);
    }),
  );
});

describe("a removal that races with other requests", () => {
  it(
    "spares what a checkout has not charged for",
    withKey(DOCUMENTS, async (key) => {
      await repeat(40, (i) =>
        write(key, { operations: [increment(["milk"], i < 21 ? 1n : -1n), set(["tea"], 3)] }),
      );
      expect(await read(key)).to.deep.equal([{ milk: 2, tea: 3 }]);
      await write(key, { operations: [increment(["milk"], 5n)] });
      const checkout = { operations: [take(["milk"], 2n), take(["tea"], 3n)] };
      await Promise.all([write(key, checkout), write(key, { operations: [increment(["milk"])] })]);
      expect(await read(key)).to.deep.equal([{ milk: 6 }]);
    }),
  );

  for (const bucket of [LAST_WRITE_WINS, DOCUMENTS])
    it(
      `ends a busy session in ${bucket} with a range delete`,
      withKey(bucket, ({ cluster }) =>
        repeat(20, async (user) => {
          const session = new KeyClient(cluster, bucket, String(user), encodeUtf8("phone"));
          await write(session, {
            text: JSON.stringify({ user }),
            timeToLive: { ttlMs: 1_800_000, maxAgeMs: 43_200_000 },
          });
          const visit = async (): Promise<unknown> => {
            const node = anyNode(session);
            if (bucket === DOCUMENTS)
              return session.change({ ...count(), ifExists: true, timeToLive: { ttlMs: 1_800_000 } }, node);
            const { values, context } = await session.read({}, anyNode(session));
            return values[0] && session.send({ text: values[0], context }, node);
          };
          const logOut = async (): Promise<unknown> => {
            await session.sleep(user / 2);
            const collection = { bucket: encodeUtf8(bucket), key: encodeUtf8(String(user)) };
            return execute(anyNode(session).core, {
              op: "deleteRange",
              ...session.request(),
              ...collection,
              limit: 100,
            });
          };
          await Promise.all([repeat(8, visit), repeat(8, visit), logOut()]);
          expect(await read(session), "the session after its logout").to.deep.equal([]);
        }),
      ),
    );
});
