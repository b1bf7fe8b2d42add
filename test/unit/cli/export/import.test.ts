import { expect } from "chai";
import { BatchImporter, importLines, ImportProgress } from "../../../../cli/export/import.ts";
import { TestStores } from "../test-stores.ts";

describe("importLines", () => {
  it("limits read-ahead when the lines are large", async () => {
    const stores = new TestStores();
    const { client } = await stores.start();
    const siblings = [{ value: "A".repeat(3_000_000), contentType: "text/plain" }];
    const progress = new ImportProgress(6);
    let peakInFlight = 0;
    async function* lines() {
      for (let end = 1; end <= 6; end++) {
        peakInFlight = Math.max(peakInFlight, end - progress.keys);
        yield { bytes: Buffer.from(JSON.stringify({ bucket: "b", key: `k${end}`, siblings })), end };
      }
    }
    const callbacks = { onLine: () => undefined, onRejected: () => undefined };
    const options = {
      replace: false,
      dryRun: true,
      admins: [],
      startedAt: new Date(),
      ...callbacks,
    };
    await importLines(new BatchImporter(client, options), { from: "file", progress, lines: lines() });
    await stores.close();
    expect([progress.keys, peakInFlight]).to.deep.equal([6, 3]);
  });
});
