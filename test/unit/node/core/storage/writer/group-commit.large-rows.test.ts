import { expect } from "chai";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import {
  type WriterResponse,
  writerResponseCodec,
  writesCodec,
} from "../../../../../../node/core/storage/messages.ts";
import { GroupCommit } from "../../../../../../node/core/storage/writer/group-commit.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { PipePair } from "../pipe-pair.ts";
import { countingRandom, writeOf } from "../../../../../support/virtual/sample-writes.ts";

describe("GroupCommit: small puts to keys with large siblings", () => {
  /** Returns the batches of eight small puts to keys with 800 KB each. */
  function putBesideLargeSiblings(monotonicMs: () => number) {
    const pipe = new PipePair();
    const engine = new GroupCommit({
      data: new MemoryDatabase(),
      hints: new MemoryDatabase(),
      pipe: pipe.worker,
      hash: md5Digester,
      random: countingRandom(),
      clock: { monotonicMs, wallMs: () => 0 },
      limits: { maxSiblings: 100, maxRecordBytes: 1 << 20, maxHintBytes: 1 << 30 },
    });
    const responses: WriterResponse[] = [];
    pipe.main.onMessage((message) => responses.push(decode(writerResponseCodec, message)));
    const putToEach = (firstCall: number, overrides: object): void => {
      const commands = Array.from(
        { length: 8 },
        (_, key) => ({ kind: "coordinate", write: writeOf(`key-${key}`, "v", overrides) }) as const,
      );
      pipe.main.post(encode(writesCodec, { firstCall, commands }));
      pipe.worker.deliver();
      while (engine.apply()) engine.commit();
      pipe.main.deliver();
    };
    putToEach(0, { value: new Uint8Array(800_000) });
    responses.length = 0;
    putToEach(8, {});
    return responses.flatMap((response) => (response.kind === "settled" ? [response] : []));
  }

  it("end a batch that takes long, but not before its first write", () => {
    let nowMs = 0;
    const batches = putBesideLargeSiblings(() => (nowMs += 1_000));
    expect(batches.map(({ batch }) => batch.writes)).to.deep.equal([1, 1, 1, 1, 1, 1, 1, 1]);
  });

  it("end a batch at 4 MiB of rows, and defer the rest to the next batch", () => {
    const batches = putBesideLargeSiblings(() => 0);
    expect(batches.map(({ runs }) => runs.map(({ firstCall, count }) => [firstCall, count]))).to.deep.equal([
      [[8, 6]],
      [[14, 2]],
    ]);
    expect(batches[0]!.batch.bytes).to.equal(3 * batches[1]!.batch.bytes);
  });
});
