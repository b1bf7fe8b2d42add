import { expect } from "chai";
import { connect } from "./key-client.ts";

const RESTARTS = 1_000;

describe("a key that is never idle", () => {
  it("gains one vector entry for each restart, and then still accepts a fresh context and stops growing", async () => {
    const client = await connect("values", 5, ["tombstoneGc"]);
    const { nodes } = client.cluster;
    const overwrite = async (i: number): Promise<void> => {
      const via = nodes[i % nodes.length]!;
      const { context } = await client.get({}, via);
      expect(await client.write({ text: `${i}`, context }, via)).to.equal("ok");
      expect(await client.values()).to.deep.equal([`${i}`]);
    };
    for (let i = 0; i < RESTARTS; i++) {
      await nodes[i % nodes.length]!.restart();
      await client.cluster.advance(2_000);
      await overwrite(i);
    }
    for (let i = 0; i < 200; i++) await overwrite(i);
    expect(client.clockEntries()).to.equal(RESTARTS);
  });
});
