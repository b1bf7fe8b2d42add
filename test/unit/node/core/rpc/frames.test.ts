import { expect } from "chai";
import * as fc from "fast-check";
import { allocate, MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { InvariantViolation } from "../../../../../node/core/errors.ts";
import type { Priority } from "../../../../../node/core/ports/transport.ts";
import {
  FRAME,
  FrameFifo,
  FrameQueue,
  type FrameQueueLimits,
  FrameReader,
  linkFrame,
} from "../../../../../node/core/rpc/frames.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { goldenFiles } from "./golden-files.ts";
import { RecordingSink } from "./recording-sink.ts";

const LIMITS: FrameQueueLimits = {
  windowBytes: 1024 * 1024,
  controlWindowBytes: 1024 * 1024,
  maxMessageBytes: 64 * 1024 * 1024,
};

describe("frame queue", () => {
  it("adds four bytes to a small message", () => {
    const queue = newQueue();
    queue.offer(new Uint8Array(10), "foreground");
    expect(Buffer.concat(queue.take())).to.have.length(14);
  });

  it("coalesces the small messages of a batch into one buffer", () => {
    const queue = newQueue();
    for (let i = 0; i < 32; i++) queue.offer(new Uint8Array(1_024), "foreground");
    expect(queue.take()).to.have.length(1);
    expect(queue.take()).to.deep.equal([]);
  });

  it("does not copy large payloads", () => {
    const queue = newQueue();
    const large = new Uint8Array(20_000);
    queue.offer(large, "foreground");
    expect(queue.take()).to.include(large);
  });

  it("lets go of shared buffers once many messages are waiting", () => {
    const queue = newQueue();
    for (let i = 0; i < 100; i++) queue.offer(Uint8Array.of(0), "foreground");
    const pooled = allocate(1).fill(1);
    queue.offer(pooled, "foreground");
    pooled.fill(2);
    expect(drainToLog(queue).at(-1)).to.equal("foreground hex:01");
  });

  it("sends link frames first, then control messages, then foreground messages", () => {
    const queue = newQueue();
    queue.offer(Uint8Array.of(1), "foreground");
    queue.offer(Uint8Array.of(2), "control");
    queue.offerLinkFrame(linkFrame(FRAME.ping, Uint8Array.of(3)));
    expect(drainToLog(queue)).to.deep.equal(["ping hex:03", "control hex:02", "foreground hex:01"]);
  });

  it("delays a small message by at most one fragment of a large one", () => {
    const queue = newQueue();
    queue.offer(new Uint8Array(20_000_000), "foreground");
    expect(bytesOf(queue.take())).to.be.lessThan(66_000);
    queue.offer(Uint8Array.of(1), "foreground");
    const sink = new RecordingSink();
    const batch = Buffer.concat(queue.take());
    new FrameReader(sink, LIMITS.maxMessageBytes).push(batch.subarray(0, 5));
    expect(sink.log()).to.deep.equal(["foreground hex:01"]);
  });

  it("does not starve a large message with small ones", () => {
    const queue = newQueue();
    queue.offer(new Uint8Array(1_000_000), "foreground");
    const sink = new RecordingSink();
    const reader = new FrameReader(sink, LIMITS.maxMessageBytes);
    let batches = 0;
    while (!sink.messages.some((each) => each.bytes.length === 1_000_000)) {
      expect(++batches).to.be.lessThan(20);
      for (let i = 0; i < 200; i++) queue.offer(new Uint8Array(1_000), "foreground");
      for (const chunk of queue.take()) reader.push(chunk);
    }
  });

  it("interleaves large messages, so that a smaller one is not blocked by a larger one", () => {
    const queue = newQueue({ windowBytes: 64 * 1024 * 1024 });
    queue.offer(new Uint8Array(20_000_000), "foreground");
    queue.offer(new Uint8Array(200_000), "foreground");
    queue.offer(new Uint8Array(300_000), "control");
    const sink = new RecordingSink();
    drainInto(queue, sink);
    expect(sink.messages.map((each) => each.bytes.length)).to.deep.equal([300_000, 200_000, 20_000_000]);
  });

  it("never has more large messages in flight than the receiver allows", () => {
    const queue = newQueue({
      windowBytes: 64 * 1024 * 1024,
      controlWindowBytes: 64 * 1024 * 1024,
      maxMessageBytes: 4_000_000,
    });
    for (let i = 0; i < 40; i++)
      expect(queue.offer(new Uint8Array(700_000), i % 2 === 0 ? "bulk" : "control")).to.equal(true);
    const sink = new RecordingSink();
    drainInto(queue, sink, 4_000_000);
    expect(sink.messages).to.have.length(40);
    expect(queue.queuedBytes).to.equal(0);
  });

  it("rejects a message when the window of its class is full, independently of the other classes", () => {
    const queue = newQueue({ windowBytes: 100_000, controlWindowBytes: 1_000 });
    expect(queue.offer(new Uint8Array(60_000), "foreground")).to.equal(true);
    expect(queue.offer(new Uint8Array(60_000), "foreground")).to.equal(false);
    expect(queue.offer(new Uint8Array(90_000), "foreground")).to.equal(true);
    expect(queue.offer(new Uint8Array(70_000), "foreground")).to.equal(false);
    expect(queue.offer(new Uint8Array(900), "control")).to.equal(true);
    expect(queue.offer(new Uint8Array(900), "control")).to.equal(false);
    drainInto(queue, new RecordingSink());
    expect(queue.queuedBytes).to.equal(0);
    expect(queue.offer(new Uint8Array(60_000), "foreground")).to.equal(true);
  });

  it("accepts a message larger than its window if nothing else is queued, but none above the peer's limit", () => {
    const queue = newQueue({ windowBytes: 1_000, maxMessageBytes: 200_000 });
    expect(queue.offer(new Uint8Array(150_000), "bulk")).to.equal(true);
    expect(queue.offer(new Uint8Array(150_000), "bulk")).to.equal(false);
    expect(queue.offer(new Uint8Array(200_001), "control")).to.equal(false);
  });

  it("adds a per-message overhead when counting tiny messages", () => {
    const queue = newQueue({ windowBytes: 65_000 });
    let accepted = 0;
    while (queue.offer(Uint8Array.of(1), "foreground")) accepted++;
    expect(accepted).to.equal(1_000);
  });

  it("rejects an empty message", () => {
    expect(() => newQueue().offer(new Uint8Array(0), "foreground")).to.throw(InvariantViolation);
  });

  for (const { name, bytes, meaning } of goldenFiles<{ about: string; sent: [string, string][] }>("frames")) {
    if (meaning.sent === undefined) continue;
    it(`writes ${name}: ${meaning.about}`, () => {
      const queue = newQueue();
      for (const [priority, hex] of meaning.sent) {
        queue.offer(Uint8Array.from(Buffer.from(hex, "hex")), priority as "control" | "foreground" | "bulk");
      }
      expect(Buffer.concat(queue.take()).toString("hex")).to.equal(Buffer.from(bytes).toString("hex"));
    });
  }
});

function newQueue(limits: Partial<FrameQueueLimits> = {}): FrameQueue {
  return new FrameQueue({ ...LIMITS, ...limits }, (length) => new Uint8Array(length));
}

function bytesOf(chunks: readonly Uint8Array[]): number {
  return chunks.reduce((sum, chunk) => sum + chunk.length, 0);
}

function drainInto(queue: FrameQueue, sink: RecordingSink, maxMessageBytes = LIMITS.maxMessageBytes): void {
  const reader = new FrameReader(sink, maxMessageBytes);
  for (let batch = queue.take(); batch.length > 0; batch = queue.take()) {
    for (const chunk of batch) reader.push(chunk);
  }
}

function drainToLog(queue: FrameQueue): string[] {
  const sink = new RecordingSink();
  drainInto(queue, sink);
  return sink.log();
}

const LIMIT = 1_000_000;

describe("frame reader", () => {
  it("decodes the same messages however the stream is split into chunks", async () => {
    const priority = fc.constantFrom<Priority>("control", "foreground", "bulk");
    const size = fc.oneof(
      fc.integer({ min: 1, max: 40 }),
      fc.integer({ min: 65_530, max: 65_545 }),
      fc.constant(200_000),
    );
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(priority, size), { maxLength: 8 }),
        fc.array(fc.integer({ min: 1, max: 70_000 }), { minLength: 1, maxLength: 20 }),
        (messages, chunkSizes) => {
          const stream = streamOf(
            messages.map(([each, length], i) => [each, new Uint8Array(length).fill(i + 1)]),
          );
          const unsplit = new RecordingSink();
          new FrameReader(unsplit, LIMIT).push(stream);
          expect(unsplit.messages).to.have.length(messages.length);
          const split = new RecordingSink();
          const reader = new FrameReader(split, LIMIT);
          for (let at = 0, i = 0; at < stream.length; i++) {
            const length = chunkSizes[i % chunkSizes.length]!;
            reader.push(stream.slice(at, at + length));
            at += length;
          }
          expect(split.log()).to.deep.equal(unsplit.log());
        },
      ),
      { numRuns: scaled(20) },
    );
  });

  it("decodes a stream that arrives one byte at a time", () => {
    const stream = Buffer.concat([
      linkFrame(FRAME.ping, Uint8Array.of(1)),
      streamOf([["foreground", Uint8Array.of(1, 2, 3)]]),
      linkFrame(FRAME.closing, Uint8Array.of(0x62, 0x79, 0x65)),
    ]);
    const sink = new RecordingSink();
    const reader = new FrameReader(sink, LIMIT);
    for (const byte of stream) reader.push(Uint8Array.of(byte));
    expect(sink.log()).to.deep.equal(["ping hex:01", "foreground hex:010203", "closing bye"]);
  });

  it("delivers a small message as a view of the chunk, without copying", () => {
    const sink = new RecordingSink();
    const chunk = streamOf([["foreground", Uint8Array.of(1, 2, 3)]]);
    new FrameReader(sink, LIMIT).push(chunk);
    expect(sink.messages[0]?.bytes.buffer).to.equal(chunk.buffer);
  });

  it("rejects frames that violate the format or a limit", () => {
    for (const [hex, error] of [
      ["02000000", "empty frame"],
      ["02010001", "frame too large: 65537 bytes"],
      ["04000001ff", "unknown frame type 0x4"],
      ["00000001ff", "unknown frame type 0x0"],
      ["31000001ff", "unknown frame type 0x31"],
      ["120000080000000100000009", "first fragment has no data"],
      ["1200000900000001000f4241ff", "message of 1000001 bytes exceeds the limit of 1000000"],
      ["120000090000000100000000ff", "message 1 exceeds its declared length"],
      ["120000090000000100000009ff120000090000000100000009ff", "duplicate first fragment of message 1"],
      ["120000090000000100000002ff2200000600000001ffff", "message 1 exceeds its declared length"],
      ["2200000400000001", "fragment has no data"],
      ["2200000500000001ff", "fragment of unknown message 1"],
      ["4100004100".repeat(65), "ping payload too large: 65 bytes"],
      ["43000001ff", "text is not valid UTF-8"],
    ] as const) {
      const reader = new FrameReader(new RecordingSink(), LIMIT);
      expect(() => reader.push(Buffer.from(hex, "hex")), hex).to.throw(MalformedBytes, error);
    }
  });

  it("limits both the number and the total size of incomplete messages", () => {
    const first = (number: number, total: number): Uint8Array => {
      const payload = Buffer.alloc(9);
      payload.writeUInt32BE(number, 0);
      payload.writeUInt32BE(total, 4);
      return linkFrame(FRAME.first | 2, payload);
    };
    const many = new FrameReader(new RecordingSink(), LIMIT);
    for (let i = 0; i < 16; i++) many.push(first(i, 1_000));
    expect(() => many.push(first(16, 1_000))).to.throw(MalformedBytes, "too many partial messages");
    const large = new FrameReader(new RecordingSink(), LIMIT);
    large.push(first(1, 600_000));
    expect(() => large.push(first(2, 600_000))).to.throw(MalformedBytes, "exceeds the limit");
  });

  it("skips frame types of 0x80 and above, which a later release may send", () => {
    const sink = new RecordingSink();
    new FrameReader(sink, LIMIT).push(Buffer.from("80000002ffff0200000107", "hex"));
    expect(sink.log()).to.deep.equal(["foreground hex:07"]);
  });

  it("delivers nothing after it is stopped, not even the rest of the chunk", () => {
    const sink = new RecordingSink();
    const reader: FrameReader = new FrameReader(sink, LIMIT);
    sink.onMessage = () => reader.stop();
    reader.push(
      streamOf([
        ["foreground", Uint8Array.of(1)],
        ["foreground", Uint8Array.of(2)],
      ]),
    );
    reader.push(streamOf([["foreground", Uint8Array.of(3)]]));
    expect(sink.log()).to.deep.equal(["foreground hex:01"]);
  });

  for (const { name, bytes, meaning } of goldenFiles<{ about: string; received: string[] }>("frames")) {
    it(`reads ${name}: ${meaning.about}`, () => {
      const sink = new RecordingSink();
      new FrameReader(sink, LIMIT).push(bytes);
      expect(sink.log()).to.deep.equal(meaning.received);
    });
  }
});

