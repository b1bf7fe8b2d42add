import { expect } from "chai";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import {
  type WriterReply,
  writerReplyShape,
  writesShape,
} from "../../../../../../node/core/storage/messages.ts";
import { GroupCommit } from "../../../../../../node/core/storage/writer/group-commit.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { PipePair } from "../pipe-pair.ts";
import { countingRandom, writeOf } from "../sample-writes.ts";

describe("GroupCommit: short puts to keys with long siblings", () => {
  it("end a batch at four mebibytes of rows, and the others are in the next one", () => {
    const pipe = new PipePair();
    const engine = new GroupCommit({
      data: new MemoryDatabase(),
      hints: new MemoryDatabase(),
      pipe: pipe.far,
      hash: md5Digester,
      random: countingRandom(),
      clock: { monotonicMs: () => 0, wallMs: () => 0 },
      limits: { maxSiblings: 100, maxRecordBytes: 1 << 20, maxHintBytes: 1 << 30 },
    });
    const replies: WriterReply[] = [];
    pipe.near.onMessage((message) => replies.push(decode(writerReplyShape, message)));
    const putToEach = (firstCall: number, more: object): void => {
      const commands = Array.from(
        { length: 8 },
        (_, key) => ({ kind: "coordinate", write: writeOf(`key-${key}`, "v", more) }) as const,
      );
      pipe.near.post(encode(writesShape, { firstCall, commands }));
      pipe.far.deliver();
      while (engine.apply()) engine.commit();
      pipe.near.deliver();
    };
    putToEach(0, { value: new Uint8Array(800_000), requestId: "1" });
    replies.length = 0;
    putToEach(8, { requestId: "2" });
    const batches = replies.flatMap((reply) => (reply.kind === "settled" ? [reply] : []));
    expect(batches.map(({ runs }) => runs.map(({ firstCall, count }) => [firstCall, count]))).to.deep.equal([
      [[8, 6]],
      [[14, 2]],
    ]);
    expect(batches[0]!.batch.bytes).to.equal(3 * batches[1]!.batch.bytes);
  });
});
