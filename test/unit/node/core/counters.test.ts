import { expect } from "chai";
import { encode } from "../../../../node/core/codec/codec.ts";
import { DotAllocator } from "../../../../node/core/coordinator/quorum/dot-allocator.ts";
import { counterOrigin } from "../../../../node/core/counters.ts";
import { FrameQueue, FrameReader } from "../../../../node/core/rpc/frames.ts";
import { RowTracker } from "../../../../node/core/storage/writer/row-tracker.ts";
import { dotCodec } from "../../../../node/core/version/codec.ts";
import { type ActorId, emptyVectorClock } from "../../../../node/core/version/vector-clock.ts";
import { KeyClient, startNodes } from "../../../support/virtual/key-client.ts";
import { RecordingSink } from "./rpc/recording-sink.ts";
import { countingRandom, keyNamed } from "../../../support/virtual/sample-writes.ts";

describe("counters that reach 2^32", () => {
  beforeEach(() => void (counterOrigin.value = 2 ** 32 - 3));
  afterEach(() => void (counterOrigin.value = 0));

  for (const [role, nodes] of [
    ["coordinates", 3],
    ["forwards", 4],
  ] as const)
    it(`let a node that ${role} puts go on with a new actor, and are no sign of data loss after a restart`, async () => {
      const cluster = await startNodes(nodes);
      const via = cluster.nodes[0]!;
      const clients = Array.from({ length: 30 }, (_, i) => new KeyClient(cluster, "carts", `k${i}`)).filter(
        ({ owners }) => owners.includes(via) === (role === "coordinates"),
      );
      for (const client of clients) expect(await client.write({ text: "1" }, via)).to.equal("ok");
      const actors = clients.map((client) => client.stored()[0]!.siblings[0]!.dot.actor.split("#")[0]);
      expect(new Set(actors).size).to.equal(2);
      await via.restart();
      await cluster.advance(2_000);
      expect(via.core.recovery.isRecovering).to.equal(false);
      for (const client of clients) expect(await client.values()).to.deep.equal(["1"]);
    });

  it("give a key with that many forwarded writes a new actor", () => {
    const dots = new DotAllocator(countingRandom());
    const { actor } = dots.next(emptyVectorClock);
    const nextAfter = (n: number) => dots.next({ ...emptyVectorClock, vector: [{ actor, n }] });
    dots.take({ actor, n: 2 ** 32 - 2 });
    expect(nextAfter(2 ** 32 - 2)).to.deep.equal({ actor, n: 2 ** 32 - 1 });
    expect(nextAfter(2 ** 32 - 1).actor).to.not.equal(actor);
  });

  it("are never encoded as a dot that cannot be decoded", () => {
    expect(() => encode(dotCodec, { actor: `00000000000000aa#${2 ** 32}` as ActorId, n: 1 })).to.throw(
      RangeError,
    );
  });

  it("never let tombstone GC take a row that was written for unchanged", () => {
    let writers = 0;
    const tracker = new RowTracker(() => `writer ${++writers}`);
    const { position } = keyNamed("k");
    const first = tracker.begin([position]);
    for (let round = 0; round < 5; round++) {
      tracker.changed(position);
      const latest = tracker.begin([position]);
      expect([first, latest].map((mark) => tracker.isUnchangedSince(position, mark))).to.deep.equal([
        false,
        true,
      ]);
    }
  });

  it("keep the fragments of large messages apart", () => {
    const maxBytes = 2 ** 24;
    const queue = new FrameQueue(
      {
        windowBytes: maxBytes,
        controlWindowBytes: maxBytes,
        maxMessageBytes: maxBytes,
      },
      (length) => new Uint8Array(length),
    );
    const sink = new RecordingSink();
    const reader = new FrameReader(sink, maxBytes);
    for (let i = 0; i < 6; i++) queue.offer(new Uint8Array(100_000).fill(i), i % 2 ? "bulk" : "foreground");
    for (let batch = queue.take(); batch.length > 0; batch = queue.take()) reader.push(Buffer.concat(batch));
    expect(new Set(sink.log()).size).to.equal(6);
  });
});
