import { expect } from "chai";
import { NodeNames, formatBytes } from "../../../common/format.ts";

describe("bytes for people", () => {
  it("are in the largest unit that is at most the number", () => {
    const shown = [0, 812, 1_023, 1_024, 1_500, 10 * 1_024, 1.4 * 2 ** 20, 37 * 2 ** 30, 5_000 * 2 ** 40];
    expect(shown.map(formatBytes)).to.deep.equal([
      "0 B",
      "812 B",
      "1023 B",
      "1.0 KiB",
      "1.5 KiB",
      "10 KiB",
      "1.4 MiB",
      "37 GiB",
      "5000 TiB",
    ]);
  });
});

describe("names of nodes", () => {
  const ids = [
    "3f2a91c0-0000-4000-8000-000000000001",
    "3f2a7777-0000-4000-8000-000000000002",
    "81d4e5f6-0000-4000-8000-000000000003",
  ] as const;
  const named = (...names: string[]): NodeNames =>
    new NodeNames(names.map((name, i) => ({ id: ids[i]!, name })));

  it("stand alone where no other node has the same", () => {
    const names = named("node-1", "node-2", "");
    expect(ids.map((id) => names.of(id))).to.deep.equal(["node-1", "node-2", "81d4e5f6"]);
  });

  it("are told apart by the first digits of the ids, at least four", () => {
    expect(named("node-1", "node-2", "node-1").of(ids[0])).to.equal("node-1~3f2a");
    const names = named("localhost", "localhost", "localhost");
    expect(ids.map((id) => names.of(id))).to.deep.equal([
      "localhost~3f2a9",
      "localhost~3f2a7",
      "localhost~81d4e",
    ]);
  });

  it("stay plain for a node whose namesakes are gone", () => {
    const gone = { name: "node-1", state: "none", reachable: false } as const;
    const names = new NodeNames([
      { id: ids[0], ...gone },
      { id: ids[1], name: "node-1", state: "active", reachable: false },
      { id: ids[2], ...gone },
    ]);
    expect(ids.map((id) => names.of(id))).to.deep.equal(["node-1~3f2a9", "node-1", "node-1~81d4e"]);
  });

  it("take the place of ids in a text, and leave others as they are", () => {
    const names = named("node-1", "node-2");
    expect(names.inText(`node ${ids[0]} waits for ${ids[1]}, ${ids[2]}`)).to.equal(
      `node-1 waits for node-2, ${ids[2]}`,
    );
    expect(names.inText(`node ${ids[2]} is silent`)).to.equal(`node ${ids[2]} is silent`);
  });
});
