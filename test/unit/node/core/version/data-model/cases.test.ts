import { expect } from "chai";
import { encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import { execute } from "../../../../../simulator/world/execute.ts";
import type { ClusterOptions, Message, TestNode } from "../../cluster-harness.ts";
import { increment, remove, set, take } from "../document-writes.ts";
import {
  DEFAULT_OPTIONS,
  DOCUMENTS,
  LAST_WRITE_WINS,
  NONE,
  type Request,
  startNodes,
  TestKey,
  VALUES,
} from "./test-key.ts";

/** A test on five healthy nodes, so that some requests are forwarded. */
function withKey(bucket: string, test: (key: TestKey) => Promise<void>, tasks?: ClusterOptions["tasks"]) {
  return async (): Promise<void> => {
    const cluster = await startNodes(5, tasks);
    await cluster.run(test(new TestKey(cluster, bucket, 1)));
  };
}

async function repeat(times: number, action: (i: number) => Promise<unknown>): Promise<void> {
  for (let i = 0; i < times; i++) await action(i);
}

/** Sends a write that must succeed, and returns its context. */
async function write(key: TestKey, request: Request, node?: TestNode): Promise<Uint8Array | undefined> {
  const result = await key.send(request, node);
  if (result.kind === "failed") key.fail(result.message);
  return "context" in result ? result.context : undefined;
}

/** The most entries that the vector clock of any copy has. */
function clockEntries(key: TestKey): number {
  const clocks = key.storedRecords().map(({ vectorClock }) => vectorClock);
  return Math.max(
    ...clocks.map(({ vector, dotCloud }) => vector.size + [...dotCloud.values()].flat().length),
  );
}

const count = (): Request => ({ update: [increment(["n"])] });

describe("the size of a record", () => {
  it(
    "has at most one actor for each node after plain puts that were forwarded and retried",
    withKey(VALUES, async (key) => {
      await repeat(100, (i) => write(key, { put: { i }, attempts: i % 2 }));
      expect(clockEntries(key)).to.be.within(1, 5);
    }),
  );

  it(
    "has at most one actor for each owner after bursts of updates",
    withKey(DOCUMENTS, async (key) => {
      await repeat(10, () => Promise.all(Array.from({ length: 20 }, () => write(key, count()))));
      expect((await key.get()).values).to.deep.equal([{ n: 200 }]);
      expect(clockEntries(key)).to.be.within(1, 3);
    }),
  );

  it(
    "has one set of cells after many large puts of a document that were retried",
    withKey(DOCUMENTS, async (key) => {
      const put = Object.fromEntries(Array.from({ length: 300 }, (_, i) => [i, i]));
      await repeat(10, () => write(key, { put, attempts: 1 }));
      expect(Math.max(...key.storedRecords().map(({ document }) => document!.cells.length))).to.equal(300);
    }),
  );

  it(
    "does not reach the sibling limit through tombstones",
    withKey(VALUES, async (key) => {
      await repeat(101, async (i) =>
        write(key, { context: await write(key, { put: { i }, context: NONE }) }),
      );
      await write(key, { put: { last: 1 }, context: NONE });
      expect((await key.get()).values).to.deep.equal([{ last: 1 }]);
    }),
  );

  it(
    "drops to nothing once the key reads as missing",
    withKey(
      LAST_WRITE_WINS,
      async (session) => {
        const context = await write(session, { put: { user: 7 } });
        await write(session, {});
        await write(session, { put: { user: 7 }, context });
        const histories: Request[][] = [
          [count(), {}],
          [count(), { update: [remove(["n"])] }],
          [{ ...count(), ttlMs: 1_000 }],
          [count(), { put: { n: 1 }, ttlMs: 1_000 }],
        ];
        const keys = [session];
        for (const [i, requests] of histories.entries()) {
          keys.push(new TestKey(session.cluster, DOCUMENTS, i));
          for (const request of requests) await write(keys.at(-1)!, request);
        }
        const isStored = (): boolean[] => keys.map((key) => key.storedRecords().length > 0);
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
      await write(key, { put: { i: -1 } });
      await key.sleep(50);
      const forwarder = cluster.nodes.find(({ disk }) => disk.data.rows.size === 0)!;
      const held: Message[] = [];
      let stalled: TestNode | undefined;
      const undo = cluster.drop((message) => {
        if (message.endpoint === "forward") stalled ??= message.to;
        return message.from === stalled && held.push(message) > 0;
      });
      await repeat(30, (i) => write(key, { put: { i } }, forwarder));
      undo();
      expect(held.map(({ endpoint }) => endpoint)).to.include("replicate");
      for (const { deliver } of held) deliver();
      await key.sleep(5_000);
      expect((await key.get(forwarder, { r: 3 })).values).to.deep.equal([{ i: 29 }]);
    }),
  );

  it(
    "is refused if it retries an update that the document has forgotten",
    withKey(DOCUMENTS, async (key) => {
      const mine = count();
      await write(key, mine);
      await repeat(200, () => write(key, count()));
      expect(await key.send(mine)).to.include({ code: "outcome_unknown" });
      expect((await key.get()).values).to.deep.equal([{ n: 201 }]);
    }),
  );
});

describe("a removal that races with other requests", () => {
  it(
    "spares what a checkout has not charged for",
    withKey(DOCUMENTS, async (key) => {
      await repeat(40, (i) =>
        write(key, { update: [increment(["milk"], i < 21 ? 1n : -1n), set(["tea"], 3)] }),
      );
      expect((await key.get()).values).to.deep.equal([{ milk: 2, tea: 3 }]);
      await write(key, { update: [increment(["milk"], 5n)] });
      const checkout = { update: [take(["milk"], 2n), take(["tea"], 3n)] };
      await Promise.all([write(key, checkout), write(key, { update: [increment(["milk"])] })]);
      expect((await key.get()).values).to.deep.equal([{ milk: 6 }]);
    }),
  );

  for (const bucket of [LAST_WRITE_WINS, DOCUMENTS])
    it(
      `ends a busy session in ${bucket} with a range delete`,
      withKey(bucket, ({ cluster }) =>
        repeat(20, async (user) => {
          const session = new TestKey(cluster, bucket, user, encodeUtf8("phone"));
          await write(session, { put: { user }, ttlMs: 1_800_000, maxAgeMs: 43_200_000 });
          const visit = async (): Promise<unknown> => {
            if (bucket === DOCUMENTS) return session.send({ ...count(), ifExists: true, ttlMs: 1_800_000 });
            const {
              values: [put],
              context,
            } = await session.get();
            return put && session.send({ put, context });
          };
          const logOut = async (): Promise<unknown> => {
            await session.sleep(user / 2);
            const collection = { bucket: encodeUtf8(bucket), key: encodeUtf8(String(user)) };
            return execute(session.pick(cluster.nodes).core, {
              op: "deleteRange",
              ...collection,
              requestId: "logout",
              options: DEFAULT_OPTIONS,
              limit: 100,
            });
          };
          await Promise.all([repeat(8, visit), repeat(8, visit), logOut()]);
          if ((await session.get()).values.length > 0) session.fail("the session has survived its logout");
        }),
      ),
    );
});
