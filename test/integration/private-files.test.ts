import { expect } from "chai";
import { readdirSync, statSync } from "node:fs";
import path from "node:path";
import { LoneNode } from "./lone-node.ts";

describe("cluster: files of a node", () => {
  const node = new LoneNode();
  after(() => node.remove());

  it("are for its own user alone, whatever the shell that started it gives to new files", async () => {
    await node.spawn({ shell: "umask 022;" });
    await node.serves();
    expect(await node.holds("private")).to.equal(true);
    const files = readdirSync(node.dataDir);
    expect(files).to.include.members(["data.db", "data.db-wal", "hints.db", "node.json", "ring.json"]);
    const paths = [node.dataDir, ...files.map((file) => path.join(node.dataDir, file))];
    // A temporary file may already have been renamed.
    const modeOf = (each: string): number => statSync(each, { throwIfNoEntry: false })?.mode ?? 0;
    expect(paths.filter((each) => (modeOf(each) & 0o077) !== 0)).to.deep.equal([]);
  });
});
