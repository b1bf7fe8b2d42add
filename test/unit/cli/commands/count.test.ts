import { expect } from "chai";
import { TestStores } from "../test-stores.ts";

describe("dynamokv count", () => {
  let stores: TestStores;

  beforeEach(() => {
    stores = new TestStores();
  });
  afterEach(() => stores.close());

  async function twoBuckets(): ReturnType<TestStores["start"]> {
    const instance = await stores.start();
    for (let i = 0; i < 20; i++)
      await instance.client.putBlind(i % 4 === 0 ? "carts.lww" : "a b", `k${i}`, "v");
    await instance.client.delete("carts.lww", "k0");
    return instance;
  }

  it("counts every key once", async () => {
    const { run } = await twoBuckets();
    expect((await run("count")).out).to.equal("19\n");
    expect((await run("count", "--bucket", "a b", "-o", "json")).out).to.equal('{"keys":15}\n');
  });

  it("--by-bucket counts the keys in each bucket", async () => {
    const { run } = await twoBuckets();
    expect((await run("count", "--by-bucket")).out).to.equal(
      "BUCKET     KIND             KEYS\na b        values           15\ncarts.lww  last-write-wins  4\n",
    );
    const json = await run("count", "--by-bucket", "-o", "json");
    expect(JSON.parse(json.out)).to.deep.equal({
      keys: 19,
      buckets: [
        { name: "a%20b", kind: "values", keys: 15 },
        { name: "carts.lww", kind: "last-write-wins", keys: 4 },
      ],
    });
  });
});
