import { expect } from "chai";
import { BatchImporter, importLines, ImportProgress } from "../../../../cli/export/import.ts";
import { parseFile } from "../../../../cli/export/lines.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

describe("importLines", () => {
  it("limits read-ahead when the lines are large", async () => {
    const stores = new TestStores();
    const { client } = await stores.start();
    const value = "A".repeat(3_000_000);
    const progress = new ImportProgress(6);
    let peakInFlight = 0;
    async function* chunks() {
      for (let end = 1; end <= 6; end++) {
        peakInFlight = Math.max(peakInFlight, end - progress.keys);
        yield Buffer.from(`${JSON.stringify({ bucket: "b", key: `k${end}`, value })}\n`);
      }
    }
    const options = { dryRun: true, admins: [], startedAt: new Date(), onOutcome: () => undefined };
    const lines = parseFile(chunks(), { name: "file", isStream: true });
    await importLines(new BatchImporter(client, { ...options, mode: "new" }), lines, progress);
    await stores.close();
    expect([progress.keys, peakInFlight]).to.deep.equal([6, 3]);
  });
});
