import { mock } from "node:test";
import { expect } from "chai";
import { encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { execute, userNamed } from "../../../../support/virtual/world/execute.ts";
import { set } from "../version/document-writes.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient, NONE } from "../../../../support/virtual/key-client.ts";

/** Requests that look cheap to admission control must not hold up the others. */

const KEYS = Array.from({ length: 8 }, (_, i) => encodeUtf8(`large${i}`));
const LARGE = JSON.stringify({ a: "x".repeat(2_000) });
const timeToLive = { ttlMs: 60_000, maxAgeMs: 600_000 };

type Send = (client: KeyClient, key: Uint8Array) => Promise<{ readonly kind: string }>;

const SMALL_WRITES: readonly (readonly [name: string, bucket: string, send: Send])[] = [
  ["puts", "values", (client, key) => client.send({ key, text: "1", context: NONE })],
  ["retries", "values", (client, key) => client.send({ key, text: LARGE, requestId: "fill", attempt: 2 })],
  [
    "renewals",
    "values",
    (client, key) => execute(client.owners[0].core, { op: "renew", ...client.request(), key, ttlMs: 90_000 }),
  ],
  [
    "updates",
    "carts.doc",
    (client, key) =>
      execute(client.owners[0].core, { op: "update", ...client.request(), key, operations: [set(["b"], 1)] }),
  ],
  [
    "conditional puts",
    "values",
    (client, key) => client.send({ key, text: "1", precondition: { kind: "present" } }),
  ],
];

describe("a request beside a burst", () => {
  for (const [name, bucket, send] of SMALL_WRITES)
    it(`of ${name} of large records succeeds while those wait for each other`, async () => {
      const client = await connect(bucket, 3, [], { maxLargeWriteBytes: 3_000 });
      const { cluster } = client;
      for (const key of KEYS) await client.write({ key, text: LARGE, requestId: "fill", timeToLive });
      const held: { readonly link: string; readonly deliver: () => void }[] = [];
      const stop = cluster.drop(({ endpoint, bytes, from, to, deliver }) => {
        const isHeld = endpoint === "replicate" && Buffer.from(bytes).includes("large");
        if (isHeld) held.push({ link: from.id + to.id, deliver });
        return isHeld;
      });
      const burst = Promise.all(KEYS.map((key) => send(client, key)));
      await cluster.advance(50);
      expect(await cluster.run(client.send({ text: "{}" }))).to.include({ kind: "written" });
      expect(held).to.have.length(new Set(held.map(({ link }) => link)).size).and.not.be.empty;
      stop();
      for (const { deliver } of held) deliver();
      expect((await cluster.run(burst)).filter(({ kind }) => kind === "failed")).to.deep.equal([]);
    });

  it("of gets of large records is read before most of them", async () => {
    const client = await connect("values", 3, [], { readCacheBytes: 0 });
    const [large, small] = [KEYS[0]!, client.name.key];
    await client.write({ key: large, text: "x".repeat(1_100_000) });
    await client.write({ text: "small" });
    const finished: Uint8Array[] = [];
    const get = async (key: Uint8Array): Promise<void> => {
      expect(await execute(client.owners[0].core, { op: "get", ...client.request(), key })).to.include({
        kind: "read",
      });
      finished.push(key);
    };
    await client.cluster.run(Promise.all([...Array<Uint8Array>(20).fill(large), small].map(get)));
    expect(finished.indexOf(small)).to.be.below(finished.length / 2);
  });

  it("of puts with w=1 reaches the peers that have not stored those yet", async () => {
    const client = await connect("values", 3, [], { maxCallsPerPeer: KEYS.length });
    const stop = client.cluster.drop(({ endpoint }) => endpoint === "replicate");
    const flood = KEYS.map((key) =>
      client.send({ key, text: "v", context: NONE, options: { ...noOptions, w: 1 } }),
    );
    await client.cluster.run(Promise.all(flood));
    await client.cluster.advance(10);
    stop();
    expect(await client.write({ text: "v", options: { ...noOptions, timeoutMs: 500 } })).to.equal("ok");
  });

  it("of range deletes finds about one delete in flight for each", async () => {
    const client = await connect("values");
    const { cluster, owners } = client;
    for (let i = 0; i < 16; i++)
      await client.write({ ...toStoredName({ ...client.name, sort: encodeUtf8(`${i}`) }), text: "v" });
    owners[0].stallWriter();
    for (let i = 0; i < 32; i++)
      void execute(
        owners[0].core,
        { op: "deleteRange", ...client.request(), limit: 16 },
        { principal: userNamed(`${i % 2}`) },
      );
    await cluster.advance(100);
    expect(owners[0].store.pending).to.be.within(32, 48);
  });
});

describe("a write of a large record", () => {
  it("reports its size to the node that has forwarded it", async () => {
    const client = await connect("values", 5);
    await client.write({ text: "x".repeat(200_000) });
    const via = client.fallbacks[0]!;
    const acquire = mock.method(via.core.admission, "acquire");
    await client.write({ text: "1", context: NONE }, via);
    expect(await acquire.mock.calls[0]!.result)
      .to.have.nested.property("trace.recordBytes")
      .above(200_000);
  });

  it("does not wait for one that needs a stalled peer", async () => {
    const client = await connect("values", 3, [], { maxLargeWriteBytes: 3_000 });
    const [a, b, stalled] = client.owners;
    stalled.stallWriter();
    const options = { ...noOptions, w: 3, timeoutMs: 10_000 };
    for (const via of [a, b]) void client.send({ key: KEYS[0]!, text: LARGE, context: NONE, options }, via);
    await client.cluster.advance(50);
    expect(await client.write({ text: LARGE, context: NONE })).to.equal("ok");
  });

  it("checks its condition against a majority, although a voter reconnects while it waits", async () => {
    const client = await connect("values", 3, [], { maxLargeWriteBytes: 3_000 });
    const { cluster } = client;
    const [stale, b, c] = client.owners;
    const precondition = { kind: "absent" } as const;
    cluster.drop(
      ({ to, isResponse, bytes }) => to === stale && !isResponse && Buffer.from(bytes).includes("xxx"),
    );
    await cluster.partition(stale);
    expect(await client.write({ text: LARGE, precondition }, b)).to.equal("ok");
    await cluster.heal();
    await cluster.advance(3_000);
    // A node's first promise needs its disk.
    await client.write({ key: KEYS[1]!, text: "v", precondition });

    const stop = cluster.drop(({ to, endpoint }) => to === c && endpoint === "conditional.prepare.batch");
    const resume = stale.stallWriter();
    void client.send({ key: KEYS[0]!, text: "y".repeat(2_500), context: NONE });
    await cluster.advance(5);
    const second = client.send({
      text: "second",
      precondition,
      options: { ...noOptions, timeoutMs: 20_000 },
    });
    await cluster.advance(30);
    await cluster.partition(stale, [b]);
    await cluster.heal();
    stop();
    resume();
    expect(await cluster.run(second)).to.include({ code: "precondition_failed" });
  });
});
