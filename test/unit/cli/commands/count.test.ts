import { expect } from "chai";
import { SmallStores } from "../small-stores.ts";

describe("dynamokv count and buckets", () => {
  let stores: SmallStores;

  beforeEach(() => {
    stores = new SmallStores();
  });
  afterEach(() => stores.end());

  async function twoBuckets(): ReturnType<SmallStores["start"]> {
    const opened = await stores.start();
    for (let i = 0; i < 20; i++) await opened.client.putBlind(i % 4 === 0 ? "carts" : "a b", `k${i}`, "v");
    await opened.client.delete("carts", "k0");
    return opened;
  }

  it("count counts every key once", async () => {
    const { run } = await twoBuckets();
    expect((await run("count")).out).to.equal("19\n");
    expect((await run("count", "--bucket", "a b", "-o", "json")).out).to.equal('{"keys":15}\n');
  });

  it("buckets counts the keys of each", async () => {
    const { run } = await twoBuckets();
    expect((await run("buckets")).out).to.equal("BUCKET  KEYS\na b     15\ncarts   4\n");
    const json = await run("buckets", "-o", "json");
    expect(JSON.parse(json.out)).to.deep.include({
      buckets: [
        { name: "a%20b", keys: 15 },
        { name: "carts", keys: 4 },
      ],
    });
  });
});
