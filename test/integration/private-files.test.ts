import { expect } from "chai";
import { readdirSync, readlinkSync, realpathSync, statSync } from "node:fs";
import path from "node:path";
import { until } from "../support/until.ts";
import { SingleNode } from "../support/real/single-node.ts";

/** A node has temporary files only during an index rebuild, so this makes SQLite keep one open on request. */
const OPEN_TEMPORARY_FILE = `process.once("SIGWINCH", async () => {
  const { default: Sqlite } = await import("${import.meta.resolve("better-sqlite3")}");
  globalThis.temporary = new Sqlite("").exec("PRAGMA cache_size = 1; CREATE TABLE t AS SELECT zeroblob(1000000)");
})`;

describe("cluster: a node's files", () => {
  const node = new SingleNode();
  before(async () => {
    const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(OPEN_TEMPORARY_FILE)}` };
    await node.spawn({ shell: "umask 022;", env });
    await node.waitUntilServing();
  });
  after(() => node.remove());

  it("are accessible only to its own user, regardless of the inherited umask", async () => {
    expect(await node.roundTrips("private")).to.equal(true);
    const files = readdirSync(node.dataDir);
    expect(files).to.include.members(["data.db", "data.db-wal", "hints.db", "node.json", "ring.json"]);
    const paths = [node.dataDir, ...files.map((file) => path.join(node.dataDir, file))];
    // A temporary file may already have been renamed.
    const modeOf = (each: string): number => statSync(each, { throwIfNoEntry: false })?.mode ?? 0;
    expect(paths.filter((each) => (modeOf(each) & 0o077) !== 0)).to.deep.equal([]);
  });

  if (process.platform === "linux")
    it("are all in the data directory, including SQLite's temporary files", async () => {
      const descriptors = `/proc/${node.child!.pid}/fd`;
      const findUnnamed = (): string | undefined =>
        readdirSync(descriptors)
          .map((name) => path.join(descriptors, name))
          .find((each) => statSync(each, { throwIfNoEntry: false })?.nlink === 0);
      node.child!.kill("SIGWINCH");
      await until("SQLite has a temporary file", () => findUnnamed() !== undefined);
      expect(path.dirname(readlinkSync(findUnnamed()!))).to.equal(realpathSync(node.dataDir));
    });
});
