import { expect } from "chai";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import { writerResponseCodec, writesCodec } from "../../../../../../node/core/storage/messages.ts";
import { GroupCommit } from "../../../../../../node/core/storage/writer/group-commit.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { PipePair } from "../pipe-pair.ts";
import { countingRandom, writeOf } from "../../../../../support/virtual/sample-writes.ts";

describe("GroupCommit: writes with a start deadline", () => {
  it("starts no write after its deadline, even if the deadline passed while the transaction was opening", () => {
    let nowMs = 1;
    class SlowDatabase extends MemoryDatabase {
      override begin(): void {
        super.begin();
        nowMs = 150;
      }
    }
    const [pipe, data] = [new PipePair(), new SlowDatabase()];
    const engine = new GroupCommit({
      data,
      hints: new MemoryDatabase(),
      pipe: pipe.worker,
      hash: md5Digester,
      random: countingRandom(),
      clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
      limits: { maxSiblings: 100, maxRecordBytes: 1 << 20, maxHintBytes: 1 << 30 },
    });
    const codes: string[] = [];
    pipe.main.onMessage((message) => {
      const response = decode(writerResponseCodec, message);
      if (response.kind === "merged")
        codes.push(
          ...response.merged.map(({ result }) => (result.kind === "failed" ? result.code : result.kind)),
        );
    });
    nowMs = 1;
    const writes = [
      writeOf("a", "late", { startDeadlineMs: 149 }),
      writeOf("b", "in time", { startDeadlineMs: 150 }),
      writeOf("c", "from a local client"),
    ].map((write) => ({ kind: "coordinate", write }) as const);
    pipe.main.post(encode(writesCodec, { firstCall: 0, commands: writes }));
    pipe.worker.deliver();
    while (engine.apply()) engine.commit();
    pipe.main.deliver();
    expect(codes).to.deep.equal(["deadline_exceeded", "ok", "ok"]);
    expect(data.count()).to.equal(2);
  });
});
