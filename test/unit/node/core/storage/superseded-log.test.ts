import { expect } from "chai";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "./memory-database.ts";
import { keyNamed, requestHashOf, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "./store-harness.ts";

describe("the log of replaced writes", () => {
  it("keeps every committed entry through failed commits", async () => {
    const data = new MemoryDatabase();
    const harness = new StoreHarness({ data });
    let seen = emptyVectorClock;
    async function put(id: string): Promise<void> {
      const { merged, durable } = harness.store.coordinate(
        writeOf("k", id, { seen, requestHash: requestHashOf(id) }),
      );
      const [stored, result] = [await harness.until(durable), await merged];
      if (stored.kind === "ok" && result.kind === "ok") seen = decodeRecord(result.record).vectorClock;
    }
    // More than fit in a page, so that one of the failed commits fills the tail.
    const ids = Array.from({ length: 200 }, (_, i) => `request ${i}`);
    for (const id of ids) {
      await put(id);
      data.failNext = { at: "commit", error: new DatabaseError("io_error", "the disk failed") };
      await put("failed");
    }
    await put("last");

    for (const id of ids) {
      const retry = { requestHash: requestHashOf(id), firstSentMs: 1 };
      const read = await harness.until(harness.store.read({ ...keyNamed("k"), want: "record", retry }));
      expect(read.kind === "found" && decodeRecord(read.record!).superseded, id).to.have.length(1);
    }
  });
});