/**
 * Returns the stream that a frame queue produces if all these messages are queued before the first is sent.
 */
function streamOf(messages: readonly (readonly [Priority, Uint8Array])[]): Uint8Array {
  const limits = { windowBytes: 1e9, controlWindowBytes: 1e9, maxMessageBytes: LIMIT };
  const queue = new FrameQueue(limits, (length) => new Uint8Array(length));
  for (const [priority, bytes] of messages) queue.offer(bytes, priority);
  const chunks: Uint8Array[] = [];
  for (let batch = queue.take(); batch.length > 0; batch = queue.take()) chunks.push(...batch);
  return new Uint8Array(Buffer.concat(chunks));
}

describe("FrameFifo", () => {
  it("behaves like an array with push and shift, at any length", async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: -3_000, max: 3_000 }), { maxLength: 20 }), (steps) => {
        const fifo = new FrameFifo<number>();
        const model: number[] = [];
        let next = 0;
        for (const step of steps) {
          for (let i = 0; i < step; i++) {
            fifo.push(++next);
            model.push(next);
          }
          let same = true;
          for (let i = 0; i > step; i--) same &&= fifo.shift() === model.shift();
          expect(same).to.equal(true);
          expect(fifo.length).to.equal(model.length);
          expect(fifo.peek()).to.equal(model[0]);
        }
      }),
      { numRuns: scaled(30) },
    );
  });
});
