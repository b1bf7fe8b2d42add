import { expect } from "chai";
import { readdirSync, statSync } from "node:fs";
import path from "node:path";
import { SingleNode } from "./single-node.ts";

describe("cluster: a node's files", () => {
  const node = new SingleNode();
  after(() => node.remove());

  it("are accessible only to its own user, regardless of the inherited umask", async () => {
    await node.spawn({ shell: "umask 022;" });
    await node.waitUntilServing();
    expect(await node.roundTrips("private")).to.equal(true);
    const files = readdirSync(node.dataDir);
    expect(files).to.include.members(["data.db", "data.db-wal", "hints.db", "node.json", "ring.json"]);
    const paths = [node.dataDir, ...files.map((file) => path.join(node.dataDir, file))];
    // A temporary file may already have been renamed.
    const modeOf = (each: string): number => statSync(each, { throwIfNoEntry: false })?.mode ?? 0;
    expect(paths.filter((each) => (modeOf(each) & 0o077) !== 0)).to.deep.equal([]);
  });
});
