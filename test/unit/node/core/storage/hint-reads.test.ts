import { expect } from "chai";
import { MemoryDatabase } from "./memory-database.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "./store-harness.ts";

describe("a get on a fallback node", () => {
  const query = { ...keyNamed("k"), want: "record" } as const;

  it("finds the node's first hint as soon as that is acknowledged, and after a restart", async () => {
    const databases = { data: new MemoryDatabase(), hints: new MemoryDatabase() };
    const first = new StoreHarness(databases);
    const { durable } = first.store.coordinate(writeOf("k", "a", { hintFor: [OWNER_A] }));
    expect(await first.until(durable.then(() => first.store.read(query)))).to.include({ kind: "found" });
    const second = new StoreHarness(databases);
    expect(await second.until(second.store.read(query))).to.include({ kind: "found" });
  });

  it("does not open hints.db while that is empty", async () => {
    const hints = new MemoryDatabase();
    const harness = new StoreHarness({ data: new MemoryDatabase(), hints });
    hints.begin = () => expect.fail("hints.db was read");
    expect(await harness.until(harness.store.read(query))).to.deep.equal({ kind: "not_found" });
  });
});
