/** Checks that the benchmark charts and tables show the stored results. */
import { expect } from "chai";
import { generateFiles } from "../../bench/publish.ts";
import { projectFiles } from "../support/source-tree.ts";

describe("architecture: benchmark results", () => {
  it("the charts and tables match the stored results (npm run bench -- --render)", async () => {
    const files = projectFiles((path) =>
      /^bench\/README\.md$|^docs\/(?:concepts|pictures)\/benchmark/.test(path),
    );
    expect(Object.fromEntries(files.map(({ path, text }) => [path, text]))).to.deep.equal(
      await generateFiles(),
    );
  });
});
