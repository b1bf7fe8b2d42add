import { expect } from "chai";
import { importLines, ImportProgress } from "../../../../cli/export/import.ts";
import { SmallStores } from "../small-stores.ts";

describe("the lines of an import", () => {
  it("are read only a few ahead if they are long", async () => {
    const stores = new SmallStores();
    const { client } = await stores.start();
    const siblings = [{ value: "A".repeat(3_000_000), contentType: "text/plain" }];
    const progress = new ImportProgress(6);
    let mostAtOnce = 0;
    async function* lines() {
      for (let end = 1; end <= 6; end++) {
        mostAtOnce = Math.max(mostAtOnce, end - progress.keys);
        yield { bytes: Buffer.from(JSON.stringify({ bucket: "b", key: `k${end}`, siblings })), end };
      }
    }
    const silent = { onLine: () => undefined, onRefused: () => undefined };
    const order = { from: "file", replace: false, isDry: true, admins: [], progress, ...silent };
    await importLines(client, { ...order, lines: lines() });
    await stores.end();
    expect([progress.keys, mostAtOnce]).to.deep.equal([6, 3]);
  });
});
