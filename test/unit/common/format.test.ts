import { expect } from "chai";
import { NodeNames, formatBytes } from "../../../common/format.ts";

describe("formatBytes", () => {
  it("uses the largest unit that fits", () => {
    const sizes = [0, 812, 1_023, 1_024, 1_500, 10 * 1_024, 1.4 * 2 ** 20, 37 * 2 ** 30, 5_000 * 2 ** 40];
    expect(sizes.map(formatBytes)).to.deep.equal([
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

describe("NodeNames", () => {
  const ids = [
    "3f2a91c0-0000-4000-8000-000000000001",
    "3f2a7777-0000-4000-8000-000000000002",
    "81d4e5f6-0000-4000-8000-000000000003",
  ] as const;
  const makeNames = (...names: string[]): NodeNames =>
    new NodeNames(names.map((name, i) => ({ id: ids[i]!, name })));

  it("uses the plain name when it is unique", () => {
    const names = makeNames("node-1", "node-2", "");
    expect(ids.map((id) => names.of(id))).to.deep.equal(["node-1", "node-2", "81d4e5f6"]);
  });

  it("disambiguates duplicate names with an ID prefix of at least four digits", () => {
    expect(makeNames("node-1", "node-2", "node-1").of(ids[0])).to.equal("node-1~3f2a");
    const names = makeNames("localhost", "localhost", "localhost");
    expect(ids.map((id) => names.of(id))).to.deep.equal([
      "localhost~3f2a9",
      "localhost~3f2a7",
      "localhost~81d4e",
    ]);
  });

  it("uses the plain name when the other nodes with that name are gone", () => {
    const gone = { name: "node-1", state: "none", reachable: false } as const;
    const names = new NodeNames([
      { id: ids[0], ...gone },
      { id: ids[1], name: "node-1", state: "active", reachable: false },
      { id: ids[2], ...gone },
    ]);
    expect(ids.map((id) => names.of(id))).to.deep.equal(["node-1~3f2a9", "node-1", "node-1~81d4e"]);
  });

  it("replaces known IDs in text and leaves unknown ones unchanged", () => {
    const names = makeNames("node-1", "node-2");
    expect(names.replaceIds(`node ${ids[0]} waits for ${ids[1]}, ${ids[2]}`)).to.equal(
      `node-1 waits for node-2, ${ids[2]}`,
    );
    expect(names.replaceIds(`node ${ids[2]} is silent`)).to.equal(`node ${ids[2]} is silent`);
  });
});
